//! Runs the plans that begin queued requests, starts and migrations.
//!
//! A request that fails immediately can unblock the next one in its service's queue, so these plans run in a loop. The
//! loop terminates because each iteration removes at least one request from a queue.

use super::{Plan, asked_moves, dependants_first, drains, failback, groups, homes, moves, starts};
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, Decision, ServiceOrder};
use crate::state::services::IndexKey;
use belay_proto::{ReplayRule, ServiceName, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

/// Resource groups that have to move are stopped before any start is decided. Otherwise a dependant could start just
/// before its dependency stops.
const STARTS: &[Plan] = &[moves::OF_RESOURCE_GROUPS, failback::OF_RESOURCE_GROUPS, starts::PLAN];
const MOVES: &[Plan] = &[asked_moves::PLAN, homes::PLAN, groups::PLAN, moves::PLAN, drains::PLAN];

fn run(draft: &mut Draft<'_>) {
    let mut queued = ready_queues(draft);
    loop {
        for name in queued {
            draft.decide(Decision::Service(name, ServiceOrder::BeginQueued), Cause::Root);
        }
        if draft.protocol().has(ReplayRule::RefusedStopsTakeNoPass) {
            super::run(&[dependants_first::PLAN], draft);
        }
        if draft.view().is_some() {
            super::run(STARTS, draft);
            if anything_moves(draft.overview()) {
                super::run(MOVES, draft);
            }
        }
        queued = ready_queues(draft);
        if queued.is_empty() {
            return;
        }
    }
}

fn due(state: &State) -> Option<Timestamp> {
    [STARTS, MOVES].into_iter().filter_map(|plans| super::due(plans, state)).min()
}

/// The services whose next queued request can begin.
fn ready_queues(state: &State) -> Vec<ServiceName> {
    let asked = state.overview().services.with(IndexKey::Requests);
    asked.filter(|(_, record)| state.requests().next_is_ready(record)).map(|(name, _)| name.clone()).collect()
}

/// A cheap test that lets most entries skip the `MOVES` plans.
fn anything_moves(Overview { membership, services, .. }: Overview<'_>) -> bool {
    membership.iter().any(|(_, node)| {
        node.mode.drain.is_some() || node.shuts_down() || node.evacuation.is_some() || node.health.drives_away()
    }) || [IndexKey::HasMoves, IndexKey::Meets, IndexKey::Migrates].into_iter().any(|key| services.count(key) > 0)
}
