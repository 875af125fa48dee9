//! Checks the invariants for resource groups against the addresses, mounts and programs that the hosts really have.
//!
//! A *claim* is a virtual IP or a device, which only one host may have at a time.

use crate::service_shape::claim_of;
use crate::shape::domain_of;
use crate::sim::{Host, Sim};
use crate::world::resource_agent::service_of_order;
use belay_engine::life::{AfterStop, Phase};
use belay_engine::state::State;
use belay_engine::state::services::record::{ExtraCopy, ServiceRecord};
use belay_proto::entry::{EntryPayload, Observation, WorkOutcome};
use belay_proto::resources::{Order, Presence};
use belay_proto::tree::{Claim, ResourceGroup};
use belay_proto::{NodeId, ServiceName};

/// Within this many milliseconds, the cluster must know what a member with a working resource agent has.
const KNOWN_AFTER: u64 = 20_000;

fn tree_of<'a>(state: &'a State, name: &ServiceName) -> Option<&'a ResourceGroup> {
    state.config()?.services.get(name)?.kind.tree()
}

/// Whether a service depends on another one, directly or through others.
fn depends(state: &State, name: &ServiceName, on: &ServiceName) -> bool {
    let next = |name: &&ServiceName| state.config()?.policy(name)?.depend.as_ref();
    std::iter::successors(Some(name), next).skip(1).any(|other| other == on)
}

impl Sim {
    /// Checks that no two hosts have the same address or mount from Belay (S1).
    ///
    /// Excused are a mount on a fabric-fenced host, which cannot write, and a host that an administrator has wrongly
    /// confirmed as off.
    pub(crate) fn check_claim(&mut self, claim: &Claim) {
        let has = |h: &&Host| {
            let mut started = h.resources.started.values();
            !h.resources.is_exempt && started.any(|it| it.claim.as_ref() == Some(claim) && !it.is_cut_off)
        };
        if let [one, other, ..] = self.hosts.values().filter(has).map(|h| h.id).collect::<Vec<_>>()[..] {
            self.report_violation("S1", format!("node{one} and node{other} have {claim}"));
        }
    }

    /// Checks an order to the resource agent at the moment when the daemon sends it.
    pub(crate) fn check_order(&mut self, host: NodeId, order: &Order) {
        let Some(name) =
            service_of_order(order).and_then(|it| ServiceName::of_kind(ServiceName::RESOURCE_GROUP, it).ok())
        else {
            return;
        };
        let Some(record) = self.daemon(host).and_then(|daemon| daemon.node.state().service(&name)) else { return };
        let (epoch, frozen) = (record.epoch, record.frozen);
        match order {
            Order::Start { .. } | Order::Test { .. } => self.check_start(host, &name, epoch),
            Order::Stop { .. } if matches!(record.phase, Phase::Stopping { owner, .. } if owner == host) => {
                self.check_stop(host, &name);
            }
            Order::Stop { .. } | Order::Look { .. } => self.trace.note(self.now, host, || format!("orders {order:?}")),
            _ => {
                self.trace.decided(self.now, "touch", Some(&name), Some(host));
                self.trace.note(self.now, host, || format!("orders {order:?}"));
                self.check_quorum(host, "changes resources");
                if frozen {
                    self.report_violation("S7", format!("node{host} touches {name} though it is frozen"));
                }
            }
        }
    }

    /// Checks that a host that reports a completed stop or a failed start has no resource of the group left (S8).
    pub(crate) fn check_nothing_is_left(&mut self, host: NodeId, what: &EntryPayload) {
        let name = match what {
            EntryPayload::Outcome {
                service,
                outcome: WorkOutcome::StartFailed { .. } | WorkOutcome::Stopped | WorkOutcome::StrayStopped,
                ..
            } if service.is_resource_group() => service,
            _ => return,
        };
        if let Some((id, _)) = self.hosts.get(&host).and_then(|h| h.resources.of(name.name()).next()) {
            self.report_violation("S8", format!("node{host} says that nothing of {name} is there, and has {id}"));
        }
    }

