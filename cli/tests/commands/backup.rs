//! `belay backup` and `belay restore`, with real daemons.

use crate::hosts::{CONF, Hosts};
use belay_proto::backup::SavedCluster;
use std::fs;
use std::os::unix::fs::PermissionsExt;

const FORMAT_1: &str = include_str!("../../../tests/data/backups/format-1");

/// A cluster without services, and the path of a backup.
fn new_cluster() -> (Hosts, String) {
    let hosts = Hosts::with(&CONF.replace("    <vm name=\"web1\" path=\"/nowhere\"/>\n", ""));
    let file = hosts.path(1, "backup").display().to_string();
    fs::write(&file, FORMAT_1).unwrap();
    (hosts, file)
}

fn content(text: &str) -> SavedCluster {
    serde_json::from_str(text.split_once('\n').unwrap().1).unwrap()
}

#[test]
fn a_stored_backup_comes_onto_other_hosts_whole_and_they_keep_their_fence_devices() {
    let (hosts, file) = new_cluster();
    let said = hosts.run(1, &format!("belay restore {file} --yes"));
    assert!(said.status == 0 && !said.out.contains("s3cret"), "{said}");
    hosts.until("the other host to have it", || hosts.read(2).contains("config_version=\"18\""));
    let conf = hosts.read(2);
    assert!(conf.contains("\"192.0.2.1\"") && !conf.contains("192.0.2.99") && !conf.contains("path="), "{conf}");

    let said = hosts.run(2, &format!("belay backup {file}"));
    assert!(said.status == 237 && said.err.contains("lacks the newest TPM's state of vm:db1"), "{said}");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let (mut new, mut old) = (content(&fs::read_to_string(&file).unwrap()), content(FORMAT_1));
    for service in new.services.values_mut().chain(old.services.values_mut()) {
        // The identity of their storage is gone.
        service.disks = Default::default();
    }
    assert_eq!((new.services, new.locked), (old.services, old.locked));
    let said = hosts.run(1, &format!("belay restore {file} --yes"));
    assert!(said.status == 1 && said.err.contains("has service:mail already"), "{said}");
}

#[test]
fn nothing_changes_for_a_bad_file_or_without_consent_and_no_file_is_lost() {
    let (hosts, file) = new_cluster();
    for (text, line, status, words) in [
        (FORMAT_1.replace("false", "true"), "restore --yes", 1, "does not match its checksum"),
        (FORMAT_1[..900].to_owned(), "restore --yes", 1, "its end is missing"),
        (FORMAT_1.replace("backup 1", "backup 2"), "restore --yes", 1, "it has format 2"),
        (CONF.to_owned(), "restore --yes", 1, "no file of belay backup"),
        (String::new(), "backup --check", 1, "it is empty"),
        (FORMAT_1.to_owned(), "restore", 1, "Restore the backup?"),
        (FORMAT_1.to_owned(), "restore --dry-run --json", 0, "\"version\":18"),
        (FORMAT_1.to_owned(), "backup --check", 237, "Backup of cluster old (lost1), version 17"),
        (FORMAT_1.to_owned(), "backup --show-config", 0, "s3cret"),
        (FORMAT_1.to_owned(), "backup", 1, "this cluster has no VMs"),
        (FORMAT_1.replace("backup 1", "backup 2"), "backup", 1, "a newer Belay wrote it"),
        (CONF.to_owned(), "backup", 1, "it is no backup"),
    ] {
        fs::write(&file, &text).unwrap();
        let said = hosts.run(1, &format!("belay {line} {file}"));
        assert!(said.status == status && said.to_string().contains(words), "{line}: {said}");
        assert_eq!(fs::read_to_string(&file).unwrap(), text);
    }
    assert!(hosts.run(1, "belay config show").out.contains("config_version=\"1\""));
}

#[test]
fn a_pipe_and_an_edited_configuration_restore_a_part_without_starting_it() {
    let (hosts, file) = new_cluster();
    fs::write(&file, CONF.replace("</rm>", "<vm name=\"new1\"/></rm>").replace("\"192.0.2.1\"", "\"192.0.2.99\""))
        .unwrap();
    let mut restore = hosts.command(1, &format!("belay restore - --config {file} --disabled --yes"));
    let said = hosts.run_answering(&mut restore, FORMAT_1);
    assert_eq!(said.status, 0, "{said}");
    let output = hosts.command(1, "belay backup -").output().unwrap();
    let SavedCluster { services, config, .. } = content(&String::from_utf8(output.stdout).unwrap());
    assert!(config.contains("\"192.0.2.1\"") && !config.contains("192.0.2.99"), "an old fence device is back");
    let found: Vec<_> = services.iter().map(|(name, it)| (name.name(), it.enabled, it.carried.len())).collect();
    assert_eq!(found, [("new1", false, 0), ("web1", false, 4)]);
}

#[test]
fn a_rebuilt_cluster_does_not_replace_the_backup_with_the_tpms_and_a_closed_pipe_is_a_failure() {
    let hosts = Hosts::start();
    let file = hosts.path(1, "backup");
    fs::write(&file, FORMAT_1).unwrap();
    let said = hosts.run(1, &format!("belay backup {}", file.display()));
    assert!(said.status == 1 && said.err.contains("it has a TPM"), "{said}");
    let (_, closed) = std::io::pipe().unwrap();
    assert_eq!(hosts.command(1, "belay backup -").stdout(closed).output().unwrap().status.code(), Some(1));
}
