//! Whether a domain could start here, without starting it.

use crate::agent::Agent;
use crate::embedded::Embedded;
use crate::guest::{Guest, with_disk};
use belay_proto::agent::{AgentEvent, Answer, CallKind, Objections};
use belay_proto::check::{Finding, FindingKind};
use belay_proto::disks::{KnownDisk, KnownDisks};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

/// The emulation has no AVX-512.
const CPU_OF_A_RUNNING_GUEST: &str = "<cpu mode='custom' match='exact' check='full'><model>qemu64</model>\
                                      <feature name='avx512f' policy='require'/></cpu>";

fn check(agent: &mut Agent, name: &str, xml: &str) -> Vec<Finding> {
    check_from(agent, name, xml, false)
}

fn check_from(agent: &mut Agent, name: &str, xml: &str, kept_by_libvirt: bool) -> Vec<Finding> {
    check_with(agent, name, xml, kept_by_libvirt, KnownDisks::default())
}

fn check_with(agent: &mut Agent, name: &str, xml: &str, kept_by_libvirt: bool, disks: KnownDisks) -> Vec<Finding> {
    match agent.call(CallKind::Check { name: name.into(), xml: xml.into(), kept_by_libvirt, disks }) {
        Ok(Answer::Checked(found)) => found,
        other => panic!("a check gave {other:?}"),
    }
}

#[test]
fn what_a_domain_lacks_on_this_host_is_named_and_nothing_starts() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let good = hypervisor.definition("web1", Guest::Idle);
    assert_eq!(check(&mut agent, "web1", &good), []);

    let disk = hypervisor.dir().join("Idle.img").display().to_string();
    let device = |xml: &str| good.replace("</devices>", &format!("{xml}</devices>"));
    let cdrom = |file: &str, policy: &str| {
        format!("<disk type='file' device='cdrom'><source file='{file}' {policy}/><target dev='hdb' bus='ide'/></disk>")
    };
    let overlay = overlay_without_its_base(hypervisor.dir());
    let host_device = "<hostdev mode='subsystem' type='pci'><source><address domain='0xffff' bus='0xff' slot='0x1f' \
                       function='0x7'/></source></hostdev>";
    for (xml, kind, text) in [
        (good.replace("'pc'", "'pc-q35-0.1'"), FindingKind::Machine, "machine type 'pc-q35-0.1'"),
        (good.replace("<devices>", "<devices><emulator>/no/qemu</emulator>"), FindingKind::Machine, "/no/qemu"),
        (good.replace("<devices>", "<cpu mode='host-passthrough'/><devices>"), FindingKind::Cpu, "host-passthrough"),
        (
            good.replace("<devices>", &format!("{CPU_OF_A_RUNNING_GUEST}<devices>")),
            FindingKind::Cpu,
            "features: avx512f",
        ),
        (good.replace(&disk, "/no/images/a.img"), FindingKind::Storage, "/no does not exist"),
        (device("<interface type='bridge'><source bridge='br-no'/></interface>"), FindingKind::Network, "bridge br-no"),
        (device(host_device), FindingKind::Device, "ffff:ff:1f.7"),
        (good.replace("hvm</type>", "hvm</type><loader>/no/OVMF.fd</loader>"), FindingKind::Firmware, "/no does not"),
        (good.replace("web1", "web2"), FindingKind::Definition, "'web2'"),
        (good.replace("<memory unit='MiB'>32", "<memory>1G"), FindingKind::Definition, "Invalid value '1G'"),
        (device(&cdrom("/no.iso", "")), FindingKind::Storage, "/no.iso does not exist: eject /no.iso, copy it"),
        (
            device("<filesystem><source dir='/no/a'/><target dir='a'/></filesystem>"),
            FindingKind::Storage,
            "shared folder",
        ),
        (good.replace("hvm</type>", "hvm</type><kernel>/no/vmlinuz</kernel>"), FindingKind::Storage, "as its kernel"),
        (good.replace("<os>", "<vcpu cpuset='4000'>1</vcpu><os>"), FindingKind::Cpu, "no CPU 4000"),
        (
            good.replace(&disk, &overlay).replace("'raw'", "'qcow2'"),
            FindingKind::Storage,
            "base.raw, which does not exist",
        ),
    ] {
        let found = check(&mut agent, "web1", &xml);
        let named = found.iter().any(|finding| finding.kind == kind && finding.text.contains(text));
        assert!(named, "{text}: {found:?}");
        assert!(found.iter().all(|finding| finding.kind.prevents_start()), "{found:?}");
    }
    let without = device(&cdrom("/no.iso", "startupPolicy='optional'"));
    assert_eq!(check(&mut agent, "web1", &without), [], "it starts without that medium");
    assert_eq!(agent.list(), []);
}

#[test]
fn a_forgotten_copy_of_a_disk_is_found() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let image = |host: &str| {
        let folder = hypervisor.dir().join(host);
        fs::create_dir(&folder).expect("a folder");
        Guest::Idle.disk(&folder)
    };
    let (shared, forgotten) = (image("shared"), image("forgotten"));
    let xml = with_disk("web1", &shared, "");
    agent.start_domain("web1", &xml);
    let Ok(Answer::Definition(domain)) = agent.call(CallKind::Definition { name: "web1".into() }) else {
        panic!("it runs")
    };
    let disk = |path: &Path| {
        let source = Some(format!("file {}", path.display()));
        let facts = domain.disks["vda"].clone();
        KnownDisks::from(vec![KnownDisk {
            target: "vda".into(),
            was: source.clone(),
            now: source,
            element: None,
            format: None,
            facts,
        }])
    };
    assert_eq!(check_with(&mut agent, "web1", &xml, false, disk(&shared)), []);
    // As on a host where the shared folder is not mounted.
    let found = check_with(&mut agent, "web1", &with_disk("web1", &forgotten, ""), false, disk(&forgotten));
    assert!(
        matches!(found.as_slice(), [one] if one.text.contains("is not the storage that the VM used last: mount")),
        "{found:?}"
    );
    fs::remove_file(&forgotten).expect("a file");
    let found = check_with(&mut agent, "web1", &with_disk("web1", &forgotten, ""), false, disk(&forgotten));
    assert!(matches!(found.as_slice(), [one] if one.text.ends_with("does not exist")), "{found:?}");
}

