//! Read-only queries about hosts and services, shared by plans, request handling and status output.
//!
//! This file is the bridge to `placement`: it builds the placement input from the state, and combines the result with
//! the conditions that a start has to wait for.

mod balance;
mod cpus;
mod depend;
mod disks;
mod elsewhere;
mod explain;
mod faults;
pub(crate) mod fitness;
pub(crate) mod hand_over;
mod hangs;
mod health;
mod patch;
mod remaining;
mod rules;
mod slots;
mod waiting;

use crate::life::Phase;
use crate::mutant::{self, Mutant};
use crate::placement::{
    Candidate, Host, Input, Loads, Obstacle, PlacementRequest, PoolLimits, Preference, best, preference,
};
use crate::reason::StartBlocker;
use crate::state::context::Context;
use crate::state::membership::Membership;
use crate::state::membership::record::{NodeRecord, NodeState};
use crate::state::services::Services;
use crate::state::services::record::ServiceRecord;
use crate::state::services::wait::CannotStart;
use belay_config::model::{Policy, Service};
use belay_proto::{Code, FeatureGate, HostFacts, NodeId, NodeMode, ReplayRule, ServiceName, Size};
pub(crate) use elsewhere::Leaves;
pub(crate) use hangs::Spared;
pub(crate) use health::Stays;
pub(crate) use remaining::Remaining;
pub(crate) use slots::Slots;

/// A read-only view of the parts of the state that decisions about services depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Overview<'a> {
    pub(crate) context: &'a Context,
    pub(crate) membership: &'a Membership,
    /// All services, except one whose record is currently taken out to be modified.
    pub(crate) services: &'a Services,
}

/// The result of the search for a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// Start it on this host.
    On(NodeId),
    /// Something else must happen first.
    Wait(CannotStart),
    /// All hosts that may run it have failed to start it.
    Exhausted,
}

impl<'a> Overview<'a> {
    /// All services with their configuration, in name order. This is a merge join of two sorted maps, which avoids a
    /// lookup for each of up to ten thousand services.
    pub(crate) fn configured_services(
        self,
    ) -> impl Iterator<Item = (&'a ServiceName, &'a ServiceRecord, Option<&'a Service>)> {
        let mut configured = self.context.cluster().into_iter().flat_map(|config| &config.services).peekable();
        self.services.iter().map(move |(name, record)| {
            while configured.next_if(|(other, _)| *other < name).is_some() {}
            let service = configured.peek().filter(|(other, _)| *other == name).map(|(_, service)| *service);
            (name, record, service)
        })
    }

    /// The memory and CPUs that a host offers: from the configuration, else as the host reported, less its reserve;
    /// `None` if unknown.
    pub(crate) fn capacity(self, node: NodeId) -> (Option<u64>, Option<u32>) {
        let configured = self.context.host(node);
        let facts = self.membership.get(node).and_then(|record| record.facts.as_ref());
        let without_reserve = |facts: &HostFacts| {
            let ordinary = facts.memory_mib.saturating_sub(facts.huge_pages.map_or(0, |pools| pools.reserved_mib()));
            let reserve = ordinary.saturating_mul(self.context.reserve_percent().unwrap_or(0).into()) / 100;
            facts.memory_mib.saturating_sub(reserve)
        };
        let memory = configured.and_then(|node| node.memory_mib).or_else(|| facts.map(without_reserve));
        let cpus = configured.and_then(|node| node.cpus).or(facts.map(|facts| facts.cpus));
        (memory, cpus)
    }

    /// The placement input: all hosts and what they run. `None` without a configuration.
    pub(crate) fn placement_input(self) -> Option<Input> {
        let placed = &self.services.index().placed;
        let mut input = self.hosts_with(placed)?.with_affinity_counts(placed.ties.clone());
        self.services.leave_out_changing(&mut input);
        Some(input)
    }

    /// The placement input for one service, in which all other queued services count on the hosts that they are queued
    /// for.
    pub(crate) fn input_with_reservations(self, name: &ServiceName) -> Option<Input> {
        let (booked, record) = (&self.services.index().booked, self.services.get(name)?);
        let mut input = self.hosts_with(booked)?.with_affinity_counts(booked.ties.around(self.context.rules(), name));
        let policy = self.context.policy(name);
        record.remove_from(&mut input, name, policy);
        if let Some(host) = record.queued_on() {
            input.remove(name, policy, size_of(policy, record), host);
        }
        Some(input)
    }

    /// Whether some host has too little capacity left for all the services that are queued there.
    pub(crate) fn is_overbooked(self) -> bool {
        let index = self.services.index();
        let Some(input) = self.hosts_with(&index.booked) else { return false };
        self.membership.iter().any(|(id, node)| {
            let (Host { load, memory_limit, vcpu_limit, .. }, placed) =
                (input.host(id), index.placed.of_host(id).plus(node.unmanaged.size));
            memory_limit.is_some_and(|limit| load.memory_mib > limit.max(placed.memory_mib))
                || vcpu_limit.is_some_and(|limit| load.vcpus > limit.max(placed.vcpus))
        })
    }

