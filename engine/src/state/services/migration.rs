//! Live migration as a transaction whose result is established by probing both hosts (invariant S10).
//!
//! The result of libvirt's migration call is only a hint. The call can fail after the VM has moved, a cancelled
//! migration can still complete, and libvirt continues a migration whose daemon has crashed. So there are two stages:
//!
//! 1. `Moving`: the source runs the migration, until the call returns, the migration is cancelled, or the source leaves
//!    the view.
//! 2. `Probing`: the source is asked whether it runs the VM, and then the target. A host that is proven down counts as
//!    answering no.
//!
//! The order matters. If the target answered first, the VM could arrive just after the target said no and leave the
//! source before that is asked. Both would say no, and a running VM would count as gone. Once the source has said no,
//! the VM can no longer arrive later, so the target's answer is final.
//!
//! | source | target | result |
//! |---|---|---|
//! | no | yes | The migration succeeded. |
//! | yes | no | It failed, and the VM keeps running on the source. |
//! | yes | yes | The source is asked again, and the target's copy is destroyed only if both still have one. |
//! | no | no | The VM is recovered if one end is proven down. Otherwise it is located first (`ending.rs`). |

use super::managed::ManagedService;
use super::record::{ExtraCopy, LostEnd, Moves};
use super::stored_reasons::MoveWait;
use crate::life::{Event, MigrationStage, Phase};
use crate::mutant::{self, Mutant};
use crate::reason::{MoveBlocker, RoutineEvent};
use crate::state::journal::Cause;
use crate::state::membership::record::{NodeRecord, NodeState};
use belay_proto::entry::GoneReason;
use belay_proto::history::EventName;
use belay_proto::migration::{CANCELLED_ON_REQUEST, Transfer};
use belay_proto::{Code, NodeId, ReplayRule, Span};

/// How long Belay waits before it retries one of its own migrations that an administrator has cancelled.
const REST_AFTER_CANCEL: Span = Span::seconds(300);

