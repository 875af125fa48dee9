//! Guards for new placements: the capacity of the host, and the rules between services (S13).
//!
//! They keep their own totals for each host instead of using those of placement, so that an error there is caught. A
//! restart on the service's previous host is checked only for its dependency.

use super::Before;
use crate::life::Phase;
use crate::overview::Overview;
use crate::state::membership::record::NodeState;
use crate::state::services::Services;
use crate::state::services::record::ServiceRecord;
use belay_config::model::{Cluster, Policy};
use belay_proto::{NodeId, NodeMode, ReplayRule, ServiceName};
use std::collections::BTreeMap;

/// A placement that the entry has decided.
pub(super) struct Placed {
    name: ServiceName,
    to: NodeId,
    /// Whether the service starts there, instead of migrating there.
    starts: bool,
    /// The source of a migration. The rest of its affinity group may still be there, and follow later.
    from: Option<NodeId>,
    /// Whether the service was already on that host, or migrating to it.
    again: bool,
}

/// The total demand of the services on a host. Hosts may report arbitrary sizes, so the sums are wide enough not to
/// overflow.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Load {
    vms: i32,
    exclusive: i32,
    memory: i128,
    vcpus: i128,
}

/// What one service needs, and where.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::state) struct PlacedDemand {
    hosts: Vec<NodeId>,
    size: (u64, u64),
    is_exclusive: bool,
}

impl PlacedDemand {
    pub(in crate::state) fn of(policy: Option<&Policy>, record: &ServiceRecord) -> Self {
        let is_exclusive = policy.is_some_and(|policy| policy.exclusive.is_some());
        Self { hosts: occupied_hosts(record), size: size(policy, record), is_exclusive }
    }
}

/// The sum of all claims on each host.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::state) struct Tally(BTreeMap<NodeId, Load>);

impl Tally {
    /// Adds a claim (`times` is 1), or removes it (-1).
    pub(in crate::state) fn count(&mut self, claim: &PlacedDemand, times: i32) {
        for host in &claim.hosts {
            let load = self.0.entry(*host).or_default();
            load.vms += times;
            load.exclusive += times * i32::from(claim.is_exclusive);
            load.memory += i128::from(times) * i128::from(claim.size.0);
            load.vcpus += i128::from(times) * i128::from(claim.size.1);
            if load.vms == 0 {
                self.0.remove(host);
            }
        }
    }
}

/// The placement that this entry has decided for a service, if any.
pub(super) fn placed(name: &ServiceName, before: &Before, after: &ServiceRecord) -> Option<Placed> {
    if before.is_same_decision(after) {
        return None;
    }
    let (to, from) = match (&after.phase, &before.phase) {
        (Phase::Starting { owner }, _) => (*owner, None),
        // The same migration, at a later stage.
        (Phase::Migrating { from, to, .. }, Phase::Migrating { from: a, to: b, .. }) if (from, to) == (a, b) => {
            return None;
        }
        (Phase::Migrating { from, to, .. }, _) => (*to, Some(*from)),
        _ => return None,
    };
    let again =
        before.phase.owner() == Some(to) || matches!(before.phase, Phase::Migrating { to: was, .. } if was == to);
    Some(Placed { name: name.clone(), to, starts: from.is_none(), from, again })
}

/// The placements that violate a limit or a rule, each with the reason.
pub(super) fn without_room(overview: Overview<'_>, placed: &[Placed]) -> Vec<(ServiceName, String)> {
    let Some(config) = overview.context.cluster() else { return Vec::new() };
    let Tally(loads) = &overview.services.index().tally;
    let broken = |placed: &Placed| Some((placed.name.clone(), broken(overview, config, placed, loads)?));
    placed.iter().filter_map(broken).collect()
}

