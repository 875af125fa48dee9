//! Copies on hosts other than the owner, and what Belay does about each (invariant S1).
//!
//! A host reports a copy at any time: in an event, a list or an inventory. What the copy means depends on the phase of
//! its service, which changes. So `plan/copies.rs` looks at every known copy again after each entry.
//!
//! | the service is | what Belay does about the copy |
//! |---|---|
//! | started | asks the owner, since an administrator may have moved the service. If the owner has its own copy, the other is destroyed; if not, the other is adopted |
//! | started, but ended on its owner or gone from it | adopts it |
//! | stopped | adopts it instead of starting another. If the copy was seen earlier, its host is asked again first |
//! | to be started by an old state, and not there yet | adopts it |
//! | starting | asks the owner in place of the start, and goes on as for a started one. If the copy ends before the answer, the start goes on |
//! | stopping, migrating | leaves it alone until that has ended |
//! | disabled, failed | shows it and leaves it alone |
//! | frozen | shows it and leaves it alone. If the owner has none, the service continues with this copy |
//! | failed, because it was migrated to a host that is no member | adopts it: it is back |
//!
//! A copy on a host that was fenced and has not been restarted, and so is cut off from its storage, is destroyed at once,
//! unless the service is frozen. Its memory is older than the disk, which another host may have written since.
//!
//! If the service's kind cannot adopt a copy, Belay stops the copy and starts the service again.
//!
//! What must never happen here: Belay destroys a copy before the owner has said that it has its own.

use super::managed::ManagedService;
use super::record::{ExtraCopy, Search, ServiceRecord};
use crate::abilities::Abilities;
use crate::life::{Event, Failure, Phase};
use crate::mutant::{self, Mutant};
use crate::state::journal::Cause;
use belay_proto::entry::ServiceRequest;
use belay_proto::history::EventName;
use belay_proto::{Code, NodeId, Rule};

pub(super) const CUT_OFF: &str = "though that host is cut off from its storage; it is destroyed";
pub(super) const BESIDES_OWNER: &str = "besides its owner; the owner is asked";

