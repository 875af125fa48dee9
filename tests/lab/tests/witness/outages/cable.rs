//! The cable of one host is out. Its BMC has another one, and no watchdog is armed.

use super::{Lives, loses_quorum};
use crate::witness::{EVENTS, PATIENCE, bring_back, guest_on, runs_elsewhere, settled, shows};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Host, expect, until};
use std::thread::sleep;
use std::time::Duration;

const HAS_TIME: &str = "to rejoin; to fence it now, run: belay fence";

pub(super) fn writes(cluster: &Cluster) -> Result<()> {
    let (first, host) = (cluster.host("h1")?, cluster.host("h2")?);
    let vm = guest_on(cluster, host)?;
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    for seconds in [20, 1, 1] {
        let before = Lives::of(cluster)?;
        host.cut_link()?;
        shows(first, "belay status", HAS_TIME)?;
        sleep(Duration::from_secs(seconds));
        eprint!("{}", first.run("belay status")?.stdout);
        host.heal_link()?;
        settled(cluster)?;
        ensure!(Lives::of(cluster)?.0 == before.0, "a host has restarted");
    }
    // The lab's check after the scene fails if a guest has booted.
    until("the guest migrates away", PATIENCE, || cluster.watch.running(&vm).filter(|copy| copy.host != host.name))?;
    shows(first, "belay status", "h2 keeps dropping out of the cluster network")?;
    eprint!("{}", first.must(&format!("{EVENTS} | tail -30"))?);
    first.must("belay node trust h2")?;
    settled(cluster)
}

fn set_grace(cluster: &Cluster, host: &Host, time: &str) -> Result<()> {
    cluster.configure(host, &format!(r#"s/silent_grace="[^"]*"/silent_grace="{time}"/"#))
}

/// A slow machine would need more than the default of 10 s.
pub(super) fn silent(cluster: &Cluster) -> Result<()> {
    let (first, host) = (cluster.host("h1")?, cluster.host("h3")?);
    guest_on(cluster, host)?;
    set_grace(cluster, first, "45s")?;
    let before = Lives::of(cluster)?;
    host.hang_storage(true)?;
    host.cut_link()?;
    loses_quorum(cluster, host)?;
    shows(first, EVENTS, "h3 is silent everywhere")?;
    shows(first, "belay status", HAS_TIME)?;
    sleep(Duration::from_secs(5));
    host.heal_link()?;
    host.hang_storage(false)?;
    before.go_on(cluster)?;
    set_grace(cluster, first, "0")
}

/// The grace period is longer than this scene's patience, so only the BMC's answer can end it.
pub(super) fn goes_off(cluster: &Cluster) -> Result<()> {
    let (first, host) = (cluster.host("h1")?, cluster.host("h3")?);
    let vm = guest_on(cluster, host)?;
    set_grace(cluster, first, "1h")?;
    expect::failovers();
    host.cut_link()?;
    shows(first, "belay status", HAS_TIME)?;
    sleep(Duration::from_secs(5));
    host.power_cut()?;
    runs_elsewhere(cluster, &vm, host)?;
    ensure!(cluster.fenced() == 0, "the host was fenced");
    set_grace(cluster, first, "0")?;
    bring_back(cluster, host)
}
