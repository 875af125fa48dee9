//! Legacy plan: fences a host that cannot stop the resources of a service, if that service should start elsewhere.
//!
//! ```text
//!   stop fails ──► evacuate the host ─┬─ it is empty, and 5 s have passed ─────────────► fence it
//!                                     └─ after 60 s ─┬─ only dependants are left ──────► fence it
//!                                                    ├─ a resource has self_fence ─────► fence it
//!                                                    └─ otherwise ─────────────────────► the service stays failed
//! ```
//!
//! Two things must never happen: that one stuck web server gets unrelated VMs killed, or that a service whose stop
//! fails everywhere gets one host after another fenced.

use super::storage::any_host_can_run;
use crate::abilities::Abilities;
use crate::life::{AfterStop, Failure, Phase};
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::plan::Draft;
use crate::plan::Plan;
use crate::plan::member_fencing::cluster;
use crate::state::State;
use crate::state::decision::{Cause, Decision, HostOrder, ServiceOrder};
use crate::state::membership::record::Evacuation;
use crate::state::resource_groups::leaves_addresses;
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use belay_proto::{NodeId, ReplayRule, ServiceName, Span, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

/// How long the other services of the host have to leave.
pub(super) const LEAVE_WITHIN: Span = Span::seconds(60);
/// The minimum wait before an empty host is fenced, so that its clients still get their answers and its resource agent
/// can notice a resource that stopped late.
const AT_LEAST: Span = Span::seconds(5);
/// Replaces `AT_LEAST` while the host is retrying the stop.
const LAST_STOP_WITHIN: Span = Span::seconds(20);
/// After a host was fenced because of a service, no other host is fenced for that service for this long.
const ONCE_WITHIN: Span = Span::seconds(3600);

fn run(draft: &mut Draft<'_>) {
    let Some((host, evacuation)) = evacuation(draft.overview()) else { return begin(draft) };
    if evacuation.is_for_hypervisor() {
        return;
    }
    let Evacuation { service, until, .. } = evacuation;
    let cause = Cause::from(draft.service(&service).and_then(ServiceRecord::last_event));
    if stuck_on(draft, &service) != Some(host) {
        return draft.decide(Decision::Host(host, HostOrder::Evacuate(None)), cause);
    }
    let overview = draft.overview();
    let is_stuck = |record: &ServiceRecord| {
        // A pending request is about to retry the stop, so the service does not count as stuck yet.
        let is_asked = record.has_requests() && overview.context.has(ReplayRule::FailedStopsAreRepeated);
        matches!(record.phase, Phase::Failed { at, .. } if at == host) && !is_asked
    };
    // Count extra copies too, such as a VM that runs although it is disabled or frozen. Belay does not move them, but
    // fencing would kill them.
    let is_there = |(name, record): &(&ServiceName, &ServiceRecord)| {
        Abilities::of(name).needs_hypervisor && record.extra_copies.contains_key(&host)
    };
    let copies = overview.services.with(IndexKey::Copies).filter(is_there);
    let left: Vec<_> = overview.services.on(host).chain(copies).filter(|(name, _)| **name != service).collect();
    let is_empty = left.iter().all(|(_, record)| is_stuck(record));
    let is_tried = draft.service(&service).is_some_and(|record| record.retries_stop_on().is_some());
    let at = match (is_empty, is_tried) {
        (true, false) => after(until, AT_LEAST),
        (true, true) => after(until, LAST_STOP_WITHIN),
        (false, _) => until,
    };
    if draft.time() < at {
        return;
    }
    let depends = |name: &ServiceName| overview.context.chain_from(name, |_| true).any(|other| *other == service);
    let may_end =
        |(name, record): &(&ServiceName, &ServiceRecord)| !record.frozen && (depends(name) || is_stuck(record));
    let insists = overview.context.tree(&service).is_some_and(|tree| tree.resources.iter().any(|it| it.self_fence));
    let spared = if insists || mutant::is(Mutant::FailedStopKillsVms) {
        None
    } else {
        left.iter().find(|left| !may_end(left)).map(|(name, _)| name.to_string())
    };
    draft.decide(Decision::Host(host, HostOrder::Evacuate(None)), cause);
    match spared {
        Some(other) => draft.decide(Decision::Service(service, ServiceOrder::StayFailed { host, other }), cause),
        None => draft.decide(Decision::Host(host, HostOrder::FenceForFailedStop(service)), cause),
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let until = evacuation(state.overview()).map(|(_, evacuation)| evacuation.until);
    let failed = state.overview().services.with(IndexKey::NotStopped);
    let again = failed.filter_map(|(_, record)| Some(record.resource_group.last_caused_fencing? + ONCE_WITHIN));
    let sooner = until.into_iter().flat_map(|until| [AT_LEAST, LAST_STOP_WITHIN].map(|span| after(until, span)));
    until.into_iter().chain(again.chain(sooner).filter(|at| *at > state.time())).min()
}

/// The time `span` after the start of the evacuation that ends at `until`.
fn after(until: Timestamp, span: Span) -> Timestamp {
    Timestamp(until.0.saturating_sub(LEAVE_WITHIN.0)) + span
}

/// The current evacuation. These plans evacuate at most one host at a time.
pub(super) fn evacuation(Overview { membership, .. }: Overview<'_>) -> Option<(NodeId, Evacuation)> {
    membership.iter().find_map(|(id, node)| Some((id, node.evacuation.clone()?)))
}

fn begin(draft: &mut Draft<'_>) {
    let mut failed = draft.overview().services.with(IndexKey::NotStopped);
    let found = failed.find_map(|(name, record)| Some((name.clone(), stuck_on(draft, name)?, record.last_event())));
    drop(failed);
    if let Some((service, host, cause)) = found {
        let evacuation = Evacuation::new(service, draft.time() + LEAVE_WITHIN);
        draft.decide(Decision::Host(host, HostOrder::Evacuate(Some(evacuation))), Cause::from(cause));
    }
}

/// The host that failed to stop a service, if fencing that host would let the service run again.
fn stuck_on(state: &State, name: &ServiceName) -> Option<NodeId> {
    let overview @ Overview { context, services, .. } = state.overview();
    let (record, tree) = (services.get(name)?, context.tree(name)?);
    // Fence only for a stop that was part of a restart or relocation. After `disable`, `stop`, a test, or an `enable`
    // that finds leftover resources, an administrator is present and can decide.
    let Phase::Failed { at, why: Failure::NotStopped { then: AfterStop::Start { .. } } } = record.phase else {
        return None;
    };
    if record.resource_group.is_tested || record.resource_group.spared.contains(&at) {
        return None;
    }
    let is_spent = record.resource_group.stays_failed
        || record.resource_group.last_caused_fencing.is_some_and(|at| at + ONCE_WITHIN > context.time);
    let could_start = !record.frozen
        && !context.locked
        && !context.is_shutting_down()
        && record.resource_group.unmanaged.keys().all(|host| *host == at);
    let first_method = context.host(at)?.methods.first();
    let keeps_address = tree.has_address() && first_method.is_some_and(|it| leaves_addresses(context, at, &it.name));
    if is_spent
        || !could_start
        || !cluster::no_fencing_pending(state)
        || keeps_address
        || !record.suspects.contains(&at)
    {
        return None;
    }
    any_host_can_run(overview, &cluster::survivors(state, at).ok()?, name).then_some(at)
}
