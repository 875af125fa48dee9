//! Notices when the network disks of running domains stop answering.
//!
//! Each round reads one disk of each storage, in turn, so the cost does not grow with the number of domains. If that read fails, the
//! watch reads the same disk and the next one for some more seconds:
//!
//! | result | reported |
//! |---|---|
//! | the first disk answers | nothing |
//! | both fail, and no guest finishes a request on this storage meanwhile | all domains on this storage |
//! | otherwise | the domain of the first disk, unless its guest finishes a request on it |
//!
//! A report can get the host fenced, which is why a guest's own requests outweigh the agent's reads. A new client can fail where an
//! established one works, for example if the server allows no further connection.

use super::probe::Probe;
use crate::domains::Domains;
use crate::link::Link;
use crate::log::log;
use crate::threads::{in_parallel, spawn};
use crate::{lookup, native};
use belay_config::definition::{Drive, Location, NetworkDisk};
use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use virt::connect::Connect;

/// With the two limits below, an outage is reported within 30 s.
pub(crate) const EVERY: Duration = Duration::from_secs(15);
const SUSPECT_AFTER: Duration = Duration::from_secs(2);
const CONFIRM_FOR: Duration = Duration::from_secs(8);
/// A QEMU whose disk hangs may never tell its counters.
const COUNTERS_WITHIN: Duration = Duration::from_secs(1);
/// How often to look for disks that were added to a running domain.
const DISKS_EVERY: Duration = Duration::from_secs(300);

/// A disk that a guest writes to.
#[derive(Clone)]
struct Watched {
    domain: String,
    target: String,
    disk: NetworkDisk,
}

#[derive(Default)]
pub(crate) struct NetworkWatch {
    /// The network disks of each process, and when they were looked up.
    disks: BTreeMap<u32, (Instant, Vec<Watched>)>,
    /// For each storage, which of its disks is read next. It stays at a disk that fails, so that the report stays the same.
    turns: BTreeMap<String, usize>,
    troubles: BTreeMap<String, String>,
}

impl NetworkWatch {
    /// Returns the domains whose disks do not answer, each with its storage. `None` while libvirt, which has the keys, is down.
    pub(crate) fn round(&mut self, domains: &Domains, link: &Arc<Link>) -> Option<BTreeMap<String, String>> {
        self.find_disks(domains, link)?;
        let mut by_storage: BTreeMap<String, Vec<Watched>> = BTreeMap::new();
        for watched in self.disks.values().flat_map(|(_, disks)| disks) {
            by_storage.entry(watched.disk.storage()).or_default().push(watched.clone());
        }
        self.turns.retain(|storage, _| by_storage.contains_key(storage));
        for (storage, disks) in &mut by_storage {
            let turn = *self.turns.entry(storage.clone()).or_default() % disks.len();
            disks.rotate_left(turn);
        }
        let found = in_parallel(&Vec::from_iter(by_storage.values()), |disks| stalled_domains(link, disks));
        let mut troubles = BTreeMap::new();
        for ((storage, turn), stalled) in self.turns.iter_mut().zip(found) {
            let stalled = stalled?;
            *turn = turn.wrapping_add(usize::from(stalled.is_empty()));
            troubles.extend(stalled.into_iter().map(|domain| (domain, storage.clone())));
        }
        self.troubles.clone_from(&troubles);
        Some(troubles)
    }

    fn find_disks(&mut self, domains: &Domains, link: &Link) -> Option<()> {
        let processes: BTreeMap<u32, String> = domains.processes().into_iter().map(|(name, pid)| (pid, name)).collect();
        // The disk of a domain with trouble may have been detached before its server was switched off.
        let is_untroubled = |pid: &u32| processes.get(pid).is_some_and(|name| !self.troubles.contains_key(name));
        self.disks.retain(|pid, (read, _)| is_untroubled(pid) && read.elapsed() < DISKS_EVERY);
        for (pid, name) in processes {
            if self.disks.contains_key(&pid) {
                continue;
            }
            let Some(mut drives) = domains.drives(&name) else { continue };
            drives.retain(|drive| drive.writable);
            if drives.iter().any(|drive| matches!(drive.location, Location::Volume(_))) {
                drives = lookup::resolved(link.separate_connection()?.connect(), drives);
            }
            let watched = |drive: Drive| {
                Some(Watched { domain: name.clone(), disk: drive.network_disk()?, target: drive.target })
            };
            self.disks.insert(pid, (Instant::now(), drives.into_iter().filter_map(watched).collect()));
        }
        Some(())
    }
}

/// Examines one storage, beginning with the first of its disks.
fn stalled_domains(link: &Arc<Link>, disks: &[Watched]) -> Option<Vec<String>> {
    let connection = link.separate_connection()?;
    let probes: Vec<Probe> = disks.iter().take(2).map(|it| Probe::new(connection.connect(), it.disk.clone())).collect();
    let first = probes.first()?;
    let Some(failure) = first.outage(SUSPECT_AFTER) else { return Some(Vec::new()) };
    let before = finished_requests(link, disks);
    let fails = in_parallel(&probes, |probe| probe.outage(CONFIRM_FOR).is_some());
    let after = finished_requests(link, disks);
    let works: Vec<bool> =
        before.into_iter().zip(after).map(|pair| matches!(pair, (Some(a), Some(b)) if a != b)).collect();
    let count = stalled_count(&fails, &works, disks.len());
    if count > 0 {
        log!("warning: cannot read {}: {failure}", first.disk);
    }
    Some(disks.iter().take(count).map(|it| it.domain.clone()).collect())
}

/// How many of the disks to report, from the first on. `fails` has the agent's reads, and `works` the guests' requests.
fn stalled_count(fails: &[bool], works: &[bool], all: usize) -> usize {
    if !fails.contains(&false) && !works.contains(&true) {
        all
    } else {
        usize::from(fails.first() == Some(&true) && works.first() != Some(&true))
    }
}

/// How many requests each guest has finished on its disk. The list ends at the first QEMU that does not answer.
fn finished_requests(link: &Arc<Link>, disks: &[Watched]) -> Vec<Option<i64>> {
    let (link, disks, (sender, counters)) = (Arc::clone(link), disks.to_vec(), mpsc::channel());
    spawn("counters", move || {
        let Some(connection) = link.separate_connection() else { return };
        let _ = disks.iter().try_for_each(|watched| sender.send(requests_of(connection.connect(), watched)));
    });
    std::iter::from_fn(|| counters.recv_timeout(COUNTERS_WITHIN).ok()).collect()
}

fn requests_of(connect: &Connect, watched: &Watched) -> Option<i64> {
    let domain = connect.lookup_domain_by_name(&watched.domain).ok()?;
    // A further question to a QEMU that hangs would occupy another of libvirt's workers.
    if native::monitor_in_use(&domain).ok()?.is_some() {
        return None;
    }
    domain.block_stats(&watched.target).ok().map(|stats| stats.rd_req.wrapping_add(stats.wr_req))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_that_finishes_requests_is_never_reported() {
        let idle = [false; 3];
        assert_eq!(stalled_count(&[true, true], &idle, 3), 3);
        assert_eq!(stalled_count(&[true, false], &idle, 3), 1, "only one disk is lost");
        assert_eq!(stalled_count(&[false, true], &idle, 3), 0, "the second disk has the next turn");
        assert_eq!(stalled_count(&[true, true], &[false, false, true], 3), 1);
        assert_eq!(stalled_count(&[true, true], &[true, false, false], 3), 0);
    }
}
