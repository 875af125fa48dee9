//! Outages of the network on real hosts, whose watchdogs really reset them.

mod cable;
mod lease;
mod outdated;
mod path;
mod reset;
mod rooms;
mod switch;

use super::{EVENTS, PATIENCE, boot_hosts_with, settled, shows};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::{Host, disk, expect, released, until};
use libtest_mimic::Trial;
use std::path::Path;

/// Reads the pipe, and makes the given call of `reboot` when the timeout has passed without a byte, unless the last one was `V`.
const DEVICE: &str = r#"
import ctypes, os, select, sys
pipe = os.open("/dev/watchdog", os.O_RDWR)
last = b"V"
while True:
    if select.select([pipe], [], [], int(sys.argv[1]))[0]:
        last = os.read(pipe, 64)[-1:]
    elif last != b"V":
        ctypes.CDLL(None).reboot(int(sys.argv[2]))
"#;

pub(crate) fn tests() -> Vec<Trial> {
    let suite = |name, boot| Suite::new(name, boot).after_each(|cluster: &Cluster, _| cluster.check_guests());
    let switch_reboots = |suite: Suite<Cluster>| {
        suite
            .step("the commands set up the watchdogs for one link", switch::set_up)
            .scene("the switch reboots", |cluster| switch::reboots(cluster, false))
            .scene("the switch reboots, and takes the storage with it", |cluster| switch::reboots(cluster, true))
    };
    let cable = suite("outage_of_cable", || boot("debug", 3, 10))
        .ready(settled)
        .scene("a host that writes keeps its guest, and is drained after the third outage", cable::writes)
        .scene("a host that is silent for seconds keeps its guest", cable::silent)
        .scene("a host that goes off while it has time fails over", cable::goes_off);
    let reset = suite("outage_with_reset", || boot("debug", 3, 10))
        .step("a change of ride_out is reported", reset::set_up)
        .scene("a host that stays cut off is reset before its guest starts elsewhere", reset::stays_cut_off)
        .scene("its belayd restarts meanwhile", reset::daemon_restarts)
        .scene("its belayd hangs meanwhile", reset::daemon_hangs)
        .scene("ride_out is shortened meanwhile", reset::setting_changes)
        .scene("a BMC that answers late ends the wait", reset::late_bmc);
    let lease = suite("outage_with_lease", || boot("debug", 3, 10))
        .step("the hosts arm their watchdogs with the witness", lease::set_up)
        .scene("the switch is away, or corosync is stopped, and no host is reset", lease::switch_is_away)
        .scene("a host that stays cut off is revoked and reset before its guest starts elsewhere", lease::is_revoked)
        .scene("a host dies with its BMC, and then another one", lease::two_die);
    let path = suite("outage_of_path", || boot("debug", 3, 10))
        .step("Belay writes corosync.conf", path::set_up)
        .scene("a broken path, and a host that loses packets, cost no guest if they pass", path::passes)
        .scene("a path that stays broken costs one host", path::lasts);
    let rooms = suite("outage_of_room", rooms::boot)
        .step("the commands of the page about two rooms work", rooms::page)
        .scene("a room goes dark, and the witness stalls", rooms::goes_dark);
    let upgraded = suite("upgrade_with_ride_out", || boot(released::BUILD, 3, 10))
        .scene("an upgraded host and those with the last release wait for each other's watchdogs", reset::mixed);
    let suites = [
        switch_reboots(suite("outage_of_two", || boot("debug", 2, 10))),
        switch_reboots(suite("outage_of_three", || boot("debug", 3, 30))),
        switch_reboots(suite("outage_of_four", || boot("debug", 4, 30))),
        cable,
        reset,
        lease,
        path,
        rooms,
        upgraded,
    ];
    suites.into_iter().flat_map(Suite::tests).chain(outdated::tests()).collect()
}

/// A pipe accepts any timeout, so `timeout_seconds` must be the one that Belay will set.
fn boot(build: &'static str, count: usize, timeout_seconds: u32) -> Result<Cluster> {
    boot_hosts_with(build, count, move |root| add_watchdog(root, timeout_seconds, Expiry::PowersOff))
}

/// What a watchdog does to its host, as a command of reboot(2).
#[derive(Clone, Copy)]
pub(crate) enum Expiry {
    PowersOff = 0x4321_fedc,
    Reboots = 0x0123_4567,
}

pub(crate) fn add_watchdog(root: &Path, timeout_seconds: u32, expiry: Expiry) -> Result<()> {
    disk::put(root, "etc/watchdog.py", DEVICE)?;
    let unit = format!(
        "[Unit]\nBefore=belayd.service\n[Service]\nExecStartPre=/usr/bin/mkfifo /dev/watchdog\n\
         ExecStart=/usr/bin/python3 /etc/watchdog.py {timeout_seconds} {}\nExecStopPost=/bin/rm /dev/watchdog\n",
        expiry as u32
    );
    disk::put(root, "usr/lib/systemd/system/device.service", &unit)?;
    disk::enable(root, "device.service", "multi-user.target")
}

/// Waits until the others rely on the watchdog of this host with this time.
fn is_armed(host: &Host, time: &str) -> Result<()> {
    shows(host, &format!("{EVENTS} | grep '{} resets itself' | tail -1", host.name), &format!("fires after {time}\n"))?;
    // That event may be from before the watchdog was last disarmed.
    let last = format!("journalctl -b -u belayd | grep 'is disarmed$\\|{} resets itself' | tail -1", host.name);
    shows(host, &last, "resets itself")
}

/// Lets Belay write `corosync.conf`, as it does in a cluster from `belay init`.
fn take_over_corosync(cluster: &Cluster) -> Result<()> {
    expect::alarms(&["authkey-missing"]);
    cluster.settled(&Vec::from_iter(cluster.lab.hosts()), PATIENCE)?;
    cluster.lab.hosts()[0].must("belay config corosync --yes").map(drop)
}

/// The boot id of each host, and the process of each guest.
#[derive(Debug, PartialEq, Eq)]
struct Lives(Vec<String>, Vec<i32>);

impl Lives {
    fn of(cluster: &Cluster) -> Result<Self> {
        let boot_ids = cluster.lab.hosts().iter().map(|host| host.must("cat /proc/sys/kernel/random/boot_id"));
        Ok(Self(boot_ids.collect::<Result<_>>()?, cluster.processes()?))
    }

    fn go_on(&self, cluster: &Cluster) -> Result<()> {
        settled(cluster)?;
        let now = Self::of(cluster)?;
        ensure!(now == *self, "a host or a guest has restarted: {self:?}, now {now:?}");
        Ok(())
    }
}

fn loses_quorum(cluster: &Cluster, host: &Host) -> Result<()> {
    until("the host loses the quorum", PATIENCE, || cluster.clustat(host).ok().filter(|it| !it.quorate)).map(drop)
}
