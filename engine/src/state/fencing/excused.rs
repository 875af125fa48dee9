//! A host that has announced its absence is left alone for as long as it writes its heartbeat (L5).
//!
//! An administrator has stopped `belayd` or corosync there, and the guests keep running. The ring shows that such a host
//! lives only while its corosync runs. After that, the heartbeat takes the ring's place.

use super::Fencing;
use crate::overview::Overview;
use crate::state::State;
use crate::state::context::Context;
use crate::state::membership::record::{NodeRecord, NodeState};
use belay_proto::witness::Pulse;
use belay_proto::{FeatureGate, NodeId};

impl NodeRecord {
    /// Whether it is out of the ring after an announcement that its VMs keep running.
    pub(crate) fn is_absent_on_purpose(&self, context: &Context) -> bool {
        context.has(FeatureGate::WorkingHostsAreSpared)
            && self.node_state == (NodeState::Lost { host_alive: false })
            && self.announced.is_some()
            && self.shutdown_began.is_none()
    }
}

impl Fencing {
    /// Whether a lost host is not to be fenced at present. This also holds while the members are reading its heartbeat.
    pub(crate) fn is_excused(&self, overview: Overview<'_>, node: NodeId) -> bool {
        let Overview { context, membership, .. } = overview;
        // An empty host has nothing to lose, and with `two_node` it holds up the other one's starts.
        let has_guests = |record: &NodeRecord| overview.may_run_services(node) || !record.unmanaged.domains.is_empty();
        membership.get(node).is_some_and(|record| record.is_absent_on_purpose(context) && has_guests(record))
            && context.witness_objects(membership, node)
            && !self.is_asked_for(node)
            && !self.is_awaited_by_lock_manager(node)
    }
}

impl State {
    /// Cancels the fencing of excused hosts whose heartbeat had only paused, unless more than reading has begun.
    pub(in crate::state) fn review_excuses(&mut self) {
        let Self { context, membership, fencing, .. } = &*self;
        let spared = fencing.victims().filter(|(node, victim)| {
            let is_untouched = fencing.attempts(*node) < victim.first_attempt
                || fencing.grace_until(context, membership, *node).is_some();
            fencing.is_excused(self.overview(), *node)
                && context.pulse(membership, *node) == Some(Pulse::Writes)
                && is_untouched
                && victim.hand_over.is_none()
        });
        for (node, cause) in Vec::from_iter(spared.filter_map(|(node, victim)| Some((node, victim.cause?)))) {
            self.cancel_fencing(node, cause, "it has left on purpose, and writes its heartbeat");
        }
    }
}
