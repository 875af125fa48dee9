//! Checks the engine's decisions: compares each service before and after an entry, and verifies that the change is
//! justified by the former state and by what really runs (S6 to S10).
//!
//! It also checks `belay lock` and the cluster clock. An entry is checked only on the first member that applies it,
//! because S4 shows that the others reach the same state.

use crate::checks::excuses::Excuse;
use crate::shape::domain_of;
use crate::sim::{Host, Sim};
use crate::world::hypervisor::Origin;
use belay_config::model::{GuestShutdown, Recovery};
use belay_engine::life::{MigrationStage, Phase, StartWhen};
use belay_engine::placement::permits;
use belay_engine::state::State;
use belay_engine::state::membership::record::NodeRecord;
use belay_engine::state::services::record::{ExtraCopy, ServiceRecord};
use belay_proto::agent::DomainState;
use belay_proto::entry::{
    ClusterRequest, Entry, EntryPayload, GoneReason, Observation, Request, ServiceRequest, WorkOutcome,
};
use belay_proto::{Index, NodeId, OwnershipEpoch, ServiceName, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// How many milliseconds a domain must have been running before the checks expect the cluster to know of it.
const SEEN_AFTER: u64 = 2500;

#[derive(Clone, Debug)]
struct ServiceSummary {
    phase: Phase,
    epoch: OwnershipEpoch,
    restarts: Vec<Timestamp>,
    /// Whether another host has a second copy, and the owner is being probed to decide which copy to keep.
    owner_is_asked: bool,
    /// The hosts that must answer a probe before the service may start.
    unanswered: Vec<NodeId>,
    /// Whether an administrator's request is waiting for its turn.
    has_queued_request: bool,
}

/// A member's state before its next entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct Before {
    index: Index,
    time: Timestamp,
    services: BTreeMap<ServiceName, ServiceSummary>,
}

impl Before {
    fn of(state: &State) -> Self {
        let brief = |record: &ServiceRecord| ServiceSummary {
            phase: record.phase.clone(),
            epoch: record.epoch,
            restarts: record.restarts.clone(),
            unanswered: record.unanswered.iter().copied().collect(),
            has_queued_request: !record.queue.is_empty(),
            owner_is_asked: record.extra_copies.values().any(|copy| *copy == ExtraCopy::AskingOwner),
        };
        let services = state.services().map(|(name, record)| (name.clone(), brief(record))).collect();
        Self { index: state.index(), time: state.time(), services }
    }
}

struct Change<'a> {
    host: NodeId,
    service: &'a ServiceName,
    before: &'a ServiceSummary,
    after: ServiceSummary,
    entry: &'a EntryPayload,
    /// The member that proposed the entry.
    from: NodeId,
}

impl Change<'_> {
    fn owner_if_it_was_started(&self) -> Option<NodeId> {
        if self.before.phase.counts_as_started() { self.before.phase.owner() } else { None }
    }
}

impl Sim {
    /// Checks the entry that a member has just applied, if it is the `first` member to do so.
    pub(crate) fn check_decisions(&mut self, host: NodeId, &Entry { from, what: ref entry, .. }: &Entry, first: bool) {
        let Some(daemon) = self.daemon_mut(host) else { return };
        let after = Before::of(daemon.node.state());
        if !first {
            daemon.before = Some(after);
            return;
        }
        let before = daemon.before.replace(after.clone());
        self.check_clock(host, entry, after.time);
        self.check_member_fencing(host);
        // Enabling a service or changing the configuration may reset the engine's count of restarts.
        if matches!(
            entry,
            EntryPayload::Request {
                request: Request::Service(ServiceRequest::Enable { .. })
                    | Request::Cluster(ClusterRequest::Configure { .. }),
                ..
            } | EntryPayload::Config { .. }
        ) {
            self.facts.restarts_of_resource_groups.clear();
        }
        let Some(before) = before.filter(|before| before.index.next() == after.index) else {
            // After a daemon restart or a snapshot, there is no previous state to compare with. Only keep the counts in
            // step: as in `count_restart`, a service without an owner begins a new one.
            let has_host = |name: &ServiceName| after.services.get(name).is_some_and(|it| it.phase.owner().is_some());
            return self.facts.restarts_of_resource_groups.retain(|name, _| has_host(name));
        };
        for (service, brief) in &before.services {
            let Some(changed) = after.services.get(service) else { continue };
            if brief.phase == changed.phase && brief.epoch == changed.epoch {
                continue;
            }
            let change = Change { host, service, before: brief, after: changed.clone(), entry, from };
            self.check_epoch(&change);
            self.check_lock(&change);
            if service.is_resource_group() {
                self.check_phase_of_resource_group(host, service, &brief.phase, entry);
                continue;
            }
            self.check_death(&change);
            self.check_migration_end(&change);
            self.check_restarts_left(&change, after.time);
            self.check_guest_shutdown(&change);
        }
    }