    fn hosts_with(self, loads: &Loads) -> Option<Input> {
        let config = self.context.config()?;
        let pool_limits = match self.context.reserve_percent() {
            _ if config.placement.overcommit => PoolLimits::None,
            _ if self.context.predicts_failover => PoolLimits::All,
            _ if self.context.has(FeatureGate::DefaultsAreSafe) => PoolLimits::ExceptPagesForStarts,
            Some(_) => PoolLimits::All,
            None => PoolLimits::None,
        };
        let host = |(id, node): (NodeId, &NodeRecord)| {
            let (memory_mib, cpus) = self.capacity(id);
            let memory_limit = if config.placement.overcommit { None } else { memory_mib };
            let vcpu_limit = cpus.and_then(|cpus| config.placement.most_vcpus(cpus));
            let load = loads.of_host(id).plus(node.unmanaged.size);
            let (unavailable, in_trouble) =
                (unavailable(node), node.store_trouble.is_some() || self.may_be_evacuated(id));
            let takes_resource_groups = unavailable.is_some() && node.takes_resource_groups();
            (
                id,
                Host {
                    unavailable,
                    takes_resource_groups,
                    lacks_resource_agent: node.lacks_resource_agent,
                    load,
                    in_trouble,
                    memory_mib,
                    cpus,
                    memory_limit,
                    vcpu_limit,
                    pools: node.facts.as_ref().and_then(|facts| facts.huge_pages),
                    pool_limits,
                    cpu_is_pending: node.facts.as_ref().is_some_and(|facts| facts.cpu_is_pending),
                },
            )
        };
        let cpus = self.membership.iter().filter_map(|(id, node)| Some((id, node.cpu()?.clone()))).collect();
        let input =
            Input::new(config.clone(), self.context.rules().clone(), self.membership.iter().map(host).collect())
                .with_cpus(cpus, self.cpu_comparison());
        if self.context.rules().units().is_empty() || !self.context.has(ReplayRule::HostHealthCounts) {
            return Some(input);
        }
        Some(input.with_units(self.membership.iter().map(|(id, node)| (id, node.health.report.clone())).collect()))
    }

    /// Removes a service from the input before it is placed, so that it does not compete with itself for capacity.
    pub(crate) fn take_out(self, input: &mut Input, name: &ServiceName) {
        if let Some(record) = self.services.get(name) {
            record.remove_from(input, name, self.context.policy(name));
        }
    }

    /// Adds a service back to the input, on the hosts that its record now names.
    pub(crate) fn put_in(self, input: &mut Input, name: &ServiceName) {
        if let Some(record) = self.services.get(name) {
            record.add_to(input, name, self.context.policy(name));
        }
    }

    /// Where a stopped service should start, and the evaluation of each host. The caller must have removed the service
    /// from the input.
    ///
    /// The list of hosts is empty if the service has to wait for something other than a host.
    pub(crate) fn place(self, name: &ServiceName, record: &ServiceRecord, input: &Input) -> (Place, Vec<Candidate>) {
        let Some(policy) = self.context.policy(name) else {
            return (Place::Wait(CannotStart::new(Code::NoService, StartBlocker::NotConfigured)), Vec::new());
        };
        let flaw = self.context.tree(name).and_then(|tree| tree.flaw.clone());
        let wait = flaw.map(|flaw| CannotStart::new(Code::Invalid, StartBlocker::Flaw).with(flaw));
        let wait = wait.or_else(|| self.safety_blocker(name, record)).or_else(|| self.dependency_missing(policy));
        if let Some(wait) = wait.or_else(|| self.await_hypervisors(policy, record)) {
            return (Place::Wait(wait), Vec::new());
        }
        let candidates = self.evaluate_hosts(name, record, policy, input);
        let is_eligible = |node: NodeId| candidates.iter().any(|host| host.node == node && host.obstacle.is_none());
        let tried = candidates.iter().any(|host| host.obstacle == Some(Obstacle::Tried));
        let place = match record.attempts.prefer.filter(|prefer| is_eligible(*prefer)).or_else(|| best(&candidates)) {
            Some(node) => match self.program_in_the_way(record, Some(node)) {
                Some(wait) => return (Place::Wait(wait), Vec::new()),
                None => Place::On(node),
            },
            None if tried => Place::Exhausted,
            None => Place::Wait(self.no_place_to_start(&record.placement_request(name, policy), &candidates, input)),
        };
        (place, candidates)
    }

    /// Ranks every host for a service that is not counted in the input.
    fn evaluate_hosts(
        self,
        name: &ServiceName,
        record: &ServiceRecord,
        policy: &Policy,
        input: &Input,
    ) -> Vec<Candidate> {
        input.evaluate_hosts(
            &record.placement_request(name, policy),
            &self.companions(name, input),
            &self.penalties(name),
        )
    }

