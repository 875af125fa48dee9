//! `passwd_from_file` means the same in each command, and a fence agent keeps its own parameters with that ending.

use crate::hosts::{CONF, Hosts};
use crate::support::said;
use std::fs;
use std::os::unix::fs::PermissionsExt;

const AGENT: &str = r#"#!/bin/sh
cat >/dev/null
echo '<resource-agent><parameter name="ipaddr"/><parameter name="passwd"/><parameter name="token_from_file"/></resource-agent>'
"#;

fn hosts(conf: &str) -> Hosts {
    let hosts = Hosts::with(&conf.replace("fence_ipmilan", "fence_site"));
    program(&hosts, "fence_site", AGENT);
    hosts
}

fn program(hosts: &Hosts, name: &str, text: &str) {
    fs::write(hosts.path(1, name), text).unwrap();
    fs::set_permissions(hosts.path(1, name), fs::Permissions::from_mode(0o755)).unwrap();
}

/// Runs a command in the directory of the first host, and returns its output, which must not contain a secret.
#[track_caller]
fn run(hosts: &Hosts, line: &str, status: u8) -> String {
    let (folder, mut command) = (hosts.path(1, ""), hosts.command(1, line));
    command.current_dir(&folder).env("PATH", format!("{}:/usr/bin:/bin", folder.display())).env("VISUAL", "edit-it");
    let output = said(&command.output().unwrap());
    assert!(output.status == status && !output.to_string().contains("s3c"), "{line}: {output}");
    output.to_string()
}

fn active(hosts: &Hosts) -> String {
    hosts.run(1, "belay config show --with-passwords").out
}

#[test]
fn each_command_that_takes_a_secret_reads_it_from_a_file() {
    let hosts = hosts(CONF);
    program(&hosts, "edit-it", "#!/bin/sh\nsed -i 's/passwd=\"s3cret\"/passwd_from_file=\"pw\"/' \"$1\"\n");
    let lines = [
        "fence-device set b1 passwd= passwd_from_file=pw",
        "fence-device set b1 passwd_from_file=pw",
        "config edit",
        "notify set webhook_from_file=pw",
        "fence-device add b3 fence_site --host node1,ipaddr=192.0.2.3,passwd_from_file=pw",
        "fence-device add b4 fence_site passwd_from_file=pw --if-needed",
        "node add node3 --fence b3,ipaddr=192.0.2.4,passwd_from_file=pw --if-needed",
    ];
    for (number, line) in lines.iter().enumerate() {
        let (line, secret) = (format!("belay {line} --yes"), format!("https://hook.invalid/s3c{number}"));
        assert!(run(&hosts, &line, 1).contains("cannot use that file"), "{line}");
        fs::write(hosts.path(1, "pw"), format!("{secret}\n")).unwrap();
        run(&hosts, &line, 0);
        let text = active(&hosts);
        assert!(text.contains(&format!("=\"{secret}\"")) && !text.contains("_from_file"), "{line}: {text}");
        if line.contains("--if-needed") {
            assert!(run(&hosts, &line, 0).contains("no change"), "{line}");
        }
        fs::remove_file(hosts.path(1, "pw")).unwrap();
    }
    run(&hosts, "belay fence-device set b1 passwd=a passwd_from_file=pw --yes", 2);
}

#[test]
fn a_check_sees_a_file_as_it_would_be_applied() {
    let hosts = hosts(CONF);
    fs::write(hosts.path(1, "next"), active(&hosts).replace("passwd=\"s3cret\"", "passwd_from_file='pw'")).unwrap();
    assert!(run(&hosts, "belay check next", 0).contains("warning: next: passwd_from_file in line 10: cannot use"));
    fs::write(hosts.path(1, "pw"), "s3cx").unwrap();
    let output = run(&hosts, "belay check next", 0);
    assert!(!output.contains("passw"), "{output}");
    let raised = fs::read_to_string(hosts.path(1, "next")).unwrap().replace("_version=\"1\"", "_version=\"2\"");
    fs::write(hosts.path(1, "next"), raised).unwrap();
    run(&hosts, "ccs_tool update next", 0);
    assert!(active(&hosts).contains("passwd=\"s3cx\""));
}

#[test]
fn an_active_configuration_that_lacks_its_password_is_reported_and_can_be_repaired() {
    let hosts = hosts(&CONF.replace("passwd=\"s3cret\"", "passwd_from_file='pw'"));
    fs::write(hosts.path(1, "pw"), "s3cx").unwrap();
    assert!(run(&hosts, "belay check", 0).contains("fence_site ignores 'passwd_from_file'"));
    run(&hosts, "belay config apply --yes", 0);
    assert!(active(&hosts).contains("passwd=\"s3cx\""));
}

#[test]
fn a_fence_agent_keeps_its_own_parameters() {
    let hosts = hosts(CONF);
    let own = "hosts_from_file='/nowhere/a' token_from_file='/nowhere/b'";
    fs::write(hosts.path(1, "next"), active(&hosts).replacen("passwd=\"s3cret\"", own, 1)).unwrap();
    run(&hosts, "belay config apply next --yes", 0);
    run(&hosts, "belay fence-device set b2 token_from_file=/nowhere/c --yes", 0);
    let text = active(&hosts);
    assert!(text.contains(own) && text.contains("token_from_file=\"/nowhere/c\""), "{text}");

    // On a host where the agent cannot list its parameters, the active configuration shows which are its own.
    fs::remove_file(hosts.path(1, "fence_site")).unwrap();
    fs::write(hosts.path(1, "next"), text).unwrap();
    assert!(run(&hosts, "belay config apply next --yes", 0).contains("no change"));
}

#[test]
fn a_new_password_is_tried_once_if_a_script_asks_for_that() {
    let hosts = hosts(CONF);
    let agent = "#!/bin/sh\ninput=$(cat)\ncase $input in *metadata*) exit 1;; esac\necho >>logins\n\
                 case $input in *passwd=s3c-new*) exit;; esac\necho \"Failed: not $input\" | tr '\\n' ' ' >&2; exit 1\n";
    program(&hosts, "fence_site", agent);
    let logins = || fs::read_to_string(hosts.path(1, "logins")).unwrap_or_default().len();
    let before = active(&hosts);
    for change in ["set b1", "add b3 fence_site --host node1 ipaddr=192.0.2.3"] {
        let said = run(&hosts, &format!("belay fence-device {change} passwd=s3c-typo --test --yes"), 1);
        assert!(said.contains("Change a password on the device first"), "{said}");
    }
    assert_eq!((logins(), active(&hosts)), (2, before));
    run(&hosts, "belay fence-device set b1 passwd=s3c-new --test --yes", 0);
    run(&hosts, "belay fence-device set b1 passwd=s3c-next --yes", 0);
    assert!(logins() == 3 && active(&hosts).contains("s3c-next"));
    // A setting replaces its old value under either of its names.
    for (setting, old) in [("password=s3c-third", "s3c-next"), ("passwd=s3c-fourth", "s3c-third")] {
        run(&hosts, &format!("belay fence-device set b1 {setting} --yes"), 0);
        assert!(!active(&hosts).contains(old), "{}", active(&hosts));
    }
}
