//! The wait for the victim's watchdog, which runs in parallel with the methods.
//!
//! If only a majority renews the victim's lease, the timer runs from the beginning of the attempt, and its expiry is the
//! proof. If the victim also renews it on a witness, the proof is that the cluster has completed the revocation. The timer
//! then only says when that is due.

use super::super::attempt::{Attempt, AttemptContext, AttemptEnd};
use super::super::progress::Watchdog;
use super::FenceAttempt;
use crate::Moment;
use belay_engine::mutant::{self, Mutant};
use belay_engine::work::{FenceWork, RevocationStage};
use belay_proto::entry::FenceOutcome;
use std::time::Duration;

/// What an expired timer has been extended for, once each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extension {
    /// The first write of the revocation, and its report, take some time.
    Revocation,
    /// Corosync needs a few seconds to notice the reset, and the cluster rejects any proof about a host that is still in
    /// the ring.
    Ring,
}

impl FenceAttempt {
    /// Whether the revocation was completed before this attempt. A victim that is in the ring again needs its devices.
    pub(super) fn is_reset_already(&self) -> bool {
        let FenceWork { watchdog, checks, .. } = &self.work;
        watchdog.is_some() && checks.revocation == RevocationStage::Complete && !checks.in_ring
    }

    pub(super) fn start_watchdog_timer(&mut self, now: Moment) {
        let is_postponed = self.work.checks.revocation == RevocationStage::Postponed;
        let within = if is_postponed { None } else { self.work.watchdog.map(Duration::from) };
        let within = if mutant::is(Mutant::ResetTooEarly) { within.map(|within| within / 4) } else { within };
        self.watchdog = within.map_or(Watchdog::NotRunning, |within| Watchdog::ResetsAt(now + within));
        self.extension = None;
        self.rounds.forget_watchdog();
    }

    /// Follows a change of the work, and returns whether that ends the wait before its timer does.
    pub(super) fn ends_wait_for_watchdog(&mut self, now: Moment, revocation: RevocationStage) -> bool {
        if self.work.watchdog.is_none() || self.watchdog == Watchdog::HasReset {
            return false;
        }
        if std::mem::replace(&mut self.work.checks.revocation, revocation) == revocation {
            return self.extension == Some(Extension::Ring) && !self.work.checks.in_ring;
        }
        if revocation != RevocationStage::Complete {
            self.start_watchdog_timer(now);
        }
        revocation == RevocationStage::Complete
    }

    /// Completes the attempt if the victim must have been reset. An agent that is still running is stopped first, because
    /// two agents must never work on one victim at the same time.
    pub(super) fn watchdog_expired(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        if self.awaits_revocation() {
            // Without a timer, the attempt fails with its next round. That raises the alarm.
            if !self.extend(context.now, Extension::Revocation) {
                self.watchdog = Watchdog::NotRunning;
                self.rounds.forget_watchdog();
            }
            return None;
        }
        if self.work.checks.in_ring && self.extend(context.now, Extension::Ring) {
            return None;
        }
        self.watchdog = Watchdog::HasReset;
        let Some(run) = self.run() else { return Some(AttemptEnd::Known(FenceOutcome::WatchdogFired)) };
        if !self.cancelled {
            context.stop(run);
        }
        None
    }

    /// Why an attempt fails although the victim has an armed watchdog.
    pub(super) fn watchdog_failure(&self) -> Option<String> {
        let why = "its watchdog, which it may still be feeding: no member could write the revocation to its witness";
        (self.work.watchdog.is_some() && self.watchdog.due().is_none() && self.awaits_revocation())
            .then(|| why.to_owned())
    }

    fn awaits_revocation(&self) -> bool {
        matches!(self.work.checks.revocation, RevocationStage::Postponed | RevocationStage::Ordered)
            && !mutant::is(Mutant::LeasesNeedNoRevocation)
    }

    /// Returns `false` if the timer has been extended for this reason before.
    fn extend(&mut self, now: Moment, reason: Extension) -> bool {
        let is_first = self.extension.replace(reason) != Some(reason);
        if is_first {
            self.watchdog = Watchdog::ResetsAt(now + Duration::from(self.work.checks.silent_within));
        }
        is_first
    }
}
