//! What belongs to a domain besides its definition goes to the next host: with real TPMs, firmware and snapshots.

use crate::agent::{Agent, gone, stop};
use crate::embedded::{Embedded, kill};
use crate::guest::{Guest, uuid, with_disk};
use crate::libvirtd::{Host, path};
use belay_proto::agent::{AgentEvent, Answer, CallKind, Fault, FaultKind};
use belay_proto::local_state::{LocalState, LocalStateItem, Part};
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::process::Command;
use std::time::Duration;

const TPM: &str = "<tpm model='tpm-tis'><backend type='emulator' version='2.0'/></tpm>";

fn with_tpm(hypervisor: &Embedded) -> String {
    hypervisor.definition("web1", Guest::Idle).replace("<memballoon", &format!("{TPM}<memballoon"))
}

/// The next report about a part.
fn carried(agent: &mut Agent, wanted: Part) -> LocalStateItem {
    agent.expect("report of a part", |event| match event {
        AgentEvent::Carried { name, part, carried } if name == "web1" && *part == wanted => carried.clone(),
        _ => None,
    })
}

fn from_node1(part: Part, carried: LocalStateItem) -> LocalState {
    let carried = BTreeMap::from([(part, carried)]);
    LocalState { ran_on: Some("node1".to_owned()), carried, ..LocalState::default() }
}

fn start(xml: String, local_state: LocalState) -> CallKind {
    CallKind::Start { name: "web1".into(), xml: xml.into(), local_state }
}

/// The certificate of the TPM's own key. Each new TPM has another one.
fn certificate(hypervisor: &Embedded) -> Vec<u8> {
    let path = format!("root/lib/swtpm/{}/tpm2/tpm2-00.permall", uuid("web1"));
    let state = fs::read(hypervisor.dir().join(path)).expect("the TPM has a state");
    // A certificate of 256 to 65,535 bytes begins like this, and so does its first part.
    let starts = |bytes: &[u8]| matches!(bytes, [0x30, 0x82, _, _, 0x30, 0x82, ..]);
    let from = state.windows(6).position(starts).expect("a certificate");
    state[from..from + 600].to_vec()
}

#[test]
fn a_domain_has_the_same_tpm_on_the_next_host_and_never_a_new_one() {
    let [first, second] = [Embedded::new(), Embedded::new()];
    let mut agent = first.agent();
    agent.start_domain("web1", &with_tpm(&first));
    let state = carried(&mut agent, Part::Tpm);
    let its_own = certificate(&first);
    agent.call(stop("web1", 0, true)).expect("it stops");

    let mut agent = second.agent();
    let cannot_follow = LocalStateItem::new(Err("it is too large".to_owned()));
    let fault =
        agent.call(start(with_tpm(&second), from_node1(Part::Tpm, cannot_follow))).expect_err("it is elsewhere");
    assert_eq!(fault.kind, FaultKind::Failed);
    assert!(fault.message.contains("its TPM's state cannot be copied to this host from node1"), "{fault}");
    assert!(agent.list().is_empty());

    let started = agent.call(start(with_tpm(&second), from_node1(Part::Tpm, state)));
    assert!(matches!(started, Ok(Answer::Started { already: false, .. })), "{started:?}");
    assert_eq!(certificate(&second), its_own);
}

#[test]
fn the_last_variables_of_the_firmware_are_told_before_the_end_of_the_domain() {
    let [first, second] = [Embedded::new(), Embedded::new()];
    let with_firmware = |hypervisor: &Embedded| {
        let firmware = "<loader readonly='yes' type='pflash'>/usr/share/OVMF/OVMF_CODE_4M.fd</loader>\
                        <nvram template='/usr/share/OVMF/OVMF_VARS_4M.fd'/>";
        let xml = hypervisor.definition("web1", Guest::Idle).replace("machine='pc'", "machine='q35'");
        xml.replace("</type>", &format!("</type>{firmware}")).replace(">32<", ">128<")
    };
    let variables = |hypervisor: &Embedded| hypervisor.dir().join("root/lib/qemu/nvram/web1_VARS.fd");
    let mut agent = first.agent();
    let pid = agent.start_domain("web1", &with_firmware(&first));
    let new = carried(&mut agent, Part::Variables);
    assert_ne!(carried(&mut agent, Part::Variables), new, "the firmware writes them at its first boot");
    // On a fast machine the firmware has finished by now, so this is the write that has not been reported.
    let file = fs::OpenOptions::new().write(true).open(variables(&first));
    file.and_then(|mut file| file.write_all(b"last")).expect("a file");
    kill(pid, "KILL");
    agent.expect("end", gone);
    let told = agent.events().into_iter().take_while(|event| gone(event).is_none()).filter_map(|event| match event {
        AgentEvent::Carried { part: Part::Variables, carried, .. } => carried,
        _ => None,
    });
    let last = told.last().expect("it was told");

    // Without its disk, the guest cannot change them again.
    let xml = with_firmware(&second).replace("Idle.img", "missing.img");
    let fault = second.agent().call(start(xml, from_node1(Part::Variables, last))).expect_err("it has no disk");
    assert!(fault.message.contains("missing.img"), "{fault}");
    assert!(fs::read(variables(&first)).expect("a file") == fs::read(variables(&second)).expect("a file"));
}

fn put_back(agent: &mut Agent, parts: [(Part, LocalStateItem); 2]) -> Result<Answer, Fault> {
    agent.call(CallKind::PutBack { name: "web1".into(), carried: BTreeMap::from(parts) })
}