    /// Checks that cluster time does not jump forward, even if a host's wall clock does.
    ///
    /// As long as each view shares a daemon with the previous one, cluster time gains on real time only by drift. It
    /// may fall behind, when an entry arrives late. If no daemon carries over, wall clocks set the time, and any jump
    /// is excused.
    fn check_clock(&mut self, host: NodeId, entry: &EntryPayload, time: Timestamp) {
        let ahead = i64::try_from(time.0).unwrap_or(0) - i64::try_from(self.now).unwrap_or(0);
        let drifts = 3000 + i64::try_from(self.now / 300).unwrap_or(0);
        let facts = &mut self.facts;
        if let EntryPayload::View(view) = entry {
            let members: BTreeSet<_> = view.members.iter().map(|m| (m.node, m.incarnation)).collect();
            let goes_on = members.intersection(&facts.last_members).next().is_some();
            facts.last_members = members;
            if !goes_on {
                facts.clock_ahead = facts.clock_ahead.max(ahead);
            }
        }
        if let EntryPayload::Silent { node, incarnation } = entry {
            // The others exclude an unresponsive member, so it cannot carry the clock into the next view.
            facts.last_members.remove(&(*node, *incarnation));
        }
        if let EntryPayload::Request { request: Request::Cluster(ClusterRequest::Fence { node }), .. } = entry {
            // The same holds for a member that is to be fenced.
            facts.last_members.retain(|(id, _)| id != node);
        }
        let leap = ahead - facts.clock_ahead;
        facts.clock_ahead = facts.clock_ahead.max(ahead);
        // With `two_node`, the clocks of the two hosts may diverge during a partition.
        if leap > drifts && !self.shape.two_node {
            self.report_violation("clock", format!("the cluster's clock leaps by {leap} ms on node{host}"));
        }
    }

    /// Checks that epochs never decrease, and that each new start, stop or migration has a new one (S9). Otherwise a
    /// late outcome of the old order could be taken for that of the new one.
    fn check_epoch(&mut self, change: &Change<'_>) {
        let (before, after) = (change.before, &change.after);
        if after.epoch < before.epoch {
            let what = format!("the epoch of {} falls from {} to {}", change.service, before.epoch, after.epoch);
            return self.report_violation("S9", what);
        }
        let ordered = match (&before.phase, &after.phase) {
            (Phase::Starting { owner: was }, Phase::Starting { owner }) => was != owner,
            (Phase::Stopping { owner: was, .. }, Phase::Stopping { owner, .. }) => was != owner,
            (_, Phase::Starting { .. } | Phase::Stopping { .. }) => true,
            (Phase::Migrating { from: a, to: b, .. }, Phase::Migrating { from, to, .. }) => a != from || b != to,
            (_, Phase::Migrating { .. }) => true,
            _ => false,
        };
        if ordered && after.epoch == before.epoch {
            let what =
                format!("{} gets the order {:?} in the epoch of {:?}", change.service, after.phase, before.phase);
            self.report_violation("S9", what);
        }
    }

    /// Whether Belay's copy of a VM has been running on this host for so long that the cluster must know of it.
    ///
    /// A copy that was started by hand counts only after the host has been quorate for as long, because the host could
    /// not report it earlier.
    fn runs_for_long(&self, host: NodeId, service: &ServiceName) -> bool {
        // A daemon that hangs reports nothing, so the cluster cannot know what was started by hand there.
        let quorate_since =
            self.daemon(host).filter(|daemon| daemon.held_events.is_none()).and_then(|daemon| daemon.quorate_since);
        let known = quorate_since.is_some_and(|since| self.now - since > SEEN_AFTER);
        self.hosts.get(&host).and_then(|h| h.hypervisor.domains.get(domain_of(service))).is_some_and(|domain| {
            let halted = domain.state == DomainState::Halted;
            !halted
                && domain.origin == Origin::Belay
                && self.now - domain.since > SEEN_AFTER
                && (known || !domain.by_hand)
        })
    }

