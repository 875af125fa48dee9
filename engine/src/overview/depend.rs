//! Dependencies between services. A dependant starts only while its dependency runs, and with a hard dependency it is
//! also stopped when the dependency is gone.
//!
//! A dependency is gone if it has no host: it is stopped, disabled or failed, or placement finds no host for it. If it
//! is merely restarted, or starts on another host right away, its dependants keep running, because a short outage harms
//! them less than a restart. Belay starts the stopped dependants when the dependency is back.

use super::Overview;
use crate::abilities::Abilities;
use crate::life::Phase;
use crate::mutant::{self, Mutant};
use crate::reason::StartBlocker;
use crate::state::membership::record::{NodeRecord, NodeState};
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use crate::state::services::wait::CannotStart;
use belay_config::model::{DependMode, Policy};
use belay_proto::{Code, NodeId, ReplayRule, ServiceName};

impl<'a> Overview<'a> {
    /// Why a service cannot start yet because of its dependency. `None` if the dependency is satisfied.
    pub(crate) fn dependency_missing(self, policy: &Policy) -> Option<CannotStart> {
        if mutant::is(Mutant::DependencyIgnored) {
            return None;
        }
        let other = policy.depend.as_ref()?;
        // An unknown dependency counts as started, as in the Red Hat Cluster Suite. The configuration reader reports
        // it.
        let phase = &self.services.get(other).filter(|record| !record.resource_group.ignored)?.phase;
        if let Some(host) = self.lost_host_of_resource_group(other, phase) {
            return Some(CannotStart::new(
                Code::Fencing,
                StartBlocker::DependencyLost { service: other.clone(), host },
            ));
        }
        let blocker = match phase {
            _ if self.is_about_to_stop(other) => StartBlocker::DependencyStops(other.clone()),
            // The dependency is about to be stopped, and the service would be stopped with it.
            Phase::Started { .. }
                if !self.context.locked
                    && self.context.disarmed.is_none()
                    && self.hard_dependency_gone(other).is_some() =>
            {
                StartBlocker::DependencyStops(other.clone())
            }
            // The dependency's host is leaving, and may stop the dependency later in this same entry.
            Phase::Started { owner } if self.membership.get(*owner).is_some_and(NodeRecord::drains_before_leaving) => {
                StartBlocker::DependencyLeaves(other.clone())
            }
            phase if phase.serves() => return None,
            phase => StartBlocker::Dependency { service: other.clone(), state: phase.shown() },
        };
        // A dependency that is starting is normally a short wait (`Code::Again`). But if its host has no daemon or an
        // unresponsive hypervisor, the start may not complete for a long time.
        let is_present =
            |owner| self.membership.is_present(owner) || !self.context.has(ReplayRule::DependantsMindAbsentHosts);
        let answers = |owner| {
            is_present(owner) && self.membership.get(owner).is_some_and(|node| node.hypervisor_error().is_none())
        };
        let is_soon = matches!(phase, Phase::Starting { .. })
            && (phase.owner().is_some_and(answers) || !self.context.has(ReplayRule::DependantsMindHypervisors));
        let code = if is_soon { Code::Again } else { Code::Depend };
        Some(CannotStart::new(code, blocker))
    }

    /// The owner of a resource group, if that host is lost.
    ///
    /// The group is still recorded as started until the host returns or is proven down. But if the host has lost power,
    /// the group is not running, so its dependants must not start.
    fn lost_host_of_resource_group(self, name: &ServiceName, phase: &Phase) -> Option<NodeId> {
        let is_lost = |host: &NodeId| matches!(self.membership.node_state(*host), Some(NodeState::Lost { .. }));
        phase.owner().filter(|host| Abilities::of(name).serves_storage && phase.serves() && is_lost(host))
    }

    /// Whether a pending request is going to stop this service, or one that it depends on.
    fn is_about_to_stop(self, name: &ServiceName) -> bool {
        let waits = |name| self.services.get(name).is_some_and(|record| record.resource_group.dependants_first);
        self.services.count(IndexKey::DependantsFirst) > 0 && self.context.chain_from(name, |_| true).any(waits)
    }

    /// The running resource groups that other services depend on.
    pub(crate) fn needed_resource_groups(self) -> impl Iterator<Item = (&'a ServiceName, &'a ServiceRecord)> {
        let names = self.context.cluster().into_iter().flat_map(|config| config.trees()).map(|(name, _)| name);
        let needed = names.filter(move |name| !self.context.rules().dependants_of(name).is_empty());
        needed.filter_map(move |name| Some((name, self.services.get(name).filter(|record| record.phase.serves())?)))
    }

    /// The services that may be running and depend on this one, directly or transitively.
    pub(crate) fn running_dependants(self, name: &ServiceName) -> Vec<&'a ServiceName> {
        let rules = self.context.rules();
        let (mut open, mut running) = (Vec::from_iter(rules.dependants_of(name)), Vec::new());
        while let Some(other) = open.pop() {
            open.extend(rules.dependants_of(other));
            running.extend(self.services.get(other).filter(|record| record.phase.hosts()[0].is_some()).map(|_| other));
        }
        running
    }

    /// The hard dependency of a running service, if that dependency is gone and the service can be stopped.
    pub(crate) fn hard_dependency_gone(self, name: &ServiceName) -> Option<ServiceName> {
        let policy = self.context.policy(name)?;
        if policy.depend_mode != DependMode::Hard {
            return None;
        }
        let other = policy.depend.as_ref()?;
        // A newly added resource group that has never run does not count as gone. Services that are already running
        // evidently do not need it yet.
        let has_run = |record: &&ServiceRecord| record.last_owner.is_some() || !Abilities::of(other).serves_storage;
        let gone = self.services.get(other).filter(has_run)?.phase.owner().is_none();
        let record = self.services.get(name)?;
        let stoppable = matches!(record.phase, Phase::Started { .. })
            && !record.frozen
            && self.cannot_reach_guest(name, record).is_none();
        (gone && stoppable).then(|| other.clone())
    }
}
