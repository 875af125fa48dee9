//! The preconditions of a start. There are two kinds of wait.
//!
//! **Safety** (`safety_blocker`): a service may start only when it is certain that it runs nowhere else (invariants S1,
//! S2). Each host that may have a copy must deny that, or be proven down. A host that has never reported what it runs
//! may have a copy of any service that the cluster has not run yet. This wait has no timeout.
//!
//! **Distribution** (`await_hypervisors`): a start waits a few seconds for hosts that are just joining. When a whole
//! cluster is switched on, one hypervisor responds milliseconds before the others, and would otherwise get all
//! services.

use super::Overview;
use crate::life::Phase;
use crate::mutant::{self, Mutant};
use crate::reason::StartBlocker;
use crate::state::membership::record::{NodeRecord, NodeState, Readiness, ReadyFor};
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use crate::state::services::wait::{CannotStart, NEW_HOST_TIMEOUT};
use belay_config::model::Policy;
use belay_proto::witness::Pulse;
use belay_proto::{Code, FeatureGate, NodeId, NodeMode, ReplayRule, ServiceName, Span, Timestamp};

/// How long a service waits for the hypervisor of the host it was asked to start on.
const PREFERRED_HOST_TIMEOUT: Span = Span::seconds(30);
/// How long a service waits for the hypervisors of hosts that have just joined.
const JOINING_HOST_TIMEOUT: Span = Span::seconds(5);

