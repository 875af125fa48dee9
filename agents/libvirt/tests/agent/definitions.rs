//! Definitions that libvirt keeps beyond the end of a domain.

use crate::agent::{Agent, PATIENCE, stop};
use crate::embedded::Embedded;
use crate::guest::{Guest, definition, with_disk};
use crate::libvirtd::{Host, path};
use belay_config::definition::VmDefinition;
use belay_proto::DefinitionText;
use belay_proto::agent::{AgentEvent, AgentLine, Answer, CallKind, DomainDefinition, FaultKind};
use belay_proto::entry::GoneReason;
use belay_proto::local_state::LocalState;
use std::cell::Cell;
use std::path::PathBuf;
use std::process::Command;

fn read(agent: &mut Agent) -> DomainDefinition {
    match agent.call(CallKind::Definition { name: "web1".into() }) {
        Ok(Answer::Definition(definition)) => definition,
        other => panic!("{other:?}"),
    }
}

fn redefined(agent: &mut Agent) {
    agent.expect("change", |event| matches!(event, AgentEvent::Redefined { name } if name == "web1").then_some(()));
}

/// Expects that the agent reports this change by itself, after those that it has reported before.
fn changes(agent: &mut Agent, change: impl FnOnce(&mut Agent) -> bool) {
    let reported = agent.lines().len();
    assert!(change(agent), "{:?}", read(agent));
    let event = |line: &AgentLine| matches!(line, AgentLine::Event(AgentEvent::Redefined { .. })).then_some(());
    agent.wait(reported, "change", event);
}

fn define(agent: &mut Agent, xml: &str) {
    let call = CallKind::Define { name: "web1".into(), xml: xml.into(), replaces: None };
    assert_eq!(agent.call(call), Ok(Answer::Defined));
    redefined(agent);
}

fn undefine(agent: &mut Agent) -> Result<Answer, belay_proto::agent::Fault> {
    agent.call(CallKind::Undefine { name: "web1".into(), lists: false })
}

#[test]
fn a_running_domain_runs_on_when_libvirt_forgets_its_definition() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    assert_eq!(read(&mut agent), DomainDefinition::default());
    let xml = hypervisor.definition("web1", Guest::Idle);
    let pid = agent.start_domain("web1", &xml);
    let started = read(&mut agent);
    assert!(started.persistent.is_some() && started.running.is_some(), "{started:?}");
    define(&mut agent, &xml.replace(">32<", ">64<"));
    let both = read(&mut agent);
    assert!(both.persistent.is_some_and(|text| text.contains(">65536</memory>")), "the definition of its next start");
    assert!(both.running.is_some_and(|text| text.contains(">32768</memory>")));
    assert_eq!(undefine(&mut agent), Ok(Answer::Undefined));
    redefined(&mut agent);
    assert_eq!(agent.list()[0].pid, Some(pid));
    assert_eq!(read(&mut agent), DomainDefinition { persistent: None, ..started });
    agent.call(stop("web1", 0, true)).expect("it stops");
    assert_eq!(read(&mut agent), DomainDefinition::default());
    assert_eq!(undefine(&mut agent), Ok(Answer::Undefined), "also if there is nothing to undefine");
}

#[test]
fn a_domain_stays_defined_on_its_host_without_starting_with_it() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    let xml = hypervisor.definition("web1", Guest::Idle);
    define(&mut agent, &xml);
    host.virsh(&["autostart", "web1"]);
    agent.start_domain("web1", &xml);
    agent.call(stop("web1", 0, true)).expect("it stops");
    let kept = read(&mut agent);
    assert!(kept.persistent.is_some() && kept.running.is_none() && !kept.autostart, "{kept:?}");
}

#[test]
fn an_edit_during_a_call_is_not_reported_as_part_of_the_agents_own_definition() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    let xml = |memory: &str| DefinitionText::from(hypervisor.definition("web1", Guest::Idle).replace(">32<", memory));
    let start = |xml| CallKind::Start { name: "web1".into(), xml, local_state: LocalState::default() };
    let own_definition = |agent: &Agent| {
        let replaced = |event| if let AgentEvent::Replaced { now, .. } = event { Some(now) } else { None };
        agent.events().into_iter().filter_map(replaced).next_back().expect("the agent reports its definition")
    };
    define(&mut agent, &xml(">32<"));
    assert_eq!(Some(own_definition(&agent)), read(&mut agent).persistent, "without an edit");

    for (call, command, sign) in [
        (CallKind::Define { name: "web1".into(), xml: xml(">48<"), replaces: None }, "dumpxml", ">49152<"),
        (start(xml(">64<")), "dumpxml", ">65536<"),
        (start(xml(">64<")), "domstate", "running"),
    ] {
        let id = host.interrupt(
            &mut agent,
            |agent| agent.send(call, PATIENCE),
            || host.virsh(&[command, "web1"]).contains(sign),
            || drop(host.virsh(&["desc", "web1", "--config", "--title", "shop"])),
        );
        agent.answer(id).expect("the call succeeds");
        assert!(read(&mut agent).persistent.is_some_and(|text| text.contains("shop")), "{sign}");
        assert!(!own_definition(&agent).contains("shop"), "{sign}");
        agent.call(stop("web1", 0, true)).expect("it stops");
    }
}

