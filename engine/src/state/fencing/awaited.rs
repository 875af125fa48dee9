//! Fencing on behalf of a lock manager.
//!
//! The DLM releases a failed host's locks only once that host can no longer write. Its fence program asks Belay, which
//! answers when the host is proven down. Such a request causes a lost host to be fenced even if no service is waiting
//! for it. It never causes a responsive member to be fenced (invariant S11): if only the lock manager has failed there,
//! an administrator has to restart the host. `plan/lock_managers.rs` produces the answers.

use super::Fencing;

use crate::state::State;
use crate::state::journal::node_event;

use crate::state::membership::record::NodeState;

use belay_proto::history::EventName;
use belay_proto::{NodeId, ReplayRule, RequestId, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An alarm is raised when a lock manager has waited this long for a host that is still running.
pub(crate) const ALARM_AFTER: Span = Span::seconds(10);

/// A lock manager's request, which waits until `node` is proven down.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Awaited {
    pub(crate) node: NodeId,
    /// When the host failed, by the cluster's clock.
    pub(crate) failed: Timestamp,
    pub(crate) since: Timestamp,
}

impl Fencing {
    /// Whether a lock manager is waiting for this host to be proven down.
    pub(crate) fn is_awaited_by_lock_manager(&self, node: NodeId) -> bool {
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
    /// Registers a lock manager's request for proof that a host is down. The lock manager saw it fail `failed_ago` ago.
    pub(in crate::state) fn await_down(&mut self, id: &RequestId, node: NodeId, failed_ago: Span) {
        let time = self.context.time;
        let name = self.context.node_name(node);
        let text = format!("the lock manager waits until {name} is proven down");
        let cause = self.membership.last_event(node);
        self.context.note(node_event(EventName::LockManagerWaits, node, text), cause);
        // `failed_ago` comes from a wall clock, which may have jumped. If it were too large, a proof from before the
        // current loss would answer the request, so limit it by the time of that loss. Subtract a second, because
        // `fate` only accepts a proof that is at least a second later than the failure.
        let lost = self.membership.get(node).filter(|record| matches!(record.node_state, NodeState::Lost { .. }));
        let earliest = match lost {
            Some(record) if self.context.has(ReplayRule::LockManagersNeedNewProof) => record.since - Span::seconds(1),
            _ => Timestamp::default(),
        };
        let failed = (time - failed_ago).max(earliest);
        self.fencing.awaited.insert(id.clone(), Awaited { node, failed, since: time });
    }
}

belay_proto::since! {
    struct Awaited { FIRST: node, failed, since; }
}
