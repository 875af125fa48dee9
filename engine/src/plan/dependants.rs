//! Stops services whose hard dependency is gone. They start again when it is back.

use super::{Plan, never, scope};
use crate::life::AfterStop;
use crate::mutant::{self, Mutant};
use crate::state::decision::{Cause, Decision, Draft, ServiceOrder, StopReason};
use crate::state::services::record::ServiceRecord;

pub(super) const PLAN: Plan = Plan { run, due: never };

fn run(draft: &mut Draft<'_>) {
    if draft.locked() || draft.disarmed().is_some() || mutant::is(Mutant::DependantsRunOn) {
        return;
    }
    let overview = draft.overview();
    let changed = draft.changes().map(|changes| Vec::from_iter(scope::with_dependants(overview, changes, 1)));
    let dependants = changed.as_deref().unwrap_or(overview.context.rules().dependants());
    let alone = dependants.iter().filter_map(|name| Some((name.clone(), overview.hard_dependency_gone(name)?)));
    for (name, other) in alone.collect::<Vec<_>>() {
        let cause = Cause::from(draft.service(&other).and_then(ServiceRecord::last_event));
        let then = AfterStop::Start { prefer: None, avoid: None };
        draft.decide(Decision::Service(name, ServiceOrder::Stop { then, why: StopReason::Without(other) }), cause);
    }
}
