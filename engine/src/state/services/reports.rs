//! Applies what hosts report about a service: the outcomes of their work, and their hypervisors' observations.
//!
//! Reports can be delayed or duplicated. An outcome is therefore accepted only for the current epoch, and only from the
//! host that was given the work (invariant S9). Observations are checked in the same way, except for those that hold
//! regardless of the epoch, such as a copy being found on another host.

use super::guest_pause::GuestPause;
use super::managed::ManagedService;
use super::record::{ExtraCopy, PlacementAttempts, ServiceRecord};
use crate::abilities::Abilities;
use crate::life::{AfterStop, Event, Failure, Phase};
use crate::mutant::{self, Mutant};
use crate::reason::EventDetail;
use crate::reason::VmFault;
use crate::reason::WaitReason;
use crate::state::journal::Cause;
use crate::state::membership::record::{NodeState, ReadyFor};
use belay_proto::entry::{GoneReason, Observation, WorkOutcome};
use belay_proto::history::EventName;
use belay_proto::{Code, NodeId, OwnershipEpoch, ReplayRule};

impl ManagedService<'_> {
    /// Applies the outcome of a piece of work that a host has finished.
    pub(in crate::state) fn apply_outcome(&mut self, from: NodeId, epoch: OwnershipEpoch, outcome: &WorkOutcome) {
        if self.record.epoch != epoch && !mutant::is(Mutant::LateOutcomeCounts) {
            return;
        }
        if self.record.retries_stop_on() == Some(from) {
            return self.stopped_again(from, outcome);
        }
        let is_owner = self.record.phase.owner() == Some(from);
        match outcome {
            WorkOutcome::Started if is_owner => self.started(from),
            WorkOutcome::StartFailed { reason } if is_owner => self.start_failed(from, reason),
            WorkOutcome::NeedsDisks { claims } => self.needs_disks(from, claims),
            WorkOutcome::DiskLocked(held) if is_owner => self.disk_locked(from, held),
            WorkOutcome::Killed if is_owner => {
                self.note_killed(from);
                self.apply_outcome(from, epoch, &WorkOutcome::Stopped);
            }
            // The host is shutting down, and stopped the service on its own while it had no quorum. That is not a
            // crash, so bypass the recovery policy and start it elsewhere.
            WorkOutcome::Stopped if self.was_stopped_alone(from) => {
                self.begin_stop(AfterStop::Start { prefer: None, avoid: Some(from) });
            }
            WorkOutcome::Stopped if is_owner => self.stopped(&Event::Stopped, Cause::Before),
            WorkOutcome::NothingToStop if is_owner => self.nothing_to_stop(from),
            WorkOutcome::StopFailed { reason } if is_owner => self.stop_failed(from, reason),
            WorkOutcome::StopNotDelivered { reason } if is_owner => self.stop_not_delivered(from, reason),
            WorkOutcome::Convalesced { trouble } if is_owner => self.convalesced(from, trouble.as_ref()),
            WorkOutcome::MigrateEnded { ok, reason } if is_owner => self.migration_ended(*ok, reason),
            WorkOutcome::MigrationPostponed { job, aborted } if is_owner => self.migration_postponed(*job, *aborted),
            WorkOutcome::Looked { running } => self.probe_answered(from, *running),
            WorkOutcome::Received { ran } => self.received(from, *ran),
            WorkOutcome::StrayStopped => self.extra_copy_gone(from),
            _ => {}
        }
    }

    /// Records that the guest was powered off forcibly, since the administrator may want to check its file systems.
    pub(super) fn note_killed(&mut self, owner: NodeId) {
        let text = format!("was switched off on {}, because its guest did not shut down", self.host_name(owner));
        self.note(EventName::Killed, text, Cause::Before);
        if let Some(shutdown) = &mut self.context.shutdown {
            shutdown.killed.insert(self.name.clone());
        }
    }

    fn was_stopped_alone(&self, owner: NodeId) -> bool {
        self.record.phase == (Phase::Started { owner })
            && !self.record.frozen
            && self.context.has(ReplayRule::ClustersShutDown)
    }

    pub(super) fn started(&mut self, owner: NodeId) {
        if self.stop_after_test() || !self.transition(&Event::Started, Cause::Before) {
            return;
        }
        self.record.resource_group.spared.clear();
        // A hypervisor has at most one domain of this name, so any copy that a failed stop left here is this one.
        self.record.suspects.remove(&owner);
        // The owner now has its own copy, so any copy that was seen elsewhere in the meantime is a duplicate.
        self.record.extra_copies.values_mut().for_each(|copy| *copy = ExtraCopy::BeingStopped);
        self.note_two_copies(owner);
        if std::mem::take(&mut self.record.attempts).avoid == Some(owner) {
            self.answer(Code::RunningOnOriginal, "no other member could start it");
        } else {
            self.answer_success();
        }
        if mutant::is(Mutant::DeathsCountTwice) && self.record.restarts.pop().is_some() {
            self.begin_stop(AfterStop::Start { prefer: Some(owner), avoid: None });
        }
    }

    pub(super) fn start_failed(&mut self, owner: NodeId, reason: &str) {
        if self.transition(&Event::StartFailed { reason }, Cause::Before) {
            self.record.attempts.lock = None;
            self.record.attempts.tried.insert(owner);
            self.record.attempts.last_failure = Some(format!("{}: {reason}", self.host_name(owner)));
        }
    }

    /// The service has stopped, or its host is proven down. Carries out what was to follow the stop (`AfterStop`).
    pub(in crate::state) fn stopped(&mut self, event: &Event<'_>, cause: Cause) {
        let (Phase::Stopping { then, .. }
        | Phase::Locating { then: Some(then), .. }
        | Phase::Failed { why: Failure::NotStopped { then }, .. }) = self.record.phase
        else {
            return;
        };
        let owner = self.record.phase.owner();
        let warning = self.record.resource_group.unclean_stop.take().unwrap_or_default();
        self.transition(event, cause);
        if let Event::Stopped = event {
            self.record.suspects.retain(|id| Some(*id) != owner);
        }
        match then {
            AfterStop::Stop => self.answer_success(),
            AfterStop::Disable { .. } => {
                self.record.attempts = PlacementAttempts::default();
                self.record.restarts.clear();
                self.answer(Code::Success, warning);
            }
            AfterStop::Return { .. } => {
                self.record.attempts = PlacementAttempts { prefer: owner, ..PlacementAttempts::default() };
                if let Some(owner) = owner {
                    self.wait(WaitReason::HostShutsDown(owner));
                }
            }
            AfterStop::Start { prefer, avoid } => {
                self.record.attempts = PlacementAttempts { prefer, avoid, ..PlacementAttempts::default() };
                if owner.is_some_and(|owner| self.needs_pause(owner)) {
                    self.begin_pause();
                } else if let Some(owner) = owner.filter(|owner| prefer == Some(*owner) && !self.record.frozen) {
                    self.restart_in_place(owner);
                }
            }
        }
    }

    /// Starts the service again on the host that just stopped it, without waiting for other hosts.
    fn restart_in_place(&mut self, owner: NodeId) {
        let ready = self
            .membership
            .get(owner)
            .is_some_and(|node| node.has_reported() || node.readiness(ReadyFor::of(self.name)).has_reported());
        if ready && self.overview().may_start_in_place(self.name, self.record, owner) {
            self.start_on(owner, Cause::Before);
        }
    }

    /// Orders the start on the chosen host. A service of a lost host gets here only after a `FencedProof` has released
    /// it from that host.
    pub(in crate::state) fn start_on(&mut self, owner: NodeId, cause: Cause) {
        self.record.attempts.retry_at = None;
        self.transition(&Event::Placed { on: owner }, cause);
    }

    /// Tells the owner to stop the service.
    pub(in crate::state) fn begin_stop(&mut self, then: AfterStop) {
        self.transition(&Event::ToStop { then }, Cause::Before);
    }

    pub(super) fn stop_failed(&mut self, owner: NodeId, reason: &str) {
        let Abilities { stops_in_part, .. } = Abilities::of(self.name);
        if matches!(self.record.phase, Phase::Starting { .. }) && stops_in_part {
            return self.undo_failed(owner, reason);
        }
        let Phase::Stopping { then, .. } = self.record.phase else { return };
        if mutant::is(Mutant::FailedStopIsStopped) {
            return self.stopped(&Event::Stopped, Cause::Before);
        }
        let is_repeated = self.context.has(ReplayRule::FailedStopsAreRepeated);
        let event =
            if stops_in_part { Event::ResourcesLeft { reason } } else { Event::StopFailed { reason, is_repeated } };
        self.transition(&event, Cause::Before);
        self.record.suspects.insert(owner);
        self.stop_later();
        match then {
            AfterStop::Disable { even_if_failed: true } => {
                let text = format!("a copy may be left on {}: {reason}", self.host_name(owner));
                self.answer(Code::Warning, text);
            }
            AfterStop::Start { .. } | AfterStop::Return { .. } => self.answer(Code::Aborted, reason),
            AfterStop::Stop | AfterStop::Disable { .. } => self.answer(Code::Failure, reason),
        }
    }

    /// Applies a host's answer to a probe. Its meaning depends on why the host was asked.
    pub(super) fn probe_answered(&mut self, from: NodeId, running: bool) {
        match self.record.phase {
            Phase::Migrating { .. } => self.migration_end_known(from, running),
            Phase::Started { owner } if owner == from => self.owner_probed(owner, running),
            Phase::Starting { owner } if owner == from => self.starter_probed(owner, running),
            _ if !self.record.unanswered.contains(&from) => {}
            _ if running => self.found_on(from),
            _ => {
                self.record.extra_copies.remove(&from);
                self.not_found_on(from);
            }
        }
    }

    /// Applies an observation that a host has reported on its own initiative.
    pub(in crate::state) fn apply_observation(&mut self, from: NodeId, epoch: OwnershipEpoch, seen: &Observation) {
        let Abilities { stops_in_part, .. } = Abilities::of(self.name);
        match seen {
            // A host that counts as down but was only cut off from its storage can still report. Ignore what it says
            // about resource groups, because it could not be told to stop anything.
            _ if stops_in_part && matches!(self.membership.node_state(from), Some(NodeState::Down(_))) => {}
            Observation::Running => self.found_running_on(from),
            Observation::HaltedCopy => self.found_halted_on(from),
            // An extra copy has no epoch of its own, so a report that it is gone is accepted in any epoch.
            Observation::Gone { why } if self.record.extra_copies.contains_key(&from) => {
                if why.may_run_elsewhere() {
                    self.locate_migrated_copy(from);
                }
                self.extra_copy_gone(from);
            }
            Observation::Unmanaged { version, found } if stops_in_part => {
                self.note_unmanaged(from, *version, found.as_ref())
            }
            Observation::UnmanagedProgram { found, holds_starts } if stops_in_part => {
                self.note_unmanaged_program(from, found.as_ref(), *holds_starts)
            }
            Observation::LinkIsBack if stops_in_part => self.link_is_back(from),
            Observation::DiskLock(news) => self.note_lock(from, news),
            _ if self.record.epoch != epoch => {}
            Observation::Gone { .. } if stops_in_part && self.record.phase.is_stuck_on(from) => {
                self.remains_are_gone(from)
            }
            Observation::Gone { .. } if self.record.phase.is_stuck_on(from) => self.stop_may_work_on(from),
            _ if self.record.phase.owner() != Some(from) => {}
            Observation::ResourceFailed { reason } if stops_in_part => self.resource_failed(from, reason),
            Observation::ResourcesStopped { ids } if stops_in_part => self.note_stopped_resources(from, ids),
            Observation::ResourcesTouched { what, failed } if stops_in_part => {
                let happened = if *failed { EventName::ResourcesNotChanged } else { EventName::ResourcesChanged };
                self.observe(from, happened, format!("on {}: {what}", self.host_name(from)), Cause::Root);
                if *failed {
                    self.count_crash();
                }
            }
            Observation::UncleanStop { reason } if self.record.resource_group.is_tested => {
                self.record.resource_group.unclean_stop = Some(reason.clone())
            }
            Observation::Unmanaged { .. }
            | Observation::UncleanStop { .. }
            | Observation::UnmanagedProgram { .. }
            | Observation::LinkIsBack
            | Observation::QemuDidNotStart { .. }
            | Observation::ResourceFailed { .. }
            | Observation::ResourcesStopped { .. }
            | Observation::ResourcesTouched { .. } => {}
            Observation::Gone { why } => match self.record.phase {
                Phase::Started { .. } => self.ended(from, *why),
                Phase::Locating { left: GoneReason::Missing, then: None, .. } => self.end_explained(from, *why),
                _ => {}
            },
            Observation::Panicked { restarted } => {
                if let Phase::Started { .. } = self.record.phase {
                    self.panicked(from, *restarted);
                }
            }
            Observation::Paused { why } => self.note_fault(from, Some(VmFault::Paused(why.clone()))),
            Observation::IoError { detail } => self.note_fault(from, Some(VmFault::IoError(detail.clone()))),
            Observation::Unknown { reason } => self.note_fault(from, Some(VmFault::Unknown(reason.clone()))),
            Observation::Resumed => self.note_fault(from, None),
            Observation::Transfers(transfer) => self.note_transfer(*transfer),
            Observation::Converges => self.membership.extend_shutdown(self.context, from),
            Observation::CpuModel(model) => self.note_cpu_model(from, model),
            Observation::Unmigratable(why) => self.record.unmigratable = *why,
            Observation::Switched { pause } => self.note_pause(*pause),
            Observation::ProgramPasses => self.record.guest.awaits_pass &= !self.record.phase.serves(),
            Observation::Rebooted => self.rebooted(from),
            Observation::Health { hang, screenshot } => self.note_health(from, *hang, screenshot.as_ref()),
        }
    }

    /// The service is listed in a host's inventory.
    pub(in crate::state) fn listed_on(&mut self, from: NodeId) {
        self.stop_may_work_on(from);
        // The driver normally clears an "unknown" state itself, but cannot if its daemon has restarted in between.
        let unknown = matches!(self.record.fault(), Some(VmFault::Unknown(_)));
        if unknown && self.record.phase.owner() == Some(from) {
            self.note_fault(from, None);
        }
        // An inventory also lists a guest that has been paused since a migration, so this does not show that it is
        // running. Its host reports separately if it resumes.
        if !matches!(self.record.phase, Phase::Locating { owner, left: GoneReason::Halted, .. } if owner == from) {
            self.found_on(from);
        }
    }

    /// Records a fault that a host reports, or that it has cleared.
    pub(super) fn note_fault(&mut self, from: NodeId, fault: Option<VmFault>) {
        if self.record.fault() == fault.as_ref() {
            return;
        }
        self.set_fault(fault.clone());
        let host_name = self.host_name(from);
        let Some(fault) = fault else {
            let text = format!("is running normally on {host_name}");
            return self.observe(from, EventName::RunsNormally, text, Cause::Before);
        };
        // It is no cause for concern if an administrator or the guest itself asked for the pause.
        let is_wanted = self.record.guest_pause().is_some_and(GuestPause::is_wanted);
        let happened = if is_wanted { EventName::Paused } else { EventName::Troubled };
        self.observe(from, happened, EventDetail::Fault { host: host_name.to_owned(), fault }, Cause::Before);
    }

    /// The service is absent from a host's inventory.
    pub(in crate::state) fn missing_on(&mut self, from: NodeId) {
        self.stop_may_work_on(from);
        self.record.extra_copies.remove(&from);
        self.record.suspects.remove(&from);
        if self.record.phase == (Phase::Started { owner: from }) {
            self.ended(from, GoneReason::Missing);
        } else if self.record.transition.is_none() {
            // An inventory can settle whether a newly configured service is already running. For any other service it
            // may predate the move that is being investigated, so only a probe is accepted.
            self.not_found_on(from);
        }
    }
}

impl ServiceRecord {
    /// Whether an inventory that lists the service, or omits it, certainly changes nothing, so that it can be skipped.
    pub(in crate::state) fn agrees_with_inventory(&self, host: NodeId, is_listed: bool) -> bool {
        let is_doubted =
            self.extra_copies.contains_key(&host) || self.suspects.contains(&host) || self.unanswered.contains(&host);
        let runs_there = self.phase == Phase::Started { owner: host };
        !is_doubted && runs_there == is_listed && (!is_listed || self.fault.is_none())
    }
}
