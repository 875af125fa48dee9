//! The start scheduler: finds a host for each service that should be running but is not, or records why it has to wait.
//!
//! Services are placed greedily, one at a time, in the order of their `Rank`: exclusive services first, then by
//! priority. Each takes the best host that is left, and reserves its capacity there even if it has to queue for a start
//! slot. `long_queue.rs` does this incrementally when many services are waiting.
//!
//! A restart in place after a crash bypasses this plan, so that a change since the service's first start, such as less
//! free memory, cannot keep it down.

use super::{Plan, exclusive, long_queue, scope};
use crate::abilities::Abilities;
use crate::life::Phase;
use crate::mutant::{self, Mutant};
use crate::overview::{Overview, Place, Slots, size_of};
use crate::placement::{Candidate, Input};
use crate::plan::Draft;
use crate::reason::StartBlocker;
use crate::state::State;
use crate::state::decision::{Cause, Decision, ServiceOrder};
use crate::state::services::record::ServiceRecord;
use crate::state::services::stored_reasons::StartWait;
use crate::state::services::wait::CannotStart;
use crate::state::services::{IndexKey, Rank};
use belay_proto::{Code, NodeId, ReplayRule, ServiceName, Size, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    let is_long = |draft: &Draft<'_>| scope::is_long(draft.overview(), IndexKey::NeedsHost);
    if is_long(draft) && !long_queue::advance(draft) {
        let assumed_size = draft.overview().services.index().placed.mean_size();
        examine_all(draft, assumed_size);
    }
    // This is not an `else`, because the code above may just have made the queue short.
    if !is_long(draft) {
        examine_all(draft, Size::default());
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let overview = state.overview();
    let retry = overview.services.index().start_retries.first(..);
    retry.into_iter().chain(overview.hypervisor_wait_ends()).chain(Slots::next_start_ends(overview)).min()
}

/// Places all waiting services in rank order. When hosts are ranked, services of unknown size count as `assumed_size`.
fn examine_all(draft: &mut Draft<'_>, assumed_size: Size) {
    let overview = draft.overview();
    let waiting = overview.services.with(IndexKey::NeedsHost);
    let due = waiting.filter(|(_, record)| is_due(overview, record));
    let context = overview.context;
    let mut pending: Vec<_> =
        due.map(|(name, _)| (Rank::of(context, name, context.policy(name)), name.clone())).collect();
    if pending.is_empty() {
        return;
    }
    // The sort is stable, so equal ranks stay in the order of their names.
    pending.sort_by_key(|(rank, _)| *rank);
    let Some(mut input) = overview.placement_input().map(|input| input.with_assumed_size(assumed_size)) else { return };
    let mut slots = Slots::of_starts(overview);
    for (_, name) in pending {
        end_expired_backoff(draft, &name);
        let Some(record) = draft.service(&name) else { continue };
        // A waiting service is counted in `input` only if it has an extra copy or a suspect host. That is rare, so this
        // test saves a lookup for nearly all services.
        let had_host = !record.extra_copies.is_empty() || !record.suspects.is_empty();
        if had_host {
            draft.overview().take_out(&mut input, &name);
        }
        let (place, candidates) = place(draft.overview(), &name, record, &input);
        let Some(order) = order_for(draft, &name, (place, &candidates), &input, &mut slots) else { continue };
        let promised = if let ServiceOrder::Queue { on } = order { Some(on) } else { None };
        let has_host = had_host || matches!(order, ServiceOrder::Start { .. });
        decide_if_changed(draft, &name, order);
        if has_host {
            draft.overview().put_in(&mut input, &name);
        }
        if let Some((on, record)) = promised.and_then(|on| Some((on, draft.service(&name)?))) {
            // A service that is queued for a start slot reserves its capacity, so that services of lower rank do not
            // take it.
            let policy = draft.overview().context.policy(&name);
            input.add(&name, policy, size_of(policy, record), on);
        }
    }
}

/// Whether a service should be placed now. A VM that is waiting for a disk lock is placed even during its backoff, so
/// that it keeps its reservation on the host.
pub(super) fn is_due(overview: Overview<'_>, record: &ServiceRecord) -> bool {
    record.needs_host() && record.attempts.retry_at.is_none_or(|at| at <= overview.context.time)
        || record.waits_for_lock()
}

/// Begins a new round of start attempts if the service's backoff has expired.
pub(super) fn end_expired_backoff(draft: &mut Draft<'_>, name: &ServiceName) {
    if draft.service(name).and_then(|record| record.attempts.retry_at).is_some_and(|at| at <= draft.time()) {
        draft.decide(Decision::Service(name.clone(), ServiceOrder::SearchAgain), Cause::Before);
    }
}

pub(super) fn place(
    overview: Overview<'_>,
    name: &ServiceName,
    record: &ServiceRecord,
    input: &Input,
) -> (Place, Vec<Candidate>) {
    let waits_for = |blocker| (Place::Wait(CannotStart::new(Code::Again, blocker)), Vec::new());
    if overview.context.is_shutting_down() {
        waits_for(StartBlocker::GoesDown)
    } else if overview.context.locked && !mutant::is(Mutant::LockIgnored) {
        waits_for(StartBlocker::Locked)
    } else {
        overview.place(name, record, input)
    }
}

/// Applies the order, unless the service's record already shows exactly this reason for waiting.
pub(super) fn decide_if_changed(draft: &mut Draft<'_>, name: &ServiceName, order: ServiceOrder) {
    let context = draft.overview().context;
    let is_recorded = |record: &ServiceRecord| match &order {
        ServiceOrder::Queue { on } => record.queued_on() == Some(*on) && record.host_history.by_hand_on.is_none(),
        ServiceOrder::Wait(wait) => {
            record.blocker() == Some(&wait.reason)
                && record.phase == Phase::WAITING
                && record.request.is_none()
                && record.waiting == Some(StartWait::new(context, wait.clone().into()))
        }
        _ => false,
    };
    // A VM that waits for a disk lock is queued on a host that still has free slots. A later start can go to that host
    // and make another one the better choice, so the plans may need another pass.
    let waits_for_lock = draft.service(name).is_some_and(ServiceRecord::waits_for_lock);
    let may_change = waits_for_lock || matches!(order, ServiceOrder::Wait(_));
    // Always rewrite the reason in the entry that changes the configuration, because its text may change.
    if context.configured == context.index || !draft.service(name).is_some_and(is_recorded) {
        draft.decide(Decision::Service(name.clone(), order), Cause::Before);
    }
    if may_change {
        draft.note_wait();
    }
}

/// Turns the result of placement into an order: start, queue for a slot, wait, or back off.
pub(super) fn order_for(
    draft: &mut Draft<'_>,
    name: &ServiceName,
    (place, candidates): (Place, &[Candidate]),
    input: &Input,
    slots: &mut Slots,
) -> Option<ServiceOrder> {
    let overview = draft.overview();
    let record = overview.services.get(name)?;
    Some(match place {
        Place::On(on) => match first_to_ask(overview, record, on) {
            Some(host) => ServiceOrder::AskFirst { host },
            None if record.waits_for_lock() => ServiceOrder::Queue { on },
            None if slots.has_free_slot([on]) || !Abilities::of(name).needs_start_slot => {
                slots.take([on]);
                ServiceOrder::Start { on }
            }
            None => ServiceOrder::Queue { on },
        },
        Place::Wait(wait) => match exclusive::make_room(draft, name, candidates, input) {
            Some(blocker) => ServiceOrder::Wait(CannotStart::new(wait.code, blocker)),
            None => ServiceOrder::Wait(wait),
        },
        Place::Exhausted => {
            let mut failed_on = record.attempts.failed_on.clone();
            let context = overview.context;
            if context.has(ReplayRule::GroupsAvoidTriedHosts) && context.rules().of_service(name).group.is_some() {
                failed_on.extend(&record.attempts.tried);
            }
            ServiceOrder::StartLater { meets_at: overview.place_for_group(name, record, input, &failed_on), failed_on }
        }
    })
}

/// A host that must be asked before the service starts on host `on`, because an administrator could have started it
/// there through libvirt until now.
///
/// That host first blocks such manual starts, and then confirms that the service is not running. A host whose libvirt
/// is unresponsive is not asked, since it can neither start the service nor answer.
fn first_to_ask(overview: Overview<'_>, record: &ServiceRecord, on: NodeId) -> Option<NodeId> {
    record.host_history.by_hand_on.filter(|host| *host != on && overview.membership.can_probe(*host))
}
