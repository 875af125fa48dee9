//! Drops the migrations that administrators asked for and that are not possible any more, and forgets failed migrations of
//! services that do not run: they say nothing about a migration after another start.

use super::{Plan, never};
use crate::state::decision::{Cause, Decision, Draft, ServiceOrder};
use crate::state::services::IndexKey;
use belay_proto::Code;

pub(super) const PLAN: Plan = Plan { run, due: never };

fn run(draft: &mut Draft<'_>) {
    let overview = draft.overview();
    let impossible = overview.services.with(IndexKey::AskedToMove).filter_map(|(name, record)| {
        let to = record.moves.asked?;
        let refusal = if record.phase.counts_as_started() && !record.frozen {
            overview.context.refuse_while_going_down().and(overview.refuse_migration_to(name, to)).err()
        } else {
            Some((Code::Failure, "it does not run any more".into()))
        };
        (refusal.is_some() || record.request.is_none()).then(|| (name.clone(), refusal))
    });
    for (name, refusal) in impossible.collect::<Vec<_>>() {
        draft.decide(Decision::Service(name, ServiceOrder::DropMove(refusal)), Cause::Before);
    }
    for name in draft.overview().services.names_with(IndexKey::OldMoves) {
        draft.decide(Decision::Service(name, ServiceOrder::ForgetMoves), Cause::Before);
    }
}
