//! Failback: moves services to the preferred hosts that `failback_targets.rs` has recorded, as capacity and migration
//! slots allow.
//!
//! Each recorded target is good for one attempt. The attempt consumes it even if the migration fails, so Belay does not
//! try that host again until it next becomes available. For the same reason, a service stays where an administrator has
//! moved it. While the preferred host lacks capacity, the target is kept.

use super::{Plan, never};
use crate::abilities::Abilities;
use crate::life::Phase;
use crate::overview::{Overview, Slots};
use crate::placement::Input;
use crate::plan::Draft;
use crate::state::decision::{Cause, Decision, ServiceOrder};
use crate::state::services::record::ServiceRecord;
use crate::state::services::{Changes, IndexKey};
use belay_proto::{NodeId, ReplayRule, ServiceName};
use std::cmp::Reverse;
use std::collections::BTreeMap;

pub(super) const PLAN: Plan = Plan { run, due: never };
/// Fails back only resource groups. `place.rs` runs this before it starts services.
pub(super) const OF_RESOURCE_GROUPS: Plan = Plan { run: run_for_resource_groups, due: never };

/// A possible failback of a running service.
struct Move {
    priority: u32,
    service: ServiceName,
    from: NodeId,
    to: NodeId,
}

fn run(draft: &mut Draft<'_>) {
    if draft.changes().is_some_and(|changes| !may_follow_from(draft.overview(), changes)) {
        return;
    }
    move_back(draft, |_| true);
}

fn run_for_resource_groups(draft: &mut Draft<'_>) {
    if draft.overview().needed_resource_groups().any(|(_, record)| !record.failback_targets.is_empty()) {
        move_back(draft, ServiceName::is_resource_group);
    }
}

fn move_back(draft: &mut Draft<'_>, is_meant: fn(&ServiceName) -> bool) {
    let mut slots = Slots::of_migrations(draft.overview());
    let mut moves = wanted(draft.overview(), &slots);
    moves.retain(|it| is_meant(&it.service));
    if moves.is_empty() {
        return;
    }
    let Some(mut input) = draft.overview().placement_input() else { return };
    for Move { service, from, to, .. } in moves {
        if !slots.has_free_slot([from, to]) {
            continue;
        }
        draft.overview().take_out(&mut input, &service);
        if fits(draft.overview(), &service, (from, to), &input) {
            // A resource group takes no migration slot. That way all resource groups that fail back are stopped in this
            // pass, before their dependants are placed.
            if Abilities::of(&service).migrates || !draft.protocol().has(ReplayRule::StartsFollowTheirDependency) {
                slots.take([from, to]);
            }
            let cause = Cause::from(draft.node(to).and_then(|node| node.last_event.max(node.health.better_since)));
            draft.decide(Decision::Service(service.clone(), ServiceOrder::FailBack { from, to }), cause);
        }
        draft.overview().put_in(&mut input, &service);
    }
}

/// Whether these changes could have enabled a failback, by freeing capacity or a slot or by making a service ready to
/// move.
fn may_follow_from(overview: Overview<'_>, changes: &Changes) -> bool {
    let matters = |name: &ServiceName| {
        let moves = |record: &ServiceRecord| {
            !record.failback_targets.is_empty() || matches!(record.phase, Phase::Migrating { .. })
        };
        overview.services.get(name).is_some_and(moves) || overview.group(name).next().is_some()
    };
    // A resource group is relocated only while its dependency runs, so a change of the dependency matters too.
    let frees_resource_group =
        |name: &ServiceName| overview.context.rules().dependants_of(name).iter().any(ServiceName::is_resource_group);
    changes.frees_room || changes.services.iter().any(frees_resource_group) || changes.services.iter().any(matters)
}

fn fits(overview: Overview<'_>, name: &ServiceName, (from, to): (NodeId, NodeId), input: &Input) -> bool {
    let Some((record, policy)) = overview.services.get(name).zip(overview.context.policy(name)) else { return false };
    let (wanted, companions) = overview.requests_with_group(name, record, policy, from);
    let is_still_there = record.phase == Phase::Started { owner: from };
    is_still_there && input.obstacle(&wanted, to).is_none() && !input.splits(&wanted, &companions, to)
}

/// The possible failbacks to hosts that have a free migration slot, in order of service priority.
fn wanted(overview: Overview<'_>, slots: &Slots) -> Vec<Move> {
    let Overview { context, membership, services } = overview;
    if context.locked || context.disarmed.is_some() || context.is_shutting_down() {
        return Vec::new();
    }
    let hosts = membership.iter().map(|(id, _)| id).filter(|id| slots.has_free_slot([*id]));
    let services: BTreeMap<_, _> = hosts.flat_map(|id| services.with(IndexKey::Better(id))).collect();
    let mut moves: Vec<Move> =
        services.into_iter().flat_map(|(name, record)| of_service(overview, name, record)).collect();
    // The sort is stable, so each service's targets stay in order of preference.
    moves.sort_by(|one, other| (one.priority, &one.service).cmp(&(other.priority, &other.service)));
    moves
}

/// The possible failbacks of one service, with the most preferred target first.
fn of_service(overview: Overview<'_>, name: &ServiceName, record: &ServiceRecord) -> Vec<Move> {
    let (&Phase::Started { owner: from }, Some(policy)) = (&record.phase, overview.context.policy(name)) else {
        return Vec::new();
    };
    let busy = record.frozen || record.request.is_some() || !record.extra_copies.is_empty();
    if busy || record.fault().is_some() || record.hang().is_some() || !overview.membership.is_online(from) {
        return Vec::new();
    }
    if !Abilities::of(name).migrates && overview.keeps_from_relocation(name, record).is_some() {
        return Vec::new();
    }
    let is_better = |to: &NodeId| {
        overview.is_better(name, from, *to)
            && overview.lacks(name, *to).is_none()
            && overview.may_return(name, from, *to)
    };
    let mut better: Vec<NodeId> = record.failback_targets.iter().copied().filter(is_better).collect();
    better.sort_by_key(|to| (Reverse(overview.preference(policy, *to, Some(from))), *to));
    better.into_iter().map(|to| Move { priority: policy.priority, service: name.clone(), from, to }).collect()
}
