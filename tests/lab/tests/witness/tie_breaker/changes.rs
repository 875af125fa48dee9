//! Planned changes of a cluster with a tie-breaker, and splits in the middle of them.

use super::{QUORUM, failures, hosts, is_off, reunite, separate, split_count, tie_breaker_id, use_two_node};
use crate::witness::{LUN, PATIENCE, link_lun, refuses, settled, shows};
use anyhow::{Result, ensure};
use belay_lab::cluster::{Cluster, package_files};
use belay_lab::guest::SHARED;
use belay_lab::{Host, device, until};
use std::time::Duration;

const TURN_OFF: &str = "belay witness remove --vote --yes";
/// Corosync notices a split, and a host is fenced, well within this time.
const SPLIT_LASTS: Duration = Duration::from_secs(20);

pub(super) fn give_vote(path: &str) -> String {
    format!("belay witness init --vote {path} --yes")
}

pub(super) fn turn_on(cluster: &Cluster) -> Result<()> {
    settled(cluster)?;
    let (first, before) = (cluster.host("h1")?, cluster.processes()?);
    eprint!("{}", first.must(&give_vote(SHARED))?);
    for host in cluster.lab.hosts() {
        shows(host, "corosync-cmapctl -g quorum.device.model", "belay")?;
        ensure!(!host.must(QUORUM)?.contains("2Node"), "corosync has not left two_node");
    }
    settled(cluster)?;
    ensure!(cluster.processes()? == before, "a guest was touched");
    Ok(())
}

pub(super) fn turn_off(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    let before = cluster.processes()?;
    eprint!("{}", first.must(TURN_OFF)?);
    [first, second].into_iter().try_for_each(|host| shows(host, QUORUM, "2Node"))?;
    settled(cluster)?;
    ensure!(cluster.processes()? == before, "a guest was touched");
    Ok(())
}

/// Separates the hosts this long after a command has begun.
fn split_during(cluster: &Cluster, host: &Host, command: &str, delay: Duration) -> Result<()> {
    host.must(&format!("systemd-run --quiet --collect {command}"))?;
    std::thread::sleep(delay);
    split(cluster)
}

/// Whether a host goes on depends on how far a change has come. But no guest may run twice, and the cluster must recover
/// by itself once the network is repaired.
fn split(cluster: &Cluster) -> Result<()> {
    separate(cluster)?;
    let fenced = until("a host is fenced", SPLIT_LASTS, || cluster.lab.hosts().iter().find(|host| is_off(host)));
    eprintln!("   {} was fenced", fenced.map_or("no host", |(host, _)| &host.name));
    std::thread::sleep(Duration::from_secs(5));
    reunite(cluster)?;
    cluster.check_guests()
}

pub(super) fn splits_meanwhile(cluster: &Cluster) -> Result<()> {
    let [first, _] = hosts(cluster)?;
    use_two_node(cluster)?;
    // With an existing witness, each command is a single change of the configuration.
    first.must(&format!("belay witness init {SHARED} --yes"))?;
    for round in 0..split_count()?.div_ceil(2) {
        let delay = Duration::from_millis(100) * ((round + 1) % 10);
        split_during(cluster, first, &give_vote(SHARED), delay)?;
        turn_on(cluster)?;
        split_during(cluster, first, TURN_OFF, delay)?;
        turn_off(cluster)?;
    }
    turn_on(cluster)
}

pub(super) fn patch(cluster: &Cluster) -> Result<()> {
    let both = hosts(cluster)?;
    let boot_ids = || both.map(|host| host.must("cat /proc/sys/kernel/random/boot_id").unwrap_or_default());
    for host in both {
        // The hosts reach no mirror, so `belay patch` finds no updates.
        host.must("rm -rf /etc/apt/sources.list.d/* && : >/etc/apt/sources.list")?;
    }
    let (before, boots) = ((cluster.boots()?, cluster.fenced()), boot_ids());
    cluster.vms().iter().for_each(|vm| cluster.watch.migrating(vm));
    both[0].must("belay patch --watch 1s --yes --no-wait")?;
    until("the run ends", 5 * PATIENCE, || {
        let status = cluster.lab.status_between_reboots(both[0])?;
        (status["quorate"] == true && status.get("patch")?["state"] != "running").then_some(())
    })?;
    ensure!(both[0].must("belay patch --follow")?.contains("Patched: "));
    settled(cluster)?;
    cluster.vms().iter().for_each(|vm| cluster.watch.migrated(vm));
    ensure!(boot_ids().iter().all(|id| !boots.contains(id)), "a host has not rebooted");
    ensure!((cluster.boots()?, cluster.fenced()) == before, "a guest has restarted, or a host was fenced");
    Ok(())
}

