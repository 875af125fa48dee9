//! What Belay does when a service's copy ends: it died, its guest switched itself off, or an administrator moved it.
//!
//! ```text
//!   died ─────────────────────────────────────────────────────────► recovery
//!   guest switched itself off ── guest_shutdown="recover" ────────► recovery
//!                             └─ guest_shutdown="stop" ───────────► disabled, until an administrator enables it
//!   saved by an administrator ────────────────────────────────────► the same
//!   missing, for no known reason ─┐                       ┌─ no host has it, or its owner says that it died ► recovery
//!   migrated away by hand ────────┴► all others are asked ┼─ one has it ────► adopted there
//!                                                         └─ no host has it, and it was migrated ► failed: it runs on a
//!                                                            host that is no member
//! ```
//!
//! If a second copy is known already, no host is asked: the service continues with that copy. `by_hand.rs` has what follows
//! when a migration by hand was interrupted.
//!
//! What must never happen here: Belay starts a service that an administrator may have moved.

use super::managed::ManagedService;
use super::record::{ExtraCopy, Search};
use super::stored_waits::StartWait;
use super::trouble::Trouble;
use crate::abilities::Abilities;
use crate::life::recovery::{self, Decision};
use crate::life::{AfterStop, Event, Failure, Phase};
use crate::mutant::{self, Mutant};
use crate::state::journal::Cause;
use crate::state::membership::record::Standing;
use belay_config::model::GuestShutdown;
use belay_proto::entry::GoneReason;
use belay_proto::history::EventName;
use belay_proto::{Code, NodeId, Rule};
use std::collections::BTreeSet;

