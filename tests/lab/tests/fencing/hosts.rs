//! Hosts that die, hang or restart at a bad moment.

use super::{PATIENCE, bring_back, causes, run_elsewhere, settled, vms_of};
use anyhow::{Context, Result, ensure};
use belay_lab::bmc::BmcFault;
use belay_lab::cluster::Cluster;
use belay_lab::{expect, until};
use std::time::Instant;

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

/// The BMC has accepted the order to power off, but carries it out only after the host has resumed and rejoined with
/// its VMs. That is Belay's doing, so the host must not count as one that was off already.
pub(crate) fn frozen_and_thawed(cluster: &Cluster) -> Result<()> {
    let host = cluster.host("h3")?;
    let witness = cluster.host("h1")?;
    let vms = vms_of(cluster, &[host])?;
    let (guests, hung) = (cluster.processes()?, Instant::now());
    cluster.lab.set_habit(host, Some(BmcFault::Postpones));
    host.freeze(true)?;
    let order = || cluster.lab.bmc(&host.name).into_iter().find(|call| call.at > hung && call.request == "set power 0");
    until("the BMC gets the order", PATIENCE, order)?;
    causes(witness, "h3 is back", || host.freeze(false))?;
    settled(cluster)?;
    ensure!(cluster.processes()? == guests, "a VM was restarted, although h3 was never off");

    let proof = causes(witness, "; fencing took ", || host.power_cut())?;
    ensure!(proof.contains("h3 is fenced"), "{proof}");
    cluster.lab.set_habit(host, None);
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

/// The ring contradicts the administrator first, and ping does once corosync has stopped. The cluster is disarmed, so
/// that no fence device provides a proof of its own.
pub(crate) fn confirmed_while_running(cluster: &Cluster) -> Result<()> {
    const CONFIRM: &str = "belay ack-fence h2 --yes-i-am-sure";
    let (host, witness) = (cluster.host("h2")?, cluster.host("h1")?);
    let vms = vms_of(cluster, &[host])?;
    witness.must("belay disarm --for 1h --reason test")?;
    for (unit, event, sign) in
        [("belayd", "h2 left", "in the corosync ring"), ("corosync", "h2 is lost", "answers to ping")]
    {
        causes(witness, event, || host.must(&format!("systemctl stop {unit}")).map(drop))?;
        let answer = witness.must(&format!("! {CONFIRM} 2>&1"))?;
        ensure!(answer.contains(sign), "{answer}");
    }
    let cut = Instant::now();
    host.power_cut()?;
    // The kernel removes the network of a container a moment after its processes.
    until("the confirmation is accepted", PATIENCE, || witness.must(CONFIRM).ok())?;
    run_elsewhere(cluster, &vms, &[host], cut)?;
    witness.must("belay arm")?;
    bring_back(cluster, &[host])
}

/// The host does not come back, so this is the last scene.
pub(crate) fn removed_when_dead(cluster: &Cluster) -> Result<()> {
    expect::alarms(&["corosync-conf-differs"]);
    let (host, witness) = (cluster.host("h5")?, cluster.host("h1")?);
    let vms = vms_of(cluster, &[host])?;
    host.silence_bmc(true)?;
    causes(witness, "could not fence h5", || host.power_cut())?;
    ensure!(vms.iter().all(|vm| cluster.watch.running(vm).is_none()), "a VM was started without proof");
    let removed = Instant::now();
    witness.must("belay node remove h5 --yes")?;
    run_elsewhere(cluster, &vms, &[host], removed)
}
