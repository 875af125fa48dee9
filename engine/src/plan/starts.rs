//! Finds a host for each service that should run and does not, or the reason why it waits.
//!
//! A restart on the same host does not use this plan: no change since the service's first start may keep it down.

use super::{Plan, exclusive};
use crate::mutant::{self, Mutant};
use crate::overview::{Overview, Place, Turns, size_of};
use crate::placement::Input;
use crate::state::State;
use crate::state::decision::{Cause, Decision, Draft, ServiceOrder};
use crate::state::services::record::ServiceRecord;
use crate::state::services::wait::{Hindrance, Wait};
use belay_proto::{Code, NodeId, Protocol, ServiceName, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    let pending = pending(draft.overview());
    if pending.is_empty() {
        return;
    }
    let Some(mut input) = draft.overview().placement_input() else { return };
    let mut turns = Turns::of_starts(draft.overview());
    for name in pending {
        if draft.service(&name).is_some_and(|record| record.search.retry_at.is_some()) {
            draft.decide(Decision::Service(name.clone(), ServiceOrder::SearchAgain), Cause::Before);
        }
        draft.overview().take_out(&mut input, &name);
        let Some(order) = next_step(draft, &name, &input, &mut turns) else { continue };
        let promised = if let ServiceOrder::Queue { on } = order { Some(on) } else { None };
        draft.decide(Decision::Service(name.clone(), order), Cause::Before);
        draft.overview().put_in(&mut input, &name);
        if let Some((on, record)) = promised.and_then(|on| Some((on, draft.service(&name)?))) {
            // A service that waits for its turn keeps its room on the host, so that later services do not take it.
            let policy = draft.overview().context.policy(&name);
            input.add(&name, policy, size_of(policy, record), on);
        }
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let overview = state.overview();
    let retries = overview.services.under_review().filter_map(|(_, record)| record.retry_at());
    retries.chain(overview.hypervisor_wait_ends()).chain(Turns::next_start_ends(overview)).min()
}

/// The services that need a host now. First come the exclusive ones, by importance, since they need an empty host; then the
/// others by priority, their own or that of a service that waits for them.
fn pending(Overview { context, services, .. }: Overview<'_>) -> Vec<ServiceName> {
    let is_due = |record: &ServiceRecord| record.search.retry_at.is_none_or(|at| at <= context.time);
    let mut pending = services.names_under_review(|record| record.needs_host() && is_due(record));
    pending.sort_by_cached_key(|name| {
        let (exclusive, own) = context.policy(name).map_or((None, 0), |policy| (policy.exclusive, policy.priority));
        let inherited = context.rules().priority_of_dependants(name).filter(|_| context.follows(Protocol::POWER));
        let importance = exclusive.and_then(|_| context.rules().importance(name));
        (importance.is_none(), importance, inherited.unwrap_or(own).min(own), name.clone())
    });
    pending
}

fn next_step(draft: &mut Draft<'_>, name: &ServiceName, input: &Input, turns: &mut Turns) -> Option<ServiceOrder> {
    let overview = draft.overview();
    let record = overview.services.get(name)?;
    if overview.context.goes_down() {
        return Some(ServiceOrder::Wait(Wait::new(Code::Again, Hindrance::GoesDown)));
    }
    if overview.context.locked && !mutant::is(Mutant::LockIgnored) {
        return Some(ServiceOrder::Wait(Wait::new(Code::Again, Hindrance::Locked)));
    }
    let (place, weighed) = overview.place(name, record, input);
    Some(match place {
        Place::On(on) => match first_to_ask(overview, record, on) {
            Some(host) => ServiceOrder::AskFirst { host },
            None if turns.free([on]) => {
                turns.take([on]);
                ServiceOrder::Start { on }
            }
            None => ServiceOrder::Queue { on },
        },
        Place::Wait(wait) => match exclusive::make_room(draft, name, &weighed, input) {
            Some(hindrance) => ServiceOrder::Wait(Wait::new(wait.code, hindrance)),
            None => ServiceOrder::Wait(wait),
        },
        Place::Exhausted => {
            let mut failed_on = record.search.failed_on.clone();
            let context = overview.context;
            if context.follows(Protocol::ELECTORATE) && context.rules().of_service(name).group.is_some() {
                failed_on.extend(&record.search.tried);
            }
            ServiceOrder::StartLater { meets_at: overview.place_for_group(name, record, input, &failed_on), failed_on }
        }
    })
}

/// The host where libvirt could start the service without Belay until now. It must say that the service does not run there,
/// and forbids such starts before it answers. Without its hypervisor it can neither start the service nor answer.
fn first_to_ask(overview: Overview<'_>, record: &ServiceRecord, on: NodeId) -> Option<NodeId> {
    record.by_hand_on.filter(|host| *host != on && overview.membership.can_look(*host))
}
