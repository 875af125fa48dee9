//! A migration as one transaction (invariant S10). The source moves the VM, then both ends are asked, and only their
//! answers end the migration. The exit code is a hint.
//!
//! The source answers first. libvirt continues a migration whose daemon died: the VM may reach the target after the
//! target was asked. If it has left the source by then, it runs at the target.

use super::managed::ManagedService;
use super::record::{ExtraCopy, LostEnd, Moves};
use super::stored_waits::MoveWait;
use crate::life::{Event, MigrationStage, Phase};
use crate::mutant::{self, Mutant};
use crate::state::journal::Cause;
use crate::state::membership::record::{NodeRecord, Standing};
use belay_proto::entry::GoneReason;
use belay_proto::history::EventName;
use belay_proto::migration::{CANCELLED_ON_REQUEST, Transfer};
use belay_proto::{Code, NodeId, Rule, Span};

/// A migration that an administrator has cancelled begins again after this time, if its reason still holds.
const REST_AFTER_CANCEL: Span = Span::seconds(300);

impl ManagedService<'_> {
    /// Tells the owner to migrate the service.
    pub(in crate::state) fn begin_move(&mut self, from: NodeId, to: NodeId, cause: Cause) {
        self.record.moves.asked = None;
        self.record.moves.waits = None;
        self.record.moves.given_up = false;
        self.record.moves.cancelled = false;
        self.note_move();
        match &mut self.record.moves.job {
            Some(wait) => wait.is_retried = true,
            None => self.membership.note_drain_progress(self.context, from),
        }
        self.happens(&Event::ToMigrate { to }, cause);
    }

    /// Belay does not move it again soon only to even out the load.
    pub(super) fn note_move(&mut self) {
        self.record.moved = self.context.has(Rule::LoadIsBalanced).then_some(self.context.time);
    }

    pub(super) fn note_transfer(&mut self, transfer: Transfer) {
        if let Phase::Migrating { from, stage: MigrationStage::Moving, .. } = self.record.phase {
            self.record.transfer = Some((transfer, self.context.time));
            self.membership.note_drain_progress(self.context, from);
        }
    }

    pub(super) fn note_pause(&mut self, pause: Span) {
        let Phase::Migrating { to, stage: MigrationStage::Moving, .. } = self.record.phase else { return };
        let throttle = self.record.transfer.map_or(0, |(transfer, _)| transfer.throttle_percent);
        let slowed = if throttle > 0 { format!("was slowed by {throttle} %, and ") } else { String::new() };
        let text = format!("its memory has reached {}; the guest {slowed}stood still for {pause}", self.place(to));
        self.note(EventName::MigrationSwitched, text, Cause::Before);
    }

    /// An administrator cancels its migration. Returns the answer.
    pub(in crate::state) fn cancel_on_request(&mut self, by: &str) -> (Code, String) {
        match self.record.phase {
            Phase::Migrating { from, .. } if self.membership.get(from).is_some_and(NodeRecord::shuts_down) => {
                (Code::Invalid, format!("{} shuts down, so the VM would be stopped", self.place(from)))
            }
            Phase::Migrating { stage: MigrationStage::Moving, .. } => {
                let again =
                    format!("Belay began it, and tries again in {REST_AFTER_CANCEL} if the VM still has to leave");
                let reason = if self.record.request.is_some() { String::new() } else { again };
                self.record.moves.cancelled = true;
                self.cancel_move(&format!("{by} {CANCELLED_ON_REQUEST}"), Cause::Before);
                (Code::Success, reason)
            }
            Phase::Migrating { .. } => (Code::Success, "it was ending already".to_owned()),
            _ if self.record.moves.asked.is_some() => {
                self.record.moves.asked = None;
                self.answer(Code::RunningOnOriginal, format!("{by} cancelled the migration before its turn"));
                (Code::Success, "it had not begun".to_owned())
            }
            _ => (Code::Invalid, "it is not migrating".to_owned()),
        }
    }

    /// The source cancels a migration before it looks at the service. The migration may complete all the same, so only the
    /// answers of both ends say where the service runs.
    pub(in crate::state) fn cancel_move(&mut self, why: &str, cause: Cause) {
        let Phase::Migrating { to, .. } = self.record.phase else { return };
        let text = format!("the migration to {} is cancelled: {why}", self.place(to));
        self.note(EventName::MigrationCancelled, text, cause);
        self.record.search.last_failure = Some(format!("the migration was cancelled: {why}"));
        self.ask_both_ends();
        self.skip_ends_that_are_down();
    }

    /// The migration call returned.
    pub(super) fn migration_ended(&mut self, ok: bool, reason: &str) {
        let Phase::Migrating { from, to, stage: MigrationStage::Moving } = self.record.phase else { return };
        if !ok {
            let text = if self.context.has(Rule::ReturningVmsAreCounted) {
                format!("failed to migrate to {}: {reason}", self.place(to))
            } else {
                format!("the migration to {} failed: {reason}", self.place(to))
            };
            self.note(EventName::MigrationFailed, text, Cause::Before);
            self.record.search.last_failure = Some(reason.to_owned());
        }
        if mutant::is(Mutant::MigrationByExitCode) {
            return self.close_migration(from, to, !ok, ok);
        }
        self.ask_both_ends();
        self.skip_ends_that_are_down();
    }

    /// A host that is proven down cannot answer, and runs nothing.
    fn skip_ends_that_are_down(&mut self) {
        let Phase::Migrating { from, to, .. } = self.record.phase else { return };
        for end in [from, to] {
            if let Some(Standing::Down(proof)) = self.membership.standing(end).cloned() {
                self.migration_end_lost(end, &proof);
            }
        }
    }

    /// The call that migrates the service is over, or the source cannot report its end any more.
    pub(in crate::state) fn ask_both_ends(&mut self) {
        if self.happens(&Event::MigrationEnded, Cause::Before) {
            self.record.decided = self.context.index;
        }
    }

    /// One end answered, or is proven down.
    pub(super) fn migration_end_known(&mut self, end: NodeId, running: bool) {
        if !self.happens(&Event::EndAnswered { end, running }, Cause::Before) {
            return;
        }
        self.record.decided = self.context.index;
        if let Phase::Migrating {
            from,
            to,
            stage: MigrationStage::Looking { source: Some(here), target: Some(there) },
        } = self.record.phase
        {
            self.close_migration(from, to, here, there);
        }
    }

    /// The source runs the service, so it is supervised there again. The target may have a copy until it says otherwise.
    pub(super) fn end_move_at_source(&mut self) {
        let Phase::Migrating { from, to, .. } = self.record.phase else { return };
        self.close_migration(from, to, true, false);
        self.record.suspects.insert(to);
    }

    fn close_migration(&mut self, from: NodeId, to: NodeId, at_source: bool, at_target: bool) {
        let lost = self.record.lost_end.take();
        let why = self.record.search.last_failure.take().unwrap_or_else(|| "libvirt did not move it".into());
        // The source's answer may be much older than the target's, so it is asked again before a copy is destroyed.
        let asks_again = at_source && at_target && self.context.has(Rule::SourcesAreAskedAgain);
        if self.happens(&Event::Migrated { at_source, at_target: at_target && !asks_again }, Cause::Before) {
            if !at_source {
                self.membership.note_drain_progress(self.context, from);
                self.record.moves = Moves::default();
                return self.answer_success();
            }
            if asks_again {
                self.found_on(to);
            } else if at_target {
                self.record.extra_copies.insert(to, ExtraCopy::BeingStopped);
            }
            if !self.waits_for_job(from, to) {
                self.not_moved(from, to, &why);
                self.answer(Code::RunningOnOriginal, why);
            }
        } else if let Some(LostEnd { node, proof }) = lost {
            self.lost_with(node, &proof);
            let text = format!("{} was lost during the migration; it is started elsewhere", self.place(node));
            self.answer(Code::Failure, text);
        } else {
            let (here, there) = (self.place(from), self.place(to));
            let text = format!("runs neither on {here} nor on {there} after the migration");
            self.observe(from, EventName::LostInMigration, text, Cause::Before);
            let text =
                "it died or was moved by hand during the migration; the other members are asked whether they have it";
            self.answer(Code::Failure, text);
            self.ended(from, GoneReason::Missing);
        }
    }

    /// The migration failed, and the service runs at the source.
    fn not_moved(&mut self, from: NodeId, to: NodeId, why: &str) {
        // Others of its group may have gone.
        self.record.misplaced = true;
        let given_up = std::mem::take(&mut self.record.moves.given_up);
        if self.record.request.is_some() {
            // The administrator gets the answer and decides what to do next, so Belay does not retry.
            self.record.moves = Moves::default();
        } else {
            self.record.moves.failed.insert(to);
            if std::mem::take(&mut self.record.moves.cancelled) {
                self.record.moves.failed.extend(self.membership.iter().map(|(id, _)| id));
                self.record.moves.retry_at = Some(self.context.time + REST_AFTER_CANCEL);
            }
            self.record.moves.failure = Some(format!("{}: {why}", self.place(to)));
            self.membership.note_drain_progress(self.context, from);
        }
        if given_up {
            self.record.moves.waits = Some(MoveWait::Blocked(format!("could not be migrated ({why})")));
        }
    }
}
