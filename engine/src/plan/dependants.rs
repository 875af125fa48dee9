//! Stops services whose hard dependency is gone. They start again when the dependency is back.
//!
//! It also revokes a start that was decided in the current entry if the service's dependency, hard or soft, begins to
//! stop in the same entry.

use super::{Plan, never, scope};
use crate::life::{AfterStop, Phase};
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::decision::{Cause, Decision, ServiceOrder, StopReason};
use crate::state::services::record::ServiceRecord;
use belay_proto::{ReplayRule, ServiceName};

pub(super) const PLAN: Plan = Plan { run, due: never };

fn run(draft: &mut Draft<'_>) {
    if draft.locked() || draft.disarmed().is_some() || mutant::is(Mutant::DependantsRunOn) {
        return;
    }
    let overview = draft.overview();
    let changed = draft.changes().map(|changes| Vec::from_iter(scope::with_dependants(overview, changes, 1)));
    let dependants = changed.as_deref().unwrap_or(overview.context.rules().dependants());
    let alone = dependants.iter().filter_map(|name| Some((name.clone(), overview.hard_dependency_gone(name)?)));
    let too_early = overview.services.changes().services.iter();
    let too_early = too_early.filter_map(|name| Some((name.clone(), gone_since_placed(overview, name)?)));
    for (name, other) in alone.chain(too_early).collect::<Vec<_>>() {
        let cause = Cause::from(draft.service(&other).and_then(ServiceRecord::last_event));
        let then = AfterStop::Start { prefer: None, avoid: None };
        draft.decide(Decision::Service(name, ServiceOrder::Stop { then, why: StopReason::Without(other) }), cause);
    }
}

/// The dependency of this service, if a later plan began to stop it in the same entry that placed this service on a
/// host.
fn gone_since_placed(Overview { context, services, .. }: Overview<'_>, name: &ServiceName) -> Option<ServiceName> {
    let (record, other) = services.get(name).zip(context.policy(name)?.depend.as_ref())?;
    let is_new = |record: &ServiceRecord| record.decided == context.index && record.transition == Some(context.time);
    let is_placed = matches!(record.phase, Phase::Starting { .. }) && is_new(record) && !record.resumes;
    let stops = services.get(other).is_some_and(|it| matches!(it.phase, Phase::Stopping { .. }) && is_new(it));
    (is_placed && stops && context.has(ReplayRule::StartsFollowTheirDependency)).then(|| other.clone())
}
