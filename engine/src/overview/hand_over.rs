//! Whether a host that cannot be fenced may be asked to hand its services over.
//!
//! A hand-over shuts down guests that may be working, and releases either all services or none. So it is asked for only
//! if every service can be stopped there and started on another host.

use super::Overview;
use crate::life::Phase;
use crate::state::State;
use crate::state::fencing::{Victim, watchdog};
use crate::state::membership::record::NodeState;
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use belay_proto::witness::Pulse;
use belay_proto::{NodeId, ServiceName};
use std::collections::BTreeSet;

/// Why a host is not asked to hand over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandOverObstacle<'a> {
    /// The cluster is disarmed, locked or shutting down.
    NothingStarts,
    /// The DLM needs the host to be off.
    LockManager,
    /// A protected VM runs there under another name, which the host would not stop.
    Renamed,
    Frozen(&'a ServiceName),
    /// The host could not stop this service before, has resources of it outside Belay's control, or may still be
    /// receiving it by migration.
    InDoubt(&'a ServiceName),
    NoOtherHost(&'a ServiceName),
}

impl State {
    /// Whether only a hand-over or an administrator can release this victim's services: fencing has failed, the host has
    /// no watchdog to rely on, and it still reaches the storage.
    pub(crate) fn needs_hand_over(&self, node: NodeId, victim: &Victim) -> bool {
        let Overview { context, membership, .. } = self.overview();
        // With `two_node` the victim has quorum too, and would ask this side to stop.
        !context.two_node()
            && (victim.failures > 0 || victim.no_method)
            && context.pulse(membership, node) == Some(Pulse::Writes)
            && membership.get(node).is_some_and(|record| {
                record.node_state == NodeState::Lost { host_alive: false } && watchdog::reset_within(record).is_none()
            })
            && !self.fencing().is_asked_for(node)
            && self.fencing().hand_over_waits_until(context, membership, node).is_none()
    }

    pub(crate) fn hand_over_obstacle(&self, node: NodeId) -> Option<HandOverObstacle<'_>> {
        let overview = self.overview();
        let Overview { context, services, .. } = overview;
        if context.disarmed.is_some() || context.locked || context.is_shutting_down() {
            return Some(HandOverObstacle::NothingStarts);
        }
        if self.fencing().is_awaited_by_lock_manager(node) {
            return Some(HandOverObstacle::LockManager);
        }
        if overview.has_renamed(node) {
            return Some(HandOverObstacle::Renamed);
        }
        let groups = context.cluster()?.trees().filter_map(|(name, _)| Some((name, services.get(name)?)));
        let indexed = services.on(node).chain(services.with(IndexKey::Copies)).chain(services.with(IndexKey::InDoubt));
        for (name, record) in indexed.chain(groups) {
            if record.frozen && record.may_have_copy_on(node) {
                return Some(HandOverObstacle::Frozen(name));
            } else if is_in_doubt(record, node) {
                return Some(HandOverObstacle::InDoubt(name));
            }
        }
        let running = services.on(node).filter(|(_, record)| record.phase.serves());
        let names: BTreeSet<_> = running.map(|(name, _)| name).collect();
        let stranded = overview.stranded(&overview.placement_input()?, node, &names);
        stranded.first().map(|name| HandOverObstacle::NoOtherHost(name))
    }
}

fn is_in_doubt(record: &ServiceRecord, node: NodeId) -> bool {
    let group = &record.resource_group;
    matches!(record.phase, Phase::Migrating { to, .. } if to == node)
        || record.phase.is_stuck_on(node)
        || group.unmanaged.contains_key(&node)
        || group.unmanaged_programs.contains_key(&node)
}
