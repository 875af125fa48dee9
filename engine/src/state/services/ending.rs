//! Handles a service that is no longer running on its owner: it crashed, powered itself off, or was saved or moved by
//! hand.
//!
//! ```text
//!   crashed ──────────────────────────────────────────────────────► recovery
//!   guest powered itself off ─┬─────────────────────────────────► disabled, until an administrator enables it
//!                             └─ guest_shutdown="restart" ────────► recovery
//!   saved by an administrator ────────────────────────────────────► disabled
//!   missing, for no known reason ─┐                       ┌─ no host has it, or its owner reports a crash ► recovery
//!   migrated away by hand ────────┴► all others are asked ┼─ one has it ────► adopted there
//!                                                         └─ no host has it, and it was migrated ► failed: it is
//!                                                            running on a host outside the cluster
//! ```
//!
//! An administrator can move a VM with `virsh` at any time, and restarting such a VM would run it twice. Unless the
//! owner knows why the VM exited, Belay therefore locates it first (`Phase::Locating`), and starts nothing until every
//! host that could have it has answered or is proven down. The owner is asked last, in case the VM has come back.
//!
//! If an extra copy is already known, it is adopted without asking. `by_hand.rs` handles interrupted manual migrations.

use super::managed::ManagedService;
use super::record::{ExtraCopy, PlacementAttempts};
use crate::abilities::Abilities;
use crate::life::recovery::{self, RecoveryAction};
use crate::life::{AfterStop, Event, Failure, Phase};
use crate::mutant::{self, Mutant};
use crate::reason::VmFault;
use crate::reason::WaitReason;
use crate::state::journal::Cause;
use crate::state::membership::record::NodeState;
use belay_config::model::GuestShutdown;
use belay_proto::entry::{Departure, GoneReason};
use belay_proto::history::EventName;
use belay_proto::{Code, FeatureGate, NodeId, ReplayRule};
use std::collections::BTreeSet;