#[test]
fn the_packages_for_a_tpm_are_named() {
    let hypervisor = Embedded::new();
    let tpm = "<tpm model='tpm-tis'><backend type='emulator' version='2.0'/></tpm></devices>";
    let xml = hypervisor.definition("web1", Guest::Idle).replace("</devices>", tpm);
    assert_eq!(check(&mut hypervisor.agent(), "web1", &xml), []);

    // A host with nothing but the emulator.
    let programs = hypervisor.dir().join("bin");
    fs::create_dir(&programs).expect("a folder");
    symlink("/usr/bin/qemu-system-x86_64", programs.join("qemu-system-x86_64")).expect("a link");
    let other = Embedded::new();
    let mut command = Command::new(env!("CARGO_BIN_EXE_belay-agent-libvirt"));
    command.args(["--uri", &other.uri(), "--reap"]).env("PATH", &programs);
    let mut agent = Agent::spawn(command);
    agent.expect("connection", |event| matches!(event, AgentEvent::Connected).then_some(()));
    let found = check(&mut agent, "web1", &xml);
    assert!(matches!(found.as_slice(), [one] if one.text.ends_with("install swtpm and swtpm-tools")), "{found:?}");
}

#[test]
fn libvirt_says_what_it_has_against_a_definition() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let mut validate =
        |xml: &str| match agent.call(CallKind::Validate { name: "web1".into(), xml: xml.into(), witness: None }) {
            Ok(Answer::Validated(objections)) => objections,
            other => panic!("a validation gave {other:?}"),
        };
    let good = hypervisor.definition("web1", Guest::Idle);
    assert_eq!(validate(&good), Objections::default());

    let refused = |objections: Objections| objections.refused.unwrap_or_default();
    assert!(refused(validate("<domain>")).contains("not usable as XML"));
    assert!(refused(validate(&good.replace("web1", "web2"))).contains("'web2'"));
    assert!(refused(validate(&good.replace("'virtio'", "'vitrio'"))).contains("vitrio"));

    let typo = validate(&good.replace("<readonly/>", "<redonly/>"));
    let note = "libvirt ignores a part that it does not know, in <redonly> (line 15)";
    assert_eq!(typo, Objections { notes: vec![note.to_owned()], ..Objections::default() });
    let elsewhere = validate(&good.replace("'pc'", "'pc-q35-0.1'"));
    assert!(elsewhere.refused.is_none(), "another host may have that machine: {elsewhere:?}");
    assert!(elsewhere.notes[0].starts_with("it cannot start on this host: "), "{elsewhere:?}");
}

fn overlay_without_its_base(folder: &Path) -> String {
    let (base, overlay) = (folder.join("base.raw"), folder.join("overlay.qcow2"));
    fs::write(&base, [0; 512]).expect("a file");
    let mut command = Command::new("qemu-img");
    command.args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"]).args([&base, &overlay]);
    assert!(command.status().expect("qemu-img runs").success());
    fs::remove_file(base).expect("it exists");
    overlay.display().to_string()
}

#[test]
fn a_definition_in_libvirt_itself_is_reported_with_the_command_that_helps() {
    let hypervisor = Embedded::new();
    let xml = hypervisor.definition("web1", Guest::Idle);
    let folder = hypervisor.dir().join("root/etc/qemu");
    fs::create_dir_all(folder.join("autostart")).expect("a folder");
    fs::write(folder.join("web1.xml"), &xml).expect("a file");
    symlink(folder.join("web1.xml"), folder.join("autostart/web1.xml")).expect("a link");
    let mut agent = hypervisor.agent();
    for kept_by_libvirt in [false, true] {
        let found = check_from(&mut agent, "web1", &xml, kept_by_libvirt);
        assert!(found.iter().all(|finding| finding.kind == FindingKind::OtherManager), "{found:?}");
        let fixes: Vec<&str> = found.iter().filter_map(|finding| finding.fix.as_deref()).collect();
        assert_eq!(fixes, ["virsh autostart --disable --domain={name}"]);
        let move_it = found.iter().any(|finding| finding.text.contains("move the definition to another folder"));
        assert_eq!(move_it, kept_by_libvirt, "virsh undefine would delete the file from which Belay reads it");
    }
    let other = hypervisor.definition("web2", Guest::Idle);
    assert_eq!(check(&mut agent, "web2", &other), []);
}

#[test]
fn networks_of_libvirt_are_looked_up() {
    // libvirt's fake hypervisor has the network 'default'.
    let mut agent = Agent::connected("test:///default", &[]);
    let xml = |network: &str| {
        format!(
            "<domain type='test'><name>web1</name><memory>1024</memory><os><type>hvm</type></os><devices>
             <interface type='network'><source network='{network}'/></interface></devices></domain>"
        )
    };
    let kinds = Vec::from_iter(check(&mut agent, "web1", &xml("default")).iter().map(|finding| finding.kind));
    assert_eq!(kinds, [FindingKind::AfterBoot], "it is active, but has no autostart");
    let found = check(&mut agent, "web1", &xml("lan"));
    assert_eq!(found, [Finding::new(FindingKind::Network, "libvirt has no network lan")]);
}
