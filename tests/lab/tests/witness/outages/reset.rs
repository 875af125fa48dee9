//! One host stays cut off from everything, so only its watchdog can prove that it is down. The lab's check after each scene
//! fails if its guest has run twice.

use super::{is_armed, loses_quorum};
use crate::witness::tie_breaker::upgrade_command;
use crate::witness::{EVENTS, PATIENCE, bring_back, guest_on, runs_elsewhere, settled, shows};
use anyhow::{Context, Result};
use belay_lab::cluster::Cluster;
use belay_lab::{Host, until};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The device's 10 s, and 30 s to ride out.
const REPORTED: &str = "40s";

fn set_ride_out(cluster: &Cluster, host: &Host, time: &str) -> Result<()> {
    cluster.configure(host, &format!(r#"s/ ride_out="[^"]*"//; s/<fence_daemon/& ride_out="{time}"/"#))
}

fn arm(cluster: &Cluster) -> Result<()> {
    settled(cluster)?;
    cluster
        .configure(cluster.host("h1")?, r#"s/<fence_daemon/& watchdog="always" watchdog_timeout="10" ride_out="0"/"#)?;
    cluster.lab.hosts().iter().try_for_each(|host| is_armed(host, "10s"))
}

pub(super) fn set_up(cluster: &Cluster) -> Result<()> {
    arm(cluster)?;
    set_ride_out(cluster, cluster.host("h1")?, "30s")?;
    cluster.lab.hosts().iter().try_for_each(|host| is_armed(host, REPORTED))
}

/// Cuts a host off that has reported this time, does something while it has no quorum, and waits for the failover.
fn cut_off(cluster: &Cluster, name: &str, reported: &str, meanwhile: impl FnOnce(&Host) -> Result<()>) -> Result<()> {
    let host = cluster.host(name)?;
    let vm = guest_on(cluster, host)?;
    is_armed(host, reported)?;
    let cut = Instant::now();
    host.silence_bmc(true)?;
    host.cut_link()?;
    host.hang_storage(true)?;
    loses_quorum(cluster, host)?;
    meanwhile(host)?;
    let is_down = || (!host.run_within("true", Duration::from_secs(20)).is_ok_and(|said| said.ok())).then_some(());
    until("the watchdog resets the host", PATIENCE, is_down)?;
    let down = cut.elapsed();
    // A process that waits for the hanging storage ends only with the lab's client of that storage.
    host.power_cut()?;
    runs_elsewhere(cluster, &vm, host)?;
    let copy = cluster.watch.running(&vm).context("the guest has gone")?;
    eprintln!("   {name} has reported {reported}: down after {down:.1?}, {vm} runs after {:.1?}", copy.first - cut);
    bring_back(cluster, host)?;
    // It has been lost and has rebooted, as if it kept crashing.
    host.must(&format!("belay node trust {name}")).map(drop)
}

/// The host must outlive the timeout of its device.
fn rides_out(host: &Host) -> Result<()> {
    shows(host, "journalctl -b -u belayd", "Its VMs keep running, but its watchdog resets it within")?;
    sleep(Duration::from_secs(5));
    host.must("true").map(drop)
}

pub(super) fn stays_cut_off(cluster: &Cluster) -> Result<()> {
    cut_off(cluster, "h3", REPORTED, rides_out)
}

pub(super) fn daemon_restarts(cluster: &Cluster) -> Result<()> {
    cut_off(cluster, "h3", REPORTED, |host| {
        rides_out(host)?;
        host.must("systemctl kill --kill-whom=main --signal=KILL belayd").map(drop)
    })
}

pub(super) fn daemon_hangs(cluster: &Cluster) -> Result<()> {
    cut_off(cluster, "h3", REPORTED, |host| host.must("systemctl kill --kill-whom=main --signal=STOP belayd").map(drop))
}

/// The others must wait for the time that the host has reported, which cannot learn of the new one.
pub(super) fn setting_changes(cluster: &Cluster) -> Result<()> {
    let first = cluster.host("h1")?;
    cut_off(cluster, "h3", REPORTED, |_| set_ride_out(cluster, first, "0"))?;
    set_ride_out(cluster, first, "30s")
}

/// The ride-out time is longer than this scene's patience, so only the BMC's answer can end the wait.
pub(super) fn late_bmc(cluster: &Cluster) -> Result<()> {
    let (first, host) = (cluster.host("h1")?, cluster.host("h2")?);
    let vm = guest_on(cluster, host)?;
    set_ride_out(cluster, first, "30m")?;
    is_armed(host, "30m10s")?;
    host.silence_bmc(true)?;
    host.power_cut()?;
    shows(first, "belay status", "if it is off, run: belay ack-fence h2")?;
    eprint!("{}", first.run("belay status")?.stdout);
    sleep(Duration::from_secs(60));
    let answers = Instant::now();
    host.silence_bmc(false)?;
    runs_elsewhere(cluster, &vm, host)?;
    eprintln!("   {vm} runs {:.1?} after the BMC has begun to answer", answers.elapsed());
    set_ride_out(cluster, first, "30s")?;
    bring_back(cluster, host)
}

/// Only h1 is upgraded. As the lowest member, it is the one that fences h3.
pub(super) fn mixed(cluster: &Cluster) -> Result<()> {
    belay_lab::expect::alarms(&["host-is-older"]);
    arm(cluster)?;
    let first = cluster.host("h1")?;
    first.must(&format!("{} && sync", upgrade_command(cluster)?))?;
    settled(cluster)?;
    set_ride_out(cluster, first, "30s")?;
    cut_off(cluster, "h1", REPORTED, rides_out)?;
    cut_off(cluster, "h3", REPORTED, rides_out)?;
    shows(first, EVENTS, "h3 has been reset by its own watchdog: h1 has waited")
}