impl ManagedService<'_> {
    /// Tells the owner to migrate the service.
    pub(in crate::state) fn begin_move(&mut self, from: NodeId, to: NodeId, cause: Cause) {
        self.record.moves.asked = None;
        self.record.moves.waits = None;
        self.record.moves.given_up = false;
        self.record.moves.cancelled = false;
        self.note_move();
        self.remember_cpu(from, to);
        match &mut self.record.moves.job {
            Some(wait) => wait.is_retried = true,
            None => self.membership.note_drain_progress(self.context, from),
        }
        self.transition(&Event::ToMigrate { to }, cause);
    }

    /// Records the time of a move, so that load balancing does not move the service again soon.
    pub(super) fn note_move(&mut self) {
        self.record.moved = self.context.has(ReplayRule::LoadIsBalanced).then_some(self.context.time);
    }

    pub(super) fn note_transfer(&mut self, transfer: Transfer) {
        if let Phase::Migrating { from, stage: MigrationStage::Moving, .. } = self.record.phase {
            self.record.transfer = Some((transfer, self.context.time));
            self.membership.note_drain_progress(self.context, from);
        }
    }

    pub(super) fn note_pause(&mut self, pause: Span) {
        let Phase::Migrating { to, stage: MigrationStage::Moving, .. } = self.record.phase else { return };
        let throttle_percent = self.record.transfer.map_or(0, |(transfer, _)| transfer.throttle_percent);
        let text = RoutineEvent::MigrationSwitched { to: self.host_name(to), throttle_percent, pause };
        self.note(EventName::MigrationSwitched, text, Cause::Before);
    }

    /// Cancels the migration at an administrator's request, and returns the answer.
    pub(in crate::state) fn cancel_on_request(&mut self, by: &str) -> (Code, String) {
        match self.record.phase {
            Phase::Migrating { from, .. } if self.membership.get(from).is_some_and(NodeRecord::shuts_down) => {
                (Code::Invalid, format!("{} shuts down, so the VM would be stopped", self.host_name(from)))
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

    /// Cancels a migration by advancing to the probe, before which the source aborts the job. The migration may
    /// complete anyway, so only the answers of both ends establish where the VM runs.
    pub(in crate::state) fn cancel_move(&mut self, why: &str, cause: Cause) {
        let Phase::Migrating { to, .. } = self.record.phase else { return };
        let text = format!("the migration to {} is cancelled: {why}", self.host_name(to));
        self.note(EventName::MigrationCancelled, text, cause);
        self.record.attempts.last_failure = Some(format!("the migration was cancelled: {why}"));
        self.ask_both_ends();
        self.skip_ends_that_are_down();
    }

    /// The migration call has returned. Its error is kept for messages, but does not decide the result.
    pub(super) fn migration_ended(&mut self, ok: bool, reason: &str) {
        let Phase::Migrating { from, to, stage: MigrationStage::Moving } = self.record.phase else { return };
        if !ok {
            let text = format!("failed to migrate to {}: {reason}", self.host_name(to));
            self.note(EventName::MigrationFailed, text, Cause::Before);
            self.record.attempts.last_failure = Some(reason.to_owned());
        }
        if mutant::is(Mutant::MigrationByExitCode) {
            return self.close_migration(from, to, !ok, ok);
        }
        self.ask_both_ends();
        self.skip_ends_that_are_down();
    }

    /// Answers no on behalf of each end that is proven down, since it runs nothing and will never reply.
    fn skip_ends_that_are_down(&mut self) {
        let Phase::Migrating { from, to, .. } = self.record.phase else { return };
        for end in [from, to] {
            if let Some(NodeState::Down(proof)) = self.membership.node_state(end).cloned() {
                self.migration_end_lost(end, &proof);
            }
        }
    }

    /// Advances to the probe, because the migration call is over or the source can no longer report its result.
    pub(in crate::state) fn ask_both_ends(&mut self) {
        if self.transition(&Event::MigrationEnded, Cause::Before) {
            self.record.decided = self.context.index;
        }
    }

    /// Records one end's answer, and closes the migration once both are known.
    pub(super) fn migration_end_known(&mut self, end: NodeId, running: bool) {
        if !self.transition(&Event::EndAnswered { end, running }, Cause::Before) {
            return;
        }
        self.record.decided = self.context.index;
        if let Phase::Migrating {
            from,
            to,
            stage: MigrationStage::Probing { source: Some(here), target: Some(there) },
        } = self.record.phase
        {
            self.close_migration(from, to, here, there);
        }
    }

    /// Closes the migration without the target's answer, so that the VM is supervised again on the source, where it is
    /// known to run. The target is suspected of having a copy until it reports otherwise.
    pub(super) fn end_move_at_source(&mut self) {
        let Phase::Migrating { from, to, .. } = self.record.phase else { return };
        self.close_migration(from, to, true, false);
        self.record.suspects.insert(to);
    }

    fn close_migration(&mut self, from: NodeId, to: NodeId, at_source: bool, at_target: bool) {
        let lost = self.record.lost_end.take();
        let why = self.record.attempts.last_failure.take().unwrap_or_else(|| "libvirt did not move it".into());
        // If both ends say yes, the source's answer may be stale, and the target's copy may be the only one left. Treat
        // that as an extra copy, which is destroyed only after the source has been asked again.
        let asks_again = at_source && at_target && self.context.has(ReplayRule::SourcesAreAskedAgain);
        if self.transition(&Event::Migrated { at_source, at_target: at_target && !asks_again }, Cause::Before) {
            if !at_source {
                self.membership.note_drain_progress(self.context, from);
                self.membership.extend_shutdown(self.context, from);
                self.record.moves = Moves::default();
                return self.answer_success();
            }
            if asks_again {
                self.found_on(to);
            } else if at_target {
                self.record.extra_copies.insert(to, ExtraCopy::BeingStopped);
            }
            if !self.retry_after_job(from, to) {
                self.not_moved(from, to, &why);
                self.answer(Code::RunningOnOriginal, why);
            }
        } else if let Some(LostEnd { node, proof }) = lost {
            self.lost_with(node, &proof);
            let text = format!("{} was lost during the migration; it is started elsewhere", self.host_name(node));
            self.answer(Code::Failure, text);
        } else {
            let (here, there) = (self.host_name(from), self.host_name(to));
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
        // Other members of its affinity group may have moved already, so check the placement rules again.
        self.record.misplaced = true;
        let given_up = std::mem::take(&mut self.record.moves.given_up);
        if self.record.request.is_some() {
            // The administrator gets the answer and decides what to do next, so Belay does not retry.
            self.record.moves = Moves::default();
        } else {
            self.record.moves.failed.insert(to);
            if std::mem::take(&mut self.record.moves.cancelled) {
                // An administrator cancelled it. Mark all targets as failed, or the next one would be tried at once.
                self.record.moves.failed.extend(self.membership.iter().map(|(id, _)| id));
                self.record.moves.retry_at = Some(self.context.time + REST_AFTER_CANCEL);
            }
            self.record.moves.failure = Some(format!("{}: {why}", self.host_name(to)));
            self.membership.note_drain_progress(self.context, from);
        }
        if given_up {
            self.record.moves.waits = Some(MoveWait::blocked(self.context, MoveBlocker::Failed(Some(why.to_string()))));
        }
    }
}
