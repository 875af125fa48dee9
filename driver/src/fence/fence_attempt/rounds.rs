//! The rounds of an attempt. Each goes through the victim's methods once.
//!
//! Usually the first round ends the attempt. But the wait for a watchdog can take minutes, so the rounds repeat until then.
//! And in these cases a round switches nothing, and only looks for a method whose devices report "off":
//!
//! * The victim still has time to return, or gets more because this round has found its device back after an outage.
//! * The methods have failed once, and the victim writes its heartbeat while its watchdog runs. It may be riding out the
//!   reboot of a switch, after which its BMC can be back before its corosync is.
//! * The attempt has waited until that watchdog is about to end it.
//! * Another member's attempt is slow, and this member helps it (`only_ask`).

use super::super::attempt::{Attempt, AttemptContext, AttemptEnd};
use super::super::logins::is_refusal;
use super::super::progress::Stage;
use super::{FenceAttempt, REASON_CHARS};
use crate::Moment;
use belay_engine::work::FenceWork;
use belay_proto::entry::FenceOutcome;
use belay_proto::fence_fault::MethodFault;
use belay_proto::history::Severity;
use std::time::Duration;

/// The pause between two rounds.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(2);
/// The same after an agent has failed. It doubles after each round in which a device may have refused the login, because
/// BMCs lock an account after a few of those.
const RETRY_AFTER: Duration = Duration::from_secs(5);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// The time that an agent gets to switch a host off before the watchdog timer would stop it.
const SWITCHED_WITHIN: Duration = Duration::from_secs(15);

/// What an attempt remembers from one round to the next.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    pub(super) began: Moment,
    has_paused: bool,
    /// How many rounds in a row have ended with a refusal.
    refusals: u32,
    /// All methods have failed once, and the watchdog timer is still running.
    awaits_watchdog: bool,
    is_reset_near: bool,
}

impl Rounds {
    /// The watchdog timer begins again, or has ended without a proof.
    pub(super) fn forget_watchdog(&mut self) {
        (self.awaits_watchdog, self.is_reset_near) = (false, false);
    }
}

impl FenceAttempt {
    /// Whether no device may be switched at present.
    pub(super) fn only_reads(&self) -> bool {
        let FenceWork { only_ask, checks, .. } = &self.work;
        *only_ask
            || checks.only_reads
            || self.round.has_seen_outage_end
            || self.rounds.is_reset_near
            || self.rounds.awaits_watchdog && checks.still_writes
    }

    /// Leaves the victim to its watchdog if a wait has ended shortly before that timer does. Call this before a device is
    /// switched.
    ///
    /// Such a wait often ends because the watchdog has just reset the victim, whose heartbeat then stops. The timer would
    /// stop the agent after the device has taken the command, and nobody would know to switch the victim on again.
    pub(super) fn spare_if_reset_is_near(&mut self, now: Moment) {
        let has_waited = self.rounds.has_paused && now > self.rounds.began + ASK_AGAIN_AFTER;
        let is_near = self.watchdog.due().is_some_and(|at| at < now + SWITCHED_WITHIN);
        self.rounds.is_reset_near |= has_waited && is_near && !self.method.switched_off;
    }

    pub(super) fn begin_round(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        (self.round, self.method) = Default::default();
        self.next_device(context)
    }

    /// Moves on to the next method, because the current one would have to switch a device.
    pub(super) fn skip_method(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        self.round.has_skipped = true;
        self.method = self.method.next();
        self.next_device(context)
    }

    /// Devices may be switched from now on, so the first method must not wait for a pause or for the query of a later one.
    /// That time would also be missing from the head start of a two-node cluster's survivor.
    pub(super) fn stop_reading(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        match self.stage {
            Some(Stage::Pauses(_)) => {
                self.stage = None;
                return self.begin_round(context);
            }
            Some(Stage::QueriesStatus(_, run, _))
                if self.round.has_skipped && !self.round.is_cut_short && !self.cancelled =>
            {
                self.round.is_cut_short = true;
                context.stop(run);
            }
            _ => {}
        }
        None
    }

    /// No method is left. The attempt fails, unless there is a reason for another round.
    pub(super) fn end_round(&mut self, context: &mut AttemptContext<'_>) -> Option<AttemptEnd> {
        if !self.only_reads() {
            if self.round.has_skipped {
                return self.begin_round(context);
            }
            if let Some(why) = self.watchdog_failure() {
                self.round.faults.push(MethodFault::Unusable { why: why.clone() });
                self.round.reasons.push(why);
            }
            let reason: String = self.round.reasons.join("; ").chars().take(REASON_CHARS).collect();
            if self.watchdog.due().is_none() {
                return Some(AttemptEnd::Known(FenceOutcome::Failed { reason, faults: self.round.faults.clone() }));
            }
            self.await_watchdog(context, &reason);
        }
        (self.is_first_round, self.rounds.has_paused) = (false, true);
        self.stage = Some(Stage::Pauses(context.now + self.next_pause()));
        self.cancelled.then_some(AttemptEnd::Cancelled)
    }

    fn next_pause(&mut self) -> Duration {
        let failures = Vec::from_iter(self.round.faults.iter().filter_map(|fault| match fault {
            MethodFault::Device { fault, .. } => Some(*fault),
            MethodFault::Unusable { .. } => None,
        }));
        let earlier = std::mem::take(&mut self.rounds.refusals);
        if failures.iter().any(|fault| is_refusal(Some(*fault))) {
            self.rounds.refusals = earlier.saturating_add(1);
            RETRY_AFTER.saturating_mul(2_u32.saturating_pow(earlier)).min(LONGEST_PAUSE)
        } else if failures.is_empty() {
            ASK_AGAIN_AFTER
        } else {
            RETRY_AFTER
        }
    }

    /// From now on, each round is like a new attempt after a failed one.
    fn await_watchdog(&mut self, context: &mut AttemptContext<'_>, reason: &str) {
        self.work.may_be_off = false;
        self.work.checks.was_on |= !self.seen_on.is_empty();
        if !std::mem::replace(&mut self.rounds.awaits_watchdog, true) && !reason.is_empty() {
            let text = format!(
                "waiting for the watchdog of {} to reset that host, because its fence methods failed: {reason}",
                self.work.victim_name
            );
            context.log(self.target(), Severity::Error, text);
        }
    }
}
