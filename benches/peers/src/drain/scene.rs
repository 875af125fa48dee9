//! Empties the first host once. Only the commands differ between the managers: the process table has the time, libvirt
//! the pause, and each guest reports its own boots.

use crate::measurements::Manager;
use crate::site::{PATIENCE, Site};
use anyhow::{Context, Result, ensure};
use belay_lab::until;
use std::time::{Duration, Instant};

/// About half of the 24 MiB that a busy guest writes each second.
pub(super) const LINK_MBIT: u32 = 100;

/// Above Pacemaker's timeouts for a migration and for the stop after it, so that the result shows its reaction.
const LIMIT: Duration = Duration::from_secs(240);

/// How long libvirt on the target may take to end its job after the guest runs.
const STATISTICS_WITHIN: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    Idle,
    /// The first guest writes its memory faster than the link can send it.
    Busy,
}

#[derive(Debug)]
pub(super) enum Outcome {
    /// All VMs have migrated live.
    Migrated { time: Duration, pause: Duration },
    /// What happened instead, for the table. The cluster is of no use for another run.
    Failed(String),
}

/// Begins when all VMs run on the first host.
pub(super) fn empty(site: &Site, load: Load) -> Result<Outcome> {
    // A guest that still boots would lose the key, and its boot would count as a restart.
    guests_write(site)?;
    if load == Load::Busy {
        site.home()
            .must(&format!("tc qdisc replace dev host0 root tbf rate {LINK_MBIT}mbit burst 128k latency 50ms"))?;
        site.home().must(&format!("virsh send-key {} KEY_B", site.vms[0]))?;
        // The guest fills its memory after each write to its disk.
        guests_write(site)?;
        guests_write(site)?;
    }
    site.vms.iter().for_each(|vm| site.watch.migrating(vm));
    let (booted, fenced, start) = (boots(site)?, site.lab.fenced(), Instant::now());
    set_maintenance(site, true)?;
    let left = until("all VMs leave", LIMIT, || empty_since(site));
    if site.lab.fenced() > fenced {
        return Ok(Outcome::Failed("a host was fenced".to_owned()));
    }
    if left.is_err() {
        return Ok(Outcome::Failed(format!("not finished after {} s", LIMIT.as_secs())));
    }
    // After a failed migration, the process that received it can be the only one for a moment.
    guests_write(site)?;
    let time = until("all VMs run elsewhere", LIMIT, || empty_since(site))?.0 - start;
    let twice = site.watch.violations();
    ensure!(twice.is_empty(), "{}", twice.join("; "));
    if boots(site)? > booted {
        return Ok(Outcome::Failed(format!("a guest was restarted, empty after {:.0} s", time.as_secs_f64())));
    }
    let pauses = site.vms.iter().map(|vm| pause(site, vm)).collect::<Result<Vec<_>>>()?;
    Ok(Outcome::Migrated { time, pause: pauses.into_iter().max().context("no VM")? })
}

/// Undoes [`empty`].
pub(super) fn refill(site: &Site, load: Load) -> Result<()> {
    if load == Load::Busy {
        site.home().must("tc qdisc del dev host0 root")?;
        // Any other key makes the guest idle.
        site.host_of(&site.vms[0])?.must(&format!("virsh send-key {} KEY_A", site.vms[0]))?;
    }
    set_maintenance(site, false)?;
    site.wait_for_rest()
}

fn set_maintenance(site: &Site, on: bool) -> Result<()> {
    let host = &site.home().name;
    let command = match (site.manager, on) {
        (Manager::Belay, true) => format!("belay maintenance {host} --no-wait"),
        (Manager::Belay, false) => format!("belay maintenance {host} --off"),
        (Manager::Pacemaker, _) => format!("crm_attribute --node {host} --name standby --update {on}"),
    };
    site.survivor().must(&command).map(drop)
}

/// Since when each VM has only one process, on another host than the first.
fn empty_since(site: &Site) -> Option<Instant> {
    let arrived = |vm: &String| {
        let now = site.watch.running(vm).filter(|copy| copy.host != site.home().name)?;
        let ends = site.watch.history(vm).into_iter().filter(|copy| !copy.alive).map(|copy| copy.last);
        Some(ends.fold(now.first, Instant::max))
    };
    site.vms.iter().map(arrived).collect::<Option<Vec<_>>>()?.into_iter().max()
}

fn boots(site: &Site) -> Result<usize> {
    site.vms.iter().map(|vm| site.lab.boots(vm)).sum()
}

/// Waits until each guest has written to its disk again.
fn guests_write(site: &Site) -> Result<()> {
    let writes = |vm: &String| site.lab.history(vm).map(|boots| boots.iter().map(|boot| boot.writes).sum::<u32>());
    let before = site.vms.iter().map(writes).collect::<Result<Vec<_>>>()?;
    for (vm, before) in site.vms.iter().zip(before) {
        until(&format!("{vm} writes"), PATIENCE, || writes(vm).ok().filter(|now| *now > before))?;
    }
    Ok(())
}

/// Asks the target, because the source forgets a domain of Pacemaker when it has left.
fn pause(site: &Site, vm: &str) -> Result<Duration> {
    let (host, ask) = (site.host_of(vm)?, format!("virsh domjobinfo {vm} --completed --keep-completed --rawstats"));
    let what = format!("`{ask}` on {} has a downtime", host.name);
    Ok(until(&what, STATISTICS_WITHIN, || downtime(&host.must(&ask).ok()?))?.0)
}

fn downtime(statistics: &str) -> Option<Duration> {
    let value = statistics.lines().find_map(|line| line.strip_prefix("downtime:"))?;
    value.trim().parse().ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_includes_the_time_on_the_network() {
        assert_eq!(downtime("Job type: 3\n\ndowntime_net: 7\ndowntime: 19\n"), Some(Duration::from_millis(19)));
        assert_eq!(downtime("Job type: 0\n"), None);
    }
}