impl Overview<'_> {
    /// Why the service may not start on any host yet, because it might still be running somewhere.
    pub(super) fn safety_blocker(self, name: &ServiceName, record: &ServiceRecord) -> Option<CannotStart> {
        // `long` waits may last indefinitely, so a pending request is answered. With `short` ones it stays open.
        let (long, short) =
            (|on| Some(CannotStart::new(Code::Fencing, on)), |on| Some(CannotStart::new(Code::Again, on)));
        if record.is_unknown() {
            return Some(CannotStart::new(Code::Failure, StartBlocker::StateLost));
        }
        let needs = ReadyFor::of(name);
        for (id, node) in self.membership.iter() {
            if self.may_be_split_peer(id, node) {
                return long(StartBlocker::OtherHalf(id));
            }
            if needs == ReadyFor::ResourceGroups && node.in_view() && node.readiness(needs) == Readiness::Ready {
                continue;
            }
            if let Some(blocker) = self.first_start_blocker(id, node, name, record) {
                return long(blocker);
            }
            if let Readiness::Unverified { error } = node.readiness(ReadyFor::All)
                && !mutant::is(Mutant::JoinersHaveNothing)
            {
                return if !node.in_view() {
                    long(StartBlocker::AskedAbsent(id))
                } else if error.is_some() {
                    long(StartBlocker::Unresponsive(id))
                } else {
                    short(StartBlocker::JustJoined(id))
                };
            }
        }
        if !record.unanswered.is_empty() {
            return self.unanswered_blocker(record).or_else(|| short(StartBlocker::Asked));
        }
        if let Some(wait) = self.in_the_way(record) {
            return Some(wait);
        }
        if let Some(wait) = self.runs_renamed(record) {
            return Some(wait);
        }
        if let Some(id) = record.extra_copies.keys().next() {
            // A responsive member destroys the copy in moments. If the member is absent or its hypervisor is
            // unresponsive, that may take a long time.
            return if self.membership.can_probe(*id) {
                short(StartBlocker::Copy(*id))
            } else {
                long(StartBlocker::Copy(*id))
            };
        }
        if mutant::is(Mutant::SuspectsIgnored) {
            return None;
        }
        // A suspect is a host on which a failed stop may have left a copy. With one suspect, the service may start on
        // that very host, because its libvirt refuses a second copy. With two suspects, it may start on neither.
        let is_only_suspect = record.suspects.len() == 1;
        long(StartBlocker::Suspect(
            *record.suspects.iter().find(|id| !is_only_suspect || !self.membership.takes(**id, name))?,
        ))
    }

    /// The wait reason if the cluster has not run this service yet, and the host has never said whether it does.
    fn first_start_blocker(
        self,
        id: NodeId,
        node: &NodeRecord,
        name: &ServiceName,
        record: &ServiceRecord,
    ) -> Option<StartBlocker> {
        if record.last_owner.is_some() {
            return None;
        }
        if self.context.has(FeatureGate::UnheardHostsHoldStarts) {
            let holds = record.phase.owner().is_none() && !mutant::is(Mutant::UnseenHostsAreDown);
            return match node.node_state {
                NodeState::Unknown => holds.then_some(StartBlocker::NeverJoined(id)),
                _ => (holds && node.is_unheard() && ReadyFor::of(name) == ReadyFor::All)
                    .then_some(StartBlocker::Unheard(id)),
            };
        }
        let until = self.unseen_until(node)?;
        if matches!(node.node_state, NodeState::Down(_)) && self.context.has(ReplayRule::UnverifiedHostsHoldStarts) {
            None
        } else if until > self.context.time {
            Some(if is_unheard(node) { StartBlocker::Unheard(id) } else { StartBlocker::NeverJoined(id) })
        } else {
            self.context.witness_objects(self.membership, id).then_some(StartBlocker::AskedAbsent(id))
        }
    }

    /// Whether a first start is waiting for this host to report what it runs, or to be proven down.
    pub(crate) fn holds_first_start(self, host: NodeId) -> bool {
        let is_unseen = |node: &&NodeRecord| node.node_state == NodeState::Unknown || node.is_unheard();
        self.context.has(FeatureGate::UnheardHostsHoldStarts)
            && self.membership.get(host).filter(is_unseen).is_some_and(|node| {
                let mut waiting = self.services.with(IndexKey::NeedsHost);
                waiting.any(|(name, record)| self.first_start_blocker(host, node, name, record).is_some())
            })
    }

    /// The hosts that hold a first start and are not lost, so that nobody fences them. The members watch their fence
    /// devices instead (`state/fencing/unheard.rs`).
    pub(crate) fn unheard_absentees(self) -> impl Iterator<Item = NodeId> {
        // With `two_node`, a host can be unknown again after it has run services, and then needs a proof of its own time.
        let is_absent = |node: &NodeRecord| match node.node_state {
            NodeState::Unknown => node.boot.is_none(),
            NodeState::Left { stopped } => stopped,
            _ => false,
        };
        self.membership
            .iter()
            .filter(move |(id, node)| is_absent(node) && self.holds_first_start(*id))
            .map(|(id, _)| id)
    }

    /// Before protocol 15: until when first starts wait for a host that has never reported what it runs.
    fn unseen_until(self, node: &NodeRecord) -> Option<Timestamp> {
        let is_unseen = node.node_state == NodeState::Unknown || is_unheard(node);
        (is_unseen && !self.context.has(FeatureGate::UnheardHostsHoldStarts)).then(|| node.since + NEW_HOST_TIMEOUT)
    }

    /// Before protocol 15: whether a heartbeat can decide if first starts wait for some host.
    pub(crate) fn has_unseen_hosts(self) -> bool {
        self.membership.iter().any(|(_, node)| self.unseen_until(node).is_some())
    }

    /// Before protocol 15: whether a first start has waited in vain for this absent host, and would wait forever because
    /// it still writes its heartbeat.
    pub(crate) fn heartbeat_holds_first_start(self, host: NodeId) -> bool {
        let until = self.membership.get(host).and_then(|node| self.unseen_until(node));
        until.is_some_and(|until| until <= self.context.time)
            && self.context.pulse(self.membership, host) == Some(Pulse::Writes)
            && self.services.with(IndexKey::NeedsHost).any(|(_, record)| record.last_owner.is_none())
    }

    /// The wait reason if the VM is running on some host under another name.
    pub(crate) fn runs_renamed(self, record: &ServiceRecord) -> Option<CannotStart> {
        let (host, domain) = self.renamed(record).next()?;
        Some(CannotStart::new(Code::Depend, StartBlocker::Renamed { host, domain: domain.to_owned() }))
    }

    /// The wait reason if a host holds a virtual IP or device of the service outside Belay's control, or has not yet
    /// confirmed that it does not.
    pub(crate) fn in_the_way(self, record: &ServiceRecord) -> Option<CannotStart> {
        let group = Some(&record.resource_group).filter(|group| !group.is_clear())?;
        if let Some((host, found)) = group.unmanaged.first_key_value() {
            return Some(CannotStart::new(Code::Depend, StartBlocker::Unmanaged(*host)).with(found.clone()));
        }
        let absent = group.unchecked.iter().find(|host| !self.membership.is_present(**host));
        let code = if absent.is_some() { Code::Fencing } else { Code::Again };
        Some(CannotStart::new(code, StartBlocker::Unchecked(*absent.or(group.unchecked.first())?)))
    }

    /// The wait reason if a host runs a program of the service outside Belay's control.
    ///
    /// The host `on` which the service is about to start is exempt, because its resource agent restarts that program.
    pub(crate) fn program_in_the_way(self, record: &ServiceRecord, on: Option<NodeId>) -> Option<CannotStart> {
        let counts = |host: &&NodeId| Some(**host) != on && self.context.host(**host).is_some();
        let host = record.resource_group.held_by_programs.iter().find(counts)?;
        let found = record.resource_group.unmanaged_programs.get(host)?;
        Some(CannotStart::new(Code::Depend, StartBlocker::Unmanaged(*host)).with(found.clone()))
    }

    /// Why a running service that cannot migrate must not be relocated now: once stopped, it could not start again.
    pub(crate) fn keeps_from_relocation(self, name: &ServiceName, record: &ServiceRecord) -> Option<CannotStart> {
        if self.context.locked {
            return Some(CannotStart::new(Code::Depend, StartBlocker::Locked));
        }
        self.safety_blocker(name, record)
            .or_else(|| self.program_in_the_way(record, None))
            .or_else(|| self.dependency_missing(self.context.policy(name)?))
    }

    /// The wait reason if one of the hosts that were asked about the service is absent or has an unresponsive
    /// hypervisor, and so may not answer for a long time.
    fn unanswered_blocker(self, record: &ServiceRecord) -> Option<CannotStart> {
        record.unanswered.iter().find_map(|id| {
            if !self.membership.is_present(*id) {
                return Some(CannotStart::new(Code::Fencing, StartBlocker::AskedAbsent(*id)));
            }
            let reason = self.membership.get(*id)?.hypervisor_error()?.to_owned();
            Some(CannotStart::new(Code::Fencing, StartBlocker::AskedSilent(*id)).with(reason))
        })
    }

    /// Why the current operation on a service cannot complete although it has timed out: a host that is carrying it
    /// out, or was asked about the service, cannot report.
    pub(crate) fn stuck_reason(self, name: &ServiceName, record: &ServiceRecord) -> Option<String> {
        if matches!(record.phase, Phase::Locating { .. }) {
            return Some(self.unanswered_blocker(record)?.describe(self.context));
        }
        let due = record.work_due(self.context.policy(name)?)?;
        if self.context.time < due {
            return None;
        }
        record.awaited_hosts(self.context).find_map(|host| {
            let reason = self.membership.get(host)?.cannot_report()?;
            Some(format!("{} cannot say whether it runs there: {reason}", self.context.node_name(host)))
        })
    }

    /// Whether this host may be the other side of a split brain.
    ///
    /// With `two_node`, each host is quorate alone. An absent host that is not proven down may at this moment be
    /// starting any service that was running on neither host.
    fn may_be_split_peer(self, id: NodeId, node: &NodeRecord) -> bool {
        let absent =
            matches!(node.node_state, NodeState::Unknown | NodeState::Lost { .. } | NodeState::Left { stopped: false });
        let two_node = self.context.two_node() && self.context.host(id).is_some();
        two_node && absent && !mutant::is(Mutant::TwoNodeBothStart)
    }

    /// Whether a crashed service can be restarted on its owner immediately. This bypasses placement, which would wait
    /// for hosts that are irrelevant to a restart in place.
    pub(crate) fn may_start_in_place(self, name: &ServiceName, record: &ServiceRecord, owner: NodeId) -> bool {
        let Some(policy) = self.context.policy(name) else { return false };
        let node = self.membership.get(owner);
        // On a host whose hypervisor is unresponsive, Belay could not find out whether the start succeeded.
        let answers = |node: &NodeRecord| {
            node.node_state == NodeState::Online && node.readiness(ReadyFor::of(name)).hypervisor_error().is_none()
        };
        node.is_some_and(|node| answers(node) && node.storage.is_open() && node.mode.current == NodeMode::Active)
            && !(name.is_resource_group() && node.is_some_and(|node| node.lacks_resource_agent))
            && !self.context.is_shutting_down()
            && self.context.allows(policy, owner)
            // Only a unit that is known to be inactive blocks the restart. A daemon that has just started has not
            // reported its units yet.
            && !policy.requires_units.iter().any(|unit| node.and_then(|node| node.health.has_unit(unit)) == Some(false))
            && self.dependency_missing(policy).is_none()
            // A copy on another host must be gone first, and so must one that a failed stop may have left there.
            && (record.extra_copies.is_empty() || mutant::is(Mutant::InPlaceBesideCopies))
            && record.suspects.iter().all(|id| *id == owner)
            && record.resource_group.is_clear()
            && self.program_in_the_way(record, Some(owner)).is_none()
            && self.runs_renamed(record).is_none()
            && self.was_there_before_any_split(record)
    }

    /// Whether a restart in place is safe during a possible two-node split brain.
    ///
    /// The other host may start any service that was running on neither host when they separated, including one that
    /// this host has adopted or started since. A service that this host has owned since before the partition is safe
    /// however often it crashes, because the other host needs proof that this host is down before it starts that
    /// service.
    fn was_there_before_any_split(self, record: &ServiceRecord) -> bool {
        // The other host has rejoined after a split, so the state may not know all that it did meanwhile.
        if self.context.two_node() && self.membership.iter().any(|(_, node)| node.diverged) {
            return false;
        }
        self.split_since().is_none_or(|split| record.owned_since.is_some_and(|since| since < split))
    }

    /// With `two_node`: whether the other host's daemon or corosync was stopped while its VMs keep running. That may last
    /// for days, during which only a restart in place is safe.
    pub(crate) fn other_half_has_left(self) -> bool {
        let has_left = |(id, node): (NodeId, &NodeRecord)| {
            self.may_be_split_peer(id, node)
                && (node.node_state == NodeState::Left { stopped: false } || node.is_absent_on_purpose(self.context))
        };
        self.context.has(ReplayRule::PairsRestartInPlace)
            && !self.context.locked
            && self.membership.iter().any(has_left)
    }

    /// With `two_node`: since when the other host has been in a state in which it may be acting on its own.
    pub(crate) fn split_since(self) -> Option<Timestamp> {
        let other_halves = self.membership.iter().filter(|(id, node)| self.may_be_split_peer(*id, node));
        other_halves.map(|(_, node)| node.since).min()
    }

    /// The wait reason if a host has just joined, and its hypervisor or storage is expected to be ready at any moment.
    pub(super) fn await_hypervisors(self, policy: &Policy, record: &ServiceRecord) -> Option<CannotStart> {
        if let Some(prefer) = record.attempts.prefer
            && self.awaited_until(prefer, PREFERRED_HOST_TIMEOUT).is_some()
        {
            // An administrator who asked for this host would rather wait a moment than get another one.
            return Some(CannotStart::new(Code::Again, StartBlocker::Hypervisors(vec![prefer])));
        }
        let preferred_is_there = record.attempts.prefer.is_some_and(|id| self.membership.takes_services(id));
        if preferred_is_there || !matches!(record.phase, Phase::Stopped { .. }) {
            return None;
        }
        let coming =
            |id: &NodeId| self.awaited_until(*id, JOINING_HOST_TIMEOUT).is_some() && self.context.allows(policy, *id);
        let hosts = self.membership.iter().map(|(id, _)| id).filter(coming);
        let (ready, silent): (Vec<NodeId>, Vec<NodeId>) =
            hosts.partition(|id| self.membership.get(*id).is_some_and(NodeRecord::has_reported));
        if !silent.is_empty() {
            return Some(CannotStart::new(Code::Again, StartBlocker::Hypervisors(silent)));
        }
        (!ready.is_empty())
            .then(|| CannotStart::new(Code::Again, StartBlocker::Storage).with(self.context.node_names(&ready)))
    }

    /// When the next wait for a hypervisor ends.
    pub(crate) fn hypervisor_wait_ends(self) -> Option<Timestamp> {
        if self.services.count(IndexKey::NeedsHost) == 0 {
            return None;
        }
        let joins = self.membership.iter().filter_map(|(id, _)| self.awaited_until(id, JOINING_HOST_TIMEOUT));
        let unseen = self.membership.iter().filter_map(|(_, node)| self.unseen_until(node));
        let preferred = self.membership.iter().filter_map(|(id, _)| {
            let until = self.awaited_until(id, PREFERRED_HOST_TIMEOUT)?;
            (self.services.count(IndexKey::Prefers(id)) > 0).then_some(until)
        });
        preferred.chain(joins).chain(unseen.filter(|until| *until > self.context.time)).min()
    }

    /// Until when to wait for a host's hypervisor and storage. `None` if both are ready or the wait has timed out.
    fn awaited_until(self, node: NodeId, timeout: Span) -> Option<Timestamp> {
        let node = self.membership.get(node)?;
        let until = node.since + timeout;
        let comes = !node.has_reported() || node.storage.is_about_to_open();
        let awaited = node.node_state == NodeState::Online && node.mode.current == NodeMode::Active && comes;
        (awaited && until > self.context.time).then_some(until)
    }
}

/// Before protocol 15, a host counted as unheard only while its hypervisor was known to be unresponsive.
fn is_unheard(node: &NodeRecord) -> bool {
    matches!(node.readiness(ReadyFor::All), Readiness::Unresponsive { since_first_join: true, .. })
}
