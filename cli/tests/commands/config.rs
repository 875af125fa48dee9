//! `belay config` with two real daemons.

use crate::hosts::{CONF, Hosts};
use crate::support::{run_on_terminal, said};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

fn with_web2(text: &str) -> String {
    text.replace("  </rm>", "    <vm name=\"web2\" path=\"/nowhere\"/>\n  </rm>")
}

#[test]
#[ignore = "needs the package fence-agents"]
fn an_edit_in_place_is_shown_and_applied_on_all_hosts() {
    let hosts = Hosts::start();
    hosts.write(1, &with_web2(CONF).replacen("s3cret", "s3same", 1));
    insta::assert_snapshot!("config_diff", hosts.run(1, "belay config diff").to_string());
    // Without an answer, nothing happens.
    let asked = hosts.run(1, "belay config apply");
    assert!(asked.status == 1 && asked.out.ends_with("Nothing was changed.\n"), "{asked}");
    assert_eq!(hosts.run(1, "belay config apply --dry-run").status, 0);
    assert!(hosts.run(2, "belay config show").out.contains("config_version=\"1\""));
    let applied = hosts.run_answering(&mut hosts.command(1, "belay config apply"), "yes\n");
    insta::assert_snapshot!("config_apply", applied.to_string());

    let expected =
        with_web2(CONF).replacen("s3cret", "s3same", 1).replace("config_version=\"1\"", "config_version=\"2\"");
    hosts.until("both files to be written", || hosts.read(1) == expected && hosts.read(2) == expected);
    assert_eq!(hosts.run(2, "belay config show --with-passwords").out, expected);
    assert!(!hosts.run(2, "belay config show").out.contains("s3"));
    assert!(!hosts.kept(1, "edited").exists(), "the edited text is in force, so it is no other one");
    let history = hosts.run(1, "belay config history").out;
    let lines: Vec<&str> = history.lines().collect();
    assert!(lines[0].starts_with("     1  20") && lines[1].starts_with("*    2  20"), "{history}");
    assert!(lines[1].ends_with("  added vm:web2; changed fence device b1"), "{history}");
}

#[test]
fn an_edit_in_place_is_reverted() {
    let hosts = Hosts::start();
    let alarm = || hosts.run(1, "belay status").out.contains("[config-edited] cluster.conf was edited on this host");
    hosts.write(1, "<cluster");
    hosts.until("the alarm", alarm);
    let reverted = hosts.run(1, "belay config revert");
    assert_eq!(reverted.to_string(), "--- stdout\nnode1/cluster.conf is version 1 again, which is active\n--- exit 0");
    assert_eq!(hosts.read(1), CONF);
    assert_eq!(fs::read_to_string(hosts.path(1, "cluster.conf.old1")).unwrap(), "<cluster");
    assert_eq!(fs::metadata(hosts.conf(1)).unwrap().permissions().mode() & 0o777, 0o640);
    hosts.until("the alarm to end", || !alarm());
    assert_eq!(hosts.run(1, "belay config diff").to_string(), "--- exit 0");
}

#[test]
fn an_older_version_comes_into_force_again() {
    let hosts = Hosts::start();
    hosts.write(2, &with_web2(CONF));
    assert_eq!(hosts.run(2, "belay config apply --yes").status, 0);
    insta::assert_snapshot!("config_rollback", hosts.run(1, "belay config rollback 1 --yes").to_string());
    assert_eq!(
        hosts.run(1, "belay config show --with-passwords").out,
        CONF.replace("version=\"1\">", "version=\"3\">")
    );
    insta::assert_snapshot!("config_rollback_unknown", hosts.run(1, "belay config rollback 7 --yes").to_string());
}

