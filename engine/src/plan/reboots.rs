//! Lets services that wait for their host's reboot start again: when it is back, or elsewhere when the time is over.

use super::Plan;
use crate::life::{Phase, Wanted};
use crate::overview::Overview;
use crate::state::State;
use crate::state::decision::{Cause, Decision, Draft, ServiceOrder};
use crate::state::services::record::ServiceRecord;
use belay_proto::{NodeId, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    let Overview { context, membership, services } = draft.overview();
    let is_over = |(host, until)| until <= context.time || membership.takes_services(host);
    for name in services.names_under_review(|record| awaits(record).is_some_and(is_over)) {
        draft.decide(Decision::Service(name, ServiceOrder::Resume), Cause::Before);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    state.overview().services.under_review().filter_map(|(_, record)| Some(awaits(record)?.1)).min()
}

/// The host that a service waits for, and until when.
fn awaits(record: &ServiceRecord) -> Option<(NodeId, Timestamp)> {
    match record.phase {
        Phase::Stopped { wanted: Wanted::OnReturn { of, until } } => Some((of, until)),
        _ => None,
    }
}