impl ManagedService<'_> {
    /// The service left its owner.
    pub(super) fn ended(&mut self, owner: NodeId, how: GoneReason) {
        self.record.guest.process_ended();
        if let Some(other) = self.record.surviving_copy() {
            return self.adopt(other);
        }
        match how {
            _ if mutant::is(Mutant::DeathIgnored) => {}
            GoneReason::Migrated if mutant::is(Mutant::SoughtIsDead) => self.end_is_certain(owner, how),
            GoneReason::Missing if mutant::is(Mutant::MissingIsDead) => self.end_is_certain(owner, how),
            GoneReason::Missing | GoneReason::Migrated | GoneReason::Interrupted | GoneReason::Halted => {
                self.seek(owner, how);
            }
            GoneReason::Died | GoneReason::GuestShutdown | GoneReason::Saved => self.end_is_certain(owner, how),
        }
    }

    /// The service was missing on its owner, and the owner now knows why. If it died there, no other host has it, so Belay
    /// does not wait for their answers.
    pub(super) fn end_explained(&mut self, owner: NodeId, how: GoneReason) {
        match how {
            GoneReason::Died | GoneReason::GuestShutdown | GoneReason::Saved => self.end_is_certain(owner, how),
            // Its target may have answered already, and says only once whether the guest has run there. So it cannot go on.
            GoneReason::Halted if self.context.has(Rule::HaltedCopiesAreDestroyed) => {
                self.record.trouble = Some(Trouble::MigratedByHand);
            }
            _ => {}
        }
    }

    pub(super) fn end_is_certain(&mut self, owner: NodeId, how: GoneReason) {
        let policy = self.context.policy(self.name);
        let accepted = how == GoneReason::GuestShutdown
            && policy.is_some_and(|policy| policy.guest_shutdown == GuestShutdown::Stop)
            && !mutant::is(Mutant::GuestShutdownIsDeath)
            && !self.record.frozen;
        self.record.unanswered.clear();
        self.record.trouble = None;
        // A host that shuts down may save its VMs too, and these must run on.
        let leaves = matches!(self.membership.standing(owner), Some(Standing::Leaving { .. }));
        match how {
            GoneReason::Saved if !self.record.frozen && !leaves => self.accept_save(owner),
            _ if accepted => self.accept_shutdown(owner),
            _ => self.recover(owner, how, how.words()),
        }
    }

    /// An administrator saved it, and wants it to stay off. Its host can load its memory again, until it starts elsewhere.
    fn accept_save(&mut self, owner: NodeId) {
        let place = self.place(owner);
        self.observe(owner, EventName::Saved, format!("was saved with virsh on {place}"), Cause::Root);
        self.record.search = Search::default();
        self.record.restarts.clear();
        self.happens(&Event::Saved, Cause::Before);
        self.record.saved_on = Some(owner);
        self.record.waiting = Some(StartWait::Saved(place));
    }

    /// The guest switched itself off, and its policy accepts that.
    fn accept_shutdown(&mut self, owner: NodeId) {
        let text = format!("its guest powered itself off on {}", self.place(owner));
        self.observe(owner, EventName::PoweredOff, text, Cause::Root);
        self.record.search = Search::default();
        self.record.restarts.clear();
        self.happens(&Event::PoweredOff, Cause::Before);
        self.record.waiting = Some(StartWait::PoweredOff);
    }

    /// The service died on its owner.
    fn recover(&mut self, owner: NodeId, how: GoneReason, why: &str) {
        let place = self.place(owner);
        self.observe(owner, EventName::Died, format!("died on {place}: {why}"), Cause::Root);
        if self.record.frozen && !mutant::is(Mutant::FrozenIsRecovered) {
            self.happens(&Event::EndedFrozen { how }, Cause::Before);
            self.record.waiting = Some(StartWait::DiedFrozen(place));
            return;
        }
        let policy = self.context.policy(self.name).cloned().unwrap_or_default();
        let decision = recovery::decide(&policy, &mut self.record.restarts, self.context.time);
        // This entry has adopted it, perhaps against a rule. Placement knows the rules.
        let is_new_here = self.record.misplaced
            && self.record.decided == self.context.index
            && self.context.has(Rule::AdoptedVmsArePlaced);
        let may_stay = !is_new_here && self.overview().may_start_in_place(self.name, self.record, owner);
        let restarts = matches!(decision, Decision::Restart(_));
        let lacks_memory = restarts
            && how == GoneReason::Died
            && self.overview().finds_memory_elsewhere(self.name, self.record, owner);
        if lacks_memory {
            self.note(EventName::AvoidsHost, format!("{place} has run out of memory"), Cause::Before);
        }
        let decision = if lacks_memory { Decision::Relocate } else { decision };
        self.count_crash();
        let pauses = self.needs_pause(owner);
        let in_place = matches!(decision, Decision::Restart(_)) && may_stay && !pauses;
        let has_singular = self.context.has(Rule::RecoveriesAreExplained);
        self.happens(&Event::Died { decision, policy: &policy, in_place, has_singular }, Cause::Before);
        self.record.search = match decision {
            Decision::Restart(_) if !in_place => Search { prefer: Some(owner), ..Search::default() },
            Decision::RelocateExceeded | Decision::Relocate => Search { avoid: Some(owner), ..Search::default() },
            _ => Search::default(),
        };
        if may_stay && self.record.phase.needs_host() && self.overview().other_half_has_left() {
            return self.start_on(owner, Cause::Before);
        }
        if pauses {
            self.begin_pause();
        }
        // Before it starts on another host, its owner looks again. The report may be old: a daemon that hung reports
        // late, and an administrator may have started the VM again meanwhile.
        // Without its hypervisor, the owner cannot look, and nobody can have started it again there.
        if self.record.phase.needs_host() && self.membership.can_look(owner) && !mutant::is(Mutant::LateDeathCounts) {
            self.ask_hosts(BTreeSet::from([owner]));
        }
    }

    /// The service may run on another host. Belay asks all hosts that could have it, and starts nothing until they
    /// have answered.
    fn seek(&mut self, owner: NodeId, how: GoneReason) {
        let here = self.place(owner);
        let others = "the other members are asked whether they have it";
        let text = match how {
            GoneReason::Migrated => format!("left {here} by a migration that Belay did not order"),
            GoneReason::Interrupted => format!("died on {here} during a migration that Belay did not order"),
            GoneReason::Halted => format!("stands still on {here} since a migration that was not ended"),
            _ => format!("is not on {here} any more, for no known reason"),
        };
        let text = format!("{text}; {others}");
        let trouble = if how.may_run_elsewhere() { Trouble::MigratedByHand } else { Trouble::Missing };
        self.observe(owner, EventName::Missing, text, Cause::Root);
        let mut hosts = self.membership.may_have_taken(owner);
        if how == GoneReason::Missing {
            hosts.retain(|id| !self.membership.seems_not_to_run(*id, self.name));
        }
        // The source of a migration may have answered long before the target. If the service has come back since, the source
        // has reported that already, and the report had no effect during the migration.
        let migrates = matches!(self.record.phase, Phase::Migrating { .. });
        if migrates && self.membership.can_look(owner) && self.context.has(Rule::MigratedCopiesAreSought) {
            hosts.insert(owner);
        }
        self.ask_hosts(hosts);
        self.happens(&Event::Left { how }, Cause::Before);
        self.record.trouble = Some(trouble);
        if self.record.unanswered.is_empty() {
            self.found_nowhere();
        }
    }

    /// An extra copy left its host by a migration. If the service is missing, that copy was its last one, and may run on any
    /// host now. So earlier answers do not count, and a search without result does not mean that the service died.
    pub(super) fn seek_migrated_copy(&mut self, from: NodeId) {
        let is_missing = matches!(self.record.phase, Phase::Seeking { left: GoneReason::Missing, then: None, .. });
        if !is_missing || !self.context.has(Rule::MigratedCopiesAreSought) {
            return;
        }
        let text = format!("its last copy left {} by a migration; the members are asked again", self.place(from));
        self.observe(from, EventName::Missing, text, Cause::Before);
        self.happens(&Event::Left { how: GoneReason::Migrated }, Cause::Before);
        let mut hosts = self.membership.may_have_taken(from);
        // The end of the copy is this host's answer, and ends the search if no other host is asked.
        hosts.insert(from);
        self.ask_hosts(hosts);
    }

    /// Asks hosts whether the service runs there. Belay starts it on no host until each has answered or is proven down.
    pub(in crate::state) fn ask_hosts(&mut self, hosts: BTreeSet<NodeId>) {
        self.record.unanswered = hosts;
        // The question gets a new epoch, so that only a look that began after the copy left can answer it.
        self.record.epoch = self.record.epoch.next();
        self.record.decided = self.context.index;
    }

    /// Belay is to start a service that rested. Until now libvirt could start it without Belay on one host, and may be doing so
    /// at this moment.
    pub(in crate::state) fn forbid_starts_by_hand(&mut self) {
        if Abilities::of(self.name).needs_hypervisor && self.context.has(Rule::StartsByHandAreForbidden) {
            self.record.by_hand_on = self.record.only_place().or(self.record.by_hand_on);
        }
    }

    /// The owner was to stop a service that did not run there. An administrator may have moved it with `virsh`, so the
    /// other members are asked first.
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
        let place = self.place(owner);
        let text = format!(
            "did not run on {place} when it was to be stopped; the other members are asked whether they have it"
        );
        self.observe(owner, EventName::NothingToStop, text, Cause::Before);
        if let AfterStop::Start { prefer, avoid } = then {
            self.record.search = Search { prefer, avoid, ..Search::default() };
        } else {
            // A copy on a lost host ends when that host is fenced. The administrator's answer does not wait for that.
            others.retain(|id| self.membership.is_present(*id));
            if others.is_empty() {
                return self.stopped(&Event::Stopped, Cause::Before);
            }
        }
        self.happens(&Event::NothingToStop, Cause::Before);
        self.ask_hosts(others);
    }

    /// A service that was to be stopped runs on another host than its owner. Belay stops it there.
    pub(super) fn found_while_stopping(&mut self, from: NodeId) {
        if self.record.frozen {
            let text =
                format!("it was found running on {}; it is left alone there, since it is frozen", self.place(from));
            self.answer(Code::Frozen, text);
            self.adopt(from);
        } else {
            // It is not an extra copy any more, but the one that is stopped.
            self.record.extra_copies.remove(&from);
            self.happens(&Event::FoundElsewhere { on: from }, Cause::Before);
        }
    }

    /// A host answered that it does not have the service, or is proven down.
    pub(in crate::state) fn not_found_on(&mut self, node: NodeId) {
        if !self.record.unanswered.remove(&node) || !self.record.unanswered.is_empty() {
            return;
        }
        match self.record.phase {
            // It may have come back, or an administrator may have started it again, while the others were asked.
            Phase::Seeking { owner, left: GoneReason::Migrated | GoneReason::Missing, then: None }
                if node != owner && self.membership.can_look(owner) && self.context.has(Rule::OwnersAreAskedLast) =>
            {
                self.ask_hosts(BTreeSet::from([owner]))
            }
            _ => self.found_nowhere(),
        }
    }

    /// All hosts that might have the service answered that they do not.
    fn found_nowhere(&mut self) {
        match self.record.phase {
            Phase::Seeking { then: Some(_), .. } => self.stopped(&Event::FoundNowhere, Cause::Before),
            // It was migrated, so it runs on a host that is no member. A start would run it twice.
            Phase::Seeking { owner, left, .. } if left.may_run_elsewhere() => {
                self.happens(&Event::FoundNowhere, Cause::Before);
                let moved_away = StartWait::MovedAway(self.place(owner));
                // From now on a disable says that it was stopped out there. One that has waited cannot mean that.
                if self.context.has(Rule::LeavingTheClusterEndsRequests) {
                    for id in std::mem::take(&mut self.record.queue) {
                        self.answer_request(&id, Code::Failure, format!("it {moved_away}"));
                    }
                }
                self.record.waiting = Some(moved_away);
            }
            Phase::Seeking { owner, left, .. } => {
                let is_halted = self.record.trouble == Some(Trouble::MigratedByHand);
                self.end_is_certain(owner, left);
                // A start there ends the process too, but none may follow.
                if is_halted && !self.record.frozen {
                    self.note_extra_copy(owner, ExtraCopy::BeingStopped, "whose guest stands still; it is destroyed");
                }
            }
            _ => {}
        }
    }

    /// A service that ended while it was frozen is managed again.
    pub(in crate::state) fn recover_unfrozen(&mut self) {
        match self.record.phase {
            Phase::EndedFrozen { owner, how: how @ (GoneReason::GuestShutdown | GoneReason::Saved) } => {
                self.end_is_certain(owner, how);
            }
            Phase::EndedFrozen { owner, how: GoneReason::Halted } => self.goes_on(owner),
            Phase::EndedFrozen { owner, how } => self.recover(owner, how, "it died while it was frozen"),
            Phase::Started { .. } => self.recover_panicked(),
            _ => {}
        }
    }
}