#[test]
fn an_edit_before_any_step_of_a_start_is_kept_or_reported() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    let xml = |memory: &str| DefinitionText::from(hypervisor.definition("web1", Guest::Idle).replace(">32<", memory));
    let is_replaced = || host.virsh(&["dumpxml", "web1"]).contains(">65536<");
    for step in 1.. {
        define(&mut agent, &xml(">32<"));
        let start = CallKind::Start { name: "web1".into(), xml: xml(">64<"), local_state: LocalState::default() };
        let (title, turns, was_replaced) = (format!("edit-{step}."), Cell::new(0), Cell::new(false));
        let has_arrived = || {
            turns.set(turns.get() + 1);
            was_replaced.set(is_replaced());
            was_replaced.get() || turns.get() == step
        };
        let edit = || drop(host.virsh(&["desc", "web1", "--config", "--title", &title]));
        let id = host.interrupt(&mut agent, |agent| agent.send(start, PATIENCE), has_arrived, edit);
        agent.answer(id).expect("it starts");
        let is_kept = read(&mut agent).persistent.is_some_and(|text| text.contains(&title));
        let has_edit = |event| matches!(event, AgentEvent::Replaced { before, .. } if before.contains(&title));
        assert!(is_kept || agent.events().into_iter().any(has_edit), "{title} is lost");
        agent.call(stop("web1", 0, true)).expect("it stops");
        if was_replaced.get() {
            break;
        }
    }
}

#[test]
fn an_old_saved_state_is_not_loaded() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    let xml = hypervisor.definition("web1", Guest::Idle);
    agent.start_domain("web1", &xml);
    host.virsh(&["managedsave", "web1"]);
    assert!(read(&mut agent).saved);
    agent.start_domain("web1", &xml);
    let reason = host.virsh(&["domstate", "web1", "--reason"]);
    assert!(reason.contains("booted"), "{reason}");
    assert!(!read(&mut agent).saved);
}

#[test]
fn a_domain_that_an_administrator_saved_goes_on_where_it_stopped() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    let xml = hypervisor.definition("web1", Guest::Idle);
    for paused_first in [false, true] {
        let local_state = LocalState { ran_here: true, resumes: paused_first, ..LocalState::default() };
        let start = CallKind::Start { name: "web1".into(), xml: xml.as_str().into(), local_state };
        agent.call(start).expect("it starts");
        if paused_first {
            let reason = host.virsh(&["domstate", "web1", "--reason"]);
            assert!(reason.contains("restored"), "{reason}");
            host.virsh(&["suspend", "web1"]);
        }
        host.virsh(&["managedsave", "web1"]);
        let why = agent.expect("end", |event| if let AgentEvent::Gone { why, .. } = event { Some(*why) } else { None });
        assert_eq!(why, GoneReason::Saved);
    }
}

#[test]
fn a_definition_that_libvirt_wrote_comes_back_unchanged() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    define(&mut agent, &hypervisor.definition("web1", Guest::Idle));
    let first = read(&mut agent).persistent.expect("it is defined");
    undefine(&mut agent).expect("it has nothing else");
    define(&mut agent, &first);
    assert_eq!(read(&mut agent).persistent, Some(first), "Belay recognises the text that the cluster took");
}

#[test]
fn a_domain_with_a_snapshot_stays_defined() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    define(&mut agent, &with_disk("web1", &qcow2(&hypervisor), "").replace("type='raw'", "type='qcow2'"));
    host.virsh(&["autostart", "web1"]);
    host.virsh(&["snapshot-create-as", "web1", "before"]);
    let definition = read(&mut agent);
    assert_eq!(definition.extras(false), Some("its snapshots"));
    let fault = undefine(&mut agent).expect_err("the snapshot would be lost");
    assert_eq!(fault.kind, FaultKind::Failed);
    define(&mut agent, &definition.persistent.expect("it is defined"));
    let listed = host.virsh(&["list", "--all", "--autostart", "--name"]);
    assert_eq!(listed.trim(), "", "it would start together with this host");
    drop(agent);
    redefined(&mut host.agent());
}

