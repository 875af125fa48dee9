//! Runs the programs of `fenced.d` when a host has been fenced, and holds this host's new starts back meanwhile.
//!
//! The programs release what storage servers still keep for the dead host, such as NFS locks. They only shorten a failover, and
//! its safety never depends on them. So the starts go on after a failure or a deadline, and nothing is retried. Every member
//! runs them, so that no member has to wait for a report from another one.

mod programs;
#[cfg(test)]
mod tests;

use belay_engine::work::{Assignments, FencedHost, Work, WorkKind};
use belay_proto::{NodeId, OwnershipEpoch, ServiceName, ServiceState, Span, Timestamp};
pub(super) use programs::Programs;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const STARTS_WAIT: Duration = Duration::from_secs(10);
/// A daemon that restarts or rejoins also learns of old fencings. Such a host may have booted and mounted its storage long ago
/// without joining the cluster, and must keep its new locks. `nfs-expire` relies on this time and the limit of a program adding
/// up to less than a minute.
const PROOF_AGE_MAX: Span = Span::seconds(30);

/// The host and the time of the proof.
type Fencing = (NodeId, Timestamp);

/// Stands between the node and the executors of services.
pub(super) struct AfterFencing {
    programs: Programs,
    /// The node's last list.
    assigned: Assignments,
    /// The work that the executors have.
    handed_out: Arc<Vec<Work>>,
    /// Until when starts wait for the programs of each fencing.
    awaited: BTreeMap<Fencing, Instant>,
    end: mpsc::UnboundedSender<(Fencing, bool)>,
    ends: mpsc::UnboundedReceiver<(Fencing, bool)>,
}

impl AfterFencing {
    pub(super) fn new(programs: Programs) -> Self {
        let (end, ends) = mpsc::unbounded_channel();
        let (assigned, handed_out, awaited) = Default::default();
        Self { programs, assigned, handed_out, awaited, end, ends }
    }

    /// Takes the node's new list, and begins the programs for the hosts that are newly fenced. Never waits.
    pub(super) fn assign(&mut self, assignments: Assignments, now: Timestamp) {
        let before = std::mem::replace(&mut self.assigned, assignments).fenced;
        let fencing = |host: &FencedHost| (host.node, host.proven_at);
        for host in self.assigned.fenced.iter() {
            let id = fencing(host);
            if host.proven_at + PROOF_AGE_MAX < now || before.iter().any(|known| fencing(known) == id) {
                continue;
            }
            let (programs, host, end) = (self.programs.clone(), host.clone(), self.end.clone());
            let serves_nfs = serves_nfs(&self.assigned);
            match std::thread::Builder::new().spawn(move || end.send((id, programs.run(&host, serves_nfs)))) {
                Ok(_) => drop(self.awaited.insert(id, Instant::now() + STARTS_WAIT)),
                Err(error) => tracing::error!("cannot run the programs of fenced.d: {error}"),
            }
        }
    }

    /// The list for the executors. A start that they have already stays in it, because they would take it as cancelled.
    pub(super) fn hand_out(&mut self) -> Assignments {
        let mut list = self.assigned.clone();
        if !self.awaited.is_empty() {
            let has_begun = |work| self.handed_out.iter().any(|old| start_of(old) == start_of(work));
            let allowed = self.assigned.work.iter().filter(|work| start_of(work).is_none() || has_begun(work));
            list.work = Arc::new(allowed.cloned().collect());
        }
        self.handed_out = Arc::clone(&list.work);
        list
    }

    /// Waits until the programs of a fencing have ended or are overdue. Returns whether a failure was recorded.
    pub(super) async fn next(&mut self) -> bool {
        let first = self.awaited.values().min().copied();
        tokio::select! {
            Some((id, has_failed)) = self.ends.recv() => {
                self.awaited.remove(&id);
                has_failed
            }
            Some(()) = async { sleep_until(first?).await; Some(()) } => {
                tracing::warn!("the programs of fenced.d still run after {STARTS_WAIT:?}; starts no longer wait for them");
                self.awaited.retain(|_, until| Some(*until) > first);
                false
            }
        }
    }
}

fn start_of(work: &Work) -> Option<(&ServiceName, OwnershipEpoch)> {
    if let WorkKind::Start(service) = &work.what { Some((&service.name, service.epoch)) } else { None }
}

/// Whether a service with an `<nfsserver>` runs here. One that is only now failing over to this host has no clients yet.
fn serves_nfs(assignments: &Assignments) -> bool {
    let runs_here =
        |name| assignments.services.get(name).is_some_and(|it| it.mine && it.state == ServiceState::Started);
    let trees = assignments.trees.iter().flat_map(|trees| trees.config.trees());
    let mut resources = trees.filter(|(name, _)| runs_here(name)).flat_map(|(_, tree)| &tree.resources);
    resources.any(|resource| resource.kind.is_agent("nfsserver"))
}
