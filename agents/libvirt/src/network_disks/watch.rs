//! Detects when the network disks of running domains stop responding.
//!
//! Each round reads one disk of each storage, round-robin, so the cost does not grow with the number of domains. If
//! that read fails, the watch keeps reading the same disk and the next one for `CONFIRM_FOR`, to tell the loss of one
//! disk from an outage of the whole storage:
//!
//! | result | reported |
//! |---|---|
//! | the first disk responds | nothing |
//! | only the first disk fails | its domain, unless that guest has completed a request on it |
//! | both fail | all domains on this storage, unless any guest has completed a request on it |
//!
//! A report can get the host fenced, so a guest's own completed requests outweigh the agent's reads. A new client can
//! fail where an established one works, for example if the server accepts no further connections. The request counters
//! are compared from one round to the next, so a single completed request withdraws the report, and the host's
//! `storage_timeout` starts over.

use super::ceph::Task;
use super::failure::Failure;
use super::probe::Probe;
use crate::domains::Domains;
use crate::link::ConnectionManager;
use crate::log::log;
use crate::threads::in_batches;
use crate::{lookup, native};
use belay_config::definition::{Drive, Location, NetworkDisk};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use virt::connect::Connect;

/// The interval between rounds. Together with the two timeouts below, an outage is reported within 30 s.
pub(crate) const EVERY: Duration = Duration::from_secs(15);
const SUSPECT_AFTER: Duration = Duration::from_secs(2);
const CONFIRM_FOR: Duration = Duration::from_secs(8);
/// The timeout for reading a guest's request counters. A QEMU whose disk hangs may never answer.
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

impl Watched {
    fn key(&self) -> (String, String) {
        (self.domain.clone(), self.target.clone())
    }
}

/// The numbers of requests that guests have completed, by domain and disk.
type Counters = BTreeMap<(String, String), Requests>;

#[derive(PartialEq, Eq)]
struct Requests {
    reads: i64,
    writes: i64,
}

/// The state of one storage that is kept between rounds.
#[derive(Default)]
struct Storage {
    /// The index of the disk to read next. It does not advance past a failing disk, so that the report is stable.
    turn: usize,
    /// The guests' counters at the end of the last round. Empty while the agent's reads succeed.
    counters: Counters,
}

#[derive(Default)]
pub(crate) struct NetworkWatch {
    /// The network disks of each process, and when they were looked up.
    disks: BTreeMap<u32, (Instant, Vec<Watched>)>,
    /// By the name of the storage.
    storages: BTreeMap<String, Storage>,
    troubles: BTreeMap<String, String>,
}

impl NetworkWatch {
    /// Runs one round. Returns the domains whose disks do not respond, each with its storage, or `None` while libvirt
    /// is down, because the keys come from there.
    pub(crate) fn round(
        &mut self,
        domains: &Domains,
        link: &Arc<ConnectionManager>,
    ) -> Option<BTreeMap<String, String>> {
        self.find_disks(domains, link)?;
        let mut by_storage: BTreeMap<String, Vec<Watched>> = BTreeMap::new();
        for watched in self.disks.values().flat_map(|(_, disks)| disks) {
            by_storage.entry(watched.disk.storage()).or_default().push(watched.clone());
        }
        let mut earlier = std::mem::take(&mut self.storages);
        let with_past = |(name, mut disks): (String, Vec<Watched>)| {
            let storage = earlier.remove(&name).unwrap_or_default();
            let first = storage.turn % disks.len();
            disks.rotate_left(first);
            (name, storage, disks)
        };
        let all: Vec<_> = by_storage.into_iter().map(with_past).collect();
        let found = in_batches(&all, |(_, storage, disks)| examine(link, disks, &storage.counters));
        let mut troubles = BTreeMap::new();
        for ((name, storage, disks), found) in all.into_iter().zip(found) {
            let (stalled, counters) = found?;
            troubles.extend(disks.into_iter().take(stalled).map(|disk| (disk.domain, name.clone())));
            self.storages
                .insert(name, Storage { turn: storage.turn.wrapping_add(usize::from(stalled == 0)), counters });
        }
        self.troubles.clone_from(&troubles);
        Some(troubles)
    }

