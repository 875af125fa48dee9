//! Legacy plan: fences a host whose storage has hung for `storage_timeout`, provided that another host can run one of
//! the affected VMs.
//!
//! The VMs cannot restart elsewhere before that, because this host's kernel may still complete their writes.
//!
//! Two things must never happen: that hosts are fenced because the storage server itself has failed, in which case no
//! other host can help, or that so many hosts are fenced that the others lose quorum.

use crate::life::Phase;
use crate::overview::Overview;
use crate::plan::Draft;
use crate::plan::Plan;
use crate::plan::member_fencing::cluster::{held_until, majority_has, majority_without, survivors};
use crate::state::State;
use crate::state::decision::{Cause, Decision, HostOrder};
use crate::state::membership::record::NodeRecord;
use belay_proto::{NodeId, ReplayRule, ServiceName, Span, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    if let Some(id) = needed_again(draft) {
        return draft.decide(Decision::Host(id, HostOrder::CancelFencing), Cause::Root);
    }
    if earliest(draft).is_none_or(|at| at > draft.time()) || draft.victims().next().is_some() {
        return;
    }
    let found = draft.overview().membership.iter().find_map(|(id, record)| Some((id, reason(draft, id, record)?)));
    if let Some((id, order)) = found {
        draft.decide(Decision::Host(id, order), Cause::Root);
    }
}

/// A member whose pending fencing must be revoked, because the other hosts have since come to need its vote for quorum.
pub(in crate::plan::member_fencing) fn needed_again(state: &State) -> Option<NodeId> {
    let Overview { context, membership, .. } = state.overview();
    let (id, _) = membership.iter().find(|(_, it)| it.in_view() && it.hanging_storage.fencing_decided().is_some())?;
    // The decision was made under an older protocol, in which the host exits its daemon to get itself fenced. After the
    // protocol upgrade it does not do that, so the decision would never take effect.
    let is_outdated = context.has(ReplayRule::HostsVoteUntilFenced);
    (is_outdated || context.has(ReplayRule::GivingUpCanBeTakenBack) && majority_without(state, id).is_none())
        .then_some(id)
}

/// Only future deadlines are reported. Once they have passed, nothing changes until another entry arrives.
fn due(state: &State) -> Option<Timestamp> {
    let spared = state.overview().membership.iter().filter_map(|(_, record)| record.spared_until);
    let hanging = state.overview().membership.iter().filter(|(_, record)| !record.hanging_storage.services.is_empty());
    let held = hanging.filter_map(|(id, _)| held_until(state, id));
    earliest(state).into_iter().chain(spared).chain(held).filter(|at| *at > state.time()).min()
}

/// When `storage_timeout` expires, counted from the start of the current round of checks. `None` if no storage hangs,
/// the timeout is 0, or another host is already about to be fenced.
fn earliest(state: &State) -> Option<Timestamp> {
    let Overview { context, membership, .. } = state.overview();
    let timeout = context.cluster()?.fence_daemon.storage_timeout;
    let present = || membership.iter().filter(|(_, record)| record.in_view()).map(|(_, r)| &r.hanging_storage);
    let hangs = present().any(|hanging| !hanging.services.is_empty());
    let waits = timeout != Span::ZERO && hangs && present().all(|hanging| hanging.fencing_decided().is_none());
    waits.then(|| state.checks().begun() + timeout)
}

fn reason(state: &State, id: NodeId, record: &NodeRecord) -> Option<HostOrder> {
    let hanging = Some(&record.hanging_storage.services).filter(|hanging| !hanging.is_empty())?;
    let rest = survivors(state, id).ok()?;
    if held_until(state, id).is_some() {
        return None;
    }
    let is_weighed = state.overview().context.has(ReplayRule::StorageTroubleIsWeighed);
    if is_weighed && majority_has(state, |record| !record.hanging_storage.services.is_empty()) {
        return None;
    }
    let should_run =
        |phase: &Phase| *phase == Phase::Started { owner: id } || is_weighed && phase.is_in_transition_on(id);
    let mut owned = hanging
        .iter()
        .filter(|(name, _)| state.service(name).is_some_and(|record| should_run(&record.phase) && !record.frozen));
    owned.find_map(|(name, place)| {
        let other = *rest.iter().find(|other| could_run(state, name, **other))?;
        Some(HostOrder::FenceForStorage { place: place.clone(), service: name.clone(), other })
    })
}

/// Whether a service could start on one of these hosts.
pub(super) fn any_host_can_run(overview: Overview<'_>, hosts: &[NodeId], name: &ServiceName) -> bool {
    let Overview { context, membership, .. } = overview;
    let Some(policy) = context.policy(name) else { return false };
    let takes = |id: &NodeId| {
        membership.takes(*id, name)
            && context.allows(policy, *id)
            && overview.missing_need(name, *id).is_none()
            && overview.missing_unit(policy, *id).is_none()
    };
    overview.dependency_missing(policy).is_none() && hosts.iter().any(takes)
}

/// Whether a member has confirmed, in the current round of checks, that it can run the service.
fn could_run(state: &State, name: &ServiceName, node: NodeId) -> bool {
    let context = state.overview().context;
    let allowed = context
        .policy(name)
        .is_some_and(|policy| context.allows(policy, node) && state.overview().missing_unit(policy, node).is_none());
    let record = state.node(node).filter(|record| allowed && record.takes_services());
    record.is_some_and(|record| {
        state.checks().has_passed(record, name) && !record.hanging_storage.services.contains_key(name)
    })
}
