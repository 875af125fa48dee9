//! When to run the `status_program` of a VM, and what its results mean.

use super::signs::Times;
use crate::Moment;
use belay_proto::guest::{Doubt, Hang, Hung};

#[derive(Debug, Default)]
pub(super) struct ProgramRuns {
    began: Moment,
    last_run: Option<Moment>,
    /// Until then the guest may be booting, or the program may be wrong.
    has_succeeded: bool,
    has_warned: bool,
    /// The last run failed. That counts when libvirt has said that the guest was free to answer.
    pub(super) is_unexplained: bool,
    /// The first failure that counts, and whether another one has followed.
    failed: Option<(Moment, bool)>,
}

impl ProgramRuns {
    pub(super) fn new(now: Moment, known: Option<Hang>) -> Self {
        let failed = known.filter(|hang| hang.what == Hung::Program).map(|_| (now, false));
        Self { began: now, has_succeeded: failed.is_some(), failed, ..Self::default() }
    }

    /// Whether to run it now. If so, notes the run.
    pub(super) fn begin_run(&mut self, now: Moment, times: Times) -> bool {
        let every = if self.has_succeeded || self.has_warned { times.0 / 2 } else { times.read_every() };
        let is_due = self.last_run.is_none_or(|last| times.is_over(now, last, every));
        if is_due {
            self.last_run = Some(now);
        }
        is_due
    }

    pub(super) fn succeeded(&mut self) {
        (self.has_succeeded, self.is_unexplained, self.failed) = (true, false, None);
    }

    /// Whether it has succeeded since the guest booted, and has not failed since.
    pub(super) fn passes(&self) -> bool {
        self.has_succeeded && !self.is_unexplained && self.failed.is_none()
    }

    /// Returns whether the log should have this failure.
    pub(super) fn has_failed(&mut self, now: Moment, times: Times) -> bool {
        if self.has_succeeded {
            self.is_unexplained = true;
            return self.failed.is_none();
        }
        now.since(self.began) >= times.boot() && !std::mem::replace(&mut self.has_warned, true)
    }

    /// libvirt has said whether the guest runs, and has no job.
    pub(super) fn explain(&mut self, now: Moment, is_free: bool) {
        if std::mem::take(&mut self.is_unexplained) && is_free {
            self.failed = Some(self.failed.map_or((now, false), |(first, _)| (first, true)));
        }
    }

    pub(super) fn fails_since(&self) -> Option<Moment> {
        self.failed.map(|(first, _)| first)
    }

    /// A guest that shuts down for a reboot fails once, so a restart needs two failures.
    pub(super) fn verdict(&self) -> Option<Hang> {
        self.failed.map(|(_, again)| Hang { what: Hung::Program, doubt: (!again).then_some(Doubt::Early) })
    }
}
