//! Begins a round of checks every night, and again soon while a host lacks something.

use super::{Plan, never};
use crate::overview::Overview;
use crate::state::State;
use crate::state::decision::{Cause, ClusterOrder, Decision, Draft};
use belay_proto::{Rule, Span, Timestamp};

/// A round is always due again, and a rehearsal plays until nothing is. So the node asks [`is_due`] with each heartbeat.
pub(super) const PLAN: Plan = Plan { run, due: never };

/// When to check again while a host lacks something, or VMs cannot migrate. The hosts may only have been slow to boot.
/// The pause doubles with each round.
const FIRST_PAUSE: Span = Span::seconds(30);
const LONGEST_PAUSE: Span = Span::seconds(900);

fn run(draft: &mut Draft<'_>) {
    if is_due(draft, draft.time()) {
        draft.decide(Decision::Cluster(ClusterOrder::RepeatChecks), Cause::Root);
    }
}

/// Whether a round of checks should begin at this time.
pub(crate) fn is_due(state: &State, time: Timestamp) -> bool {
    let (checks, Overview { context, membership, .. }) = (state.checks(), state.overview());
    let again = || {
        // With thousands of VMs a round takes minutes, and one that is always replaced would never have a result.
        let is_complete = || membership.iter().all(|(id, _)| checks.order(membership, id).is_none());
        // `storage_timeout` counts from the beginning of the round, so each new one would postpone the failover.
        let storage_hangs = || membership.iter().any(|(_, it)| it.in_view() && !it.hanging_storage.services.is_empty());
        let pause = Span(FIRST_PAUSE.0 << checks.repeats().min(10));
        checks.begun() + LONGEST_PAUSE <= time
            || context.has(Rule::ChecksBackOff) && checks.begun() + pause <= time && is_complete() && !storage_hangs()
    };
    let has_problem = || membership.iter().any(|(_, record)| record.in_view() && record.check.needs_repeating());
    checks.night().is_some_and(|night| night <= time || again() && has_problem())
}