    /// Checks that a VM that is still running on its owner, or was migrated away, is not treated as dead (S8).
    fn check_death(&mut self, change: &Change<'_>) {
        let Some(owner) = change.owner_if_it_was_started() else { return };
        let taken = match &change.after.phase {
            Phase::Starting { .. } | Phase::Stopped { .. } | Phase::Disabled | Phase::Failed { .. } => true,
            Phase::Started { owner: other } => *other != owner,
            Phase::EndedFrozen { .. } | Phase::Locating { .. } | Phase::Stopping { .. } | Phase::Migrating { .. } => {
                false
            }
        };
        let seen = if let EntryPayload::Observation { seen, .. } = change.entry { Some(seen) } else { None };
        let has_left = change.from == owner && seen == Some(&Observation::Gone { why: GoneReason::Migrated });
        if taken && has_left && !Self::is_safe_after_migration(&change.after.phase) {
            let what =
                format!("{} was migrated away and is {:?} without being looked for", change.service, change.after);
            return self.report_violation("S8", what);
        }
        // Excused: in a partitioned two-node cluster, a host cannot know that the other one has restarted the VM. That
        // is safe, because it starts nothing without proof (S2).
        let heard = self.daemon(change.host).and_then(|daemon| daemon.node.state().node(owner));
        let heard = heard.is_some_and(NodeRecord::in_view);
        // Excused: a frozen VM has died, an administrator has started it again with virsh, and that event was lost.
        // Belay cannot know that yet. It is safe as long as Belay turns to the owner first, either with a probe or with
        // a start in place, because both find the running copy. It is also safe to adopt a further copy that was
        // started by hand, because that starts and destroys nothing: the owner's copy is reported as an extra one
        // later.
        let adopts = seen == Some(&Observation::Running) && change.after.phase == Phase::Started { owner: change.from };
        let is_safe = matches!(change.before.phase, Phase::EndedFrozen { .. })
            && (change.after.unanswered.contains(&owner) || change.after.phase == Phase::Starting { owner } || adopts);
        if taken
            && self.runs_for_long(owner, change.service)
            && !self.excuse(Excuse::FrozenVmStartedUnseen, is_safe)
            && !self.excuse(Excuse::PairMissedRestart, !heard && self.shape.two_node)
        {
            let what = format!("{} runs on node{owner} and is now {:?}", change.service, change.after.phase);
            self.report_violation("S8", what);
        }
    }

    /// Whether this phase is safe for a VM that was migrated away: it has been found, is being located, or waits for an
    /// administrator.
    fn is_safe_after_migration(phase: &Phase) -> bool {
        matches!(
            phase,
            Phase::Started { .. } | Phase::EndedFrozen { .. } | Phase::Locating { .. } | Phase::Failed { .. }
        )
    }

    /// Checks that a migration ends only after both hosts were probed, and that the owner is the host with the VM
    /// (S10).
    fn check_migration_end(&mut self, change: &Change<'_>) {
        let Phase::Migrating { from, to, stage } = change.before.phase else { return };
        let Phase::Started { owner } = change.after.phase else { return };
        // A copy that was started by hand and has just exited still counts, because Belay learns of that a moment
        // later.
        let there = |sim: &Self, host: NodeId| {
            let (now, name) = (sim.now, domain_of(change.service));
            sim.hosts.get(&host).is_some_and(|Host { hypervisor, .. }| {
                let ended = hypervisor.ended_by_hand.get(name).is_some_and(|at| now - at < SEEN_AFTER);
                hypervisor.domains.contains_key(name) || ended
            })
        };
        let other = if owner == from { to } else { from };
        // Excused: with `two_node`, a host that was cut off relies on an old answer from the other one, which has
        // continued alone since.
        let is_cut_off = self.shape.two_node && !self.hosts.get(&owner).is_some_and(|host| host.powered);
        let left = self.runs_for_long(other, change.service) && (owner == to || !there(self, owner));
        if left && !change.after.owner_is_asked && !self.excuse(Excuse::PairHasOldAnswer, owner != to && is_cut_off) {
            let what = format!("the migration of {} is closed on node{owner}; it runs on node{other}", change.service);
            self.report_violation("S10", what);
        }
        if stage == MigrationStage::Moving
            && self.hosts.get(&other).is_some_and(|h| h.powered && h.held_events.is_none())
        {
            let what = format!("the migration of {} ends before both hosts were asked", change.service);
            self.report_violation("S10", what);
        }
    }

