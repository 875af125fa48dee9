//! Migrations that wait for a backup, a dump, a snapshot or a block job that another client of libvirt has begun.
//!
//! Such an attempt is not a failed one. It uses up neither a target nor a round, so `belay patch --restart-vms` does not conclude
//! that the VM cannot migrate. libvirt sends no event for the end of every kind of job, so Belay retries with a growing interval.

use super::managed::ManagedService;
use super::record::Moves;
use crate::life::{MigrationStage, Phase};
use crate::state::journal::Cause;
use belay_proto::history::EventName;
use belay_proto::migration::ForeignJob;
use belay_proto::{Code, NodeId, Span, Timestamp};
use serde::{Deserialize, Serialize};

/// Between these limits, the interval is a quarter of the time that the migration has waited.
const RETRY_MIN: Span = Span::seconds(10);
const RETRY_MAX: Span = Span::seconds(300);
const RETRY_AFTER_ABORT: Span = Span::seconds(1);
/// A backup in pull mode never ends if its client has died. After this time a request fails, and any other migration is an alarm.
const PATIENCE: Span = Span::seconds(3600);

/// The wait of a migration for another job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobWait {
    pub(crate) job: ForeignJob,
    /// When the first attempt found a job.
    since: Timestamp,
    /// When the next attempt is due.
    retry_at: Timestamp,
    /// That attempt has begun, and has not found a job so far.
    pub(super) is_retried: bool,
}

impl JobWait {
    /// Whether the job has outlasted any usual backup.
    pub(crate) fn is_overdue(self, now: Timestamp) -> bool {
        self.since + PATIENCE <= now
    }
}

impl ManagedService<'_> {
    /// The source has not begun the migration because of this job.
    pub(super) fn migration_postponed(&mut self, job: ForeignJob, aborted: bool) {
        let Phase::Migrating { from, to, stage: MigrationStage::Moving } = self.record.phase else { return };
        let now = self.context.time;
        // A wait that nothing has retried in time belonged to a migration that was no longer wanted.
        let since = self.record.moves.job.filter(|wait| now < wait.retry_at + PATIENCE).map_or(now, |wait| wait.since);
        let pause = if aborted { RETRY_AFTER_ABORT } else { Span(now.since(since).0 / 4).clamp(RETRY_MIN, RETRY_MAX) };
        self.record.moves.job = Some(JobWait { job, since, retry_at: now + pause, is_retried: false });
        let (happened, text) = if aborted {
            (EventName::JobAborted, format!("its {job} was aborted, because {} is shutting down", self.place(from)))
        } else {
            (EventName::MigrationPostponed, format!("the migration to {} waits for its {job}", self.place(to)))
        };
        self.note(happened, text, Cause::Before);
        self.migration_ended(true, "");
    }

    /// The VM has stayed at the source. Returns whether that was because of a job, in which case the next attempt is planned.
    pub(super) fn waits_for_job(&mut self, from: NodeId, to: NodeId) -> bool {
        self.record.moves.job.take_if(|wait| wait.is_retried);
        let Some(wait) = self.record.moves.job else { return false };
        // Others of its group may have gone.
        self.record.misplaced = true;
        self.record.moves.retry_at = Some(wait.retry_at);
        if self.record.request.is_some() && wait.is_overdue(self.context.time) {
            self.record.moves = Moves::default();
            self.answer(Code::RunningOnOriginal, format!("its {} has not ended within {PATIENCE}", wait.job));
        } else if self.record.request.is_some() {
            self.record.moves.asked = Some(to);
        } else if self.overview().is_better(self.name, from, to) {
            // A failback is attempted only once, whereas the return to a home is retried.
            self.record.home.get_or_insert(to);
        }
        true
    }
}

belay_proto::since! {
    struct JobWait { V0_4: job, since, retry_at, is_retried; }
}
