//! Runs the real hook script against the files that this module writes.

use super::*;
use belay_proto::hook::{ALONE, BLIND, TEST, WORKS, by_uuid};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::SystemTime;
use tempfile::TempDir;

/// The operations for which libvirt 9 calls the hook ("Hooks for specific system management" in its documentation).
const OPERATIONS: [(&str, &str); 9] = [
    ("prepare", "begin"),
    ("start", "begin"),
    ("started", "begin"),
    ("stopped", "end"),
    ("release", "end"),
    ("migrate", "begin"),
    ("restore", "begin"),
    ("reconnect", "begin"),
    ("attach", "begin"),
];
const UUID: &str = "be1a0000-0000-4000-8000-000000000001";
const OTHER_UUID: &str = "be1a0000-0000-4000-8000-000000000002";
const LONG: Duration = Duration::from_secs(3600);

struct Host {
    folder: TempDir,
    files: HookFiles,
}

impl Host {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let hook = include_str!("../../../packaging/libvirt-hook");
        let path = |name: &str| folder.path().join(name).display().to_string();
        let hook = hook.replace("=/run/belay", &format!("={}", path("run")));
        let hook = hook.replace("=/var/lib/belay", &format!("={}", path("kept")));
        let hook = hook.replace("=/etc/libvirt/qemu", &format!("={}", path("definitions")));
        let hook = hook.replace("=/run/libvirt/qemu", &format!("={}", path("states")));
        fs::write(path("hook"), hook).unwrap();
        fs::set_permissions(path("hook"), fs::Permissions::from_mode(0o755)).unwrap();
        let files = HookFiles::new(&folder.path().join("run"), &folder.path().join("kept"));
        Self { files, folder }
    }

    /// The host of a running `belayd` that protects web1.
    fn protecting(may_start: bool) -> Self {
        let host = Self::new();
        host.protects("web1", may_start, "It runs on node2.");
        host.files.alive(LONG, true).unwrap();
        host
    }

    fn protects(&self, vm: &str, may_start: bool, why: &str) {
        self.files.allow(vm, may_start, why).unwrap();
        self.files.allow(TEST, false, "").unwrap();
        self.files.keep(&BTreeSet::from([vm.to_owned()])).unwrap();
    }

    /// Calls the hook as libvirt does, and returns the error that libvirt would show. `PATH` leads nowhere, to prove
    /// that the hook needs no external program that could hang.
    fn ask(&self, vm: &str, operation: &str) -> Result<(), String> {
        self.ask_about(vm, OTHER_UUID, operation)
    }

    fn ask_about(&self, vm: &str, uuid: &str, operation: &str) -> Result<(), String> {
        let definition = self.folder.path().join("definition");
        // Other programs can store anything in the metadata, including another `<uuid>`.
        let metadata = format!("  <metadata>\n    <uuid>{UUID}</uuid>\n  </metadata>");
        let text = format!("<domain type='kvm'>\n  <name>{vm}</name>\n  <uuid>{uuid}</uuid>\n{metadata}\n</domain>\n");
        fs::write(&definition, text).unwrap();
        let (_, stage) = OPERATIONS.iter().find(|(name, _)| *name == operation).unwrap();
        let mut hook = Command::new(self.folder.path().join("hook"));
        hook.stdin(File::open(definition).unwrap());
        let output = hook.args([vm, operation, stage, "-"]).env_clear().env("PATH", "/nowhere").output().unwrap();
        assert_eq!(output.stdout, b"", "libvirt would take this for a definition");
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.success(), said.is_empty(), "{said}");
        if output.status.success() { Ok(()) } else { Err(said) }
    }

    /// Writes one of libvirt's files about web1.
    fn libvirt_writes(&self, folder: &str, text: &str) -> File {
        let folder = self.folder.path().join(folder);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("web1.xml"), text).unwrap();
        File::open(folder.join("web1.xml")).unwrap()
    }

    fn refused(&self, vm: &str) -> Vec<&'static str> {
        OPERATIONS.iter().map(|(name, _)| *name).filter(|name| self.ask(vm, name).is_err()).collect()
    }
}

