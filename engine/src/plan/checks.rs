//! Schedules the rounds of host checks: one every night, retries with exponential backoff while a host reports a
//! problem, and one at once if that problem may concern the former disks of a VM.

use super::{Plan, never};
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, ClusterOrder, Decision};
use belay_proto::{ReplayRule, Span, Timestamp};

/// This plan reports no deadline, because the next round is always pending and a what-if simulation runs until nothing
/// is due. Instead, the node calls [`is_due`] on each heartbeat.
pub(super) const PLAN: Plan = Plan { run, due: never };

/// The initial backoff while a host lacks something or VMs cannot migrate. It is short because the hosts may only have
/// been slow to boot, and it doubles with each round up to `LONGEST_PAUSE`.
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
    // Let the current round finish first. With thousands of VMs a round takes minutes, and one that is always
    // superseded would never produce a result.
    let is_complete = || membership.iter().all(|(id, _)| checks.order(membership, id).is_none());
    // Do not retry early while storage hangs. `storage_timeout` can count from the start of the round, so each new
    // round would postpone the failover.
    let storage_hangs = || membership.iter().any(|(_, it)| it.in_view() && !it.hanging_storage.services.is_empty());
    let is_retry_due = || {
        let pause = Span(FIRST_PAUSE.0 << checks.repeats().min(10));
        checks.begun() + LONGEST_PAUSE <= time
            || context.has(ReplayRule::ChecksBackOff)
                && checks.begun() + pause <= time
                && is_complete()
                && !storage_hangs()
    };
    let has_problem = || membership.iter().any(|(_, record)| record.in_view() && record.check.needs_repeating());
    let is_outdated = || {
        let mut found = membership.iter().filter(|(_, it)| it.in_view()).flat_map(|(_, it)| &it.check.found);
        found.any(|found| checks.may_be_outdated(found)) && is_complete() && !storage_hangs()
    };
    checks.night().is_some_and(|night| night <= time || is_retry_due() && has_problem() || is_outdated())
}