impl ManagedService<'_> {
    /// A host has a copy. The service's phase decides what that means.
    pub(in crate::state) fn found_on(&mut self, from: NodeId) {
        let known = self.record.extra_copies.get(&from).copied();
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
            Phase::Seeking { then: Some(_), .. } => self.found_while_stopping(from),
            _ if self.record.phase.may_run_on(from) => self.runs_there_after_all(),
            // This host is already destroying it.
            _ if known == Some(ExtraCopy::BeingStopped) => {}
            Phase::Stopped { .. } if !self.record.frozen => {
                if Abilities::of(self.name).adoptable {
                    self.answer_unless_wanted_on(from);
                }
                self.adopt(from);
            }
            Phase::Seeking { .. } | Phase::EndedFrozen { .. } => self.adopt(from),
            Phase::Started { .. } if known.is_some() => {}
            Phase::Started { .. } if mutant::is(Mutant::CopyDestroyedUnasked) => {
                self.note_extra_copy(from, ExtraCopy::BeingStopped, "besides its owner");
            }
            Phase::Started { .. } => self.note_extra_copy(from, ExtraCopy::AskingOwner, BESIDES_OWNER),
            // An old state ordered this start, which waits for this host's answer.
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
            Phase::Disabled | Phase::Stopped { .. } => {
                self.record.unanswered.remove(&from);
                self.note_extra_copy(from, ExtraCopy::Tolerated, "though it should not; it is left alone");
            }
            Phase::Starting { .. } | Phase::Stopping { .. } | Phase::Migrating { .. } | Phase::Failed { .. } => {
                self.note_extra_copy(from, ExtraCopy::Tolerated, "while its owner is busy with it");
            }
        }
    }

    /// Whether a start that has not begun gives way to a copy.
    fn start_yields(&self) -> bool {
        Abilities::of(self.name).adoptable
            && self.context.has(Rule::StartsYieldToCopies)
            && !mutant::is(Mutant::StartsIgnoreCopies)
            && !mutant::is(Mutant::LateDeathCounts)
    }

    /// The host that was to start the service has answered whether it did.
    pub(super) fn starter_looked(&mut self, owner: NodeId, running: bool) {
        let Some(other) = self.record.copy_in_question() else { return };
        if running {
            return self.started(owner);
        }
        self.answer_unless_wanted_on(other);
        self.adopt(other);
    }

    /// Whether a host has listed the service since it came into the view, or has listed nothing yet.
    fn may_have_started_it(&self, node: NodeId) -> bool {
        let asks = self.context.has(Rule::HeldStartsAskTheirOwner) && self.start_yields();
        self.membership
            .get(node)
            .is_some_and(|node| if node.has_reported() { node.running.contains(self.name) } else { asks })
    }

    /// The owner runs the service although Belay believed it gone: an administrator or libvirt started it again.
    fn runs_there_after_all(&mut self) {
        if self.happens(&Event::RunsOnOwner, Cause::Before) {
            self.record.unanswered.clear();
            self.record.waiting = None;
            self.record.trouble = None;
        }
    }

    pub(in crate::state) fn note_extra_copy(&mut self, from: NodeId, copy: ExtraCopy, words: &str) {
        if self.record.extra_copies.insert(from, copy) == Some(copy) {
            return;
        }
        self.record.decided = self.context.index;
        if copy == ExtraCopy::AskingOwner {
            // Each question gets a new epoch. Otherwise the answer to an earlier question could pass for the answer to
            // this one, and the owner's driver could take this question for one that it has answered.
            self.record.epoch = self.record.epoch.next();
        }
        let text = format!("a copy runs on {} {words}", self.place(from));
        self.observe(from, EventName::CopyFound, text, Cause::Before);
    }

    /// The owner answered whether it has its own copy.
    pub(super) fn owner_looked(&mut self, owner: NodeId, running: bool) {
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
        let text = format!("runs on {}; the second copy on {} {words}", self.place(owner), self.place(other));
        self.observe(other, EventName::RunsTwice, text, Cause::Before);
    }

    /// The owner runs the VM, and so does each host with an extra copy. The damage to its disks outlasts that copy.
    pub(super) fn note_two_copies(&mut self, owner: NodeId) {
        let writers =
            Vec::from_iter(self.record.extra_copies.keys().copied().filter(|host| !self.membership.is_cut_off(*host)));
        if !writers.is_empty() && !self.name.is_tree() && self.context.has(Rule::FalseProofsAreRemembered) {
            self.record.ran_twice_on.extend(writers.into_iter().chain([owner]));
        }
    }

    /// An administrator has checked the file systems of a VM that ran twice. Returns the answer.
    pub(in crate::state) fn clear_alarm(&mut self, by: &str) -> (Code, String) {
        if self.record.ran_twice_on.is_empty() {
            return (Code::Success, "it had no alarm to clear".to_owned());
        }
        if let Some(host) = self.record.extra_copies.keys().next() {
            return (Code::Again, format!("a second copy is still running on {}", self.place(*host)));
        }
        self.record.ran_twice_on.clear();
        self.note(EventName::Requested, format!("{by} cleared the alarm about its second copy"), Cause::Before);
        (Code::Success, String::new())
    }

    /// A host reports that its extra copy is gone.
    pub(super) fn extra_copy_gone(&mut self, from: NodeId) {
        if self.record.extra_copies.remove(&from).is_some() {
            self.record.suspects.remove(&from);
            let text = format!("the copy on {} is gone", self.place(from));
            self.note(EventName::CopyGone, text, Cause::Before);
            self.not_found_on(from);
        }
    }

    /// The service runs on this host, and the host becomes its owner even if placement rules forbid it. An administrator
    /// can migrate it; starting another copy would be worse. If its kind cannot adopt a copy, the host stops it, and the
    /// service starts again.
    pub(super) fn adopt(&mut self, on: NodeId) {
        self.record.extra_copies.remove(&on);
        self.record.suspects.remove(&on);
        if !Abilities::of(self.name).adoptable && !self.record.frozen {
            self.happens(&Event::FoundElsewhere { on }, Cause::Root);
            return;
        }
        let policy = self.context.policy(self.name);
        let allowed = policy.is_none_or(|policy| self.context.allows(policy, on));
        self.record.search = Search::default();
        // An administrator moved it, so it does not return to the host that it once left for maintenance.
        self.record.home = None;
        self.record.misplaced = true;
        self.happens(&Event::Adopted { on, allowed }, Cause::Root);
        self.answer_success();
    }

    /// The service was found running while a request was to restart or relocate it. Belay keeps the running guest
    /// instead of booting it again, so the request ends. It succeeds only if the guest runs where the request wanted
    /// it.
    fn answer_unless_wanted_on(&mut self, found: NodeId) {
        let request = self.record.request.as_ref().and_then(|id| self.requests.about_service(id));
        let met = match request {
            Some(ServiceRequest::Restart { .. }) => false,
            Some(ServiceRequest::Relocate { target: Some(target), .. }) => *target == found,
            Some(ServiceRequest::Relocate { target: None, .. }) => self.record.search.avoid != Some(found),
            _ => true,
        };
        if !met {
            let place = self.place(found);
            let text = format!(
                "it was found running on {place} and keeps running there; repeat the request if you still want this"
            );
            self.answer(Code::Failure, text);
        }
    }
}

impl ServiceRecord {
    /// The copy about which the owner is asked.
    fn copy_in_question(&self) -> Option<NodeId> {
        self.extra_copies.iter().find(|(_, copy)| **copy == ExtraCopy::AskingOwner).map(|(id, _)| *id)
    }

    pub(crate) fn tolerated_copies(&self) -> Vec<NodeId> {
        self.extra_copies.iter().filter(|(_, copy)| **copy == ExtraCopy::Tolerated).map(|(id, _)| *id).collect()
    }

    /// The copy that the service continues with if its owner has none.
    pub(super) fn surviving_copy(&self) -> Option<NodeId> {
        self.copy_in_question().or_else(|| if self.frozen { self.tolerated_copies().first().copied() } else { None })
    }

    pub(super) fn change_copies(&mut self, from: ExtraCopy, to: ExtraCopy) {
        self.extra_copies.values_mut().filter(|copy| **copy == from).for_each(|copy| *copy = to);
    }
}
