//! Hosts without a ride-out time lose the majority, but can read the witness. Their watchdogs would fire after 10 s.

use super::{Lives, is_armed, loses_quorum};
use crate::witness::{EVENTS, bring_back, guest_on, runs_elsewhere, settled, shows};
use anyhow::{Context, Result, ensure};
use belay_lab::Host;
use belay_lab::cluster::Cluster;
use std::thread::sleep;
use std::time::{Duration, Instant};

const OUTLASTS_WATCHDOG: Duration = Duration::from_secs(20);
const OUTLASTS_DAEMON_GRACE: Duration = Duration::from_secs(50);

fn reads_witness(host: &Host) -> Result<()> {
    is_armed(host, "10s")?;
    shows(host, &format!("{EVENTS} | grep '{} resets itself' | tail -1", host.name), "renew its lease on the witness")
}

pub(super) fn set_up(cluster: &Cluster) -> Result<()> {
    settled(cluster)?;
    let settings = r#"s/<fence_daemon/& watchdog="always" watchdog_timeout="10" ride_out="0" quorum_grace="20s"/"#;
    cluster.configure(cluster.host("h1")?, settings)?;
    cluster.lab.hosts().iter().try_for_each(reads_witness)
}

fn keeps_its_lease(cluster: &Cluster, host: &Host) -> Result<()> {
    loses_quorum(cluster, host)?;
    sleep(OUTLASTS_WATCHDOG);
    shows(host, "belay status", "it renews its lease on the witness")
}

pub(super) fn switch_is_away(cluster: &Cluster) -> Result<()> {
    let (hosts, before) = (cluster.lab.hosts(), Lives::of(cluster)?);
    hosts.iter().try_for_each(Host::cut_link)?;
    keeps_its_lease(cluster, &hosts[0])?;
    hosts.iter().try_for_each(Host::heal_link)?;
    before.go_on(cluster)?;
    hosts[1].must("systemctl stop corosync")?;
    shows(&hosts[0], "belay status", "without supervision")?;
    sleep(OUTLASTS_DAEMON_GRACE);
    hosts[1].must("systemctl start corosync")?;
    before.go_on(cluster)
}

pub(super) fn is_revoked(cluster: &Cluster) -> Result<()> {
    let (first, host) = (cluster.host("h1")?, cluster.host("h3")?);
    let vm = guest_on(cluster, host)?;
    reads_witness(host)?;
    host.silence_bmc(true)?;
    host.cut_link()?;
    shows(host, "journalctl -b -u belayd", "has revoked the lease of this host")?;
    runs_elsewhere(cluster, &vm, host)?;
    shows(first, EVENTS, "h3 has been reset by its own watchdog")?;
    host.power_cut()?;
    bring_back(cluster, host)?;
    host.must("belay node trust h3").map(drop)
}

pub(super) fn two_die(cluster: &Cluster) -> Result<()> {
    let [last, second, third] = cluster.lab.hosts() else { anyhow::bail!("this scene needs three hosts") };
    let (kept, vm) = (guest_on(cluster, last)?, guest_on(cluster, second)?);
    cluster.lab.hosts().iter().try_for_each(reads_witness)?;
    let began = |vm: &str| cluster.watch.running(vm).map(|copy| copy.first).context("the guest has gone");
    let before = began(&kept)?;
    second.silence_bmc(true)?;
    let cut = Instant::now();
    second.power_cut()?;
    runs_elsewhere(cluster, &vm, second)?;
    eprintln!("   with a watchdog of 10 s, {vm} runs after {:.1?}", began(&vm)? - cut);
    third.power_cut()?;
    keeps_its_lease(cluster, last)?;
    ensure!(began(&kept)? == before, "the last host's guest has restarted");
    belay_lab::expect::boots(&Vec::from_iter(cluster.vms().iter().map(String::as_str).filter(|it| *it != kept)));
    second.silence_bmc(false)?;
    second.power_on()?;
    bring_back(cluster, third)
}
