//! Generates random placement rules for a cluster, and checks every placement against them (S13).
//!
//! The check is an independent implementation, so that it does not share the engine's bugs: it computes the allowed
//! hosts from the configuration and the state, and takes only the sizes of hosts and domains from the engine.

use crate::rng::Rng;
use crate::shape::ClusterSpec;
use crate::sim::Sim;
use belay_config::model::Affinity;
use belay_engine::life::Phase;
use belay_engine::state::State;
use belay_engine::state::membership::record::NodeState;
use belay_engine::state::membership::record::{Readiness, ReadyFor};
use belay_engine::state::services::record::ServiceRecord;
use belay_proto::{Index, NodeId, ServiceName};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// Where a daemon's state had each service before its next entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct Before {
    index: Index,
    places: BTreeMap<ServiceName, Vec<NodeId>>,
    /// The services that were already starting. Reissuing such a start in a new epoch does not count as a new start.
    starting: BTreeSet<ServiceName>,
}

impl ClusterSpec {
    /// Draws rules for half of the clusters.
    pub(crate) fn draw_rules(&mut self, rng: &mut Rng) {
        if rng.chance(50) {
            return;
        }
        let sized = (rng.chance(40), rng.chance(25));
        if sized.0 {
            self.node_attributes.push_str(" memory=\"1000\"");
        }
        if sized.1 {
            self.node_attributes.push_str(" cpus=\"2\"");
        }
        let ranked = rng.chance(50);
        if ranked {
            self.domains = ranked_domain(rng, self.hosts);
        }
        for number in 0..self.vms.len() {
            let earlier = number.checked_sub(1).map(|last| rng.range(0, last as u64));
            let mut extra = String::new();
            if sized.0 && rng.chance(80) {
                let _ = write!(extra, " memory=\"{}\"", rng.range(1, 7) * 100);
            }
            if sized.1 && rng.chance(80) {
                let _ = write!(extra, " vcpus=\"{}\"", rng.range(1, 5));
            }
            if rng.chance(12) {
                let _ = write!(extra, " exclusive=\"{}\"", rng.range(1, 3));
            }
            if let Some(other) = earlier
                && rng.chance(20)
            {
                let mode = rng.pick(&["hard", "soft"]).unwrap_or("hard");
                let _ = write!(extra, " depend=\"vm:vm{}\" depend_mode=\"{mode}\"", other + 1);
            }
            if let Some(vm) = self.vms.get_mut(number) {
                if ranked && vm.restricted_to.is_empty() && rng.chance(60) {
                    extra.push_str(" domain=\"ranked\"");
                }
                vm.attributes.push_str(&extra);
            }
        }
        self.placement = rule(rng, self);
    }
}

fn ranked_domain(rng: &mut Rng, hosts: u32) -> String {
    let flag = |name: &str, yes: bool| format!(" {name}=\"{}\"", u8::from(yes));
    let (restricted, nofailback) = (rng.chance(30), rng.chance(30));
    let flags = flag("restricted", restricted) + &flag("nofailback", nofailback);
    let mut text = format!("      <failoverdomain name=\"ranked\" ordered=\"1\"{flags}>\n");
    let skipped = rng.range(0, u64::from(hosts));
    for id in (1..=hosts).filter(|id| u64::from(*id) != skipped) {
        let priority = rng.range(1, 3);
        let _ = writeln!(text, "        <failoverdomainnode name=\"node{id}\" priority=\"{priority}\"/>");
    }
    text + "      </failoverdomain>\n"
}

/// An affinity or anti-affinity between two VMs that no other rule contradicts.
fn rule(rng: &mut Rng, shape: &ClusterSpec) -> String {
    let plain = |attributes: &str| !attributes.contains("exclusive") && !attributes.contains("domain");
    let able = shape.vms.iter().filter(|vm| vm.restricted_to.is_empty() && plain(&vm.attributes));
    let names: Vec<String> = able.map(|vm| vm.name.clone()).collect();
    let (Some(one), Some(other)) = (rng.pick(&names), rng.pick(&names)) else { return String::new() };
    if one == other || rng.chance(30) {
        return String::new();
    }
    let element = rng.pick(&["affinity", "anti-affinity"]).unwrap_or("affinity");
    let required = u8::from(rng.chance(60));
    format!("    <placement><{element} name=\"rule\" vms=\"{one} {other}\" required=\"{required}\"/></placement>\n")
}