    fn find_disks(&mut self, domains: &Domains, link: &ConnectionManager) -> Option<()> {
        let processes: BTreeMap<u32, String> = domains.processes().into_iter().map(|(name, pid)| (pid, name)).collect();
        // Look up the disks of an affected domain again in each round. Its disk may have been detached before the
        // server was switched off.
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

/// Probes one storage. Returns how many of `disks` to report, counted from the first, and the counters for the next
/// round.
fn examine(link: &Arc<ConnectionManager>, disks: &[Watched], earlier: &Counters) -> Option<(usize, Counters)> {
    let connection = link.separate_connection()?;
    let probes: Vec<Probe> = disks.iter().take(2).map(|it| Probe::new(connection.connect(), it.disk.clone())).collect();
    let first = probes.first()?;
    let Some(failure) = first.outage(&Task::CheckSpace, SUSPECT_AFTER) else { return Some((0, Counters::new())) };
    let before = if earlier.is_empty() { &finished_requests(link, disks) } else { earlier };
    let fails = in_batches(&probes, |probe| probe.outage(&Task::CheckSpace, CONFIRM_FOR).is_some());
    let after = finished_requests(link, disks);
    // Reads still succeed on a full pool, so only completed writes show that a guest is unaffected.
    let differ = |(a, b): (&Requests, &Requests)| if failure == Failure::Full { a.writes != b.writes } else { a != b };
    let has_advanced = |disk: &Watched| before.get(&disk.key()).zip(after.get(&disk.key())).is_some_and(differ);
    let count = stalled_count(&fails, &Vec::from_iter(disks.iter().map(has_advanced)));
    if count > 0 {
        log!("warning: cannot use {}: {failure}", first.disk);
    }
    Some((count, after))
}

/// Implements the table in the module comment. `fails` has the results of the agent's reads of the first two disks, and
/// `works` says for every disk whether its guest has completed a request.
fn stalled_count(fails: &[bool], works: &[bool]) -> usize {
    match (fails, works) {
        ([true, false], [false, ..]) => 1,
        ([true] | [true, true], _) if !works.contains(&true) => works.len(),
        _ => 0,
    }
}

/// Reads the guests' request counters, up to the first QEMU that does not answer. The next call skips that one, because
/// libvirt is still waiting for it.
fn finished_requests(link: &Arc<ConnectionManager>, disks: &[Watched]) -> Counters {
    let (link, disks) = (Arc::clone(link), disks.to_vec());
    let counters = belay_system::until_stalled(COUNTERS_WITHIN, move |sender| {
        let Some(connection) = link.separate_connection() else { return };
        let _ = disks
            .iter()
            .try_for_each(|disk| sender.send(Some(disk.key()).zip(requests_of(connection.connect(), disk))));
    });
    counters.into_iter().flatten().collect()
}

fn requests_of(connect: &Connect, watched: &Watched) -> Option<Requests> {
    let domain = connect.lookup_domain_by_name(&watched.domain).ok()?;
    // Another query to a hung QEMU would occupy another of libvirt's worker threads.
    if native::monitor_in_use(&domain).ok()?.is_some() {
        return None;
    }
    domain.block_stats(&watched.target).ok().map(|stats| Requests { reads: stats.rd_req, writes: stats.wr_req })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_that_finishes_requests_is_never_reported() {
        let idle = [false; 3];
        assert_eq!(stalled_count(&[true, true], &idle), 3);
        assert_eq!(stalled_count(&[true, false], &idle), 1, "only one disk is lost");
        assert_eq!(stalled_count(&[false, true], &idle), 0, "the second disk has the next turn");
        assert_eq!(stalled_count(&[true, true], &[false, false, true]), 0, "only new clients fail");
        assert_eq!(stalled_count(&[true, false], &[true, false, false]), 0);
    }
}