#[test]
fn of_two_administrators_at_once_one_learns_what_the_other_changed() {
    let hosts = Hosts::start();
    for host in [1, 2] {
        hosts.write(host, &CONF.replace("web1", &format!("from{host}")));
    }
    let started = [1, 2].map(|host| {
        let mut command = hosts.command(host, "belay config apply --yes");
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    });
    let ended = started.map(|child| said(&child.wait_with_output().unwrap()));
    let in_force = "version 2 is active on node1, node2\n";
    let (first, second) =
        if ended[0].out.ends_with(in_force) { (&ended[0], &ended[1]) } else { (&ended[1], &ended[0]) };
    assert!(first.status == 0 && first.out.ends_with(in_force), "{first}");
    // The second one may also find that its file has been replaced already.
    let late = second.status == 0 && second.out.contains("edited cluster.conf was replaced");
    assert!(late || second.err.contains("belay config diff 1 2"), "{second}");
    hosts.until("both files to be the same", || hosts.read(1) == hosts.read(2));
    let kept = [1, 2].iter().filter(|host| hosts.kept(**host, "edited").exists()).count();
    assert_eq!(kept, 1, "the text of the second administrator is not lost");
}

#[test]
#[ignore = "needs the package fence-agents"]
fn a_version_that_two_administrators_raised_to_the_same_number_does_not_undo_the_first_change() {
    let hosts = Hosts::start();
    let raised = |text: &str| text.replace("version=\"1\">", "version=\"2\">");
    hosts.write(1, &raised(&with_web2(CONF)));
    assert_eq!(hosts.run(1, "belay config apply --yes").status, 0);
    hosts.until("the other host to have the file", || hosts.read(2) == hosts.read(1));
    // The second administrator's editor had the old text.
    hosts.write(2, &raised(&CONF.replace("path=", "memory=\"1G\" path=")));
    insta::assert_snapshot!("config_apply_late", hosts.run(2, "belay config apply --yes").to_string());
    assert!(hosts.run(2, "belay config diff 1 2").out.contains("+    <vm name=\"web2\""));
}

#[test]
fn a_file_with_errors_changes_nothing() {
    let hosts = Hosts::start();
    hosts.write(1, &CONF.replace("nodeid=\"2\"", "nodeid=\"two\""));
    insta::assert_snapshot!("config_apply_errors", hosts.run(1, "belay config apply --yes").to_string());
    assert!(hosts.run(2, "belay config show").out.contains("config_version=\"1\""));
}

#[test]
fn an_edited_text_is_kept_until_it_is_in_force() {
    let hosts = Hosts::start();
    let edit = |script: &str, typed: &str| {
        let mut command = hosts.command(1, "belay config edit");
        hosts.run_answering(command.env("EDITOR", format!("sed -i {script}")), typed)
    };
    let left = || fs::read_dir(hosts.kept(1, "")).unwrap().count();
    assert_eq!(edit("s/nothing//", "").to_string(), "--- stdout\nNothing was edited.\n--- exit 0");
    assert_eq!(left(), 1);

    // The first "y" opens the text with its error again.
    let wrong = edit("s/nodeid=.2./nodeid=\"\"/", "y\nn\n");
    assert_eq!((wrong.status, wrong.out.matches("Open it again?").count()), (1, 2), "{wrong}");
    let place = wrong.err.split_whitespace().find(|word| word.contains("/edit-")).unwrap();
    assert!(wrong.err.contains(&format!("belay config apply {place}")), "{wrong}");
    assert_eq!(left(), 2);

    let right = edit("s/web1/web3/", "y\n");
    assert!(right.out.ends_with("version 2 is active on node1, node2\n"), "{right}");
    hosts.until("the version to be kept", || hosts.kept(1, "2").exists());
    assert_eq!(left(), 3, "version 2 is new, and its copy is removed");
}

