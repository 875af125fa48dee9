//! Half of the hosts are lost.

use super::{QUORUM, hosts, is_off, reunite, separate, split_count};
use crate::watchdog;
use crate::witness::{EVENTS, PATIENCE, bring_back, guest_on, runs_elsewhere, settled, shows};
use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::until;
use serde_json::Value;
use std::time::Instant;

pub(super) fn splits(cluster: &Cluster) -> Result<()> {
    let all = cluster.lab.hosts();
    let halves = <[_; 2]>::from(all.split_at(all.len() / 2));
    // Without a preference, both halves claim the witness at the same moment.
    cluster.configure(&all[0], "s/<fence_daemon/& survivor=\"none\"/")?;
    // A lost host is fenced only if it may be running something, and an earlier split may have left it empty.
    let spread_guests = || all.iter().try_for_each(|host| guest_on(cluster, host).map(drop));
    for _ in 0..split_count()? {
        spread_guests()?;
        let before = halves.map(|half| Vec::from_iter(half.iter().flat_map(|host| cluster.watch.on(&host.name))));
        let fenced = cluster.fenced();
        separate(cluster)?;
        let (loser, _) = until("one half is fenced", PATIENCE, || halves.iter().position(|it| it.iter().all(is_off)))?;
        let winners = Vec::from_iter(halves[1 - loser]);
        eprintln!("   the half of {} has won", winners[0].name);
        cluster.settled(&winners, PATIENCE)?;
        winners.iter().try_for_each(|winner| shows(winner, QUORUM, "Quorate Qdevice"))?;
        for copy in &before[1 - loser] {
            ensure!(cluster.watch.running(&copy.vm).is_some_and(|now| now.pid == copy.pid), "{} restarted", copy.vm);
        }
        reunite(cluster)?;
        settled(cluster)?;
        ensure!(cluster.fenced() == fenced + winners.len(), "more than one half was fenced");
    }
    spread_guests()?;
    cluster.configure(&all[0], "s/ survivor=\"none\"//")
}

pub(super) fn dead_bmc(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    let vm = guest_on(cluster, second)?;
    [first, second].into_iter().try_for_each(|host| watchdog::add_device(host, 10))?;
    cluster.configure(first, "s/<fence_daemon/& ride_out=\"0\"/")?;
    eprint!("{}", first.must(&format!("belay witness init --vote --watchdog {SHARED} --yes"))?);
    shows(first, EVENTS, "h1 resets itself")?;
    shows(first, EVENTS, "h2 resets itself")?;
    second.silence_bmc(true)?;
    let cut = Instant::now();
    second.power_cut()?;
    runs_elsewhere(cluster, &vm, second)?;
    let copy = cluster.watch.running(&vm).context("the guest has gone")?;
    eprintln!("   with a watchdog of 10 s, {vm} runs after {:.2} s", (copy.first - cut).as_secs_f64());
    first.must("belay events | grep 'h2 has been reset by its own watchdog'")?;
    cluster.settled(&[first], PATIENCE)?;

    let before = cluster.processes()?;
    first.hang_storage(true)?;
    let alarm = shows(first, "belay status", "witness-fails");
    let quorum = first.must(QUORUM);
    first.hang_storage(false)?;
    alarm.and(quorum)?;
    ensure!(cluster.processes()? == before, "a guest was touched");
    first.must("test ! -e /run/fired").context("the winner's watchdog has fired")?;
    bring_back(cluster, second)?;
    cluster.configure(first, "s/ watchdog=\"fallback\"//; s/ ride_out=\"0\"//")
}

/// Corosync accepts only one quorum device, so a registration that stayed would shut out `corosync-qdevice` later.
pub(super) fn killed_winner(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    second.power_cut()?;
    cluster.settled(&[first], PATIENCE)?;
    shows(first, QUORUM, "Quorate Qdevice")?;
    first.must("systemctl mask --runtime belayd && systemctl kill --kill-whom=main --signal=KILL belayd")?;
    second.power_on()?;
    shows(first, "corosync-quorumtool -l", "h2")?;
    until("the other daemon runs", PATIENCE, || second.run("belay status").ok().filter(|it| it.stdout.contains("h1")))?;
    first.must("systemctl unmask --runtime belayd && systemctl restart belayd")?;
    settled(cluster)?;
    let flags = || first.must(&format!("{QUORUM} | grep Flags:")).unwrap_or_default();
    until("no device is registered", PATIENCE, || (flags().trim_end().ends_with("Quorate")).then_some(()))
        .map(drop)
        .with_context(flags)
}

pub(super) fn corosync_crashes(cluster: &Cluster) -> Result<()> {
    for host in hosts(cluster)? {
        let boot_id = || host.must("cat /proc/sys/kernel/random/boot_id");
        let term = || serde_json::from_str::<Value>(&host.must("belay status --json").ok()?).ok()?["term"].as_u64();
        let (before, old_term) = (boot_id()?, term().context("the status has no term")?);
        host.must("systemctl kill --kill-whom=main --signal=ABRT corosync")?;
        shows(host, "systemctl show --property=NRestarts corosync", "=1")?;
        // Until the daemon notices the crash, it still shows the old, settled cluster.
        until("the host has rejoined", PATIENCE, || term().filter(|term| *term > old_term))?;
        settled(cluster)?;
        ensure!(boot_id()? == before, "{} has booted", host.name);
    }
    Ok(())
}
