//! With `balance="auto"`: now and then, migrates one VM to even out the load. A migration that fails is not repeated that day.

use super::Plan;
use crate::placement::Threshold;
use crate::state::State;
use crate::state::decision::{Cause, ClusterOrder, Decision, Draft, ServiceOrder};
use belay_proto::{ServiceName, Span, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

/// So there are six migrations an hour at most.
const LOOK_EVERY: Span = Span::seconds(600);
/// A VM stays so long after each move, whatever its reason was.
const REST: Span = Span::seconds(24 * 3600);

fn run(draft: &mut Draft<'_>) {
    let now = draft.time();
    if due(draft).is_none_or(|due| due > now) {
        return;
    }
    // Without a time, the hosts have just been upgraded.
    let is_calm = draft.overview().context.balances_at.is_some();
    let rests = |name: &ServiceName| draft.service(name).and_then(|it| it.moved).is_some_and(|at| now < at + REST);
    let next = if is_calm { draft.next_balance_move(Threshold::UNASKED, &rests) } else { None };
    let migrations = next.as_ref().map_or(1, |next| 1 + next.with.len() as u64);
    draft.decide(Decision::Cluster(ClusterOrder::BalanceAt(now + Span(LOOK_EVERY.0 * migrations))), Cause::Root);
    if let Some(next) = next {
        draft.decide(Decision::Service(next.vm.clone(), ServiceOrder::Balance(next)), Cause::Root);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let context = state.overview().context;
    context.balances().then(|| context.balances_at.unwrap_or(context.time))
}