/// The rule that forbids placing a service on this host, assuming that all other services stay where they are.
///
/// Required affinity has two exceptions, because a group cannot migrate atomically. The partners of a migrating service
/// may still be on its source host, since they follow it. And if the group is already divided, a service may migrate to
/// a host that has some of its partners.
pub(crate) fn violated_rule(state: &State, name: &ServiceName, node: NodeId) -> Option<String> {
    let from = state.service(name).and_then(|record| match record.phase {
        Phase::Migrating { from, .. } => Some(from),
        _ => None,
    });
    let config = state.config()?;
    let vm = config.policy(name)?;
    let others = |at: NodeId| state.services().filter(move |(other, r)| *other != name && may_be_on(r, at));
    let domain = vm.domain.as_ref().and_then(|domain| config.failover_domains.get(domain));
    if domain.is_some_and(|domain| domain.restricted && !domain.members.iter().any(|(id, _)| *id == node)) {
        return Some("its domain does not contain it".into());
    }
    let is_active = |unit: &str| state.node(node).is_some_and(|host| host.health.has_unit(unit) == Some(true));
    if !vm.requires_units.iter().all(|unit| is_active(unit)) {
        return Some("a unit that it requires is not active".into());
    }
    let company = others(node).next().map(|(other, _)| other);
    let exclusive = others(node).find(|(other, _)| config.policy(other).is_some_and(|vm| vm.exclusive.is_some()));
    let in_the_way = if vm.exclusive.is_some() { company } else { exclusive.map(|(other, _)| other) };
    if let Some(other) = in_the_way {
        return Some(format!("it and {other} cannot be on one host"));
    }
    if let Some(room) = overfull(state, name, node) {
        return Some(room);
    }
    let group = group_of(&config.placement.affinities, name);
    let joins = from.is_some() && others(node).any(|(other, _)| group.contains(other));
    for rule in config.placement.affinities.iter().filter(|rule| rule.required && rule.vms.contains(name)) {
        let of_rule = |other: &ServiceName| rule.vms.contains(other);
        let here = others(node).any(|(other, _)| of_rule(other));
        let hosts = config.nodes.keys().filter(|id| **id != node && Some(**id) != from);
        let elsewhere = hosts.copied().any(|id| others(id).any(|(other, _)| of_rule(other)));
        if rule.together && elsewhere && !joins || !rule.together && here {
            return Some(format!("rule {} is broken", rule.name));
        }
    }
    None
}

/// The services that required affinity rules bind to this one, directly or transitively.
fn group_of<'a>(rules: &'a [Affinity], name: &'a ServiceName) -> BTreeSet<&'a ServiceName> {
    let mut group = BTreeSet::from([name]);
    for _ in rules {
        let binds = |rule: &&Affinity| rule.required && rule.together && rule.vms.iter().any(|vm| group.contains(vm));
        let bound: Vec<&ServiceName> = rules.iter().filter(binds).flat_map(|rule| &rule.vms).collect();
        group.extend(bound);
    }
    group
}

fn may_be_on(record: &ServiceRecord, node: NodeId) -> bool {
    record.phase.may_run_on(node) || record.extra_copies.contains_key(&node) || record.suspects.contains(&node)
}

fn overfull(state: &State, name: &ServiceName, node: NodeId) -> Option<String> {
    let placement = &state.config()?.placement;
    if placement.overcommit {
        return None;
    }
    let (memory, cpus) = state.capacity(node);
    let sizes =
        || state.services().filter(|(other, r)| *other != name && may_be_on(r, node)).map(|(n, _)| state.size(n));
    let own = state.size(name);
    let taken: u64 = sizes().filter_map(|size| size.0).sum();
    let vcpus: u64 = sizes().filter_map(|size| size.1).map(u64::from).sum();
    let limit = cpus.and_then(|cpus| placement.most_vcpus(cpus));
    match (own.0, memory, own.1, limit) {
        (Some(own), Some(memory), ..) if own > 0 && taken + own > memory => {
            Some(format!("{taken} + {own} MiB are more than {memory}"))
        }
        (.., Some(own), Some(limit)) if own > 0 && vcpus + u64::from(own) > limit => {
            Some(format!("{vcpus} + {own} CPUs are more than {limit}"))
        }
        _ => None,
    }
}

