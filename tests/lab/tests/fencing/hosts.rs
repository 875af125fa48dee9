//! Hosts that die, hang or restart at a bad moment.

use super::{PATIENCE, bring_back, causes, run_elsewhere, settled, vms_of};
use anyhow::{Context, Result, ensure};
use belay_lab::bmc::Habit;
use belay_lab::cluster::Cluster;
use belay_lab::until;
use std::time::{Duration, Instant};

pub(crate) fn two_at_once(cluster: &Cluster) -> Result<()> {
    let lost = [cluster.host("h2")?, cluster.host("h5")?];
    let vms = vms_of(cluster, &lost)?;
    let cut = Instant::now();
    lost.iter().try_for_each(|host| host.power_cut())?;
    run_elsewhere(cluster, &vms, &lost, cut)?;
    bring_back(cluster, &lost)
}

/// The BMC of the first host hangs, so that the second one is still at it when its own power is cut.
pub(crate) fn the_one_that_fences(cluster: &Cluster) -> Result<()> {
    let first = cluster.host("h5")?;
    let witness = cluster.host("h4")?;
    let mut vms = vms_of(cluster, &[first])?;
    let fences = causes(witness, "fences h5", || {
        first.silence_bmc(true)?;
        first.power_cut()
    })?;
    let who = fences.split(" fences h5").next().and_then(|before| before.split_whitespace().next_back());
    let who = who.with_context(|| fences.clone())?;
    let second = cluster.host(who)?;
    ensure!(who != witness.name, "the witness fences");
    let lost = [first, second];
    vms.extend(cluster.watch.on(&second.name).into_iter().map(|copy| copy.vm));
    let cut = Instant::now();
    second.power_cut()?;
    first.silence_bmc(false)?;
    run_elsewhere(cluster, &vms, &lost, cut)?;
    bring_back(cluster, &lost)
}

/// The BMC needs 5 s. Meanwhile the host goes on where it stopped, with its VMs.
pub(crate) fn frozen_and_thawed(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h3")?;
    let witness = cluster.host("h1")?;
    let vms = vms_of(cluster, &[host])?;
    cluster.lab.set_habit(host, Some(Habit::Slow(Duration::from_secs(5))));
    let hung = Instant::now();
    causes(witness, "fences h3", || host.freeze(true))?;
    std::thread::sleep(Duration::from_secs(2));
    let is_off = || host.leader().is_ok_and(|leader| leader.is_none());
    // On a busy machine the BMC may have been faster.
    host.freeze(false).or_else(|error| if is_off() { Ok(()) } else { Err(error) })?;
    until("each VM runs once", PATIENCE, || vms.iter().all(|vm| cluster.watch.running(vm).is_some()).then_some(()))?;
    let is_member = || cluster.clustat(witness).is_ok_and(|report| report.online.contains(&host.name));
    until("h3 is off or a member again", PATIENCE, || (is_off() || is_member()).then_some(()))?;
    // Its return ends the agent. The BMC still carries out a request that it got before.
    let off = until("h3 is off", Duration::from_secs(12), || is_off().then_some(())).is_ok();
    eprintln!("   h3 {} after {:.1} s", if off { "is off" } else { "is a member again" }, hung.elapsed().as_secs_f64());
    cluster.lab.set_habit(host, None);
    if !off {
        return settled(cluster);
    }
    // The next attempt would switch it off again.
    run_elsewhere(cluster, &vms, &[host], hung)?;
    bring_back(cluster, &[host])
}

/// As a watchdog does it. The BMC answers only when the host has booted again.
pub(crate) fn reset_while_fenced(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h4")?;
    let witness = cluster.host("h1")?;
    vms_of(cluster, &[host])?;
    let boots = cluster.boots()?;
    causes(witness, "fences h4", || {
        host.silence_bmc(true)?;
        host.cut_link()
    })?;
    causes(witness, "h4 is back after a restart", || {
        host.power_cut()?;
        host.heal_link()?;
        host.power_on()?;
        host.wait_booted(PATIENCE).map(drop)
    })?;
    host.silence_bmc(false)?;
    settled(cluster)?;
    ensure!(host.leader()?.is_some(), "h4 was switched off although it was back");
    let more = || cluster.boots().ok()?.iter().zip(&boots).map(|(now, before)| now - before).max();
    until("a VM boots again", PATIENCE, || more().filter(|&times| times > 0))?;
    ensure!(more() == Some(1), "a VM was started {:?} times", more());
    Ok(())
}
