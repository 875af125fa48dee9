//! Values and files as people write them, in flags, in the environment and in files.

use crate::hosts::{self, Hosts};
use crate::support::{CommandOutput, Script, TestCluster, alpha, binary, run, said};
use std::fs;

const CONF: &str = "<cluster name='c' config_version='1'><clusternodes><clusternode name='n1' nodeid='1' address='192.0.2.1'/>\
                    <clusternode name='n2' nodeid='2' address='192.0.2.2'/></clusternodes></cluster>";

/// Runs `belay` on a host without a daemon that has these files.
fn with_files(line: &str, cluster: &str, corosync: &str, reconnect: &str) -> CommandOutput {
    let folder = tempfile::tempdir().unwrap();
    let mut command = binary(folder.path(), "belay");
    for (variable, text) in [("BELAY_CONFIG", cluster), ("BELAY_COROSYNC_CONF", corosync)] {
        fs::write(folder.path().join(variable), text).unwrap();
        command.env(variable, folder.path().join(variable));
    }
    said(&command.args(line.split(' ')).env("BELAY_RECONNECT", reconnect).output().unwrap())
}

#[test]
fn a_flag_says_what_it_understood_or_refuses_with_the_cause() {
    let cluster = TestCluster::new(Script::new(alpha()));
    let disarm = |span: &str| run(cluster.socket(), 80, &format!("belay disarm --reason test --for {span}"));
    let refused = disarm("1h30");
    assert!(refused.status == 2 && refused.err.contains("write 1h30m for 90 minutes"), "{refused}");
    assert!(cluster.daemon.submitted.lock().unwrap().is_empty());
    assert!(disarm("1,5h").err.starts_with("Note: '1,5h' is read as 1h30m\n"));
    assert!(!disarm("90m").err.contains("Note"));
}

#[test]
fn a_time_in_the_environment_is_not_ignored_without_a_word() {
    let said = with_files("check", CONF, "", "1:30");
    assert!(said.status == 0 && said.err.starts_with("Note: BELAY_RECONNECT='1:30' is ignored: a colon"), "{said}");
}

#[test]
fn the_check_refuses_the_address_of_another_host_at_both_places() {
    let said = with_files("check", &CONF.replace("2.2", "2.1"), "", "");
    assert_eq!((said.status, said.out.matches("error: n1 and n2 have the same address").count()), (1, 2), "{said}");
}

#[test]
fn a_mistake_in_force_blocks_no_command_and_a_new_one_is_refused() {
    let hosts = Hosts::with(&hosts::CONF.replacen("path=", "restart_expire_time='1h30' path=", 1));
    for line in ["belay check", "belay config apply --yes", "belay node set node1 memory=1,5GB --yes"] {
        let said = hosts.run(1, line);
        assert!(said.status == 0 && said.out.contains(" is read as "), "{line}: {said}");
    }
    let said = hosts.run(1, "belay node set node2 address=192.0.2.300 --yes");
    assert!(said.status == 1 && said.out.contains("four numbers from 0 to 255"), "{said}");
}

#[test]
fn the_difference_of_a_corosync_conf_shows_its_comments_and_hides_its_key() {
    let old =
        "\u{feff}totem {\r\n# Create a secret with \"corosync-keygen\".\r\n# Use \"crypto\".\r\nkey: s3cret\r\n}\r\n";
    let said = with_files("config corosync --dry-run", CONF, old, "");
    assert!(
        said.out.contains("-totem {\n-# Create a secret with \"corosync-keygen\".\n-# Use \"crypto\".\n-key: ***\n"),
        "{said}"
    );
}

#[test]
fn a_definition_with_a_unit_in_its_number_is_refused_even_if_libvirt_says_nothing() {
    let cluster = TestCluster::new(Script::new(alpha()));
    let file = cluster.folder.path().join("web2.xml");
    let uuid = "<uuid>be1a0000-0000-4000-8000-000000000002</uuid>";
    fs::write(&file, format!("<domain type='kvm'><name>web2</name>{uuid}<memory>1G</memory></domain>")).unwrap();
    let said = run(cluster.socket(), 80, &format!("belay vm define web2 {}", file.display()));
    assert!(said.status == 1 && said.err.contains("not '1G'; write unit='MiB' and 1024"), "{said}");
    assert!(cluster.daemon.submitted.lock().unwrap().is_empty());
}

#[test]
fn an_invisible_character_in_a_typed_name_is_shown() {
    let cluster = TestCluster::new(Script::new(alpha()));
    let said = run(cluster.socket(), 80, "belay enable guest1\u{200b}");
    assert!(said.err.contains("guest1<U+200B> does not exist"), "{said}");
}

#[test]
fn a_setting_in_typographic_quotes_is_refused() {
    let said = with_files("vm set web1 recovery=“relocate”", CONF, "", "");
    assert!(said.status == 2 && said.err.contains("typographic quote"), "{said}");
}
