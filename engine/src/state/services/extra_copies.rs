//! Handles extra copies: instances of a service on hosts other than its owner (invariant S1).
//!
//! A host can report a copy at any time, in an event, a list or an inventory. It may be a true duplicate, or the only
//! instance, which an administrator has moved. What to do depends on the service's phase. Since that changes,
//! `plan/copies.rs` reconsiders every known copy after each entry.
//!
//! | the service is | what Belay does with the copy |
//! |---|---|
//! | started | Probes the owner. Destroys the copy if the owner has its own, and otherwise adopts it. |
//! | started, but has exited on its owner or left it | Adopts it. |
//! | stopped | Adopts it instead of starting another. If it was seen earlier, its host is probed again first. |
//! | starting, on hold after a two-node split | Adopts it, unless the owner may have started its own. |
//! | starting | Probes the owner instead, as for a started service. The start continues if the copy exits first. |
//! | stopping or migrating | Leaves it alone until that has finished. |
//! | disabled by a save or a shutdown in libvirt | Adopts it if it was started in libvirt on the same host. |
//! | disabled or failed | Reports it and leaves it alone. |
//! | frozen | Reports it and leaves it alone. Adopts it if the owner has none. |
//! | failed, after a migration out of the cluster | Adopts it, since the service has come back. |
//!
//! If the kind of service does not support adoption, Belay stops the copy and starts the service again.
//!
//! A copy must not be destroyed before the owner has confirmed that it has its own, because it might be the only one.
//! The exception is a copy on a host that was cut off from its storage by fencing and has not rebooted. Its memory is
//! older than the disk, which another host may have written since, so it is destroyed at once unless the service is
//! frozen.

use super::managed::ManagedService;
use super::record::{ExtraCopy, PlacementAttempts, ServiceRecord};
use crate::abilities::Abilities;
use crate::life::{Event, Failure, Phase};
use crate::mutant::{self, Mutant};
use crate::reason::RoutineEvent;
use crate::state::journal::{Cause, node_event};
use belay_proto::entry::ServiceRequest;
use belay_proto::history::{EventName, Severity};
use belay_proto::{Code, NodeId, ReplayRule};

pub(super) const CUT_OFF: &str = "though that host is cut off from its storage; it is destroyed";
pub(super) const BESIDES_OWNER: &str = "besides its owner; the owner is asked";