#[test]
fn only_the_operations_that_begin_a_start_are_ever_refused() {
    let host = Host::protecting(false);
    host.files.alive(Duration::ZERO, true).unwrap();
    assert_eq!(host.refused("web1"), ["prepare", "migrate", "restore"]);
    assert_eq!(host.refused("other"), [""; 0], "Belay does not protect it");
    // The next boot, before belayd has joined.
    fs::remove_dir_all(host.folder.path().join("run")).unwrap();
    assert_eq!(host.refused("web1"), ["prepare", "migrate", "restore"]);
    assert!(host.ask("web1", "prepare").unwrap_err().contains("has not joined the cluster since this host booted"));
    assert_eq!(host.refused("other"), [""; 0]);
    // Belay was removed.
    fs::remove_dir_all(host.folder.path().join("kept")).unwrap();
    assert_eq!(host.refused("web1"), [""; 0]);
}

#[test]
fn a_vm_of_this_host_starts_as_long_as_belayd_answers_and_has_quorum() {
    let host = Host::protecting(true);
    assert_eq!(host.refused("web1"), [""; 0]);
    for (within, quorate) in [(Duration::ZERO, true), (LONG, false)] {
        host.files.alive(within, quorate).unwrap();
        for start in ["prepare", "restore"] {
            // The hook may still expect the migration that it allowed above.
            let _ = host.ask("web1", "prepare");
            let said = host.ask("web1", start).unwrap_err();
            assert!(said.contains("no quorum here, or does not answer"), "{said}");
            assert!(said.ends_with("If all other hosts are off and stay off: belay vm permit web1"), "{said}");
        }
    }
}

#[test]
fn a_vm_that_belay_does_not_protect_any_more_starts_at_once() {
    let host = Host::protecting(false);
    host.files.protect_only(&BTreeSet::from([TEST.to_owned()]));
    assert_eq!(host.refused("web1"), [""; 0], "the disk with the names may be slow");
}

#[test]
fn a_protected_vm_starts_and_arrives_only_under_its_own_name() {
    let host = Host::protecting(true);
    host.files.allow(&by_uuid(UUID), false, "It is web1.").unwrap();
    host.files.keep(&BTreeSet::from([by_uuid(UUID)])).unwrap();
    let refused = || -> Vec<_> {
        OPERATIONS.iter().map(|(name, _)| *name).filter(|name| host.ask_about("shop1", UUID, name).is_err()).collect()
    };
    assert_eq!(refused(), ["prepare", "migrate", "restore"]);
    assert_eq!(host.ask_about("shop1", UUID, "prepare").unwrap_err(), "\nIt is web1.");
    assert_eq!(host.ask_about("web1", UUID, "prepare"), Ok(()));
    assert_eq!(host.refused("shop1"), [""; 0], "it has a UUID of its own");
    // The next boot, before belayd has joined.
    fs::remove_dir_all(host.folder.path().join("run")).unwrap();
    assert_eq!(refused(), ["prepare", "migrate", "restore"]);
    assert!(host.ask_about("shop1", UUID, "prepare").unwrap_err().contains("protects under another name"));
}

#[test]
fn a_refusal_replaces_all_of_a_longer_answer() {
    let host = Host::protecting(true);
    host.files.allow("web1", false, "No.").unwrap();
    assert!(host.ask("web1", "prepare").unwrap_err().ends_with("No."));
    assert_eq!(fs::read_to_string(host.folder.path().join("run/vms/web1")).unwrap(), "refuse\nNo.\n");
}

#[test]
fn a_migration_may_arrive_once() {
    let host = Host::protecting(false);
    assert_eq!(host.ask("web1", "prepare").unwrap_err(), "\nIt runs on node2.");
    for _ in 0..2 {
        host.ask("web1", "migrate").unwrap();
        host.ask("web1", "prepare").unwrap();
        host.ask("web1", "prepare").unwrap_err();
    }
    host.files.alive(LONG, false).unwrap();
    host.ask("web1", "migrate").expect("an administrator may move a VM without quorum");
}

#[test]
fn a_start_after_an_offline_migration_is_refused_but_no_arrival_after_the_clock_was_set_back() {
    let (host, now, hour) = (Host::protecting(false), SystemTime::now(), Duration::from_secs(3600));
    for (defined, refusal) in [(now - hour, Some("\nIt runs on node2.")), (now + hour, None)] {
        host.ask("web1", "migrate").unwrap();
        File::open(host.folder.path().join("run/arrivals/web1")).unwrap().set_modified(now - hour * 2).unwrap();
        host.libvirt_writes("definitions", "<domain/>").set_modified(defined).unwrap();
        assert_eq!(host.ask("web1", "prepare").err().as_deref(), refusal);
    }
}