impl ManagedService<'_> {
    /// The service is no longer running on its owner.
    pub(super) fn ended(&mut self, owner: NodeId, how: GoneReason) {
        self.record.guest.process_ended();
        if let Some(other) = self.record.surviving_copy() {
            return self.adopt(other);
        }
        match how {
            _ if mutant::is(Mutant::DeathIgnored) => {}
            GoneReason::Migrated if mutant::is(Mutant::LocatingIsDead) => self.end_is_certain(owner, how),
            GoneReason::Missing if mutant::is(Mutant::MissingIsDead) => self.end_is_certain(owner, how),
            GoneReason::Missing | GoneReason::Migrated | GoneReason::Interrupted | GoneReason::Halted => {
                self.locate(owner, how);
            }
            GoneReason::Died | GoneReason::GuestShutdown | GoneReason::Saved => self.end_is_certain(owner, how),
        }
    }

    /// The owner has found out why a missing service disappeared. If it exited there, no other host can have it, so
    /// there is no need to wait for their answers.
    pub(super) fn end_explained(&mut self, owner: NodeId, how: GoneReason) {
        match how {
            GoneReason::Died | GoneReason::GuestShutdown | GoneReason::Saved => self.end_is_certain(owner, how),
            // The guest turns out to be paused after a migration. The target reports only once whether the guest ran
            // there, and may already have done so, so resuming is not safe. Mark it for `found_nowhere` to destroy.
            GoneReason::Halted if self.context.has(ReplayRule::HaltedCopiesAreDestroyed) => {
                self.set_fault(Some(VmFault::MigratedByHand));
            }
            _ => {}
        }
    }

    /// The service is known to have exited on its owner, and to be running nowhere else.
    pub(super) fn end_is_certain(&mut self, owner: NodeId, how: GoneReason) {
        let policy = self.context.policy(self.name);
        // While a host shuts down, other programs may shut down or save its VMs. That is not an administrator's decision
        // to stop them, so they are recovered.
        let leaves = matches!(self.membership.node_state(owner), Some(NodeState::Leaving { .. }));
        let goes_with_host = self.context.has(FeatureGate::DefaultsAreSafe)
            && (self.host_shuts_down(owner) || self.context.is_shutting_down());
        let accepted = how == GoneReason::GuestShutdown
            && !goes_with_host
            && policy.is_some_and(|policy| policy.guest_shutdown == GuestShutdown::Stop)
            && !mutant::is(Mutant::GuestShutdownIsDeath)
            && !self.record.frozen;
        self.record.unanswered.clear();
        self.record.fault = None;
        match how {
            // The thaw must not take this for the guest's own decision.
            GoneReason::GuestShutdown if goes_with_host && self.record.frozen => {
                self.recover(owner, GoneReason::Died, how.describe());
            }
            GoneReason::Saved if !self.record.frozen && !leaves => self.accept_save(owner),
            _ if accepted => self.accept_shutdown(owner),
            _ => self.recover(owner, how, how.describe()),
        }
    }

    pub(super) fn host_shuts_down(&self, host: NodeId) -> bool {
        self.membership.get(host).is_some_and(|record| record.departure() == Some(Departure::ShutDown))
    }

    /// Disables a VM that an administrator has saved. Its host can restore the saved memory, unless the VM starts
    /// elsewhere first.
    fn accept_save(&mut self, owner: NodeId) {
        let host_name = self.host_name(owner);
        self.observe(owner, EventName::Saved, format!("was saved with virsh on {host_name}"), Cause::Root);
        self.record.attempts = PlacementAttempts::default();
        self.record.restarts.clear();
        self.transition(&Event::Saved, Cause::Before);
        self.record.host_history.saved_on = Some(owner);
        self.wait(WaitReason::Saved(owner));
    }

    /// The guest switched itself off, and its policy accepts that.
    fn accept_shutdown(&mut self, owner: NodeId) {
        let is_reworded = self.context.has(FeatureGate::DefaultsAreSafe);
        let what = if is_reworded { "was powered off by its guest" } else { "its guest powered itself off" };
        let text = format!("{what} on {}", self.host_name(owner));
        self.observe(owner, EventName::PoweredOff, text, Cause::Root);
        self.record.attempts = PlacementAttempts::default();
        self.record.restarts.clear();
        self.transition(&Event::PoweredOff, Cause::Before);
        self.wait(WaitReason::PoweredOff);
    }

    /// Applies the recovery policy to a service that has crashed on its owner.
    fn recover(&mut self, owner: NodeId, how: GoneReason, why: &str) {
        let host_name = self.host_name(owner);
        self.observe(owner, EventName::Died, format!("died on {host_name}: {why}"), Cause::Root);
        if self.record.frozen && !mutant::is(Mutant::FrozenIsRecovered) {
            self.transition(&Event::EndedFrozen { how }, Cause::Before);
            self.wait(WaitReason::DiedFrozen(owner));
            return;
        }
        let policy = self.context.policy(self.name).cloned().unwrap_or_default();
        let decision = recovery::decide(&policy, &mut self.record.restarts, self.context.time);
        // If this same entry adopted the service, its host may violate a placement rule. Do not restart it in place
        // then, but leave the choice to placement.
        let is_new_here = self.record.misplaced
            && self.record.decided == self.context.index
            && self.context.has(ReplayRule::AdoptedVmsArePlaced);
        let may_stay = !is_new_here && self.overview().may_start_in_place(self.name, self.record, owner);
        let restarts = matches!(decision, RecoveryAction::Restart(_));
        let lacks_memory = restarts
            && how == GoneReason::Died
            && self.overview().finds_memory_elsewhere(self.name, self.record, owner);
        if lacks_memory {
            self.note(EventName::AvoidsHost, format!("{host_name} has run out of memory"), Cause::Before);
        }
        let decision = if lacks_memory { RecoveryAction::Relocate } else { decision };
        self.count_crash();
        let pauses = self.needs_pause(owner);
        let in_place = matches!(decision, RecoveryAction::Restart(_)) && may_stay && !pauses;
        self.transition(&Event::Died { decision, policy: &policy, in_place }, Cause::Before);
        self.record.attempts = match decision {
            RecoveryAction::Restart(_) if !in_place => {
                PlacementAttempts { prefer: Some(owner), ..PlacementAttempts::default() }
            }
            RecoveryAction::RelocateExceeded | RecoveryAction::Relocate => {
                PlacementAttempts { avoid: Some(owner), ..PlacementAttempts::default() }
            }
            _ => PlacementAttempts::default(),
        };
        // In a two-node cluster, the service cannot move while the other host's daemon is stopped, so restart it here.
        if may_stay && self.record.phase.needs_host() && self.overview().other_half_has_left() {
            return self.start_on(owner, Cause::Before);
        }
        if pauses {
            self.begin_pause();
        }
        // Probe the owner once more before the service starts elsewhere. The crash report may be old, for example from
        // a daemon that hung, and an administrator may have restarted the VM since. Skip this if the owner's hypervisor
        // is unresponsive: the owner could not answer, and nobody could have restarted the VM there.
        if self.record.phase.needs_host() && self.membership.can_probe(owner) && !mutant::is(Mutant::LateDeathCounts) {
            self.ask_hosts(BTreeSet::from([owner]));
        }
    }

    /// Begins to locate a service that may be running on another host. Nothing is started until all hosts that could
    /// have it have answered.
    fn locate(&mut self, owner: NodeId, how: GoneReason) {
        let here = self.host_name(owner);
        let others = "the other members are asked whether they have it";
        let text = match how {
            GoneReason::Migrated => format!("left {here} by a migration that Belay did not order"),
            GoneReason::Interrupted => format!("died on {here} during a migration that Belay did not order"),
            GoneReason::Halted => format!("stands still on {here} since a migration that was not ended"),
            _ => format!("is not on {here} any more, for no known reason"),
        };
        let text = format!("{text}; {others}");
        let fault = if how.may_run_elsewhere() { VmFault::MigratedByHand } else { VmFault::Missing };
        self.observe(owner, EventName::Missing, text, Cause::Root);
        let mut hosts = self.membership.may_have_taken(owner);
        if how == GoneReason::Missing {
            hosts.retain(|id| !self.membership.seems_not_to_run(*id, self.name));
        }
        // After a migration, ask the source again too, because it may have answered long before the target. If the VM
        // has come back since, the source's report of that was ignored during the migration.
        let migrates = matches!(self.record.phase, Phase::Migrating { .. });
        if migrates && self.membership.can_probe(owner) && self.context.has(ReplayRule::MigratedCopiesAreSought) {
            hosts.insert(owner);
        }
        self.ask_hosts(hosts);
        self.transition(&Event::Left { how }, Cause::Before);
        self.set_fault(Some(fault));
        if self.record.unanswered.is_empty() {
            self.found_nowhere();
        }
    }

    /// An extra copy was migrated away from `from` while the service was missing.
    ///
    /// That was the service's only copy, and it may now be on any host. Earlier answers are therefore stale, and
    /// finding it nowhere no longer means that it crashed.
    pub(super) fn locate_migrated_copy(&mut self, from: NodeId) {
        let is_missing = matches!(self.record.phase, Phase::Locating { left: GoneReason::Missing, then: None, .. });
        if !is_missing || !self.context.has(ReplayRule::MigratedCopiesAreSought) {
            return;
        }
        let text = format!("its last copy left {} by a migration; the members are asked again", self.host_name(from));
        self.observe(from, EventName::Missing, text, Cause::Before);
        self.transition(&Event::Left { how: GoneReason::Migrated }, Cause::Before);
        let mut hosts = self.membership.may_have_taken(from);
        // The caller records the copy's disappearance as this host's answer, which completes the search if there is no
        // other host to ask.
        hosts.insert(from);
        self.ask_hosts(hosts);
    }

    /// Asks hosts whether the service is running there. It is not started until each has answered or is proven down.
    pub(in crate::state) fn ask_hosts(&mut self, hosts: BTreeSet<NodeId>) {
        self.record.unanswered = hosts;
        // Use a new epoch, so that a probe from before the service disappeared cannot be taken for the answer.
        self.record.epoch = self.record.epoch.next();
        self.record.decided = self.context.index;
    }

    /// Called when Belay is going to start an idle VM. Until now one host allowed manual starts through libvirt, and
    /// one may be in progress, so that host must be probed first.
    pub(in crate::state) fn forbid_starts_by_hand(&mut self) {
        if Abilities::of(self.name).needs_hypervisor && self.context.has(ReplayRule::StartsByHandAreForbidden) {
            self.record.host_history.by_hand_on =
                self.record.manual_start_host().or(self.record.host_history.by_hand_on);
        }
    }

    /// The owner was told to stop a service that was not running there. An administrator may have moved it with
    /// `virsh`, so the other members are asked before it counts as stopped.
    pub(super) fn nothing_to_stop(&mut self, owner: NodeId) {
        let (Phase::Stopping { then, .. } | Phase::Failed { why: Failure::NotStopped { then }, .. }) =
            self.record.phase
        else {
            return;
        };
        let mut others = self.membership.may_have_taken(owner);
        others.retain(|id| !self.membership.seems_not_to_run(*id, self.name));
        if others.is_empty() || mutant::is(Mutant::NothingToStopIsStopped) {
            return self.stopped(&Event::Stopped, Cause::Before);
        }
        self.record.suspects.remove(&owner);
        let host_name = self.host_name(owner);
        let text = format!(
            "did not run on {host_name} when it was to be stopped; the other members are asked whether they have it"
        );
        self.observe(owner, EventName::NothingToStop, text, Cause::Before);
        if let AfterStop::Start { prefer, avoid } = then {
            self.record.attempts = PlacementAttempts { prefer, avoid, ..PlacementAttempts::default() };
        } else {
            // No start follows, so the administrator's answer need not wait for lost hosts. Any copy on one of them is
            // killed when it is fenced.
            others.retain(|id| self.membership.is_present(*id));
            if others.is_empty() {
                return self.stopped(&Event::Stopped, Cause::Before);
            }
        }
        self.transition(&Event::NothingToStop, Cause::Before);
        self.ask_hosts(others);
    }

    /// A service that was to be stopped has been found on another host. Stops it there, unless it is frozen.
    pub(super) fn found_while_stopping(&mut self, from: NodeId) {
        if self.record.frozen {
            let text =
                format!("it was found running on {}; it is left alone there, since it is frozen", self.host_name(from));
            self.answer(Code::Frozen, text);
            self.adopt(from);
        } else {
            // This is now the service's own copy, which is about to be stopped.
            self.record.extra_copies.remove(&from);
            self.transition(&Event::FoundElsewhere { on: from }, Cause::Before);
        }
    }

    /// A host answered that it does not have the service, or is proven down.
    pub(in crate::state) fn not_found_on(&mut self, node: NodeId) {
        if !self.record.unanswered.remove(&node) || !self.record.unanswered.is_empty() {
            return;
        }
        match self.record.phase {
            // Ask the owner last. The VM may have been migrated back or restarted there while the others were asked.
            Phase::Locating { owner, left: GoneReason::Migrated | GoneReason::Missing, then: None }
                if node != owner
                    && self.membership.can_probe(owner)
                    && self.context.has(ReplayRule::OwnersAreAskedLast) =>
            {
                self.ask_hosts(BTreeSet::from([owner]))
            }
            _ => self.found_nowhere(),
        }
    }

    /// All hosts that might have the service answered that they do not.
    fn found_nowhere(&mut self) {
        match self.record.phase {
            Phase::Locating { then: Some(_), .. } => self.stopped(&Event::FoundNowhere, Cause::Before),
            // It was migrated but no member has it, so it must be running outside the cluster. Starting it would run it
            // twice.
            Phase::Locating { owner, left, .. } if left.may_run_elsewhere() => {
                self.transition(&Event::FoundNowhere, Cause::Before);
                let moved_away = crate::life::moved_away(&self.host_name(owner));
                // From now on, `disable` means that the administrator has stopped it on that outside host. A request
                // that was queued earlier cannot mean that, so fail the whole queue.
                if self.context.has(ReplayRule::LeavingTheClusterEndsRequests) {
                    for id in std::mem::take(&mut self.record.queue) {
                        self.answer_request(&id, Code::Failure, format!("it {moved_away}"));
                    }
                }
                self.wait(WaitReason::MovedAway(owner));
            }
            Phase::Locating { owner, left, .. } => {
                let is_halted = self.record.fault() == Some(&VmFault::MigratedByHand);
                self.end_is_certain(owner, left);
                // A start on the owner would replace the paused process, but there may be no such start.
                if is_halted && !self.record.frozen {
                    self.note_extra_copy(owner, ExtraCopy::BeingStopped, "whose guest stands still; it is destroyed");
                }
            }
            _ => {}
        }
    }

    /// When a service is unfrozen, handles a crash, shutdown or panic that happened while it was frozen.
    pub(in crate::state) fn recover_unfrozen(&mut self) {
        match self.record.phase {
            Phase::EndedFrozen { owner, how: how @ (GoneReason::GuestShutdown | GoneReason::Saved) } => {
                self.end_is_certain(owner, how);
            }
            Phase::EndedFrozen { owner, how: GoneReason::Halted } => self.resume_guest(owner),
            Phase::EndedFrozen { owner, how } => self.recover(owner, how, "it died while it was frozen"),
            Phase::Started { .. } => self.recover_panicked(),
            _ => {}
        }
    }
}