    /// Checks that nothing starts while the cluster is locked, except for restarts in place.
    fn check_lock(&mut self, change: &Change<'_>) {
        let Phase::Starting { owner } = change.after.phase else { return };
        let restarts_in_place = match change.before.phase {
            Phase::Starting { owner: was }
            | Phase::Started { owner: was }
            | Phase::EndedFrozen { owner: was, .. }
            | Phase::Locating { owner: was, .. }
            | Phase::Stopping { owner: was, .. } => was == owner,
            Phase::Migrating { from, to, .. } => from == owner || to == owner,
            _ => false,
        };
        if !restarts_in_place && self.is_locked(change.host) {
            let what = format!("{} is to be started on node{owner} though the services are locked", change.service);
            self.report_violation("lock", what);
        }
    }

    /// A VM with `guest_shutdown="stop"` stays off after its guest shut down (S7).
    fn check_guest_shutdown(&mut self, change: &Change<'_>) {
        let Some(owner) = change.owner_if_it_was_started() else { return };
        let off = matches!(change.entry, EntryPayload::Observation { seen: Observation::Gone { why: GoneReason::GuestShutdown }, service, .. }
            if service == change.service);
        let state = self.daemon(change.host).map(|daemon| daemon.node.state());
        let vm = state.and_then(|state| state.config()?.policy(change.service));
        // A guest that goes down with its host, or with the whole cluster, has not been asked to stay off.
        let goes_with_host = self.hosts.values().any(|host| host.shuts_down.is_some())
            || state.is_some_and(|state| state.shutdown_expires().is_some());
        let may = vm.is_some_and(|vm| vm.guest_shutdown == GuestShutdown::Stop) && !goes_with_host;
        let started = matches!(change.after.phase, Phase::Starting { .. } | Phase::Stopped { wanted: StartWhen::Now });
        // The shutdown of a second copy, on a host other than the owner, says nothing about the VM itself.
        if off && may && started && change.from == owner {
            let what = format!("the guest of {} switched itself off on node{owner}, and it is started", change.service);
            self.report_violation("S7", what);
        }
    }

    /// Checks that a crashed VM is not moved or disabled while its policy still allows a restart in place (S6).
    ///
    /// Excused are VMs whose host may not run them any more, and those for which an administrator's request is pending.
    fn check_restarts_left(&mut self, change: &Change<'_>, now: Timestamp) {
        let Some(owner) = change.owner_if_it_was_started() else { return };
        let given_up = match &change.after.phase {
            Phase::Starting { owner: other } => *other != owner,
            Phase::Stopped { wanted: StartWhen::Now } | Phase::Disabled => true,
            _ => false,
        };
        let died = match change.entry {
            // It died at the target of a migration.
            EntryPayload::Outcome { outcome: WorkOutcome::Received { ran: true }, .. } => false,
            EntryPayload::Observation { .. }
            | EntryPayload::Inventory { .. }
            | EntryPayload::Outcome { .. }
            | EntryPayload::Tick => true,
            _ => false,
        };
        let Some(state) = self.daemon(change.host).map(|daemon| daemon.node.state()) else { return };
        let Some(vm) = state.config().and_then(|config| config.policy(change.service)) else { return };
        // A host that is out of memory does not qualify, because its kernel would kill the VM again.
        let able =
            state.node(owner).is_some_and(|host: &NodeRecord| host.takes_services() && !host.health.is_out_of_memory())
                && state.config().is_some_and(|config| permits(config, vm, owner));
        let waits_for_owner = state.service(change.service).is_some_and(|record| record.attempts.prefer == Some(owner));
        let restarts = matches!(vm.recovery, Recovery::Restart | Recovery::RestartDisable);
        let accepted = vm.guest_shutdown == GuestShutdown::Stop && change.after.phase == Phase::Disabled;
        let asked =
            self.facts.requests.values().any(|asked| {
                asked.answer.is_none() && asked.sent > 0 && asked.request.service() == Some(change.service)
            });
        if !given_up || asked || !died || !able || waits_for_owner || !restarts || accepted {
            return;
        }
        let window = vm.restart_expire_time;
        let recent = change.before.restarts.iter().filter(|at| window.is_zero() || now.since(**at) < window).count();
        // In a two-node split brain, both hosts have the request that was queued before it. The client may have had its
        // answer from the host whose history was then discarded, while the other host, which cannot know that, still
        // carries the request out.
        let is_repeated = change.before.has_queued_request && self.shape.two_node && self.facts.were_apart;
        if (vm.max_restarts == 0 || recent < vm.max_restarts as usize)
            && !self.excuse(Excuse::PairRepeatsRequest, is_repeated)
        {
            let what = format!("{} is given up on node{owner} after {recent} restarts", change.service);
            self.report_violation("S6", what);
        }
    }
}