#[test]
fn a_start_that_has_passed_for_a_migration_is_ended() {
    let host = Host::protecting(false);
    for (job, is_migration) in [("  <job type='none' async='migration in' phase='prepare'>\n", true), ("", false)] {
        host.ask("web1", "migrate").unwrap();
        host.ask("web1", "prepare").unwrap();
        host.libvirt_writes("states", &format!("<domstatus>\n{job}  <domain type='kvm' id='1'>\n"));
        assert_eq!(host.ask("web1", "started").is_ok(), is_migration);
    }
    // The note of a migration that has failed later must not end a start that Belay allows.
    host.ask("web1", "migrate").unwrap();
    host.ask("web1", "prepare").unwrap();
    host.protects("web1", true, "");
    for operation in ["prepare", "started"] {
        host.ask("web1", operation).unwrap();
    }
}

#[tokio::test]
async fn a_permit_ends_with_its_call() {
    let host = Host::protecting(false);
    host.files.alive(Duration::ZERO, false).unwrap();
    // Take a new permit for each operation, because the call blocks this thread and so prevents renewal.
    for (operation, _) in OPERATIONS {
        assert_eq!(host.files.permit("web1", async { host.ask("web1", operation) }).await.unwrap(), Ok(()));
    }
    assert_eq!(host.refused("web1"), ["prepare", "migrate", "restore"]);
}

#[test]
fn the_permit_of_an_administrator_ends_when_the_cluster_is_back() {
    let host = Host::protecting(false);
    let until = until(&fs::read_to_string("/proc/uptime").unwrap(), LONG).unwrap();
    fs::write(host.folder.path().join("run/permits/web1"), format!("{until} {ALONE}\n")).unwrap();
    assert!(host.ask("web1", "prepare").is_err(), "another host may have started it");
    for within in [LONG, Duration::ZERO] {
        host.files.alive(within, false).unwrap();
        assert_eq!(host.refused("web1"), [""; 0]);
    }
}

/// Simulates a full `/run`, where a file can be created but not written.
#[tokio::test]
async fn what_cannot_be_written_is_refused_with_the_cause() {
    let host = Host::protecting(true);
    fs::remove_dir(host.folder.path().join("run/new")).unwrap();
    let error = host.files.permit("web1", async { panic!("libvirt would refuse this start") }).await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("run/permits/web1, which cannot be written: No such file"), "{text}");
    host.files.allow("web1", true, "").unwrap_err();
    let said = host.ask("web1", "prepare").unwrap_err();
    assert!(said.contains("belayd cannot write") && said.contains("run/vms/web1. Is the disk full?"), "{said}");
}

#[test]
fn the_test_of_belay_doctor_is_always_refused() {
    let host = Host::new();
    assert!(host.ask(TEST, "prepare").unwrap_err().ends_with(BLIND));
    host.protects("web1", true, "");
    assert!(host.ask(TEST, "prepare").unwrap_err().ends_with(WORKS));
}

#[test]
fn every_name_of_libvirt_is_protected() {
    let host = Host::new();
    let names = ["Home Assistant", "it's new", "база", "-n", "*", "$HOME", "a\\tb", "web1.new"];
    for name in names {
        host.protects(name, false, name);
    }
    host.files.alive(LONG, true).unwrap();
    for name in names {
        assert_eq!(host.ask(name, "prepare").unwrap_err(), format!("\n{name}"));
        assert_eq!(host.refused(&format!("{name}2")), [""; 0]);
    }
    host.files.alive(LONG, false).unwrap();
    for name in names {
        let said = host.ask(name, "prepare").unwrap_err();
        let typed = said.rsplit("belay vm permit ").next().unwrap();
        let read = Command::new("sh").args(["-c", &format!("printf %s {typed}")]).output().unwrap();
        assert_eq!(String::from_utf8(read.stdout).unwrap(), name, "{typed}");
    }
    for strange in ["../alive", ".", ".."] {
        host.files.allow(strange, false, "").unwrap();
    }
    assert_eq!(host.refused(".."), [""; 0], "it can start, though nothing protects it from a start by hand");
}
