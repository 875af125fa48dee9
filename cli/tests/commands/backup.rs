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
    // The old host does not exist, so the command must not look for it in a real network.
    let said = hosts.run(1, &format!("belay restore {file} --ignore-old-hosts --yes"));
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
        (CONF.to_owned(), "restore --yes", 1, "not written by belay backup"),
        (String::new(), "backup --check", 1, "it is empty"),
        (FORMAT_1.to_owned(), "restore --ignore-old-hosts", 1, "Restore the backup?"),
        (FORMAT_1.to_owned(), "restore --ignore-old-hosts --dry-run --json", 0, "\"version\":18"),
        (FORMAT_1.to_owned(), "backup --check", 237, "Backup of cluster old (lost1), version 17"),
        (FORMAT_1.to_owned(), "backup --show-config", 0, "s3cret"),
        (FORMAT_1.to_owned(), "backup", 1, "this cluster has no VMs"),
        (FORMAT_1.replace("backup 1", "backup 2"), "backup", 1, "a newer Belay wrote it"),
        (FORMAT_1[..900].to_owned(), "backup", 1, "the damaged backup there"),
        (CONF.to_owned(), "backup", 1, "it is not a backup"),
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
    assert!(said.status == 1 && said.err.contains("it has a VM's TPM state"), "{said}");
    let (_, closed) = std::io::pipe().unwrap();
    assert_eq!(hosts.command(1, "belay backup -").stdout(closed).output().unwrap().status.code(), Some(1));
}

#[test]
fn a_definition_whose_storage_is_lost_survives_two_nights_and_is_restored() {
    let storage = tempfile::tempdir().unwrap();
    let (definition, xml) = (
        storage.path().join("web1.xml"),
        "<domain><name>web1</name><uuid>583d972e-e37c-4508-bda4-e8b301ac51a2</uuid></domain>",
    );
    fs::write(&definition, xml).unwrap();
    let hosts = Hosts::with(&CONF.replace("/nowhere", storage.path().to_str().unwrap()));
    let file = hosts.path(1, "backup").display().to_string();
    assert_eq!(hosts.run(1, &format!("belay backup {file}")).status, 0);

    fs::remove_file(&definition).unwrap();
    assert_eq!(hosts.run(1, "belay lock").status, 0);
    for command in ["backup", "backup", "backup --check"] {
        let said = hosts.run(1, &format!("belay {command} {file}"));
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.contains(xml) && content(&text).locked, "{text}");
        assert!(said.status == 237 && said.err.contains("definition of vm:web1 could not be read"), "{said}");
    }
    let (rebuilt, _) = new_cluster();
    let said = rebuilt.run(1, &format!("belay restore {file} --yes"));
    assert!(rebuilt.run(1, "belay vm show web1").out.contains("583d972e"), "{said}");

    fs::write(&definition, xml).unwrap();
    assert_eq!(hosts.run(1, &format!("belay backup {file}")).status, 0);
    assert!(!hosts.path(1, "backup.old1").exists());
}

#[test]
fn a_host_without_quorum_keeps_the_last_quorate_backup_and_marks_its_own() {
    let lines: Vec<_> = CONF.lines().filter(|line| !line.contains("two_node") && !line.contains("<vm")).collect();
    let mut hosts = Hosts::with(&lines.join("\n"));
    let file = hosts.path(1, "backup").display().to_string();
    assert_eq!(hosts.run(1, &format!("belay backup {file}")).status, 0);
    let quorate = fs::read(&file).unwrap();
    hosts.kill(2);
    hosts.until("the loss of the quorum", || hosts.run(1, "belay status").out.contains("NOT quorate"));
    for command in ["backup", "backup", "backup --check"] {
        let said = hosts.run(1, &format!("belay {command} {file}"));
        assert!(said.status == 237 && said.err.contains("no quorum"), "{command}: {said}");
    }
    assert_eq!(fs::read(hosts.path(1, "backup.old1")).unwrap(), quorate);
    assert!(!hosts.path(1, "backup.old2").exists());
}

