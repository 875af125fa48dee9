//! Schedules the fencing of lost hosts.
//!
//! 1. An absent host becomes a victim when something has to wait for proof that it is down. Other absent hosts are left
//!    alone.
//! 2. When the victim's delay has passed, one member is chosen to make the attempt. After each failure the next member
//!    takes over, and so does another member if the chosen one leaves during the attempt.
//!
//! The fence driver carries out the attempt, and `state/fencing` decides whether its outcome is a proof.

use super::Plan;
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, Decision, HostOrder};
use crate::state::fencing::{Victim, watchdog};
use crate::state::membership::record::NodeState;
use belay_config::model::{Node, Survivor};
use belay_proto::{FeatureGate, NodeId, ReplayRule, Timestamp};
use std::cmp::Reverse;

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    let is_armed = draft.disarmed().is_none() || mutant::is(Mutant::DisarmedIsForgotten);
    for node in draft.fencing().not_accounted_for(draft.overview()) {
        let is_unseen = draft.overview().membership.node_state(node) == Some(&NodeState::Unknown);
        if (is_armed || is_unseen) && draft.is_waited_for(node) {
            draft.decide(Decision::Host(node, HostOrder::ScheduleFencing), Cause::Before);
        }
    }
    if draft.victims().next().is_none() || !is_armed {
        return;
    }
    let is_due = |(node, victim): &(NodeId, &Victim)| match &victim.attempt {
        Some(attempt) => !fencers(draft, *node).contains(&attempt.by),
        None => victim.not_before <= draft.time(),
    };
    let due: Vec<NodeId> = draft.victims().filter(is_due).map(|(id, _)| id).collect();
    for node in due {
        let Some(victim) = draft.fencing().victim(node) else { continue };
        if let Some(order) = next_step(draft, node, victim, &fencers(draft, node)) {
            let cause = Cause::from(victim.cause);
            draft.decide(Decision::Host(node, order), cause);
        }
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let Overview { context, membership, .. } = state.overview();
    let grace = state.victims().filter_map(|(id, _)| state.fencing().grace_until(context, membership, id));
    state.victims().filter_map(|(_, victim)| victim.wake_at(state.time())).chain(grace).min()
}

/// The members that can fence the victim: those that are not leaving.
///
/// If all members are leaving, those with a service that waits for the victim are used, because they cannot leave
/// before the victim is proven down.
fn fencers(state: &State, victim: NodeId) -> Vec<NodeId> {
    let Overview { context, membership, services } = state.overview();
    let online = membership.online();
    if !online.is_empty() || !context.has(ReplayRule::LeavingMembersFence) {
        return online;
    }
    let waits = |id: &NodeId| services.on(*id).any(|(_, record)| record.waits_for_proof(victim));
    membership.iter().filter(|(_, record)| record.drains_before_leaving()).map(|(id, _)| id).filter(waits).collect()
}

fn next_step(state: &State, node: NodeId, victim: &Victim, fencers: &[NodeId]) -> Option<HostOrder> {
    let Overview { context, membership, .. } = state.overview();
    let has_methods = context.host(node).is_some_and(|node| !node.methods.is_empty());
    if !has_methods && state.node(node).and_then(watchdog::reset_within).is_none() {
        return (!victim.no_method || victim.attempt.is_some()).then_some(HostOrder::CannotFence);
    }
    // Rotate through the members after each failure, because the previous one may be unable to reach the device.
    let by = *fencers.get(victim.failures as usize % fencers.len().max(1))?;
    if device_is_in_use(state, node, by) {
        return victim.attempt.as_ref().map(|_| HostOrder::WaitForDevice);
    }
    // A two-node fence race is possible only if the victim has left the ring. If only its daemon is gone, it cannot
    // fence this host, and needs no head start.
    let has_left_ring = membership.node_state(node) == Some(&NodeState::Lost { host_alive: false });
    let is_first = state.fencing().attempts(node).saturating_add(1) == victim.first_attempt;
    // A later attempt may turn into a race too, if it finds the victim's device back after an outage.
    let may_get_more_time = context.has(FeatureGate::WorkingHostsAreSpared) && context.has_witness() && !victim.was_on;
    let yields = context.two_node()
        && has_left_ring
        && (is_first || may_get_more_time)
        && !state.fencing().is_asked_for(node)
        && survivor(state.overview()) == Some(node);
    let head_start = if yields { context.cluster().map(|config| config.fence_daemon.survivor_delay) } else { None };
    Some(HostOrder::Fence { by, head_start })
}

/// Whether a member other than `by` is fencing another victim through one of the devices of `node`.
///
/// A device may allow only one session at a time. Attempts by the same member are no problem, because its driver
/// serializes them.
fn device_is_in_use(state: &State, node: NodeId, by: NodeId) -> bool {
    let elsewhere = |victim: &Victim| victim.attempt.as_ref().is_some_and(|attempt| attempt.by != by);
    let mut busy = state.victims().filter(|(id, victim)| *id != node && elsewhere(victim));
    let devices = |id: NodeId| state.overview().context.host(id).into_iter().flat_map(Node::fence_devices);
    busy.any(|(id, _)| devices(id).any(|device| devices(node).any(|own| own == device)))
}

/// The host that should win the fence race in a two-node cluster. `None` if the configuration names no survivor, as
/// when only one side of a partition can be quorate.
///
/// With `two_node`, both hosts fence each other after a network partition, and both could end up powered off. To
/// prevent that, the other host waits for `survivor_delay` before it fences the survivor. `Survivor::Auto` picks the
/// host with more services, and on a tie the lower id.
///
/// Each host computes this from the state that they shared before the partition. If their last entries differ, both may
/// pick themselves or each other. The faster host then wins, as it would without a survivor.
fn survivor(Overview { context, services, .. }: Overview<'_>) -> Option<NodeId> {
    let config = context.cluster()?;
    let count = |id: NodeId| services.on(id).filter(|(_, record)| record.phase.owner() == Some(id)).count();
    match config.fence_daemon.survivor {
        Survivor::None => None,
        Survivor::Node(node) => Some(node),
        Survivor::Auto => config.nodes.keys().copied().max_by_key(|id| (count(*id), Reverse(*id))),
    }
}
