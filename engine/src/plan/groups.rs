//! Keeps affinity groups together. A group is a set of services that a required rule ties to the same host.
//!
//! When one service of a group migrates, the others on its host are told to follow it, and `moves.rs` migrates them.
//! The plan also clears the `misplaced` flag of services that satisfy their rules again.

use super::{Plan, never};
use crate::life::Phase;
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::decision::{Cause, Decision, ServiceOrder};
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use belay_proto::{NodeId, ServiceName};
use std::cmp::Reverse;
use std::collections::BTreeMap;

pub(super) const PLAN: Plan = Plan { run, due: never };

fn run(draft: &mut Draft<'_>) {
    for (name, to) in followers(draft.overview()) {
        let Some(record) = draft.service(&name) else { continue };
        let breaks_anew = to.is_some() && !record.misplaced && !keeps_rules(draft.overview(), &name, record);
        if record.moves.follows != to || breaks_anew {
            draft.decide(Decision::Service(name, ServiceOrder::Follow { to }), Cause::Before);
        }
    }
    let overview = draft.overview();
    let well_placed =
        overview.services.with(IndexKey::Misplaced).filter(|(name, r)| r.misplaced && keeps_rules(overview, name, r));
    for name in well_placed.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
        draft.decide(Decision::Service(name, ServiceOrder::KeepsRules), Cause::Before);
    }
}

fn keeps_rules(overview: Overview<'_>, name: &ServiceName, record: &ServiceRecord) -> bool {
    matches!(record.phase, Phase::Disabled | Phase::Stopped { .. }) || overview.broken_by(name, record).is_none()
}

/// The services that may have to follow their group, each with its target, or `None` if it can stay.
fn followers(overview: Overview<'_>) -> BTreeMap<ServiceName, Option<NodeId>> {
    let mut follow = BTreeMap::new();
    for (name, record) in overview.services.with(IndexKey::Migrates) {
        if let Phase::Migrating { from, to, .. } = record.phase {
            let others = overview.group(name).filter(|(_, other)| other.phase == Phase::Started { owner: from });
            follow.extend(others.map(|(other, _)| (other.clone(), Some(to))));
        }
    }
    // A service could not start where its group runs, so the group moves to the host that was chosen for it.
    for (name, record) in overview.services.with(IndexKey::Meets) {
        let Some(to) = record.attempts.meets_at else { continue };
        let elsewhere = |phase: &Phase| matches!(phase, Phase::Started { owner } if *owner != to);
        let others = overview.group(name).filter(|(_, other)| elsewhere(&other.phase));
        follow.extend(others.map(|(other, _)| (other.clone(), Some(to))));
    }
    for (name, record) in overview.services.with(IndexKey::Misplaced) {
        if !follow.contains_key(name) {
            follow.insert(name.clone(), meeting_place(overview, name, record));
        }
    }
    follow
}

/// The host to which a running service must move to reunite its split group. `None` if it can stay.
///
/// It keeps its current target if another service of the group is on that host or moving there. Otherwise the group
/// meets on the host that has the most of its services, among the hosts that allow all of them.
fn meeting_place<'a>(overview: Overview<'a>, name: &'a ServiceName, record: &ServiceRecord) -> Option<NodeId> {
    let Overview { context, membership, .. } = overview;
    let Phase::Started { owner } = record.phase else { return None };
    let others: Vec<_> = overview.group(name).filter_map(|(n, other)| Some((n, other.destination()?))).collect();
    if others.iter().all(|(_, at)| *at == owner) {
        return None;
    }
    if let Some(to) = record.moves.follows.filter(|to| others.iter().any(|(_, at)| at == to)) {
        return Some(to);
    }
    let everyone = || others.iter().copied().chain([(name, owner)]);
    let fits_all = |host: NodeId| {
        let allowed = |other| {
            context
                .policy(other)
                .is_none_or(|policy| context.allows(policy, host) && overview.missing_unit(policy, host).is_none())
        };
        let can_migrate =
            |other| overview.services.get(other).is_none_or(|it| overview.cpu_mismatch(other, it, host).is_none());
        membership.takes_services(host) && everyone().all(|(other, _)| allowed(other) && can_migrate(other))
    };
    let mut count: BTreeMap<NodeId, usize> = BTreeMap::new();
    everyone().for_each(|(_, at)| *count.entry(at).or_default() += 1);
    let possible = count.into_iter().filter(|(host, _)| fits_all(*host));
    let best = possible.max_by_key(|(host, count)| (*count, Reverse(*host)));
    best.map(|(host, _)| host).filter(|host| *host != owner)
}
