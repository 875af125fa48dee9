//! A real daemon and its fence agents: the agents end with the daemon, because the next one runs its own, and the
//! daemon shows none of their secrets.

#![allow(clippy::unwrap_used)]

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(300);

const CONF: &str = r#"<cluster name="c" config_version="1"><cman two_node="1" expected_votes="1"/>
<fence_daemon post_join_delay="0"/>
<clusternodes><clusternode name="one" nodeid="1"/><clusternode name="two" nodeid="2"><fence><method name="m">
<device name="d" action="off"/></method></fence></clusternode></clusternodes>
<fencedevices><fencedevice name="d" agent="fence_endless"/></fencedevices></cluster>"#;

/// Starts a child, as real agents do, and waits for it. Writes the process ids of both.
const AGENT: &str = "#!/bin/sh\ncat > /dev/null\nsleep 1000 &\necho \"$$ $!\" >> RUNS\nwait\n";

/// A daemon. Dropping it kills the process.
struct Daemon(Child);

impl Daemon {
    fn start(dir: &Path) -> Self {
        Self::of(dir, "one")
    }

    /// The daemon of this host, with its own files.
    fn of(dir: &Path, host: &str) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_belayd"));
        command.args([
            "--node",
            host,
            "--ring",
            "local",
            "--log",
            "stderr",
            "--agent",
            "/bin/false",
            "--boot-id",
            host,
        ]);
        // With the default, the ring would remove a daemon that stalls for a second.
        command.args(["--ring-token", "15s"]);
        command.arg("--config").arg(dir.join("cluster.conf")).arg("--ring-dir").arg(dir.join("ring"));
        command.arg("--state-dir").arg(dir.join(format!("{host}.state")));
        command.arg("--socket").arg(dir.join(format!("{host}.socket")));
        let log = fs::File::options().create(true).append(true).open(dir.join(format!("{host}.log"))).unwrap();
        command.env("PATH", format!("{}:/usr/sbin:/usr/bin:/bin", dir.display()));
        Self(command.stdin(Stdio::null()).stderr(log).spawn().unwrap())
    }

    fn kill(mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until the condition holds.
fn until(dir: &Path, what: &str, condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        let log = || fs::read_to_string(dir.join("one.log")).unwrap_or_default();
        assert!(begun.elapsed() < PATIENCE, "{what}; the daemon said:\n{}", log());
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The other host joins and is lost, so it has to be fenced.
fn lose_the_other_host(dir: &Path) {
    let other = Daemon::of(dir, "two");
    let log = || fs::read_to_string(dir.join("one.log")).unwrap_or_default();
    // Before it has the configuration, the log shows numbers.
    let texts = ["two joined", "node 2 joined", "quorate with one, two", "quorate with node 1, node 2"];
    let joined = || texts.iter().any(|text| log().contains(text));
    until(dir, "the other host does not join", joined);
    other.kill();
}

/// The process ids of the agent and its child, for each run.
fn runs(dir: &Path) -> Vec<(String, String)> {
    let text = fs::read_to_string(dir.join("RUNS")).unwrap_or_default();
    text.lines().filter_map(|line| line.split_once(' ')).map(|(a, b)| (a.to_owned(), b.to_owned())).collect()
}

fn alive(pid: &str) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    !stat.is_empty() && !stat.contains(") Z ")
}

#[test]
#[ignore = "slow"]
fn fence_agents_end_with_a_killed_daemon_and_the_next_one_ends_their_children() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    fs::write(dir.join("cluster.conf"), CONF).unwrap();
    let agent = dir.join("fence_endless");
    fs::write(&agent, AGENT.replace("RUNS", &dir.join("RUNS").display().to_string())).unwrap();
    fs::set_permissions(&agent, fs::Permissions::from_mode(0o755)).unwrap();

    let daemon = Daemon::start(dir);
    lose_the_other_host(dir);
    until(dir, "the daemon does not fence the lost host", || !runs(dir).is_empty());
    let (agent, its_own) = runs(dir)[0].clone();
    assert!(alive(&agent) && alive(&its_own));
    daemon.kill();
    until(dir, "the agent outlives its daemon", || !alive(&agent));

    let daemon = Daemon::start(dir);
    until(dir, "the new daemon does not fence", || runs(dir).len() > 1);
    // A process that was killed needs the CPU to end.
    until(dir, "what the first agent had begun goes on beside the second", || !alive(&its_own));
    let (second, its_own) = runs(dir)[1].clone();
    daemon.kill();
    until(dir, "the second agent outlives its daemon", || !alive(&second));
    // No other daemon follows this one.
    let _ = kill(Pid::from_raw(its_own.parse().unwrap()), Signal::SIGKILL);
}