#[test]
fn a_disk_that_virsh_attaches_is_reported_at_once() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
    redefined(&mut agent);
    host.virsh(&["attach-disk", "web1", path(&qcow2(&hypervisor)), "vdb", "--live", "--subdriver", "qcow2"]);
    redefined(&mut agent);
    let running = read(&mut agent).running.expect("it runs");
    let own = VmDefinition::read(&hypervisor.definition("web1", Guest::Idle)).expect("a definition");
    let differences = own.differences(&VmDefinition::read(&running).expect("libvirt writes definitions"));
    assert!(differences.len() == 1 && differences[0].starts_with("disk vdb ("), "{differences:?}");
}

#[test]
fn a_snapshot_is_reported_at_once_and_the_next_start_uses_it() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    let image = qcow2(&hypervisor);
    let xml = with_disk("web1", &image, "").replace("type='raw'", "type='qcow2'");
    agent.start_domain("web1", &xml);
    let before = read(&mut agent);
    let facts = before.disks.get("vda").expect("a disk");
    assert!(facts.storage.is_some() && facts.becomes.is_none(), "{facts:?}");

    let newest = hypervisor.dir().join("own.first");
    changes(&mut agent, |agent| {
        host.virsh(&["snapshot-create-as", "web1", "first", "--disk-only"]);
        read(agent).running.is_some_and(|text| text.contains(path(&newest)))
    });
    changes(&mut agent, |agent| {
        host.virsh(&["blockcommit", "web1", "vda", "--active", "--wait"]);
        // libvirt can switch at any moment.
        read(agent).disks.get("vda").is_some_and(|facts| facts.becomes.as_deref() == Some(path(&image)))
    });
    host.virsh(&["blockjob", "web1", "vda", "--abort"]);

    // The cluster has not heard of the snapshot.
    agent.call(stop("web1", 0, true)).expect("it stops");
    let local_state = LocalState { ran_here: true, ..LocalState::default() };
    agent.call(CallKind::Start { name: "web1".into(), xml: xml.as_str().into(), local_state }).expect("it starts");
    let running = read(&mut agent).running.expect("it runs");
    assert!(running.contains(path(&newest)), "an old image was started");
}

fn qcow2(hypervisor: &Embedded) -> PathBuf {
    let image = hypervisor.dir().join("own.qcow2");
    let made = Command::new("qemu-img").args(["create", "-q", "-f", "qcow2", path(&image), "1M"]).status();
    assert!(made.expect("qemu-img runs").success());
    image
}

#[test]
fn the_definition_of_another_domain_is_refused() {
    let mut agent = Agent::connected("test:///default", &[]);
    let xml: DefinitionText = definition("web2", "/none".as_ref()).into();
    let fault = agent.call(CallKind::Define { name: "web1".into(), xml, replaces: None }).expect_err("another name");
    assert_eq!(fault.kind, FaultKind::WrongName);
}

#[test]
fn memory_that_is_older_than_the_disks_is_never_loaded() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
    // As after a migration to the host where it was saved earlier.
    agent.kill();
    let save = hypervisor.dir().join("root/lib/qemu/save/web1.save");
    std::fs::write(&save, "old memory").expect("libvirt has that folder");
    let mut agent = hypervisor.agent();
    assert!(!read(&mut agent).saved);
    assert!(!save.exists());
}

#[test]
fn a_change_for_the_next_start_is_reported_at_once() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
    changes(&mut agent, |agent| {
        // libvirt has no event for this.
        host.virsh(&["setmaxmem", "web1", "65536", "--config"]);
        read(agent).persistent.is_some_and(|text| text.contains(">65536</memory>"))
    });
}

#[test]
fn the_images_say_themselves_on_which_others_they_are_based() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let image = qcow2(&hypervisor);
    let old = hypervisor.dir().join("old.qcow2");
    std::fs::copy(&image, &old).expect("a copy");
    // As libvirt wrote it at a snapshot, before the disk was restored from a backup.
    let chain =
        format!("<backingStore type='file'><format type='qcow2'/><source file='{}'/></backingStore>", path(&old));
    let xml = with_disk("web1", &image, "").replace("type='raw'", "type='qcow2'");
    agent.start_domain("web1", &xml.replace("<target dev='vda'", &format!("{chain}<target dev='vda'")));
    let running = read(&mut agent).running.expect("it runs");
    assert!(running.contains(path(&image)) && !running.contains(path(&old)), "{}", &*running);
}
