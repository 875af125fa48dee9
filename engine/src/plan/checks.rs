//! Begins a round of checks every night, and again soon while a host lacks something.

use super::{Plan, never};
use crate::state::State;
use crate::state::checks::threatens_failover;
use crate::state::decision::{Cause, ClusterOrder, Decision, Draft};
use crate::state::membership::record::NodeRecord;
use belay_proto::check::FindingKind;
use belay_proto::{Span, Timestamp};

/// A round is always due again, and a rehearsal plays until nothing is. So the node asks [`is_due`] with each heartbeat.
pub(super) const PLAN: Plan = Plan { run, due: never };

/// When to check again while a host lacks something, or VMs cannot migrate. The hosts may only have been slow to boot.
const AGAIN_AFTER: Span = Span::seconds(900);

fn run(draft: &mut Draft<'_>) {
    if is_due(draft, draft.time()) {
        draft.decide(Decision::Cluster(ClusterOrder::BeginChecks), Cause::Root);
    }
}

/// Whether a round of checks should begin at this time.
pub(crate) fn is_due(state: &State, time: Timestamp) -> bool {
    let passes =
        |kind: FindingKind| kind.prevents_start() || kind == FindingKind::Migration || threatens_failover(kind);
    let found = |record: &NodeRecord| record.check.found.iter().any(|found| passes(found.finding.kind));
    let again = || state.overview().membership.iter().any(|(_, record)| record.in_view() && found(record));
    let checks = state.checks();
    checks.night().is_some_and(|night| night <= time || checks.begun() + AGAIN_AFTER <= time && again())
}
