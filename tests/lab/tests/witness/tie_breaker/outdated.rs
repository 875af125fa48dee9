//! A host boots alone after the other one has gone on without it.

use super::{QUORUM, TAKE_OVER, hosts};
use crate::witness::{EVENTS, PATIENCE, bring_back, refuses, runs_elsewhere, shows};
use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use belay_lab::{Host, expect, until};
use std::time::Duration;

const REFUSED: &str = "the witness shows that h1 went on alone";

fn witness_changes(host: &Host) -> Result<bool> {
    let sum = format!("cat {SHARED}/.belay-witness/* | cksum");
    Ok(host.must(&sum)? != host.must(&format!("sleep 2; {sum}"))?)
}

/// h1 disables web1 while h2 is off, and then dies. h2 boots alone.
fn leave_second_behind(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    second.power_cut()?;
    cluster.settled(&[first], PATIENCE)?;
    let said = first.must("belay disable vm:web1 2>&1")?;
    ensure!(!said.contains("warning"), "the change cannot be lost, but: {said}");
    first.power_cut()?;
    second.power_on()?;
    second.wait_booted(PATIENCE)?;
    shows(second, "belay status", REFUSED)
}

pub(super) fn waits(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    leave_second_behind(cluster)?;
    eprint!("{}", second.run("belay status")?.stdout);
    refuses(second, "belay witness status", "does not know which hosts write")?;
    shows(second, "belay why vm:web2", "vm:web2 is in an unknown state")?;
    std::thread::sleep(Duration::from_secs(20));
    ensure!(cluster.watch.on("h2").is_empty() && !second.run(QUORUM)?.ok(), "h2 has gone on");
    // Its heartbeat begins only when it may run a guest.
    ensure!(!witness_changes(second)?, "h2 writes a heartbeat without quorum");
    second.must("belay vm permit web2 --yes-i-am-sure")?;
    until("h2 writes a heartbeat", PATIENCE, || witness_changes(second).ok()?.then_some(()))?;
    second.power_cut()?;
    first.power_on()?;
    runs_elsewhere(cluster, "web2", second)?;
    ensure!(cluster.watch.running("web1").is_none(), "the command was lost");
    shows(first, EVENTS, "quorate with h1 and the witness's vote")?;
    expect::boots(&["web1"]);
    first.must("belay enable vm:web1")?;
    bring_back(cluster, second)
}

pub(super) fn takes_over(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    refuses(second, TAKE_OVER, "this host has quorum")?;
    second.power_cut()?;
    cluster.settled(&[first], PATIENCE)?;
    first.must("belay disable vm:web1")?;
    first.cut_link()?;
    second.power_on()?;
    second.wait_booted(PATIENCE)?;
    shows(second, "belay status", REFUSED)?;
    refuses(second, TAKE_OVER, "h1 still writes its heartbeat")?;
    first.power_cut()?;
    eprint!("{}", second.must(TAKE_OVER)?);
    // The command that disabled it is lost, as the help says.
    runs_elsewhere(cluster, "web1", first)?;
    bring_back(cluster, first)
}
