//! Retries a failed stop with exponential backoff, and immediately when its host reports a relevant change.
//!
//! The service stays `failed` during the retries, so that its alarm does not flap. Once the copy is gone, the action
//! that was to follow the original stop is carried out. `plan/stop_retry.rs` begins each attempt.

use super::managed::ManagedService;
use super::orders::backoff;
use super::record::ServiceRecord;
use crate::life::{Failure, Phase};
use belay_proto::entry::WorkOutcome;
use belay_proto::{NodeId, ReplayRule, Span, Timestamp};
use serde::{Deserialize, Serialize};

/// The first delay. It is short enough that a retry happens before an empty host is fenced (`plan/member_fencing/`).
const AGAIN_AFTER: Span = Span::seconds(2);

/// The retry state of a failed stop. The default value means that a retry is due now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopRetry {
    /// The number of failed attempts.
    failures: u32,
    /// When the next attempt may begin.
    not_before: Timestamp,
    /// Whether a retry is in progress.
    is_tried: bool,
}

impl StopRetry {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl ServiceRecord {
    /// The host that could not stop it, unless it is frozen.
    fn host_to_retry_stop(&self) -> Option<NodeId> {
        let Phase::Failed { at, why: Failure::NotStopped { .. } } = self.phase else { return None };
        (!self.frozen).then_some(at)
    }

    /// The host on which a retry of the stop is in progress.
    pub(crate) fn retries_stop_on(&self) -> Option<NodeId> {
        if self.stop_retry.is_tried { self.host_to_retry_stop() } else { None }
    }

    /// The host and the time of the next retry.
    pub(crate) fn next_stop(&self) -> Option<(NodeId, Timestamp)> {
        let host = self.host_to_retry_stop()?;
        (!self.stop_retry.is_tried).then_some((host, self.stop_retry.not_before))
    }
}

impl ManagedService<'_> {
    /// Tells its host to try again.
    pub(super) fn retry_stop(&mut self) {
        self.record.stop_retry.is_tried = true;
        // A driver does each kind of work only once per epoch, so a retry needs a new one.
        (self.record.epoch, self.record.decided) = (self.record.epoch.next(), self.context.index);
    }

    /// Schedules the next retry after a failed stop.
    pub(super) fn stop_later(&mut self) {
        let is_repeated = self.context.has(ReplayRule::FailedStopsAreRepeated);
        if matches!(self.record.phase, Phase::Failed { .. }) && is_repeated {
            let failures = self.record.stop_retry.failures;
            let not_before = self.context.time + backoff(AGAIN_AFTER, failures);
            self.record.stop_retry = StopRetry { failures: failures.saturating_add(1), not_before, is_tried: false };
        }
    }

    /// Makes the retry due now, because the host's hypervisor or agent is back, or it has seen the copy exit.
    pub(super) fn stop_may_work_on(&mut self, host: NodeId) {
        if self.record.phase.is_stuck_on(host) {
            self.record.stop_retry.not_before = Timestamp::default();
        }
    }

    /// Applies the outcome of a retry.
    pub(super) fn stopped_again(&mut self, host: NodeId, outcome: &WorkOutcome) {
        match outcome {
            WorkOutcome::Stopped => self.remains_are_gone(host),
            WorkOutcome::Killed => {
                self.note_killed(host);
                self.remains_are_gone(host);
            }
            WorkOutcome::NothingToStop => {
                self.record.suspects.remove(&host);
                self.nothing_to_stop(host);
            }
            WorkOutcome::StopFailed { .. } | WorkOutcome::StopNotDelivered { .. } => self.stop_later(),
            _ => {}
        }
    }
}

belay_proto::since! {
    struct StopRetry { V0_3: failures, not_before, is_tried; }
}