/// Whether the service's dependency is not running, or is a resource group on a lost host.
pub(crate) fn dependency_is_down(state: &State, name: &ServiceName) -> bool {
    let other = state.config().and_then(|config| config.policy(name)?.depend.clone());
    let Some((other, record)) = other.as_ref().and_then(|other| Some((other, state.service(other)?))) else {
        return false;
    };
    let host = record.phase.owner().and_then(|host| state.node(host));
    let is_lost =
        other.is_resource_group() && host.is_some_and(|host| matches!(host.node_state, NodeState::Lost { .. }));
    (!record.phase.serves() || is_lost) && !record.resource_group.ignored
}

/// Whether a stopped service has a recorded start blocker, and a true reason to wait.
///
/// The true reasons are that its dependency is down, that no healthy member may run it, or that a host which cannot
/// answer may be running it, for example after a partition.
pub(crate) fn must_wait(state: &State, name: &ServiceName, healthy: impl Fn(&NodeId) -> bool) -> bool {
    let there = |id: &NodeId| healthy(id) && state.node(*id).is_some_and(|node| node.node_state == NodeState::Online);
    let hosts = || state.config().into_iter().flat_map(|config| config.nodes.keys()).copied();
    let able = hosts().filter(there).any(|id| violated_rule(state, name, id).is_none());
    let has_reason = state.service(name).is_some_and(|record| record.waiting.is_some());
    // No program can know whether a host that has never reported its VMs is running one that is new to the cluster.
    let is_new = state.service(name).is_some_and(|record| record.last_owner.is_none());
    let unheard = |id: NodeId| {
        !healthy(&id)
            && state.node(id).is_some_and(|node| {
                matches!(node.readiness(ReadyFor::All), Readiness::Unverified { .. })
                    || is_new && (node.is_unheard() || node.node_state == NodeState::Unknown)
            })
    };
    // With `two_node`, a host whose daemon was stopped or has never been seen may be quorate by itself. Belay fences
    // neither kind, so it has to wait for that host.
    let two_node = state.config().is_some_and(|config| config.two_node);
    let left = |id: &NodeId| {
        state
            .node(*id)
            .is_some_and(|node| matches!(node.node_state, NodeState::Left { stopped: false } | NodeState::Unknown))
    };
    let suspects = state.service(name).into_iter().flat_map(|record| &record.suspects).copied();
    let doubted = suspects.chain(hosts().filter(|id| two_node && left(id))).any(|id| !healthy(&id));
    has_reason && (dependency_is_down(state, name) || !able || doubted || hosts().any(unheard))
}

impl Sim {
    /// Checks that each placement in the last entry obeys the rules (S13). A restart in place is always allowed.
    pub(crate) fn check_placement(&mut self, host: NodeId) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let places = state.services().map(|(name, record)| (name.clone(), places(record))).collect();
        let starting = |(_, record): &(&ServiceName, &ServiceRecord)| matches!(record.phase, Phase::Starting { .. });
        let starting = state.services().filter(starting).map(|(name, _)| name.clone()).collect();
        let now = Before { index: state.index(), places, starting };
        let before = self.facts.placed.get(&host).filter(|before| before.index.next() == now.index);
        let broken_links = before.and_then(|before| {
            state.services().filter(|(_, record)| record.decided == now.index).find_map(|(name, record)| {
                let (to, starts) = match record.phase {
                    // Resuming a guest after a failed migration is not a start, so it needs no running dependency.
                    Phase::Starting { owner } => (owner, !before.starting.contains(name) && !record.resumes),
                    Phase::Migrating { to, .. } => (to, false),
                    _ => return None,
                };
                if starts && dependency_is_down(state, name) {
                    return Some(format!("{name} is started on node{to} without what it depends on"));
                }
                let was_there = before.places.get(name).is_some_and(|places| places.contains(&to));
                if was_there {
                    return None;
                }
                let why = violated_rule(state, name, to)?;
                Some(format!("{name} is placed on node{to}: {why}"))
            })
        });
        self.facts.placed.insert(host, now);
        if let Some(what) = broken_links {
            self.report_violation("S13", what);
        }
    }
}

fn places(record: &ServiceRecord) -> Vec<NodeId> {
    match record.phase {
        Phase::Migrating { from, to, .. } => vec![from, to],
        _ => record.phase.owner().into_iter().collect(),
    }
}
