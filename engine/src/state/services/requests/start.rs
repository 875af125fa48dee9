//! Enable and restart: requests that start a service.

use super::Progress;
use crate::life::{AfterStop, Event, Phase};
use crate::overview::Overview;
use crate::placement::Obstacle;
use crate::state::journal::Cause;
use crate::state::membership::record::NodeState;
use crate::state::requests::Refusal;
use crate::state::services::managed::ManagedService;
use crate::state::services::record::PlacementAttempts;
use belay_proto::{Code, NodeId, NodeMode, ReplayRule, ServiceName};

/// The host where an administrator wants a service to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartTarget {
    /// This member (`-m`).
    Member(NodeId),
    /// The member where the command was typed, if it can take the service. Otherwise placement decides.
    Typed(Option<NodeId>),
    /// Placement decides (`-F`).
    Best,
}

impl ManagedService<'_> {
    pub(super) fn enable(&mut self, target: StartTarget) -> Result<Progress, Refusal> {
        if let Phase::Failed { .. } = self.record.phase {
            let code = if target == StartTarget::Best { Code::Failure } else { Code::Aborted };
            return Err((code, "it could not be stopped; disable it first".into()));
        }
        if let Phase::Migrating { to, .. } = self.record.phase {
            return Err((Code::Running, format!("it is migrating to {}", self.host_name(to))));
        }
        if let Some(owner) = self.record.phase.owner() {
            return Err(self.runs_already(owner, target));
        }
        self.context.refuse_while_locked()?;
        let prefer = match target {
            StartTarget::Member(target) => {
                self.overview().refuse_target(self.name, target)?;
                self.refuse_without_room(target)?;
                Some(target)
            }
            // Prefer the host where the VM was saved, because only that host has its memory image.
            StartTarget::Typed(here) => {
                self.record.host_history.saved_on.into_iter().chain(here).find(|host| self.may_take_it(*host))
            }
            StartTarget::Best => self.record.host_history.saved_on.filter(|host| self.may_take_it(*host)),
        };
        self.record.attempts = PlacementAttempts { prefer, ..PlacementAttempts::default() };
        self.record.restarts.clear();
        self.record.guest.end_series();
        self.record.resource_group.ignored = false;
        // Do not let an enable get a host fenced for the remains of an earlier failed stop.
        if self.name.is_resource_group() && self.context.has(ReplayRule::EnableFencesNoHost) {
            self.record.resource_group.spared =
                self.record.suspects.iter().chain(self.record.extra_copies.keys()).copied().collect();
        } else {
            self.record.resource_group.last_caused_fencing = None;
        }
        self.forbid_starts_by_hand();
        self.transition(&Event::Enabled, Cause::Before);
        Ok(Progress::UnderWay)
    }

    /// The reason for refusing a request if the service's host has left on purpose, and so is not going to be fenced. The
    /// refusal keeps the code of a lost host, which scripts rely on.
    pub(super) fn advice_for_stopped_daemon(&self, owner: NodeId) -> Option<String> {
        let has_left = matches!(self.membership.node_state(owner), Some(NodeState::Left { .. }));
        has_left.then(|| {
            format!("belayd is stopped on its host {}; run there: systemctl start belayd", self.host_name(owner))
        })
    }

    fn runs_already(&self, owner: NodeId, target: StartTarget) -> Refusal {
        let host_name = self.host_name(owner);
        if !self.membership.is_present(owner) {
            let reason =
                format!("{host_name} had it and is lost; it is started elsewhere once {host_name} is proven down");
            return (Code::Fencing, self.advice_for_stopped_daemon(owner).unwrap_or(reason));
        }
        let reason = match (&self.record.phase, target) {
            (phase, StartTarget::Member(target)) if phase.counts_as_started() && target != owner => {
                format!("it runs on {host_name}; relocate or migrate it to move it")
            }
            (phase, _) if phase.counts_as_started() => {
                match self.overview().describe_guest_pause(self.name, self.record) {
                    Some(words) => format!("it is on {host_name}, but stands still: {words}"),
                    None => format!("it runs on {host_name}"),
                }
            }
            (Phase::Starting { .. }, _) => format!("it is being started on {host_name}"),
            _ => format!("it is being restarted from {host_name}"),
        };
        (Code::Running, reason)
    }

    /// Whether a member can take the service now, ignoring the other services that run there.
    fn may_take_it(&self, node: NodeId) -> bool {
        let policy = self.context.policy(self.name);
        self.membership.takes(node, self.name) && policy.is_some_and(|policy| self.context.allows(policy, node))
    }

    /// Refuses a member that has no capacity for this service.
    ///
    /// A stopped exclusive service is not refused just because the host is occupied, since it may displace a less
    /// important one or find another host.
    pub(super) fn refuse_without_room(&self, target: NodeId) -> Result<(), Refusal> {
        match self.overview().no_room_on(self.name, self.record, target) {
            Some((Obstacle::NotEmpty, _)) if self.record.phase.owner().is_none() => Ok(()),
            Some((what, reason)) => Err((what.code(), reason)),
            None => Ok(()),
        }
    }

    pub(super) fn restart(&mut self, typed: Option<NodeId>) -> Result<Progress, Refusal> {
        match self.record.phase {
            Phase::Started { owner } => {
                // Check everything that could block the start before stopping, or the service would stay down.
                self.context.refuse_while_locked()?;
                let mode = self.membership.get(owner).map_or(NodeMode::Active, |node| node.mode.current);
                if mode != NodeMode::Active {
                    let reason = format!("{} is in {} and may not start it again", self.host_name(owner), mode.word());
                    return Err((Code::Domain, format!("{reason}; relocate it")));
                }
                let policy = self.context.policy(self.name);
                if let Some(wait) = policy.and_then(|p| self.overview().dependency_missing(p)) {
                    return Err(wait.refusal(self.context));
                }
                if policy.is_some_and(|policy| self.overview().missing_unit(policy, owner).is_some()) {
                    let reason = self.overview().describe_obstacle(self.name, owner, Obstacle::Unit);
                    return Err((Code::Depend, format!("{reason}; start that unit, or relocate it")));
                }
                let claim = self.overview().in_the_way(self.record).filter(|wait| wait.code != Code::Again);
                if let Some(wait) = claim.or_else(|| self.overview().program_in_the_way(self.record, Some(owner))) {
                    return Err(wait.refusal(self.context));
                }
                self.record.guest.end_series();
                self.begin_stop(AfterStop::Start { prefer: Some(owner), avoid: None });
                Ok(Progress::UnderWay)
            }
            Phase::Stopped { .. } => self.enable(StartTarget::Typed(typed)),
            _ => Err(self.refuse_in_phase(Code::Failure)),
        }
    }

    /// Refuses a request that is not possible in the present phase.
    pub(super) fn refuse_in_phase(&self, failed: Code) -> Refusal {
        match self.record.phase {
            Phase::Failed { .. } => (failed, "it has failed; disable it first".into()),
            Phase::Disabled => (Code::Invalid, "it is disabled; enable it".into()),
            // Not normally reached, because in the other phases the request waits in the queue.
            _ => (Code::Again, "it is busy".into()),
        }
    }
}

impl Overview<'_> {
    /// Refuses a member that cannot take a service, ignoring the other services that run there.
    pub(in crate::state) fn refuse_target(self, name: &ServiceName, target: NodeId) -> Result<(), Refusal> {
        let target_name = self.context.node_name(target);
        let mode = self.membership.get(target).map_or(NodeMode::Active, |node| node.mode.current);
        if !self.membership.is_online(target) {
            return Err((Code::NoNode, format!("{target_name} is not online")));
        }
        if mode != NodeMode::Active {
            return Err((Code::Domain, format!("{target_name} is in {}", mode.word())));
        }
        if self.context.policy(name).is_some_and(|policy| self.context.allows(policy, target)) {
            Ok(())
        } else {
            Err((Code::Domain, format!("its restricted failover domain does not contain {target_name}")))
        }
    }

    /// Like `refuse_target`, with the result codes that a migration uses.
    pub(crate) fn refuse_migration_to(self, name: &ServiceName, to: NodeId) -> Result<(), Refusal> {
        self.refuse_target(name, to).map_err(|(code, reason)| {
            let code = if code == Code::Domain { Code::Depend } else { code };
            (code, reason)
        })
    }
}
