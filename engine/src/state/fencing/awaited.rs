//! Lock managers that wait for the end of a host.
//!
//! The DLM gives the locks of a failed host to others only after that host can no longer write. Its program for fencing
//! asks Belay, and gets an answer when the host is proven down. So the host is fenced even if no service waits for that.
//! Belay never fences a host that answers (design S11): if only its lock manager has failed, an administrator restarts it.
//!
//! What must never happen here: an old proof answers for a later failure. A host that was proven down may have booted
//! again and taken locks, without its `belayd`.

use super::Fencing;
use crate::state::State;
use crate::state::journal::node_event;
use crate::state::membership::ending::Fate;
use crate::state::membership::record::Standing;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::history::{EventKind, Severity};
use belay_proto::{Code, NodeId, Protocol, RequestId, Span, Timestamp};
use serde::{Deserialize, Serialize};

/// How long a request about a running host waits. The lock manager may notice a loss before Belay does.
const PATIENCE: Span = Span::seconds(30);

/// When a running host for which a lock manager waits becomes an alarm.
const ALARM_AFTER: Span = Span::seconds(10);

/// A request that waits for the end of a host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Awaited {
    node: NodeId,
    /// When the host failed, by the cluster's clock.
    failed: Timestamp,
    since: Timestamp,
}

impl Fencing {
    /// Whether a lock manager waits for the end of this host.
    pub(in crate::state) fn is_awaited_by_lock_manager(&self, node: NodeId) -> bool {
        self.awaited.values().any(|awaited| awaited.node == node)
    }
}

impl State {
    /// A lock manager waits until a host is proven down that failed so long ago.
    pub(in crate::state) fn await_down(&mut self, id: &RequestId, node: NodeId, failed_ago: Span) {
        let time = self.context.time;
        let name = self.context.node_name(node);
        let text = format!("the lock manager waits until {name} is proven down");
        let cause = self.membership.last_event(node);
        self.context.note(node_event(EventKind::Request, Severity::Notice, node, text), cause);
        // `failed_ago` comes from a wall clock, which may have jumped. For a lost host only a proof since its loss counts, and
        // `fate` wants one that is a second younger than the failure.
        let lost = self.membership.get(node).filter(|record| matches!(record.standing, Standing::Lost { .. }));
        let earliest =
            lost.filter(|_| self.context.follows(Protocol::POWER)).map(|record| record.since - Span::seconds(1));
        let failed = (time - failed_ago).max(earliest.unwrap_or_default());
        self.fencing.awaited.insert(id.clone(), Awaited { node, failed, since: time });
    }

    /// A host that was down or shut down has been in the ring since, and is gone. Nothing proves what it did meanwhile.
    pub(in crate::state) fn doubt_awaited_hosts(&mut self) {
        let awaited: Vec<(NodeId, Timestamp)> = self.fencing.awaited.values().map(|a| (a.node, a.failed)).collect();
        for (node, failed) in awaited {
            if self.membership.fate(node, failed) == Some(Fate::Doubtful) {
                self.membership.count_as_lost(&mut self.context, node);
            }
        }
    }

    /// Answers the requests whose host is proven down, and those that wait for a host that runs.
    pub(in crate::state) fn answer_lock_managers(&mut self) {
        if self.fencing.awaited.is_empty() {
            return;
        }
        for (id, awaited) in self.fencing.awaited.clone() {
            let name = self.context.node_name(awaited.node);
            let (code, reason) = match self.membership.fate(awaited.node, awaited.failed) {
                None => (Code::NoNode, format!("there is no member {name}")),
                Some(Fate::Ended) => (Code::Success, String::new()),
                Some(Fate::Runs) if awaited.since + PATIENCE <= self.context.time => {
                    (Code::Again, format!("{name} runs, and only its lock manager has failed: restart {name}"))
                }
                Some(Fate::Runs | Fate::Lost | Fate::Doubtful) => continue,
            };
            self.fencing.awaited.remove(&id);
            self.answer(&id, code, reason);
        }
    }

    /// When the next request about a running host is answered, or becomes an alarm.
    pub(in crate::state) fn lock_managers_due(&self) -> Option<Timestamp> {
        let of_running = |a: &&Awaited| self.membership.fate(a.node, a.failed) == Some(Fate::Runs);
        let awaited = self.fencing.awaited.values().filter(of_running);
        let due = awaited.flat_map(|awaited| [ALARM_AFTER, PATIENCE].map(|after| awaited.since + after));
        due.filter(|due| *due > self.context.time).min()
    }

    /// Alarms for running hosts that must be restarted.
    pub(in crate::state) fn lock_manager_alarms(&self) -> Vec<Alarm> {
        let waits_long = |a: &&Awaited| {
            a.since + ALARM_AFTER <= self.context.time && self.membership.fate(a.node, a.failed) == Some(Fate::Runs)
        };
        let mut nodes: Vec<NodeId> = self.fencing.awaited.values().filter(waits_long).map(|a| a.node).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let alarm = |name: String| {
            let text = format!("the lock manager on {name} has failed, and its locks wait: restart {name}");
            AlarmKind::LockManagerFailed.alarm(text).on([name])
        };
        nodes.into_iter().map(|node| alarm(self.context.node_name(node))).collect()
    }
}

belay_proto::since! {
    struct Awaited { FIRST: node, failed, since; }
}