#[test]
fn a_new_scsi_device_gets_stable_keys_and_a_persistent_reservation() {
    let old = r#"<fencedevice name="old" agent="fence_scsi"/></fencedevices>"#;
    let hosts = Hosts::with(&CONF.replace("</fencedevices>", old));
    for (name, given, written) in
        [("s1", "", r#"key_value="hash" aptpl="1"/>"#), ("s2", "key_value=id aptpl=", r#"key_value="id" aptpl=""/>"#)]
    {
        let added = hosts.run(1, &format!("belay fence-device add {name} fence_scsi {given} --yes"));
        assert_eq!(added.status, 0, "{added}");
        hosts.until("the device to be in the file", || hosts.read(1).contains(written));
    }
    let file = hosts.conf(1).with_file_name("edited.conf");
    fs::write(&file, hosts.read(1).replace("</fencedevices>", &old.replace("old", "new"))).unwrap();
    let refused = hosts.run(1, &format!("belay config apply {} --yes", file.display()));
    assert!(refused.status != 0 && refused.out.matches("this new device could report").count() == 1, "{refused}");
}

#[test]
fn vms_hosts_fence_devices_and_domains_are_added_changed_and_removed() {
    let hosts = Hosts::start();
    let mut device = hosts.command(1, "belay fence-device add b3 fence_ipmilan ipaddr=192.0.2.3 passwd --yes");
    let added = hosts.run_answering(&mut device, "s3cret\n");
    assert!(added.status == 0 && !added.out.contains("s3cret"), "{added}");
    for line in [
        "belay node add node3 memory=8G --fence b3,lanplus=1 --yes",
        "belay vm add web2 path=/nowhere memory=2G --yes",
        "belay domain add west node1:1 node2:2 ordered=1 --yes",
        "belay domain add-node west node3:3 --yes",
        "belay domain remove-node west node2 --yes",
        "belay domain order west node3 node1 --yes",
        "belay vm set vm:web2 domain=west memory= --yes",
        "belay rule add webs anti-affinity web1 web2 --yes",
        "belay rule add pair affinity web1 web2 --yes",
        "belay rule remove pair --yes",
        "belay fence-device add pdu fence_apc ipaddr=192.0.2.9 --host node1,port=5 --yes",
        "belay vm remove web1 --yes",
        "belay timing set 800 --yes",
        "belay timing set fast --yes",
    ] {
        let said = hosts.run(1, line);
        assert_eq!(said.status, 0, "{line}: {said}");
    }
    insta::assert_snapshot!("config_small_changes", hosts.run(1, "belay config show").to_string());
    for line in
        ["belay domain remove west --yes", "belay node remove node3 --yes", "belay fence-device remove b2 --yes"]
    {
        assert_eq!(hosts.run(1, line).status, 0, "{line}");
    }
    let end = hosts.run(1, "belay config show").out;
    assert!(end.contains("two_node=\"1\""), "two hosts are left: {end}");
    assert!(!end.contains("b3") && !end.contains("\"b2\"") && !end.contains("node3") && !end.contains("west"), "{end}");
    insta::assert_snapshot!("config_small_change_refused", hosts.run(1, "belay vm set web3 memory=2G").to_string());
}

/// The cluster of this test has no daemon yet.
#[test]
fn a_new_cluster_gets_a_corosync_conf_and_a_key() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    fs::write(path("cluster.conf"), CONF).unwrap();
    let example = "nodelist {\n  node {\n    ring0_addr: 127.0.0.1\n  }\n}\n";
    fs::write(path("corosync.conf"), example).unwrap();
    let run = |line: &str| {
        let mut command = crate::support::binary(folder.path(), "belay");
        command.args(line.split_whitespace()).env("BELAY_CONFIG", path("cluster.conf"));
        let mut said =
            crate::support::said(&command.env("BELAY_COROSYNC_CONF", path("corosync.conf")).output().unwrap());
        said.out = said.out.replace(&format!("{}/", folder.path().display()), "");
        said
    };
    assert_eq!(run("config corosync --dry-run").status, 0);
    assert_eq!(fs::read_to_string(path("corosync.conf")).unwrap(), example);
    insta::assert_snapshot!("config_corosync", run("config corosync").to_string());
    let key = fs::read(path("authkey")).unwrap();
    assert_eq!((key.len(), fs::metadata(path("authkey")).unwrap().permissions().mode() & 0o777), (256, 0o400));
    // A second run changes nothing.
    assert_eq!(run("config corosync").status, 0);
    assert_eq!(fs::read(path("authkey")).unwrap(), key);

    // An administrator's file stays without an answer, and the check names its differences.
    let by_hand = fs::read_to_string(path("corosync.conf")).unwrap().replace("two_node: 1", "").split_off(1);
    fs::write(path("corosync.conf"), &by_hand).unwrap();
    assert_eq!(run("config corosync").status, 1);
    assert_eq!(fs::read_to_string(path("corosync.conf")).unwrap(), by_hand);
    let checked = run("check").out;
    assert!(checked.contains("written by hand: it does not have two_node, and cluster.conf has it"), "{checked}");
    assert_eq!(run("config corosync --yes").status, 0);
    assert_eq!(fs::read_to_string(path("corosync.conf.old1")).unwrap(), by_hand);
}

#[test]
fn a_failed_write_is_an_alarm_and_is_repeated() {
    let hosts = Hosts::start();
    // Root can write into a folder of any mode, but not into a file in its place.
    let folder = hosts.path(2, "state/configurations");
    fs::remove_dir_all(&folder).unwrap();
    fs::write(&folder, "").unwrap();
    hosts.write(2, "a draft");
    assert_eq!(hosts.run(1, "belay vm add web2 path=/nowhere --yes").status, 0);
    let alarm =
        "cluster.conf could not be updated to the active version 2: cannot write node2/state/configurations/edited";
    let status = || hosts.run(2, "belay status --json").out;
    hosts.until("the alarm", || status().contains(alarm));
    let revert = said(&hosts.command(2, "belay config revert").env_remove("BELAY_CONFIG").output().unwrap());
    assert!(revert.err.contains("configurations/reverted") && !revert.err.contains("quorate"), "{revert}");
    fs::remove_file(&folder).unwrap();
    hosts.until("the alarm to end", || !status().contains("config-not-written"));
    assert!(hosts.read(2).contains("web2") && hosts.kept(2, "2").exists());
    assert_eq!(fs::read_to_string(hosts.kept(2, "edited")).unwrap(), "a draft");
}

#[test]
fn a_deeply_nested_file_in_force_can_be_repaired_and_does_not_return() {
    let nested = format!("{}{}<rm>", "<x>".repeat(20_000), "</x>".repeat(20_000));
    let hosts = Hosts::with(&CONF.replace("<rm>", &nested));
    let dumped = hosts.run(1, "ccs_config_dump -r");
    assert!(dumped.status == 0 && dumped.out.len() < 3_000_000, "{}", dumped.err);
    hosts.write(1, CONF);
    let repaired = hosts.run(1, "belay config apply --yes");
    assert_eq!(repaired.status, 0, "{}", repaired.err);
    let again = hosts.run(1, "belay config rollback 1 --yes");
    assert!(again.status == 1 && again.out.contains("error: elements are nested more than 64"), "{}", again.err);
}

#[test]
fn a_terminal_and_the_log_get_no_control_characters_of_a_name() {
    let harmful = ['\u{9b}', '\u{202e}'];
    let hosts = Hosts::with(&CONF.replace("web1", "a\u{9b}\u{202e}b"));
    assert!(hosts.run(1, "ccs_config_dump -r").out.contains(harmful), "a pipe gets the name as it is");
    for line in ["ccs_config_dump -r", "belay vm remove a\u{9b}\u{202e}b --yes"] {
        let shown = run_on_terminal(&hosts.path(1, "control.sock"), 80, line).to_string();
        assert!(shown.contains("a??b") && !shown.contains(harmful), "{shown:?}");
    }
    let log = fs::read_to_string(hosts.path(1, "log")).unwrap();
    assert!(log.contains("a??b") && !log.contains(harmful), "{log:?}");
}

#[test]
fn a_file_in_latin_1_does_not_stop_the_daemon_and_is_kept_by_a_revert() {
    let mut hosts = Hosts::start();
    let latin1 = [CONF.as_bytes(), b"<!-- B\xfcro -->"].concat();
    hosts.kill(2);
    fs::write(hosts.conf(2), &latin1).unwrap();
    hosts.boot(2, "boot2");
    hosts.until("the alarm", || hosts.run(2, "belay status").out.contains("[config-refused]"));
    let revert = said(&hosts.command(2, "belay config revert").env_remove("BELAY_CONFIG").output().unwrap());
    assert_eq!((revert.status, hosts.read(2).as_str()), (0, CONF), "{revert}");
    assert_eq!(fs::read(hosts.kept(2, "reverted")).unwrap(), latin1);
}