    /// The other members of this service's affinity group that also need a host. Empty if the group is already on a
    /// host.
    fn companions(self, name: &ServiceName, input: &Input) -> Vec<PlacementRequest<'a>> {
        let Some(group) = self.context.rules().of_service(name).group.filter(|group| !input.group_has_host(*group))
        else {
            return Vec::new();
        };
        let wanted = |other| {
            Some(
                self.services
                    .get(other)
                    .filter(|record| record.needs_host())?
                    .placement_request(other, self.context.policy(other)?),
            )
        };
        self.context.rules().members(group).filter(|other| *other != name).filter_map(wanted).collect()
    }

    /// How good a host is for a service that runs on `owner`, by its failover domain.
    pub(crate) fn preference(self, policy: &Policy, node: NodeId, owner: Option<NodeId>) -> Option<Preference> {
        let available = |id: NodeId| self.membership.takes_services(id);
        Some(preference(self.context.cluster()?, policy, node, owner, available))
    }

    /// Whether the service's failover domain prefers host `to` to its current host `at`.
    pub(crate) fn is_better(self, name: &ServiceName, at: NodeId, to: NodeId) -> bool {
        let Some(policy) = self.context.policy(name).filter(|policy| policy.domain.is_some()) else { return false };
        // Count a host whose resource agent is down as available. It is then recorded as a failback target, and the
        // service fails back when the agent returns.
        let will_take =
            |node: &NodeRecord| node.takes(name) || name.is_resource_group() && node.takes_resource_groups();
        let available = |id: NodeId| self.membership.get(id).is_some_and(will_take);
        let of = |node| self.context.cluster().map(|config| preference(config, policy, node, Some(at), available));
        self.context.allows(policy, to) && of(to) > of(at)
    }
}

/// Why a host takes no services.
fn unavailable(node: &NodeRecord) -> Option<Obstacle> {
    match node.mode.current {
        _ if node.node_state != NodeState::Online => Some(Obstacle::Offline),
        NodeMode::Active if node.takes_services() => None,
        NodeMode::Active if !node.storage.is_open() => Some(Obstacle::CutOff),
        NodeMode::Active if node.nfs_restart.is_some() => Some(Obstacle::NfsPause),
        NodeMode::Active => Some(Obstacle::NotReady),
        _ if mutant::is(Mutant::MaintenanceIsForgotten) && node.has_reported() => None,
        mode => Some(Obstacle::Mode(mode)),
    }
}

/// The size of a service: from the configuration, else as its host last reported it, else zero.
pub(crate) fn size_of(policy: Option<&Policy>, record: &ServiceRecord) -> Size {
    let reported = record.size.unwrap_or_default();
    Size {
        memory_mib: policy.and_then(|policy| policy.memory_mib).unwrap_or(reported.memory_mib),
        vcpus: policy.and_then(|policy| policy.vcpus).unwrap_or(reported.vcpus),
        ..reported
    }
}

impl ServiceRecord {
    /// What placement needs to know of this service.
    pub(crate) fn placement_request<'a>(&'a self, name: &'a ServiceName, policy: &'a Policy) -> PlacementRequest<'a> {
        PlacementRequest {
            name,
            policy,
            size: size_of(Some(policy), self),
            owner: self.phase.owner(),
            suspects: &self.suspects,
            tried: &self.attempts.tried,
            avoid: self.attempts.avoid,
            group_comes: false,
            cpu: None,
            is_move: false,
        }
    }

    /// Counts the service on every host that may have a copy: during a start or stop, at both ends of a migration,
    /// after a failed stop, and where an extra copy was seen.
    fn add_to(&self, input: &mut Input, name: &ServiceName, policy: Option<&Policy>) {
        let size = size_of(policy, self);
        self.each_host(|node| input.add(name, policy, size, node));
    }

    /// Removes the service from those hosts.
    fn remove_from(&self, input: &mut Input, name: &ServiceName, policy: Option<&Policy>) {
        let size = size_of(policy, self);
        self.each_host(|node| input.remove(name, policy, size, node));
    }

    /// Visits each host on which the service uses capacity, once.
    pub(crate) fn each_host(&self, mut visit: impl FnMut(NodeId)) {
        let allowed = match self.phase {
            Phase::Migrating { from, .. } if mutant::is(Mutant::TargetTakesNoRoom) => [Some(from), None],
            _ => self.phase.hosts(),
        };
        allowed.into_iter().flatten().for_each(&mut visit);
        let counted = |id: &NodeId| allowed.contains(&Some(*id));
        self.extra_copies.keys().filter(|id| !counted(id)).copied().for_each(&mut visit);
        let rest = self.suspects.iter().filter(|id| !counted(id) && !self.extra_copies.contains_key(id));
        rest.copied().for_each(&mut visit);
    }
}
