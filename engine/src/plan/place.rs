//! Begins queued requests, starts and migrations. An attempt that fails at once may let the next queued request begin, so
//! these plans repeat. Each round takes at least one request off a queue, so this ends.

use super::{Plan, asked_moves, drains, groups, homes, moves, starts};
use crate::life::Phase;
use crate::overview::Overview;
use crate::state::State;
use crate::state::decision::{Cause, Decision, Draft, ServiceOrder};
use crate::state::services::record::ServiceRecord;
use belay_proto::{ServiceName, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

const STARTS: &[Plan] = &[starts::PLAN];
const MOVES: &[Plan] = &[asked_moves::PLAN, homes::PLAN, groups::PLAN, moves::PLAN, drains::PLAN];

fn run(draft: &mut Draft<'_>) {
    let mut queued = ready_queues(draft);
    loop {
        for name in queued {
            draft.decide(Decision::Service(name, ServiceOrder::BeginQueued), Cause::Root);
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
    state.overview().services.names_under_review(|record| state.requests().next_is_ready(record))
}

/// Saves the plans of migrations their looks at all services that only wait for a start.
fn anything_moves(Overview { membership, services, .. }: Overview<'_>) -> bool {
    let moves = |record: &ServiceRecord| {
        record.has_moves() || record.search.meets_at.is_some() || matches!(record.phase, Phase::Migrating { .. })
    };
    membership.iter().any(|(_, node)| node.drain.is_some() || node.shuts_down())
        || services.under_review().any(|(_, record)| moves(record))
}