impl ManagedService<'_> {
    /// A host reports that the service is running there. See the table in the module's description.
    pub(in crate::state) fn found_on(&mut self, from: NodeId) {
        let known = self.record.extra_copies.get(&from).copied();
        // If the copy is still halted, its host says so again.
        self.record.halted_copy.take_if(|host| *host == from);
        if self.membership.is_cut_off(from) && !self.record.phase.may_run_on(from) && !self.record.frozen {
            if known != Some(ExtraCopy::BeingStopped) {
                self.note_extra_copy(from, ExtraCopy::BeingStopped, CUT_OFF);
            }
            return self.not_found_on(from);
        }
        match self.record.phase {
            Phase::Failed { why: Failure::MovedAway, .. } => self.adopt(from),
            Phase::Started { owner } if owner != from && mutant::is(Mutant::ExtraCopiesIgnored) => {}
            // The owner does not have the service, so this is the copy that was to be stopped.
            Phase::Locating { then: Some(_), .. } => self.found_while_stopping(from),
            _ if self.record.phase.may_run_on(from) => self.runs_there_after_all(),
            // This host is already destroying it.
            _ if known == Some(ExtraCopy::BeingStopped) => {}
            Phase::Stopped { .. } if !self.record.frozen => {
                if Abilities::of(self.name).adoptable {
                    self.answer_unless_wanted_on(from);
                }
                self.adopt(from);
            }
            Phase::Locating { .. } | Phase::EndedFrozen { .. } => self.adopt(from),
            Phase::Started { .. } if known.is_some() => {}
            Phase::Started { .. } if mutant::is(Mutant::CopyDestroyedUnasked) => {
                self.note_extra_copy(from, ExtraCopy::BeingStopped, "besides its owner");
            }
            Phase::Started { .. } => self.note_extra_copy(from, ExtraCopy::AskingOwner, BESIDES_OWNER),
            // The start is on hold until this host answers (`hold_start`), and it turns out to have the service.
            Phase::Starting { owner } if self.record.suspects.remove(&from) && !self.may_have_started_it(owner) => {
                self.adopt(from);
            }
            Phase::Starting { .. } if !self.record.frozen && self.start_yields() => {
                self.note_extra_copy(
                    from,
                    ExtraCopy::AskingOwner,
                    "although it is to start elsewhere; that host is asked",
                );
            }
            Phase::Disabled
                if self.record.enabled_by_start_on() == Some(from)
                    && self.context.has(ReplayRule::StartsInLibvirtEnable) =>
            {
                self.transition(&Event::Enabled, Cause::Root);
                self.adopt(from);
            }
            Phase::Disabled | Phase::Stopped { .. } => {
                self.record.unanswered.remove(&from);
                self.note_unprotected(from);
            }
            Phase::Starting { .. } | Phase::Stopping { .. } | Phase::Migrating { .. } | Phase::Failed { .. } => {
                self.note_extra_copy(from, ExtraCopy::Tolerated, "while its owner is busy with it");
            }
        }
    }

    /// Like [`Self::found_on`], for a copy that is known not to be halted.
    pub(super) fn found_running_on(&mut self, from: NodeId) {
        let was_halted = self.record.halted_copy == Some(from);
        let was_judged = self.record.extra_copies.get(&from).is_some_and(|copy| *copy != ExtraCopy::AskingOwner);
        self.found_on(from);
        // Somebody has resumed it after the owner had confirmed its own copy.
        if let (true, Phase::Started { owner }) = (was_halted && was_judged, &self.record.phase) {
            self.note_two_copies(*owner);
        }
    }

    /// Like [`Self::found_on`], for a copy that a migration has left paused.
    pub(super) fn found_halted_on(&mut self, from: NodeId) {
        self.found_on(from);
        if self.record.extra_copies.contains_key(&from) {
            self.record.halted_copy = Some(from);
        }
    }

    /// Whether a pending start is suspended when a copy is found elsewhere.
    fn start_yields(&self) -> bool {
        Abilities::of(self.name).adoptable
            && self.context.has(ReplayRule::StartsYieldToCopies)
            && !mutant::is(Mutant::StartsIgnoreCopies)
            && !mutant::is(Mutant::LateDeathCounts)
    }

    /// The host that was to start the service has answered whether it did. If not, the extra copy is adopted.
    pub(super) fn starter_probed(&mut self, owner: NodeId, running: bool) {
        let Some(other) = self.record.copy_in_question() else { return };
        if running {
            return self.started(owner);
        }
        self.answer_unless_wanted_on(other);
        self.adopt(other);
    }

    /// Whether a host may have started the service: it is in the host's inventory, or the host has sent none yet.
    fn may_have_started_it(&self, node: NodeId) -> bool {
        let asks = self.context.has(ReplayRule::HeldStartsAskTheirOwner) && self.start_yields();
        self.membership
            .get(node)
            .is_some_and(|node| if node.has_reported() { node.running.contains(self.name) } else { asks })
    }

    /// The service is running on its owner although Belay thought it gone, because an administrator or libvirt has
    /// restarted it.
    fn runs_there_after_all(&mut self) {
        if self.return_to_owner() {
            self.record.unanswered.clear();
            self.record.waiting = None;
            self.record.fault = None;
        }
    }

    /// Makes a missing or dead service count as started on its owner again. Returns whether it was missing or dead.
    pub(super) fn return_to_owner(&mut self) -> bool {
        let has_returned = self.transition(&Event::RunsOnOwner, Cause::Before);
        if has_returned && self.context.has(ReplayRule::HeldStartsAskTheirOwner) {
            // The owner may have answered a probe in this epoch already, and answers only once. `plan/copies.rs` asks
            // again in a new epoch. Otherwise the extra copy would wait for that answer forever.
            self.record.change_copies(ExtraCopy::AskingOwner, ExtraCopy::Tolerated);
        }
        has_returned
    }

    pub(in crate::state) fn note_extra_copy(&mut self, from: NodeId, copy: ExtraCopy, words: &str) {
        if self.record_extra_copy(from, copy) {
            let text = format!("a copy runs on {} {words}", self.host_name(from));
            self.observe(from, EventName::CopyFound, text, Cause::Before);
        }
    }

    /// The service runs on `from`, although it has no owner and is not to be started.
    fn note_unprotected(&mut self, from: NodeId) {
        if !self.record_extra_copy(from, ExtraCopy::Tolerated) {
            return;
        }
        let text = RoutineEvent::RunsUnprotected { host: self.host_name(from) };
        let mut found = node_event(EventName::CopyFound, from, text);
        // This is what adding a running VM with `autostart="0"` leads to, and nothing suggests a second copy.
        let is_only_copy = self.record.last_owner.is_none() && self.record.extra_copies.len() == 1;
        if is_only_copy {
            found.severity = Severity::Warning;
        }
        self.context.journal.note_service(self.name, &mut self.record.cause_chain, found, Cause::Before);
    }

    /// Returns whether that is news.
    fn record_extra_copy(&mut self, from: NodeId, copy: ExtraCopy) -> bool {
        if self.record.extra_copies.insert(from, copy) == Some(copy) {
            return false;
        }
        self.record.decided = self.context.index;
        if copy == ExtraCopy::AskingOwner {
            // Each probe gets a new epoch. Otherwise a stale answer could be taken for the answer to this one, or the
            // owner's driver could skip this probe as one that it has already answered.
            self.record.epoch = self.record.epoch.next();
        }
        true
    }

    /// The owner answered whether it has its own copy.
    pub(super) fn owner_probed(&mut self, owner: NodeId, running: bool) {
        let Some(other) = self.record.copy_in_question() else { return };
        if !running || mutant::is(Mutant::OwnersCopyDestroyed) {
            return self.adopt(other);
        }
        let (fate, words) = if self.record.frozen {
            (ExtraCopy::Tolerated, "is left alone, since it is frozen")
        } else {
            (ExtraCopy::BeingStopped, "is being destroyed")
        };
        self.record.change_copies(ExtraCopy::AskingOwner, fate);
        self.note_two_copies(owner);
        self.record.decided = self.context.index;
        let (name, copy) = match self.record.halted_copy == Some(other) {
            true => (EventName::CopyFound, "the paused process that a migration has left"),
            false => (EventName::RunsTwice, "the second copy"),
        };
        let text = format!("runs on {}; {copy} on {} {words}", self.host_name(owner), self.host_name(other));
        self.observe(other, name, text, Cause::Before);
    }

    /// Raises the alarm that a VM has run twice. It outlasts the extra copy, because the damage to the disks does too.
    /// A copy does not count if it cannot write, because its host is cut off from the storage or its guest is halted.
    pub(super) fn note_two_copies(&mut self, owner: NodeId) {
        let can_write = |host: &NodeId| !self.membership.is_cut_off(*host) && self.record.halted_copy != Some(*host);
        let writers = Vec::from_iter(self.record.extra_copies.keys().copied().filter(can_write));
        if !writers.is_empty()
            && !self.name.is_resource_group()
            && self.context.has(ReplayRule::FalseProofsAreRemembered)
        {
            self.record.ran_twice_on.extend(writers.into_iter().chain([owner]));
        }
    }

    /// An administrator has checked the file systems of a VM that ran twice, or has repaired what made its starts fail.
    /// Returns the answer.
    pub(in crate::state) fn clear_alarm(&mut self, by: &str) -> (Code, String) {
        let had_failed = self.membership.forget_failed_starts(self.name, |_| true);
        if had_failed {
            self.note(EventName::Requested, format!("{by} cleared its failed starts"), Cause::Before);
        }
        if self.record.ran_twice_on.is_empty() {
            return (Code::Success, if had_failed { "" } else { "it had no alarm to clear" }.to_owned());
        }
        if let Some(host) = self.record.extra_copies.keys().next() {
            return (Code::Again, format!("a second copy is still running on {}", self.host_name(*host)));
        }
        self.record.ran_twice_on.clear();
        self.note(EventName::Requested, format!("{by} cleared the alarm about its second copy"), Cause::Before);
        (Code::Success, String::new())
    }

    /// A host reports that its extra copy is gone.
    pub(super) fn extra_copy_gone(&mut self, from: NodeId) {
        if self.record.extra_copies.remove(&from).is_some() {
            self.record.suspects.remove(&from);
            let text = format!("the copy on {} is gone", self.host_name(from));
            self.note(EventName::CopyGone, text, Cause::Before);
            self.not_found_on(from);
        }
    }

    /// Makes the host on which the service was found its owner.
    ///
    /// This happens even if placement rules forbid that host, because the service can be migrated later and starting a
    /// second copy would be worse. If the kind of service does not support adoption, it is stopped there and started
    /// again.
    pub(super) fn adopt(&mut self, on: NodeId) {
        self.record.extra_copies.remove(&on);
        self.record.suspects.remove(&on);
        if !Abilities::of(self.name).adoptable && !self.record.frozen {
            self.transition(&Event::FoundElsewhere { on }, Cause::Root);
            return;
        }
        let policy = self.context.policy(self.name);
        let allowed = policy.is_none_or(|policy| self.context.allows(policy, on));
        self.record.attempts = PlacementAttempts::default();
        // An administrator has moved it, so cancel any pending migration back to its home.
        self.record.home = None;
        self.record.misplaced = true;
        self.transition(&Event::Adopted { on, allowed }, Cause::Root);
        self.answer_success();
    }

    /// Fails a pending restart or relocation if adopting the copy on `found` does not satisfy it. Belay keeps the
    /// running guest rather than booting it again, so the request will not be carried out.
    fn answer_unless_wanted_on(&mut self, found: NodeId) {
        let request = self.record.request.as_ref().and_then(|id| self.requests.about_service(id));
        let met = match request {
            Some(ServiceRequest::Restart { .. }) => false,
            Some(ServiceRequest::Relocate { target: Some(target), .. }) => *target == found,
            Some(ServiceRequest::Relocate { target: None, .. }) => self.record.attempts.avoid != Some(found),
            _ => true,
        };
        if !met {
            let host_name = self.host_name(found);
            let text = format!(
                "it was found running on {host_name} and keeps running there; repeat the request if you still want this"
            );
            self.answer(Code::Failure, text);
        }
    }
}

impl ServiceRecord {
    /// The host of the extra copy for which the owner is being probed.
    fn copy_in_question(&self) -> Option<NodeId> {
        self.extra_copies.iter().find(|(_, copy)| **copy == ExtraCopy::AskingOwner).map(|(id, _)| *id)
    }

    pub(crate) fn tolerated_copies(&self) -> Vec<NodeId> {
        self.extra_copies.iter().filter(|(_, copy)| **copy == ExtraCopy::Tolerated).map(|(id, _)| *id).collect()
    }

    /// The host of the extra copy to adopt if the owner has none.
    pub(super) fn surviving_copy(&self) -> Option<NodeId> {
        self.copy_in_question().or_else(|| if self.frozen { self.tolerated_copies().first().copied() } else { None })
    }

    pub(super) fn change_copies(&mut self, from: ExtraCopy, to: ExtraCopy) {
        self.extra_copies.values_mut().filter(|copy| **copy == from).for_each(|copy| *copy = to);
    }
}
