//! Completes the requests to fence a host (`belay fence`) once the host is down, has returned, or could not be fenced.
//!
//! A miswired fence device can report "off" for a different machine. Trusting it would start the services of a running
//! host a second time. So a host that was responding counts as down only after it has also left the corosync ring.

use super::Plan;
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, Decision, FenceEnd, HostOrder};
use crate::state::membership::record::{NodeRecord, NodeState};
use belay_proto::{NodeId, ReplayRule, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

const GONE: NodeState = NodeState::Lost { host_alive: false };

fn run(draft: &mut Draft<'_>) {
    for node in draft.fencing().asked_for().collect::<Vec<_>>() {
        let is_gone = draft.overview().membership.node_state(node) == Some(&GONE);
        if is_gone && draft.fencing().leaves_ring_until(node).is_some() {
            draft.decide(Decision::Host(node, HostOrder::BelieveOff), Cause::Before);
        }
        if let Some(end) = end(draft, node) {
            draft.decide(Decision::Host(node, HostOrder::EndFenceRequest(end)), Cause::Root);
        }
    }
}

fn due(state: &State) -> Option<Timestamp> {
    state.fencing().asked_for().filter_map(|node| state.fencing().leaves_ring_until(node)).min()
}

/// The failure text for a request that was interrupted by `belay disarm`. The host may still go down, because a fence
/// agent may have sent its command or the host's watchdog may be about to expire.
const DISARMED: &str = "the cluster was disarmed meanwhile; it may still go off if its fencing had begun";

/// The result of the request to fence `node`. `None` while it is still in progress.
fn end(state: &State, node: NodeId) -> Option<FenceEnd> {
    let (victim, until) = (state.fencing().victim(node), state.fencing().leaves_ring_until(node));
    let failure = victim.and_then(|victim| victim.last_failure.clone());
    let failure = failure.or_else(|| state.disarmed().map(|_| DISARMED.to_owned()));
    match (state.overview().membership.node_state(node), failure, until) {
        (Some(NodeState::Down(proof)), ..) => Some(FenceEnd::Down(proof.clone())),
        (_, Some(failure), _) => Some(FenceEnd::Failed(failure)),
        (Some(NodeState::Lost { host_alive: true }), _, Some(until)) => {
            (until <= state.time()).then_some(FenceEnd::StillAnswers)
        }
        (Some(NodeState::Lost { .. } | NodeState::Left { .. } | NodeState::Unknown), ..) if victim.is_some() => None,
        // The host is a member again. If other hosts dropped out in the same membership change, the fence device
        // probably switched off the wrong machine.
        (Some(NodeState::Online), ..) => {
            let hit = lost_instead_of(state, node);
            Some(if hit.is_empty() { FenceEnd::CameBack } else { FenceEnd::HitOthers(hit) })
        }
        _ => Some(FenceEnd::CameBack),
    }
}

/// The hosts that were lost in the same view in which the intended victim returned without a reboot. They were probably
/// fenced in its place.
fn lost_instead_of(state: &State, node: NodeId) -> Vec<NodeId> {
    let (Overview { context, membership, .. }, fencing) = (state.overview(), state.fencing());
    let now = context.time;
    let ran_on = context.has(ReplayRule::WrongVictimsAreNoticed)
        && state.node(node).is_some_and(|host| host.ended_at != Some(now));
    let others = membership.iter().filter(|(_, other)| ran_on && other.node_state == GONE && other.since == now);
    // A loss has another explanation if Belay tried to fence that host too, or if the host announced that it would
    // leave.
    let is_explained = |id: NodeId, other: &NodeRecord| {
        let tried = fencing.victim(id).is_some_and(|victim| fencing.attempts(id) >= victim.first_attempt);
        context.has(ReplayRule::WrongDevicesAreRemembered) && (tried || other.announced.is_some())
    };
    others.filter(|(id, other)| !is_explained(*id, other)).map(|(id, _)| id).collect()
}
