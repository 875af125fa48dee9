//! Retries failed stops when their backoff has expired (`state/services/stop_retry.rs`).

use super::Plan;
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, Decision, ServiceOrder};
use crate::state::services::IndexKey;
use belay_proto::{ReplayRule, ServiceName, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    let due_stops = next_stops(draft.overview()).filter(|(_, at)| *at <= draft.time());
    for name in due_stops.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
        draft.decide(Decision::Service(name, ServiceOrder::StopRetry), Cause::Before);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    next_stops(state.overview()).map(|(_, at)| at).min()
}

/// The failed services with the time of their next retry. Those on an absent host are skipped until the host returns.
fn next_stops(overview: Overview<'_>) -> impl Iterator<Item = (&ServiceName, Timestamp)> {
    let Overview { context, membership, services } = overview;
    services.with(IndexKey::Failed).filter_map(move |(name, record)| {
        let (host, at) = record.next_stop()?;
        (context.has(ReplayRule::FailedStopsAreRepeated) && membership.is_present(host)).then_some((name, at))
    })
}