pub(super) fn lun(cluster: &Cluster) -> Result<()> {
    let ([first, _], disk) = (hosts(cluster)?, device::PATH);
    link_lun(cluster)?;
    let listed =
        format!(r#"<fencedevice name="scsi" agent="fence_scsi" key_value="hash" aptpl="1" devices="{disk}"/>"#);
    cluster.configure(first, &format!("s,<fencedevices>,&{listed},"))?;
    refuses(first, &give_vote(LUN), "the fence device scsi lists it")?;
    cluster.configure(first, &format!("s,{listed},,"))?;

    let before = cluster.processes()?;
    shows(first, &format!("belay witness init --vote --watchdog --dry-run {LUN}"), "all hosts will reset themselves")?;
    first.must(&give_vote(LUN))?;
    first.must("belay check --survives 1")?;
    first.must(&format!("dd if=/dev/zero of={disk} bs=1M count=8 oflag=direct"))?;
    shows(first, "belay status", "It may be unable to break a tie")?;
    until("both hosts report it", PATIENCE, || refuses(first, "belay witness status", "on h1, h2,").ok())?;
    refuses(first, "belay check --survives 1", "quorum")?;
    refuses(first, "belay doctor", "may not survive the loss of half of its hosts")?;
    eprint!("{}", first.must(&give_vote(LUN))?);
    settled(cluster)?;
    shows(first, "belay witness status", &format!("{LUN} (tie-breaker)"))?;
    ensure!(cluster.processes()? == before, "a guest was touched");
    failures::splits(cluster)
}

/// Puts the packages of this build on the shared storage, and returns the command that installs them.
pub(crate) fn upgrade_command(cluster: &Cluster) -> Result<String> {
    package_files("debug")?.iter().try_for_each(|package| cluster.lab.share(package))?;
    Ok(format!("dpkg --no-triggers --force-unsafe-io --install {SHARED}/*.deb"))
}

pub(super) fn upgrade(cluster: &Cluster) -> Result<()> {
    let [first, second] = hosts(cluster)?;
    use_two_node(cluster)?;
    let install = upgrade_command(cluster)?;
    let quorum_settings = || first.must("sed -n '/^quorum/,/^}/p' /etc/corosync/corosync.conf");
    let (before, settings) = (cluster.processes()?, quorum_settings()?);

    first.must(&install)?;
    cluster.settled(&[first, second], PATIENCE)?;
    ensure!(cluster.processes()? == before, "a guest was touched");
    split(cluster)?;

    // The new protocol comes into force as soon as the second daemon has restarted.
    second.must(&format!("{install} && sync"))?;
    split(cluster)?;
    settled(cluster)?;
    ensure!(quorum_settings()? == settings, "the upgrade has changed the quorum");
    ensure!(!first.must("belay witness status")?.contains("tie-breaker"), "the upgrade has turned the vote on");
    turn_on(cluster)?;
    failures::splits(cluster)
}

/// Each host reads the heartbeats and the claims of the other release, and the witness that the last release has made.
pub(super) fn upgrade_with_vote(cluster: &Cluster) -> Result<()> {
    use_two_node(cluster)?;
    turn_on(cluster)?;
    let (install, witness) = (upgrade_command(cluster)?, tie_breaker_id(cluster.host("h1")?)?);
    for host in cluster.lab.hosts() {
        let before = cluster.processes()?;
        host.must(&format!("{install} && sync"))?;
        settled(cluster)?;
        ensure!(cluster.processes()? == before, "a guest was touched");
        ensure!(tie_breaker_id(host)? == witness, "the upgrade has replaced the tie-breaker");
        failures::splits(cluster)?;
    }
    Ok(())
}