    /// Checks a resource group whose phase this entry has changed (S1, S6, and the stop order of dependants).
    pub(crate) fn check_phase_of_resource_group(
        &mut self,
        host: NodeId,
        name: &ServiceName,
        before: &Phase,
        entry: &EntryPayload,
    ) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let Some(record) = state.service(name) else { return };
        let has_failed = matches!(entry, EntryPayload::Observation { seen: Observation::ResourceFailed { .. }, service, .. } if service == name);
        let broken = match (before, &record.phase) {
            (Phase::Starting { .. }, Phase::Starting { .. }) => None,
            (_, Phase::Starting { owner }) => self.known_in_the_way(state, name, *owner).map(|what| ("S1", what)),
            (Phase::Started { .. }, Phase::Stopping { then: AfterStop::Stop | AfterStop::Disable { .. }, .. })
                if !has_failed =>
            {
                self.running_dependant(state, name).map(|what| ("dependants", what))
            }
            _ => None,
        };
        let broken = broken.or_else(|| self.count_restart(host, name, has_failed).map(|what| ("S6", what)));
        if let Some((invariant, what)) = broken {
            self.report_violation(invariant, what);
        }
    }

    /// Describes a claim of this group that another host has outside Belay's control, if Belay must know of it by now.
    ///
    /// That is so if the claim is older than that host's daemon, and the daemon has never been without its agent. It is
    /// also so if the daemon has been able to see and report the claim for `KNOWN_AFTER`.
    fn known_in_the_way(&self, state: &State, name: &ServiceName, owner: NodeId) -> Option<String> {
        let claims: Vec<Claim> = tree_of(state, name)?.claims().collect();
        self.hosts.values().filter(|h| h.id != owner && h.held_events.is_none()).find_map(|h| {
            let daemon = h.daemon.as_ref().filter(|daemon| daemon.held_events.is_none())?;
            let is_member = |node: &&belay_engine::state::membership::record::NodeRecord| {
                node.in_view() && node.incarnation == Some(daemon.node.identity().incarnation)
            };
            state.node(h.id).filter(is_member)?;
            let hears = daemon
                .quorate_since
                .zip(daemon.resource_executor.connected_since())
                .map(|(a, b)| a.max(b).max(h.thawed));
            let is_known = |since: u64| {
                daemon.resource_executor.never_blind_since.is_some_and(|began| since < began)
                    || hears.is_some_and(|hears| hears.max(since) + KNOWN_AFTER < self.now)
            };
            let mut known = h.resources.by_hand.iter().filter(|(_, since)| is_known(**since));
            let (id, _) = known.find(|(id, _)| claim_of(id).is_some_and(|claim| claims.contains(&claim)))?;
            Some(format!("{name} is to be started on node{owner}, and node{} has {id}", h.id))
        })
    }

    fn running_dependant(&self, state: &State, name: &ServiceName) -> Option<String> {
        let runs = |(other, record): &(&ServiceName, &ServiceRecord)| {
            let mut places = self.places(domain_of(other)).into_iter();
            depends(state, other, name) && places.any(|host| record.phase.owner() == Some(NodeId(host)))
        };
        state.services().find(runs).map(|(other, _)| format!("{name} is stopped on request while {other} runs"))
    }

    /// Counts a group's restarts in place, and describes the violation if the window has more than `max_restarts` (S6).
    fn count_restart(&mut self, host: NodeId, name: &ServiceName, has_failed: bool) -> Option<String> {
        let state = self.hosts.get(&host)?.daemon.as_ref()?.node.state();
        let (record, policy) = state.service(name).zip(state.config()?.policy(name))?;
        let restarts = self.facts.restarts_of_resource_groups.entry(name.clone()).or_default();
        match record.phase {
            Phase::Stopping { owner, then: AfterStop::Start { prefer, .. } } if has_failed && prefer == Some(owner) => {
                // A new term may discard uncommitted entries, and the same decision is then made again. Count it once.
                restarts.retain(|epoch, _| *epoch < record.epoch);
                restarts.insert(record.epoch, state.time());
            }
            Phase::Starting { .. } | Phase::Started { .. } => return None,
            _ => restarts.clear(),
        }
        let window = policy.restart_expire_time;
        let recent = restarts.values().filter(|at| window.is_zero() || state.time().since(**at) < window).count();
        let allowed = policy.max_restarts as usize;
        (allowed > 0 && recent > allowed && !self.facts.were_apart && !self.facts.clock_jumped)
            .then(|| format!("{name} is restarted in place for the {recent}. time; {allowed} are allowed"))
    }

    /// Checks an entry that decides to fence a member (L5).
    ///
    /// If the cause is a failed stop, the fencing may kill only services that depend on the one that failed, unless one
    /// of its resources has `self_fence`.
    pub(crate) fn check_member_fencing(&mut self, host: NodeId) {
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let gives_up =
            |id: &NodeId| state.node(*id).is_some_and(|it| it.hanging_storage.fencing_decided() == Some(state.index()));
        let Some(victim) = self.hosts.keys().copied().find(gives_up) else { return };
        // Like a host that is fenced on request, it cannot carry the cluster clock into the next view.
        self.facts.last_members.retain(|(id, _)| *id != victim);
        self.check_harm(host, victim);
        let Some(state) = self.daemon(host).map(|daemon| daemon.node.state()) else { return };
        let is_cause =
            |(_, record): &(_, &ServiceRecord)| record.resource_group.last_caused_fencing == Some(state.time());
        let Some((name, _)) = state.services().find(is_cause) else { return };
        if tree_of(state, name).is_some_and(|tree| tree.resources.iter().any(|resource| resource.self_fence)) {
            return;
        }
        let is_killed = |(other, record): &(&ServiceName, &ServiceRecord)| {
            // Excused: a service whose stop has failed on that host too.
            let is_known = record.phase.may_run_on(victim) && !record.phase.is_stuck_on(victim)
                || record.extra_copies.get(&victim) == Some(&ExtraCopy::Tolerated) && !other.is_resource_group();
            // Excused: a VM whose disk hangs is down already. If the disk has just recovered, Belay cannot know yet.
            let is_down = !other.is_resource_group()
                && (self.lacks_disk(victim, domain_of(other)) || self.storage_has_just_returned(victim));
            is_known && !is_down && !depends(state, other, name) && self.places(domain_of(other)).contains(&victim.0)
        };
        let killed = state.services().find(is_killed);
        if let Some(what) =
            killed.map(|(other, _)| format!("node{victim} gives up because of {name}, and that kills {other}"))
        {
            self.report_violation("failed stops", what);
        }
    }

    /// Whether a group has a true reason not to start or change: a host has one of its claims, or cannot report whether
    /// it does.
    pub(crate) fn is_blocked_by_claim(&self, state: &State, name: &ServiceName) -> bool {
        let Some((record, tree)) = state.service(name).zip(tree_of(state, name)) else { return false };
        let has = |id: &NodeId| {
            self.hosts.get(id).is_some_and(|h| tree.claims().any(|claim| h.resources.has_outside(name.name(), &claim)))
        };
        let mut doubted = record.resource_group.unmanaged.keys().chain(&record.resource_group.unchecked);
        record.resource_group.unmanaged.keys().any(has)
            || doubted.any(|id| !self.has_working_daemon(*id) || self.has_lost_its_resource_agent(*id))
    }

    /// How the resources of a service differ from what the state and the configuration say (L1).
    pub(crate) fn resources_not_converged(&self, state: &State, name: &ServiceName) -> Option<String> {
        let record = state.service(name).filter(|record| name.is_resource_group() && !record.frozen)?;
        let is_blocked = self.is_blocked_by_claim(state, name);
        if !record.resource_group.unmanaged.is_empty() && !is_blocked {
            return Some(format!("has hosts in its way that are not: {:?}", record.resource_group.unmanaged));
        }
        let host = record.phase.hosts()[0].filter(|host| self.has_working_daemon(*host))?;
        match (&record.phase, self.hosts.get(&host)?.resources.presence(name.name())) {
            (Phase::Started { .. }, Presence::Running(running)) => {
                let differs = if running.outdated { !is_blocked } else { !running.failed.is_empty() };
                (differs || running.stopped != record.resource_group.stopped || record.fault().is_some())
                    .then(|| format!("is {running:?}, with {:?} and {:?}", record.resource_group, record.fault()))
            }
            (Phase::Started { .. } | Phase::Failed { .. }, presence) => Some(format!("is {presence:?} on node{host}")),
            _ => None,
        }
    }
}
