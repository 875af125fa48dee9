//! The only switch reboots. `OUTAGE=240` keeps it away for that many seconds instead of 70, which outlasts `quorum_grace`
//! and the timeout of each device.

use super::{Lives, is_armed, loses_quorum, take_over_corosync};
use crate::witness::{settled, shows};
use anyhow::Result;
use belay_lab::Host;
use belay_lab::cluster::Cluster;
use belay_lab::guest::SHARED;
use std::thread::sleep;
use std::time::{Duration, Instant};

const PORTS_APART: Duration = Duration::from_secs(30);

pub(super) fn set_up(cluster: &Cluster) -> Result<()> {
    let hosts = cluster.lab.hosts();
    take_over_corosync(cluster)?;
    if hosts.len() > 2 {
        eprint!("{}", hosts[0].must("belay fence-device fallback watchdog --yes")?);
    }
    if hosts.len().is_multiple_of(2) {
        eprint!("{}", hosts[0].must(&format!("belay witness init --vote --watchdog {SHARED} --yes"))?);
    }
    are_armed(hosts)?;
    settled(cluster)
}

fn are_armed(hosts: &[Host]) -> Result<()> {
    // The vote keeps the timeout that four hosts have had before.
    hosts.iter().try_for_each(|host| is_armed(host, if hosts.len() == 2 { "5m10s" } else { "5m30s" }))
}

/// Half of the ports come back first, or two of three.
pub(super) fn reboots(cluster: &Cluster, takes_storage: bool) -> Result<()> {
    let outage = Duration::from_secs(std::env::var("OUTAGE").map_or(Ok(70), |seconds| seconds.parse())?);
    let hosts = cluster.lab.hosts();
    let hang = |hosts: &[Host], hangs| hosts.iter().try_for_each(|host| host.hang_storage(hangs && takes_storage));
    are_armed(hosts)?;
    let (before, began) = (Lives::of(cluster)?, Instant::now());
    hosts.iter().try_for_each(Host::cut_link)?;
    hang(hosts, true)?;
    hosts.iter().try_for_each(|host| loses_quorum(cluster, host))?;
    let fate = if takes_storage { "its watchdog resets it within" } else { "it renews its lease on the witness" };
    shows(&hosts[0], "belay status", fate)?;
    eprint!("{}", hosts[0].run("belay status")?.stdout);
    sleep(outage.saturating_sub(began.elapsed()));
    let (early, late) = hosts.split_at(hosts.len().div_ceil(2));
    for (group, pause) in [(early, PORTS_APART), (late, Duration::ZERO)] {
        group.iter().try_for_each(Host::heal_link)?;
        hang(group, false)?;
        sleep(pause);
    }
    before.go_on(cluster)
}
