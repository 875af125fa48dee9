//! `belay init` and `join` on hosts with an `/etc`, a name and a network of their own. Their systemd does nothing, so
//! both commands end with an error after they have written the files.

use crate::hosts::{CONF, Hosts};
use crate::support::{CommandOutput, said};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Notes who can look into openssl's folder, and once kills the process that the test has named.
const OPENSSL: &str = r#"#!/bin/sh
case $1 in req | ca) stat -c %a . >>"$HOST/modes" ;; esac
if [ -e "$HOST/interrupt" ]; then pid=$(cat "$HOST/interrupt"); rm "$HOST/interrupt"; kill -9 "$pid"; fi
exec /usr/bin/openssl "$@"
"#;

const ENTER: &str = r#"
mount --make-rprivate / && mount --bind "$HOST/etc" /etc && hostname "$NAME"
ip link set lo up && ip address add 192.0.2.11/32 dev lo && ip address add 192.0.2.12/32 dev lo
umask 0
"#;

pub(crate) struct Host {
    folder: tempfile::TempDir,
    name: &'static str,
}

impl Host {
    pub(crate) fn new(name: &'static str) -> Self {
        let host = Self { folder: tempfile::tempdir().unwrap(), name };
        for folder in ["etc/ssl", "bin", "tmp"] {
            fs::create_dir_all(host.path(folder)).unwrap();
        }
        for file in ["passwd", "group", "hosts", "nsswitch.conf", "ld.so.cache", "ssl/openssl.cnf"] {
            fs::copy(Path::new("/etc").join(file), host.path("etc").join(file)).unwrap();
        }
        for (program, text) in [("openssl", OPENSSL), ("systemctl", "#!/bin/sh\n[ $1 = show ] && echo loaded\n")] {
            let file = host.path("bin").join(program);
            fs::write(&file, text).unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        }
        host
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn put(&self, name: &str, text: &str) {
        let file = self.path("etc").join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }

    /// Every file in `/etc`, with its mode and its text.
    fn files(&self) -> Vec<String> {
        let list = "find . -type f -printf '%p %m ' -exec sha256sum {} ';' | sort";
        let output = Command::new("sh").args(["-c", list]).current_dir(self.path("etc")).output().unwrap();
        String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
    }

    /// Runs a script on this host, with `belay` as a command.
    pub(crate) fn run(&self, script: &str) -> CommandOutput {
        let belay = Path::new(env!("CARGO_BIN_EXE_belay")).parent().unwrap();
        let path = format!("{}:{}:{}", self.path("bin").display(), belay.display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("timeout");
        command.args(["1200", "unshare", "--mount", "--uts", "--net", "sh", "-e", "-c", &format!("{ENTER}\n{script}")]);
        command
            .env("HOST", self.folder.path())
            .env("NAME", self.name)
            .env("PATH", path)
            .env("TMPDIR", self.path("tmp"));
        command.env("BELAY_SOCKET", self.path("control.sock")).env("BELAY_STATE_DIR", self.path("state"));
        said(&command.output().unwrap())
    }

    /// No other user can read a key, or look into a folder that had one, at any moment.
    fn assert_private(&self) {
        let modes = fs::read_to_string(self.path("modes")).unwrap();
        assert!(!modes.is_empty() && modes.lines().all(|mode| mode == "700"), "{modes}");
        for entry in fs::read_dir(self.path("tmp")).unwrap() {
            assert_eq!(entry.unwrap().metadata().unwrap().permissions().mode() & 0o077, 0);
        }
        for (name, mode) in [
            ("pki/belay/private/libvirt-authority.pem", 0o600),
            ("pki/belay/private/qemu-authority.pem", 0o600),
            ("pki/belay/private", 0o700),
            ("pki/qemu/server-key.pem", 0o640),
            ("pki/qemu/client-key.pem", 0o640),
            ("pki/qemu", 0o755),
            ("pki", 0o755),
            ("pki/libvirt/private/serverkey.pem", 0o600),
            ("pki/libvirt/private/clientkey.pem", 0o600),
            ("pki/libvirt/private", 0o700),
            ("pki/CA", 0o755),
            ("corosync/authkey", 0o400),
            ("cluster/cluster.conf", 0o640),
        ] {
            let found = fs::metadata(self.path("etc").join(name)).unwrap().permissions().mode() & 0o777;
            assert_eq!(format!("{found:o}"), format!("{mode:o}"), "{name}");
        }
    }
}

const EXAMPLE: &str =
    "totem {\n version: 2\n}\nnodelist {\n node {\n  name: node1\n  nodeid: 1\n  ring0_addr: 127.0.0.1\n }\n}\n";
const INIT: &str = "belay init --yes --no-bmc --address 192.0.2.11";

#[test]
#[ignore = "needs root"]
fn init_shows_no_key_to_other_users_and_can_be_repeated_after_an_interruption() {
    let host = Host::new("node1");
    host.put("corosync/authkey", "of an administrator");
    let killed = host.run(&format!("sh -c 'echo $$ >\"$HOST/interrupt\"; exec {INIT}' || true"));
    assert!(!host.path("interrupt").exists() && !host.path("etc/cluster/cluster.conf").exists(), "{killed:?}");
    for _ in 0..2 {
        let ended = host.run(INIT);
        assert!(ended.err.contains("systemctl"), "{ended:?}");
        host.assert_private();
    }
    assert_eq!(fs::read_to_string(host.path("etc/corosync/authkey.old1")).unwrap(), "of an administrator");
}

#[test]
#[ignore = "needs root"]
fn init_and_join_change_nothing_on_a_host_that_cannot_start_belayd() {
    let host = Host::new("node1");
    host.put("corosync/corosync.conf", EXAMPLE);
    let before = host.files();
    for (answer, advice) in [
        ("echo not-found", "belay install"),
        ("echo masked", "systemctl unmask belayd"),
        ("echo not booted with systemd >&2; false", "not booted with systemd"),
    ] {
        fs::write(host.path("bin/systemctl"), format!("#!/bin/sh\n[ $1 = show ] && {answer}\n")).unwrap();
        for command in [INIT, "belay join 192.0.2.12 --yes --no-bmc"] {
            let refused = host.run(command);
            assert_eq!(host.files(), before);
            assert!(refused.status == 1 && refused.err.contains(advice), "{refused}");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn init_keeps_the_mode_of_folders_and_the_files_that_it_replaces() {
    let host = Host::new("node1");
    host.put("corosync/corosync.conf", EXAMPLE);
    let ended = host.run(&format!("umask 077; {INIT}"));
    assert!(ended.err.contains("systemctl"), "{ended:?}");
    host.assert_private();
    assert_eq!(fs::read_to_string(host.path("etc/corosync/corosync.conf.old1")).unwrap(), EXAMPLE);
    fs::set_permissions(host.path("etc/pki"), fs::Permissions::from_mode(0o751)).unwrap();
    host.run(INIT);
    assert_eq!(fs::metadata(host.path("etc/pki")).unwrap().permissions().mode() & 0o777, 0o751);
}

/// Each run has room for one more file, until the command gets through.
#[test]
#[ignore = "needs root"]
fn a_full_disk_shows_no_key_to_other_users_and_init_goes_on_when_there_is_room() {
    let host = Host::new("node1");
    let script = format!(
        r#"mkdir /etc/pki && mount -t tmpfs -o size=4k,mode=755 none /etc/pki
        for pages in $(seq 2 40); do
          {INIT} 2>"$HOST/said" || true
          find /etc/pki -type f -perm -004 -exec grep -l 'PRIVATE KEY' {{}} + || true
          grep -q 'No space left' "$HOST/said" || break
          echo full; mount -o remount,size=$((pages * 4))k /etc/pki
        done
        cp -a /etc/pki "$HOST/pki" && umount /etc/pki && rmdir /etc/pki && mv "$HOST/pki" /etc/ && cat "$HOST/said" >&2"#
    );
    let ended = host.run(&script);
    assert!(ended.out.lines().count() > 5 && ended.out.lines().all(|line| line == "full"), "{ended:?}");
    assert!(ended.err.contains("systemctl"), "{ended:?}");
    host.assert_private();
}

#[test]
#[ignore = "needs root"]
fn init_changes_nothing_on_a_host_with_the_key_of_a_companys_authority() {
    let host = Host::new("node1");
    host.put("pki/CA/private/cakey.pem", "the key of a company");
    let before = host.files();
    let refused = host.run(INIT);
    assert_eq!(host.files(), before, "{refused:?}");
    assert!(
        refused.err.contains("/etc/pki/CA/private/cakey.pem") && refused.err.contains("Nothing was changed"),
        "{refused:?}"
    );
}

/// The member runs in the same network, with files of its own. Its first openssl runs when it has read what the new
/// host says, and before it answers: there the test kills the first `join`. The second one loses what it got. Then
/// `invite` is repeated.
const JOIN: &str = r#"
export HOST MEMBER DAEMON
invite() {
  : >"$HOST/screen"
  unshare --mount sh -e -c '
    mount --bind "$MEMBER/etc" /etc
    export BELAY_CONFIG="$DAEMON/cluster.conf" BELAY_STATE_DIR="$DAEMON/state" BELAY_SOCKET="$DAEMON/control.sock"
    exec belay invite --hosts 1 --for 2d' >"$HOST/screen" 2>&1 &
  invite=$!
  until grep -q 'Its code' "$HOST/screen"; do sleep 0.1; done
  code=$(sed -n 's/^Its code.*:  //p' "$HOST/screen")
}
invite
join="belay join 192.0.2.11 --yes --no-bmc --address 192.0.2.12"
for _ in $(seq 30); do bash -c ': </dev/tcp/192.0.2.11/5409'; done
BELAY_CODE=$code sh -c "echo \$\$ >'$HOST/interrupt'; exec $join" || echo interrupted
until grep -q 'could not join\|and is starting' "$HOST/screen"; do sleep 0.1; done
for _ in 1 2; do
  echo "$code" | $join || true
  rm /etc/cluster/cluster.conf
done
hostname node4; echo "$code" | $join || true; hostname node3
kill $invite; wait $invite || true
cat "$HOST/screen"
invite
$join --code "$code" || true
kill $invite
"#;

#[test]
#[ignore = "needs root"]
fn join_shows_no_key_to_other_users_and_can_be_repeated_after_an_interruption() {
    let (member, host) = (Host::new("node1"), Host::new("node3"));
    member.run(INIT);
    let daemons = Hosts::with(&CONF.replace("<rm>", r#"<rm migration_uri="qemu+tls://%s/system">"#));
    let daemon = daemons.conf(1).parent().unwrap().to_owned();
    let script = JOIN.replace(
        "export HOST",
        &format!("MEMBER={} DAEMON={}\nexport HOST", member.folder.path().display(), daemon.display()),
    );
    let joined = host.run(&script);
    assert!(joined.out.contains("interrupted") && joined.out.contains("for one host and 1h:"), "{joined:?}");
    for (text, times) in [("belay: systemctl", 3), ("this code was used for node3", 1), ("can read --code", 1)] {
        assert_eq!(joined.err.matches(text).count(), times, "{text}: {joined:?}");
    }
    host.assert_private();
    let authority = |host: &Host| fs::read_to_string(host.path("etc/pki/CA/cacert.pem")).unwrap();
    assert_eq!(authority(&host), authority(&member));
    assert_eq!(daemons.read(1).matches(r#"<clusternode name="node3""#).count(), 1);
}

#[test]
#[ignore = "needs root"]
fn a_host_whose_state_is_a_mount_leaves_and_keeps_no_key_in_use() {
    let host = Host::new("node1");
    fs::write(host.path("bin/systemctl"), "#!/bin/sh\n").unwrap();
    fs::copy(host.path("bin/systemctl"), host.path("bin/virsh")).unwrap();
    for store in ["first", "second"] {
        host.put("cluster/cluster.conf", CONF);
        host.put("corosync/authkey", "key");
        let left = host.run(&format!(
            "cd $HOST; mkdir -p state; mount --bind state state; printf {store} >state/store; belay leave --yes"
        ));
        assert!(left.status == 0 && left.out.contains("/state/left.\n"), "{left}");
    }
    let kept = ["left.old1/store", "left/store", "left/authkey"];
    assert_eq!(kept.map(|name| fs::read_to_string(host.path("state").join(name)).unwrap()), ["first", "second", "key"]);
    assert!(!host.path("state/store").exists() && !host.path("etc/corosync/authkey").exists());
}

#[test]
#[ignore = "needs root"]
fn with_if_needed_init_and_join_succeed_only_in_the_cluster_that_they_name() {
    let conf = CONF.replace(r#"nodeid="2""#, r#"nodeid="2" address="192.0.2.12""#);
    let (daemons, host) = (Hosts::with(&conf), Host::new("node1"));
    host.run(&format!("{INIT} --cluster alpha"));
    let stopped = host.run("belay init --if-needed --cluster beta");
    assert!(stopped.status == 1 && stopped.err.contains("alpha, not in beta"), "{stopped}");
    let (before, socket) = (host.files(), daemons.conf(1).with_file_name("control.sock"));
    let run = |line: &str| host.run(&format!("belay --socket {} --json {line}", socket.display()));
    for line in ["init", "init --cluster alpha", "join node2", "join 192.0.2.12"] {
        let (plain, again) = (run(line), run(&format!("{line} --if-needed")));
        assert!(plain.status == 1 && plain.err.contains("in a cluster already"), "{plain}");
        assert!(again.status == 0 && again.out.contains(r#""changed":false"#), "{again}");
    }
    for (line, cause) in [("init --cluster beta", "not in beta"), ("join 192.0.2.13", "has no host 192.0.2.13")] {
        let refused = run(&format!("{line} --if-needed"));
        assert!(refused.status == 1 && refused.err.contains(cause), "{refused}");
    }
    assert_eq!(host.files(), before);
}

#[test]
#[ignore = "needs root"]
fn the_json_of_invite_is_one_value_with_a_text_and_has_the_code_while_the_command_waits() {
    let (daemons, host) = (Hosts::with(CONF), Host::new("node1"));
    host.run(INIT);
    let socket = daemons.conf(1).with_file_name("control.sock");
    let invite = format!("belay --socket {} invite --hosts 1 --json", socket.display());
    let waiting = host.run(&format!("cd $HOST; mkfifo out; {invite} --for 1h >out & head -n 1 out; kill $!"));
    let ended = host.run(&format!("{invite} --for 1s"));
    assert!(waiting.status == 0 && ended.status == 1 && ended.err.contains("no longer valid"), "{waiting}{ended}");
    for output in [waiting, ended] {
        let value: serde_json::Value = serde_json::from_str(&output.out).unwrap();
        assert!(value["text"].is_string() && value["address"] == "node1" && value["port"] == 5409, "{output}");
        assert!(output.err.contains(&format!(":  {}\n", value["code"].as_str().unwrap())), "{output}");
    }
}

#[test]
#[ignore = "needs root"]
fn init_names_the_password_when_the_bmc_refuses_and_enter_keeps_the_bmc() {
    let host = Host::new("node1");
    let refusal = "ERROR: Failed: Unable to obtain correct plug status or plug is not available";
    let agent = format!("#!/bin/sh\ngrep -qx passwd=right && exit\necho '{refusal}' >&2; exit 1\n");
    fs::write(host.path("bin/fence_ipmilan"), agent).unwrap();
    fs::write(host.path("bin/ipmitool"), "#!/bin/sh\n").unwrap();
    let typed = "alpha 192.0.2.11 192.0.2.111 fence wrong '' '' right";
    let ended = host.run(&format!("chmod +x $HOST/bin/*; printf '%s\\n' {typed} | belay init"));
    assert!(ended.err.contains("Check the password") && ended.out.contains("[192.0.2.111]:   user [fence]"), "{ended}");
    let conf = fs::read_to_string(host.path("etc/cluster/cluster.conf")).unwrap();
    assert!(conf.contains(r#"ipaddr="192.0.2.111" login="fence" passwd="right""#), "{conf}");
}

#[test]
#[ignore = "needs root"]
fn join_asks_again_for_a_wrong_address_of_either_host() {
    let typed = "192.0.2.99 secret 192.0.2.12 K7QM-3XRP-9VDT 192.0.2.11";
    let ended = Host::new("node2").run(&format!("printf '%s\\n' {typed} | belay join 192.0.2.12 --no-bmc"));
    assert_eq!(ended.err.matches("not an IP address of this host").count(), 2, "{ended}");
    assert!(ended.err.contains("192.0.2.12 does not answer") && !ended.err.contains("secret"), "{ended}");
    assert!(ended.status == 1 && ended.err.contains("192.0.2.11 does not answer"), "{ended}");
}

#[test]
#[ignore = "needs root"]
fn no_code_is_shown_that_has_expired() {
    let refused = Host::new("node1").run("belay invite --for 0");
    assert!(refused.status == 2 && refused.err.contains("would expire at once"), "{refused}");
}

#[test]
#[ignore = "needs corosync"]
fn no_encryption_is_a_warning_and_is_refused_for_a_corosync_that_needs_it() {
    let host = Host::new("other");
    host.put(
        "cluster/cluster.conf",
        "<cluster name='c' config_version='1'><totem secauth='off'/>
        <clusternodes><clusternode name='192.0.2.11' nodeid='1'/></clusternodes></cluster>",
    );
    fs::write(host.path("bin/corosync"), "#!/bin/sh\necho Built-in features: enforce_encryption\n").unwrap();
    let refused = host.run("chmod +x $HOST/bin/corosync; belay check; belay config corosync --yes");
    assert!(refused.out.contains("corosync after 3.1.10"), "{refused}");
    assert!(refused.status == 1 && refused.err.contains("starts only with encryption"), "{refused}");
}