/// Copies what has changed since a checkpoint, and waits for the end.
fn back_up_since(host: &Host, hypervisor: &Embedded, checkpoint: &str) {
    let (order, copy) = (hypervisor.dir().join("backup.xml"), hypervisor.dir().join("copy.qcow2"));
    let xml = format!(
        "<domainbackup><incremental>{checkpoint}</incremental><disks><disk name='vda' type='file'>
         <driver type='qcow2'/><target file='{}'/></disk></disks></domainbackup>",
        copy.display()
    );
    fs::write(&order, xml).expect("a file");
    host.virsh(&["backup-begin", "web1", path(&order)]);
    while !host.virsh(&["domjobinfo", "web1", "--completed"]).contains("Backup") {
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(copy.exists());
}

/// The definition of web1 with a disk of its own.
fn with_own_disk(hypervisor: &Embedded) -> String {
    let disk = hypervisor.dir().join("own.qcow2");
    let made = Command::new("qemu-img").args(["create", "-q", "-f", "qcow2", path(&disk), "8M"]).status();
    assert!(made.expect("qemu-img runs").success());
    with_disk("web1", &disk, "").replace("type='raw'", "type='qcow2'")
}

#[test]
fn snapshots_and_checkpoints_are_known_on_the_next_host_and_a_backup_continues_there() {
    let hypervisor = Embedded::new();
    let (first, second) = (Host::new(&hypervisor, "belay-a"), Host::new(&hypervisor, "belay-b"));
    let xml = with_own_disk(&hypervisor);
    first.agent().start_domain("web1", &xml);
    for name in ["before", "after"] {
        first.virsh(&["snapshot-create-as", "web1", name]);
    }
    first.virsh(&["checkpoint-create-as", "web1", "monday"]);
    first.virsh(&["checkpoint-create-as", "web1", "tuesday"]);
    let mut agent = first.agent();
    let parts = [Part::Snapshots, Part::Checkpoints].map(|part| (part, carried(&mut agent, part)));
    agent.call(stop("web1", 0, true)).expect("it stops");

    let mut agent = second.agent();
    agent.start_domain("web1", &xml);
    for _ in 0..2 {
        assert_eq!(put_back(&mut agent, parts.clone()), Ok(Answer::PutBack), "also if nothing is missing");
    }
    let tree = |what: &str| second.virsh(&[what, "web1", "--tree"]).split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(tree("snapshot-list"), "before | +- after");
    assert_eq!(second.virsh(&["snapshot-current", "web1", "--name"]).trim(), "after");
    assert_eq!(tree("checkpoint-list"), "monday | +- tuesday");
    back_up_since(&second, &hypervisor, "monday");
}

#[test]
fn a_domain_with_a_snapshot_migrates_when_the_cluster_knows_the_snapshot() {
    let hypervisor = Embedded::new();
    let (here, there) = (Host::new(&hypervisor, "belay-a"), Host::new(&hypervisor, "belay-b"));
    let (mut source, mut target) = (here.agent(), there.agent());
    let xml = hypervisor.definition("web1", Guest::Idle);
    source.start_domain("web1", &xml);
    // libvirt's list is enough, since the disk is read-only.
    let snapshot = hypervisor.dir().join("snapshot.xml");
    let text = "<domainsnapshot><name>before</name><state>running</state><creationTime>1</creationTime>";
    fs::write(&snapshot, format!("{text}{xml}</domainsnapshot>")).expect("a file");
    here.virsh(&["snapshot-create", "web1", "--redefine", "--current", path(&snapshot)]);
    let snapshots = carried(&mut source, Part::Snapshots);
    let mut migrate = |snapshots| {
        let to = there.uri();
        source.call(CallKind::Migrate {
            name: "web1".into(),
            to,
            live: true,
            tunnelled: false,
            tls_name: None,
            snapshots,
            route: None,
        })
    };
    let refused = migrate(None).expect_err("libvirt refuses it");
    assert!(refused.message.contains("1 snapshots"), "{refused}");
    let older = LocalStateItem::new(Err(String::new()));
    let refused = migrate(Some(older)).expect_err("it would be lost");
    assert!(refused.message.contains("the cluster does not know yet"), "{refused}");
    assert_eq!(migrate(Some(snapshots.clone())), Ok(Answer::Migrated));
    let put_back = CallKind::PutBack { name: "web1".into(), carried: BTreeMap::from([(Part::Snapshots, snapshots)]) };
    assert_eq!(target.call(put_back), Ok(Answer::PutBack));
    assert_eq!(there.virsh(&["snapshot-current", "web1", "--name"]).trim(), "before");
}

#[test]
fn the_first_definition_of_a_running_domain_keeps_its_snapshots_and_checkpoints() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let xml = with_own_disk(&hypervisor);
    let file = hypervisor.dir().join("web1.xml");
    fs::write(&file, &xml).expect("a file");
    host.virsh(&["create", path(&file)]);
    host.virsh(&["snapshot-create-as", "web1", "before"]);
    host.virsh(&["checkpoint-create-as", "web1", "monday"]);
    let mut agent = host.agent();
    assert_eq!(
        agent.call(CallKind::Define { name: "web1".into(), xml: xml.as_str().into(), replaces: None }),
        Ok(Answer::Defined)
    );
    agent.call(stop("web1", 0, true)).expect("it stops");
    let start = start(xml, LocalState { ran_here: true, ..LocalState::default() });
    agent.call(start).expect("it starts");
    for list in ["snapshot-list", "checkpoint-list"] {
        assert_eq!(host.virsh(&[list, "web1", "--name"]).split_whitespace().count(), 1, "{list}");
    }
}
