//! Reports the drains that have ended: the host is empty, or what is left there cannot move.
//!
//! Belay stops no VM to empty a host, unless its QEMU hangs (`hangs.rs`).
//! A VM that cannot be migrated, has no other allowed host or is frozen stays. An
//! administrator can relocate it (`clusvcadm -r`). Belay retries the migrations for as long as the host should be empty.

use super::Plan;
use crate::mutant::{self, Mutant};
use crate::state::State;
use crate::state::decision::{Cause, Decision, Draft, DrainState, HostOrder};
use crate::state::membership::record::Drain;
use belay_proto::{NodeId, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    let drains = draft.overview().membership.iter().filter_map(|(id, record)| Some((id, record.drain.as_ref()?)));
    let judged = drains.filter_map(|(id, drain)| Some((id, judge(draft, id, drain)?, drain.cause)));
    for (node, state, cause) in judged.collect::<Vec<_>>() {
        draft.decide(Decision::Host(node, HostOrder::Drain(state)), Cause::Event(cause));
    }
}

/// When the next drain with a waiting request counts as blocked.
fn due(state: &State) -> Option<Timestamp> {
    let drains = state.overview().membership.iter().filter_map(|(_, record)| record.drain.as_ref());
    drains.filter(|drain| drain.request.is_some()).map(|drain| drain.deadline).min()
}

/// How far a drain is, unless its record says so already.
fn judge(state: &State, node: NodeId, drain: &Drain) -> Option<DrainState> {
    let overview = state.overview();
    if overview.services.on(node).next().is_none() || mutant::is(Mutant::DrainedTooEarly) {
        (!drain.empty).then_some(DrainState::Empty)
    } else if !overview.is_being_emptied(node) || drain.request.is_some() && drain.deadline <= state.time() {
        Some(DrainState::Blocked(overview.left_on(node)))
    } else {
        drain.empty.then_some(DrainState::UnderWay)
    }
}
