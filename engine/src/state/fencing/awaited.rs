//! Lock managers that wait for the end of a host.
//!
//! The DLM gives the locks of a failed host to others only after that host can no longer write. Its program for fencing
//! asks Belay, and gets an answer when the host is proven down. So the host is fenced even if no service waits for that.
//! Belay never fences a host that answers (invariant S11): if only its lock manager has failed, an administrator restarts it.
//! `plan/lock_managers.rs` gives the answers.

use super::Fencing;

use crate::state::State;
use crate::state::journal::node_event;

use crate::state::membership::record::Standing;

use belay_proto::history::EventName;
use belay_proto::{NodeId, RequestId, Rule, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// When a running host for which a lock manager waits becomes an alarm.
pub(crate) const ALARM_AFTER: Span = Span::seconds(10);

/// A request that waits for the end of a host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Awaited {
    pub(crate) node: NodeId,
    /// When the host failed, by the cluster's clock.
    pub(crate) failed: Timestamp,
    pub(crate) since: Timestamp,
}

impl Fencing {
    /// Whether a lock manager waits for the end of this host.
    pub(in crate::state) fn is_awaited_by_lock_manager(&self, node: NodeId) -> bool {
        self.awaited.values().any(|awaited| awaited.node == node)
    }

    /// The requests of lock managers that have no answer yet.
    pub(crate) fn awaited(&self) -> &BTreeMap<RequestId, Awaited> {
        &self.awaited
    }

    pub(in crate::state) fn stop_awaiting(&mut self, id: &RequestId) {
        self.awaited.remove(id);
    }
}

impl State {
    /// A lock manager waits until a host is proven down that failed so long ago.
    pub(in crate::state) fn await_down(&mut self, id: &RequestId, node: NodeId, failed_ago: Span) {
        let time = self.context.time;
        let name = self.context.node_name(node);
        let text = format!("the lock manager waits until {name} is proven down");
        let cause = self.membership.last_event(node);
        self.context.note(node_event(EventName::LockManagerWaits, node, text), cause);
        // `failed_ago` comes from a wall clock, which may have jumped. For a lost host only a proof since its loss counts, and
        // `fate` wants one that is a second younger than the failure.
        let lost = self.membership.get(node).filter(|record| matches!(record.standing, Standing::Lost { .. }));
        let earliest = match lost {
            Some(record) if self.context.has(Rule::LockManagersNeedNewProof) => record.since - Span::seconds(1),
            _ => Timestamp::default(),
        };
        let failed = (time - failed_ago).max(earliest);
        self.fencing.awaited.insert(id.clone(), Awaited { node, failed, since: time });
    }
}

belay_proto::since! {
    struct Awaited { FIRST: node, failed, since; }
}
