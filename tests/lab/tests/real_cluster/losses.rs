//! Lost hosts: dead hosts, and hosts that still run but cannot be reached.

use super::PATIENCE;
use super::narration::{seconds, took};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::{Host, expect, until};
use std::time::Instant;

/// The guide's test of a node, with one command.
pub(crate) fn test_of_fencing(cluster: &Cluster) -> Result<()> {
    let victim = cluster.host("h3")?;
    let boots = cluster.boots()?;
    let check = "belay check --protected";
    let says = cluster.host("h1")?.run(check)?;
    let never = format!("{} is UNPROTECTED: it was never fenced so far", victim.name);
    ensure!(says.code == Some(3) && says.stdout.contains(&never), "before the test: {}", says.stdout);
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    waits_for_storage(cluster.host("h1")?)?;
    let said = cluster.host("h1")?.run_within(&format!("belay fence test {} --yes", victim.name), seconds(300))?;
    cluster.host("h1")?.must("rm /etc/cluster/patch.d/ready-window")?;
    eprintln!("{}", said.stdout);
    ensure!(said.code == Some(0), "{}{}", said.stdout, said.stderr);
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    took("the host is back as a member", cluster.settled(&all, PATIENCE)?);
    cluster.vms().iter().for_each(|vm| cluster.watch.migrated(vm));
    ensure!(cluster.boots()? == boots, "a VM was killed");
    let first = cluster.host("h1")?;
    let bmc_alone = format!("{} is UNPROTECTED: its BMC alone does not cover a loss of power", victim.name);
    until(&bmc_alone, PATIENCE, || first.run(check).ok().filter(|says| says.stdout.contains(&bmc_alone)))?;
    first.must("belay fence-device fallback none --yes")?;
    let is_protected = || first.run(check).ok().filter(|says| !says.stdout.contains(&victim.name));
    until("the host is protected", PATIENCE, is_protected).with_context(|| format!("{:?}", first.run(check)))?;
    Ok(())
}

/// The shipped `ready-drbd` objects, because it finds a resource that is not up.
fn waits_for_storage(host: &Host) -> Result<()> {
    host.must("printf '#!/bin/sh\\necho r0\\n' | install /dev/stdin /usr/local/sbin/drbdadm")?;
    let refusal = host.must("! belay fence test h3 --yes --wait 1 2>&1")?;
    ensure!(refusal.contains("h3 is not tested: the DRBD resource r0"), "{refusal}");
    let warning = host.run_within("belay maintenance h3", PATIENCE)?;
    ensure!(warning.ok() && warning.stderr.contains("do not power off h3 yet: the DRBD resource r0"), "{warning:?}");
    // The test that follows must not wait for a program that was written for `belay patch`.
    host.must("install -D /bin/false /etc/cluster/patch.d/ready-window")?;
    host.must("rm /usr/local/sbin/drbdadm && belay maintenance h3 --off").map(drop)
}

pub(crate) fn power_cut(cluster: &Cluster) -> Result<()> {
    let victim = cluster.host("h2")?;
    let (survivors, its_vms, boots) = before(cluster, victim)?;
    let cut = Instant::now();
    victim.power_cut()?;
    recovered(cluster, victim, &survivors, &its_vms, cut)?;
    took("survivors agree", cluster.settled(&survivors, PATIENCE)?);
    only_these_booted_once_more(cluster, &its_vms, &boots)?;
    ensure!(victim.leader()?.is_none(), "fencing with action=off must leave the host off");
    let refusal = cluster.host("h1")?.must("! belay fence test h3 --yes 2>&1")?;
    ensure!(refusal.contains("no quorum without it: first start h2"), "{refusal}");

    victim.power_on()?;
    victim.wait_booted(PATIENCE)?;
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    took("the host is back as a member", cluster.settled(&all, PATIENCE)?);
    only_these_booted_once_more(cluster, &its_vms, &boots)?;
    Ok(())
}

pub(crate) fn cut_link(cluster: &Cluster) -> Result<()> {
    expect::failovers();
    let victim = cluster.host("h3")?;
    let (survivors, its_vms, boots) = before(cluster, victim)?;
    let cut = Instant::now();
    victim.cut_link()?;
    let off = recovered(cluster, victim, &survivors, &its_vms, cut)?;
    for vm in &its_vms {
        for copy in cluster.watch.history(vm).iter().filter(|copy| copy.first > cut) {
            ensure!(copy.first >= off, "{vm} started on {} before {} was off", copy.host, victim.name);
        }
    }
    took("survivors agree", cluster.settled(&survivors, PATIENCE)?);

    // The fence device rebooted the host, which still has no network. Alone it has no quorum and must not act.
    until("the fenced host is switched on", PATIENCE, || victim.leader().ok().flatten())?;
    victim.wait_booted(PATIENCE)?;
    until("belayd answers on the isolated host", PATIENCE, || {
        victim.run("clustat").ok().filter(|output| output.stdout.contains("Member Status: Inquorate"))
    })?;
    std::thread::sleep(seconds(8));
    let report = cluster.clustat(victim)?;
    ensure!(!report.quorate, "a separated host reports that it is quorate");
    ensure!(cluster.watch.on(&victim.name).is_empty(), "a host without quorum has started VMs");

    victim.heal_link()?;
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    took("the host is back as a member", cluster.settled(&all, PATIENCE)?);
    only_these_booted_once_more(cluster, &its_vms, &boots)?;
    Ok(())
}