#[test]
fn each_damaged_backup_is_kept_in_a_private_file_of_its_own() {
    let hosts = Hosts::start();
    let file = hosts.path(1, "backup");
    for length in [900, 0, 1000] {
        fs::write(&file, &FORMAT_1[..length]).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        let said = hosts.run(1, &format!("belay backup {}", file.display()));
        assert_eq!((said.status, said.err.contains("is kept as")), (237, length > 0), "{said}");
    }
    for (name, length) in [("backup.old1", 900), ("backup.old2", 1000)] {
        assert_eq!(fs::read_to_string(hosts.path(1, name)).unwrap(), FORMAT_1[..length]);
        assert_eq!(fs::metadata(hosts.path(1, name)).unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn a_cluster_does_not_replace_the_backup_of_another_one_with_the_same_version() {
    let (alpha, beta) = (Hosts::start(), Hosts::with(&CONF.replace("alpha", "beta").replace("web1", "new1")));
    let file = alpha.path(1, "backup").display().to_string();
    alpha.run(1, &format!("belay backup {file}"));
    let before = fs::read(&file).unwrap();
    let said = beta.run(1, &format!("belay backup {file}"));
    assert!(said.status == 1 && said.err.contains("another cluster"), "{said}");
    assert_eq!(fs::read(&file).unwrap(), before);
}

#[test]
fn a_backup_that_passed_through_a_shell_or_an_editor_is_read_and_protected() {
    let (hosts, file) = new_cluster();
    let expected = hosts.run(1, &format!("belay backup --check {file}")).to_string();
    let windows = format!("\u{feff}{}", FORMAT_1.replace('\n', "\r\n"));
    let mut forms: Vec<Vec<u8>> =
        vec![FORMAT_1.trim_end().into(), format!("\n{FORMAT_1}\n \n").into(), windows.clone().into()];
    forms.extend([" \t\n", "\r", "\r\r\n"].map(|end| FORMAT_1.replace('\n', end).into()));
    forms.extend([u16::to_le_bytes, u16::to_be_bytes].map(|order| windows.encode_utf16().flat_map(order).collect()));
    for (number, bytes) in forms.iter().enumerate() {
        fs::write(&file, bytes).unwrap();
        assert_eq!(hosts.run(1, &format!("belay backup --check {file}")).to_string(), expected, "form {number}");
        let said = hosts.run(1, &format!("belay backup {file}"));
        assert!(said.status == 1 && said.err.contains("unlike the one saved there"), "form {number}: {said}");
    }
}

/// A cluster whose VM has a disk and a definition in this folder, and the path of its complete backup.
fn saved_with_disk(storage: &std::path::Path) -> (Hosts, String) {
    let xml = format!(
        "<domain><name>web1</name><uuid>583d972e-e37c-4508-bda4-e8b301ac51a2</uuid><devices><disk type='file'>\
         <source file='{}/web1.img'/><target dev='vda'/></disk></devices></domain>",
        storage.display()
    );
    fs::write(storage.join("web1.xml"), xml).unwrap();
    fs::write(storage.join("web1.img"), "").unwrap();
    let hosts = Hosts::with(&CONF.replace("/nowhere", storage.to_str().unwrap()));
    let file = hosts.path(1, "backup").display().to_string();
    assert_eq!(hosts.run(1, &format!("belay backup {file}")).status, 0);
    (hosts, file)
}

#[test]
fn a_restore_with_yes_lists_the_disks_and_leaves_their_vms_enabled() {
    let storage = tempfile::tempdir().unwrap();
    let (_lost, file) = saved_with_disk(storage.path());
    let (rebuilt, _) = new_cluster();
    let said = rebuilt.run(1, &format!("belay restore {file} --yes"));
    assert!(said.status == 0 && said.out.contains("web1.img  (last written 2"), "{said}");
    assert!(said.out.contains("Belay tries to start vm:web1"), "{said}");
    assert!(!rebuilt.run(1, "belay vm list --json").out.contains(r#""state":"disabled""#), "{said}");
}

#[test]
fn a_definition_that_other_users_can_change_is_neither_saved_nor_preferred_to_the_saved_one() {
    let storage = tempfile::tempdir().unwrap();
    let (hosts, file) = saved_with_disk(storage.path());
    let definition = storage.path().join("web1.xml");
    fs::set_permissions(&definition, fs::Permissions::from_mode(0o666)).unwrap();
    fs::write(&definition, fs::read_to_string(&definition).unwrap().replace("web1.img", "edited.img")).unwrap();
    let said = hosts.run(1, &format!("belay backup {file}"));
    assert!(said.status == 237 && said.err.contains("chmod go-w"), "{said}");

    let (rebuilt, _) = new_cluster();
    let said = rebuilt.run(1, &format!("belay restore {file} --yes --disabled"));
    assert!(said.out.contains("chmod go-w") && rebuilt.run(1, "belay vm show web1").out.contains("web1.img"), "{said}");
}