fn broken(overview: Overview<'_>, config: &Cluster, placed: &Placed, loads: &BTreeMap<NodeId, Load>) -> Option<String> {
    let policy = config.policy(&placed.name)?;
    let host_name = overview.context.node_name(placed.to);
    // Resuming a guest that was paused by a migration also uses the phase `Starting`. Rejecting that for a missing
    // dependency would leave the guest paused.
    let resumes = overview.services.get(&placed.name).is_some_and(|record| record.resumes);
    let starts = placed.starts && !(resumes && overview.context.has(ReplayRule::HaltedGuestsResumeWithoutDependency));
    if let Some(other) = policy.depend.as_ref().filter(|other| starts && is_missing(overview.services, other)) {
        return Some(format!("it is to start on {host_name} without {other}, which it depends on"));
    }
    if placed.again {
        return None;
    }
    let node = overview.membership.get(placed.to)?;
    if node.mode.current != NodeMode::Active || node.node_state != NodeState::Online {
        return Some(format!("it is placed on {host_name}, which takes no VMs"));
    }
    let domain = policy.domain.as_ref().and_then(|domain| config.failover_domains.get(domain));
    if domain.is_some_and(|domain| domain.restricted && !domain.members.iter().any(|(id, _)| *id == placed.to)) {
        return Some(format!("it is placed on {host_name}, which its restricted failover domain does not contain"));
    }
    let load = loads.get(&placed.to)?;
    if load.vms > 1 && load.exclusive > 0 {
        return Some(format!("it is placed on {host_name}, where one VM has to be alone"));
    }
    overfull(overview, config, policy, &placed.name, placed.to, load).or_else(|| against_rule(overview, config, placed))
}

fn overfull(
    overview: Overview<'_>,
    config: &Cluster,
    policy: &Policy,
    name: &ServiceName,
    to: NodeId,
    load: &Load,
) -> Option<String> {
    if config.placement.overcommit {
        return None;
    }
    let (memory, cpus) = overview.capacity(to);
    let limit = cpus.and_then(|cpus| config.placement.most_vcpus(cpus));
    let own = overview.services.get(name).map(|record| size(Some(policy), record)).unwrap_or_default();
    let host_name = overview.context.node_name(to);
    match (memory, limit) {
        (Some(has), _) if own.0 > 0 && load.memory > has.into() => {
            Some(format!("{host_name} is given {} MiB and has {has}", load.memory))
        }
        (_, Some(has)) if own.1 > 0 && load.vcpus > has.into() => {
            Some(format!("{host_name} is given {} virtual CPUs and may have {has}", load.vcpus))
        }
        _ => None,
    }
}

/// The reason, if a placement violates a required affinity rule.
fn against_rule(overview: Overview<'_>, config: &Cluster, placed: &Placed) -> Option<String> {
    overview.context.rules().required(config, &placed.name).find_map(|rule| {
        if rule.together && joins_its_group(overview, placed) {
            return None;
        }
        let others = rule.vms.iter().filter(|other| **other != placed.name);
        let mut hosts = others.filter_map(|other| overview.services.get(other)).flat_map(occupied_hosts);
        let broken = hosts.any(|host| {
            let follows = rule.together && placed.from == Some(host);
            (host == placed.to) != rule.together && !follows && config.nodes.contains_key(&host)
        });
        let host_name = overview.context.node_name(placed.to);
        broken.then(|| format!("it is placed on {host_name} against the required rule {}", rule.name))
    })
}

/// Whether a service is migrating to a host that has another member of its affinity group. A scattered group gathers
/// one VM at a time, so the rule cannot hold after each step.
fn joins_its_group(overview: Overview<'_>, placed: &Placed) -> bool {
    let mut others = overview.group(&placed.name);
    overview.context.has(ReplayRule::GroupsGatherOneByOne)
        && placed.from.is_some()
        && others.any(|(_, other)| other.destination() == Some(placed.to))
}

/// The hosts on which a service uses capacity, without duplicates.
fn occupied_hosts(record: &ServiceRecord) -> Vec<NodeId> {
    let mut hosts: Vec<NodeId> = record.extra_copies.keys().chain(&record.suspects).copied().collect();
    match record.phase {
        Phase::Starting { owner }
        | Phase::Started { owner }
        | Phase::EndedFrozen { owner, .. }
        | Phase::Locating { owner, .. }
        | Phase::Stopping { owner, .. } => hosts.push(owner),
        Phase::Failed { at, .. } => hosts.push(at),
        Phase::Migrating { from, to, .. } => hosts.extend([from, to]),
        Phase::Stopped { .. } | Phase::Disabled => {}
    }
    hosts.sort_unstable();
    hosts.dedup();
    hosts
}

fn size(policy: Option<&Policy>, record: &ServiceRecord) -> (u64, u64) {
    let reported = record.size.unwrap_or_default();
    let memory = policy.and_then(|policy| policy.memory_mib).unwrap_or(reported.memory_mib);
    (memory, u64::from(policy.and_then(|policy| policy.vcpus).unwrap_or(reported.vcpus)))
}

fn is_missing(services: &Services, other: &ServiceName) -> bool {
    services.get(other).is_some_and(|record| !record.phase.serves() && !record.resource_group.ignored)
}