/// The VMs of a lost host do not start elsewhere before fencing has succeeded, however long that takes.
pub(crate) fn silent_bmc(cluster: &Cluster) -> Result<()> {
    let victim = cluster.host("h1")?;
    let (survivors, its_vms, boots) = before(cluster, victim)?;
    victim.silence_bmc(true)?;
    victim.power_cut()?;
    until("corosync drops the host", PATIENCE, || ring_of_two(survivors[0]))?;
    std::thread::sleep(seconds(8));
    let running = its_vms.iter().find(|vm| cluster.watch.running(vm).is_some());
    ensure!(running.is_none(), "{running:?} was started though {} was not fenced", victim.name);

    let answers = Instant::now();
    victim.silence_bmc(false)?;
    recovered(cluster, victim, &survivors, &its_vms, answers)?;
    only_these_booted_once_more(cluster, &its_vms, &boots)?;
    victim.power_on()?;
    victim.wait_booted(PATIENCE)?;
    let all: Vec<&Host> = cluster.lab.hosts().iter().collect();
    took("the host is back as a member", cluster.settled(&all, PATIENCE)?);
    Ok(())
}

pub(crate) fn outage(cluster: &Cluster) -> Result<()> {
    let boots = cluster.boots()?;
    let hosts: Vec<&Host> = cluster.lab.hosts().iter().collect();
    // No host may outlive the others long enough to recover anything.
    hosts.iter().try_for_each(|host| host.freeze(true))?;
    hosts.iter().try_for_each(|host| host.power_cut())?;
    let start = Instant::now();
    cluster.lab.power_on()?;
    cluster.settled(&hosts, PATIENCE)?;
    took("from power to all VMs started", start.elapsed());
    only_these_booted_once_more(cluster, cluster.vms(), &boots)
}

type Before<'a> = (Vec<&'a Host>, Vec<String>, Vec<usize>);

fn before<'a>(cluster: &'a Cluster, victim: &Host) -> Result<Before<'a>> {
    let survivors = cluster.lab.hosts().iter().filter(|host| host.name != victim.name).collect();
    let its_vms: Vec<String> = cluster.watch.on(&victim.name).into_iter().map(|copy| copy.vm).collect();
    ensure!(!its_vms.is_empty(), "{} runs nothing, so its loss would prove nothing", victim.name);
    Ok((survivors, its_vms, cluster.boots()?))
}

/// Waits until the BMC has switched the victim off and its VMs run elsewhere. Prints how long each phase took since the
/// `cut`, and returns when the victim was off.
fn recovered(
    cluster: &Cluster,
    victim: &Host,
    survivors: &[&Host],
    its_vms: &[String],
    cut: Instant,
) -> Result<Instant> {
    until("corosync drops the host", PATIENCE, || ring_of_two(survivors[0]))?;
    let detected = cut.elapsed();
    let (off, _) = until("the host is fenced", PATIENCE, || {
        let mut calls = cluster.lab.bmc(&victim.name).into_iter().filter(|call| call.at > cut);
        calls.find(belay_lab::bmc::Call::proves_off).map(|call| call.at)
    })?;
    let mut started = Vec::new();
    for vm in its_vms {
        let elsewhere = || cluster.watch.running(vm).filter(|copy| copy.host != victim.name);
        let (copy, _) = until(&format!("{vm} runs elsewhere"), PATIENCE, elsewhere)?;
        started.push(copy.first);
    }
    let last = started.into_iter().max().context("no VM was recovered")?;
    took("detected (corosync's new membership)", detected);
    took("fenced", off - cut);
    took("last of its VMs started", last - cut);
    took("from fenced to the last start", last.saturating_duration_since(off));
    Ok(off)
}

fn ring_of_two(host: &Host) -> Option<()> {
    host.run("corosync-quorumtool -s").ok()?.stdout.contains("Nodes:            2").then_some(())
}

fn only_these_booted_once_more(cluster: &Cluster, vms: &[String], before: &[usize]) -> Result<()> {
    let wanted: Vec<usize> =
        cluster.vms().iter().zip(before).map(|(vm, &boots)| boots + usize::from(vms.contains(vm))).collect();
    let (_, _) = until("each recovered VM has booted once more, and no other", PATIENCE, || {
        (cluster.boots().ok()? == wanted).then_some(())
    })
    .with_context(|| format!("{vms:?} were recovered; boots before {before:?}, now {:?}", cluster.boots()))?;
    Ok(())
}
