//! Watchdogs on three real hosts with systemd and corosync. A named pipe plays the device, and a script on each host
//! notes when the daemon has not fed it in time.

use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, expect, until};
use libtest_mimic::Trial;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);

/// Reads the pipe and writes to `/run/fired` when the timeout has passed without a byte, unless the last one was `V`.
const DEVICE: &str = r#"
import os, select, sys, time
pipe = os.open("/dev/watchdog", os.O_RDWR)
last = b"V"
while True:
    if select.select([pipe], [], [], int(sys.argv[1]))[0]:
        last = os.read(pipe, 64)[-1:]
        open("/run/last", "wb").write(last)
    elif last != b"V":
        open("/run/fired", "a").write(time.ctime() + "\n")
        last = b"V"
"#;

pub(crate) fn tests() -> Vec<Trial> {
    Suite::new("watchdog", || Cluster::boot(&[("h1", "off"), ("h2", "off"), ("h3", "off")], &[Guest::new("web1")]))
        .after_each(|cluster, _| cluster.check_guests())
        .scene("restarts of daemons leave the watchdogs fed or disarmed", check)
        .tests()
}

pub(crate) fn add_device(host: &Host, timeout_seconds: u32) -> Result<()> {
    host.must("mkfifo /dev/watchdog")?;
    host.must(&format!("cat > /run/device.py <<'END'\n{DEVICE}\nEND"))?;
    host.must(&format!("systemd-run --unit=device /usr/bin/python3 /run/device.py {timeout_seconds}")).map(drop)
}

fn check(cluster: &Cluster) -> Result<()> {
    let hosts = cluster.lab.hosts();
    let all: Vec<&Host> = hosts.iter().collect();
    cluster.settled(&all, PATIENCE)?;
    for host in hosts {
        add_device(host, 5)?;
    }
    hosts[0].must("sed -i 's/config_version=\"1\"/config_version=\"2\"/; s/<fence_daemon/& watchdog=\"always\" ride_out=\"0\"/' /etc/cluster/cluster.conf")?;
    hosts[0].must("belay config apply --yes")?;
    fires_after(hosts, "5s")?;
    let before = cluster.processes()?;

    // systemd keeps the device open for the next daemon.
    hosts[1].must("systemctl kill --kill-whom=main --signal=KILL belayd")?;
    let inherited = || hosts[1].run("journalctl -u belayd").ok()?.stdout.contains("still armed").then_some(());
    until("the next daemon has the device", PATIENCE, inherited)?;
    cluster.settled(&all, PATIENCE)?;
    std::thread::sleep(Duration::from_secs(6));
    for units in ["belayd", "corosync"] {
        for host in hosts {
            host.must(&format!("systemctl --no-block restart {units}"))?;
        }
        std::thread::sleep(Duration::from_secs(6));
        cluster.settled(&all, PATIENCE)?;
    }
    follows_the_token(hosts)?;
    let is_held = || hosts[2].run("pgrep -f 'belay-watchdog-[h]older'").is_ok_and(|found| !found.stdout.is_empty());
    until("a process beside the daemon holds the device", PATIENCE, || is_held().then_some(()))?;
    hosts[2].must("systemctl stop belayd")?;
    until("no process holds the disarmed device", PATIENCE, || (!is_held()).then_some(()))?;
    let is_disarmed = || hosts[2].must("cat /run/last").ok().filter(|last| last == "V");
    until("the stopped daemon has disarmed its watchdog", PATIENCE, is_disarmed)?;
    std::thread::sleep(Duration::from_secs(6));
    for host in hosts {
        let fired = host.run("cat /run/fired")?.stdout;
        ensure!(fired.is_empty(), "the watchdog of {} has fired: {fired}", host.name);
    }
    ensure!(cluster.processes()? == before, "a VM was touched");
    Ok(())
}

/// With a timeout of 5 s and a longer token, the loss of one host would reset all others.
fn follows_the_token(hosts: &[Host]) -> Result<()> {
    for host in hosts {
        host.must("sed -i 's/token: 1000/token: 2000/' /etc/corosync/corosync.conf")?;
    }
    hosts[0].must("corosync-cfgtool -R")?;
    fires_after(hosts, "7s")?;
    expect::alarms(&["authkey-missing"]);
    hosts[0].must("belay config corosync --yes && grep 'token: 2000' /etc/corosync/corosync.conf")?;
    hosts[0].must("belay timing set normal --yes")?;
    fires_after(hosts, "5s")?;
    hosts[0].must("belay timing set patient --yes")?;
    fires_after(hosts, "9s")
}

/// Waits until the last report of each host has this timeout.
fn fires_after(hosts: &[Host], timeout: &str) -> Result<()> {
    for host in hosts {
        let last = format!("belay events | grep '{} resets itself' | tail -1", host.name);
        let known = || hosts[0].run(&last).ok()?.stdout.contains(&format!("fires after {timeout}")).then_some(());
        until(&format!("the watchdog of {} fires after {timeout}", host.name), PATIENCE, known)?;
    }
    Ok(())
}