/// Two methods, the first with a wrong password; a password whose key has a typing error; and all that makes the agent
/// talk.
const TALKATIVE: &str = r#"<cluster name="c" config_version="1"><cman two_node="1" expected_votes="1"/>
<fence_daemon post_join_delay="0"/>
<clusternodes><clusternode name="one" nodeid="1"/><clusternode name="two" nodeid="2"><fence>
<method name="wrong"><device name="d" action="off" passwd="wrong-secret"/></method>
<method name="right"><device name="d" action="off" passwd="it's3cret"/></method></fence></clusternode></clusternodes>
<fencedevices><fencedevice name="d" agent="fence_ipmilan" ipaddr="127.0.0.1" ipport="PORT" login="belay"
hexadecimal_kg="30313233343536373839616263646566" pasword="misspelt-secret" verbose="1" verbose_level="5"
lanplus="1" cipher="3"/></fencedevices></cluster>"#;

/// The passwords and the key, and the password as ipmitool prints it.
const SECRETS: [&str; 5] =
    ["wrong-secret", "it's3cret", "30313233343536373839", "misspelt-secret", "69 74 27 73 33 63"];

/// A BMC whose host is off, for the real `fence_ipmilan`.
fn bmc(dir: &Path, port: u16) -> Daemon {
    let file = |name: &str, text: &str| fs::write(dir.join(name), text).unwrap();
    let chassis = dir.join("chassis");
    file("chassis", "#!/bin/sh\ncase \"$*\" in *get*) echo power:0 ;; esac\n");
    fs::set_permissions(&chassis, fs::Permissions::from_mode(0o755)).unwrap();
    let auths =
        ["callback", "user", "operator", "admin"].map(|level| format!("allowed_auths_{level} none md5\n")).concat();
    file(
        "lan.conf",
        &format!(
            "name \"two\"\nset_working_mc 0x20\nstartlan 1\naddr 127.0.0.1 {port}\npriv_limit admin\n{auths}\
             guid be1a0000000000000000000000000001\nbmc_key \"0123456789abcdef\"\nendlan\n\
             chassis_control \"{}\"\nuser 2 true \"belay\" \"it's3cret\" admin 10 none md5\n",
            chassis.display()
        ),
    );
    file("commands", "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nmc_enable 0x20\n");
    fs::create_dir(dir.join("bmc")).unwrap();
    let mut command = Command::new("ipmi_sim");
    command.current_dir(dir).args(["-c", "lan.conf", "-f", "commands", "-s", "bmc", "-n"]);
    Daemon(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
}

#[test]
#[ignore = "needs the package fence-agents"]
fn the_log_has_no_secret_that_fence_ipmilan_prints() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let port = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let _bmc = bmc(dir, port);
    fs::write(dir.join("cluster.conf"), TALKATIVE.replace("PORT", &port.to_string())).unwrap();
    let _daemon = Daemon::start(dir);
    lose_the_other_host(dir);
    let log = || fs::read_to_string(dir.join("one.log")).unwrap();
    until(dir, "the BMC does not confirm", || log().contains("confirmed by method right"));
    assert!(log().contains("Unable to obtain correct plug status"), "the agent's own words are missing:\n{}", log());
    for secret in SECRETS {
        assert!(!log().contains(secret), "{secret} is in the log:\n{}", log());
    }
}
