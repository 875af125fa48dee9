//! A stop that has failed is repeated, with growing pauses, and at once when its host reports that something has changed.
//!
//! The service stays `failed` meanwhile, so its alarm does not come and go. When the copy is gone, what was planned for after the
//! first stop follows. `plan/stop_again.rs` begins each attempt.

use super::managed::ManagedService;
use super::orders::pause;
use super::record::ServiceRecord;
use crate::life::{Failure, Phase};
use crate::mutant::{self, Mutant};
use belay_proto::entry::WorkOutcome;
use belay_proto::{NodeId, Rule, Span, Timestamp};
use serde::{Deserialize, Serialize};

/// The first pause. It is over before an empty host gives up (`plan/give_up/`).
const AGAIN_AFTER: Span = Span::seconds(2);

/// The attempts to stop a failed service. By default one is due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopAgain {
    /// The number of failed attempts.
    failures: u32,
    /// When the next attempt may begin.
    not_before: Timestamp,
    /// Whether its host is trying.
    is_tried: bool,
}

impl StopAgain {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl ServiceRecord {
    /// The host that could not stop it, unless it is frozen.
    fn host_to_stop_again(&self) -> Option<NodeId> {
        let Phase::Failed { at, why: Failure::NotStopped { .. } } = self.phase else { return None };
        (!self.frozen).then_some(at)
    }

    /// The host that repeats its stop now.
    pub(crate) fn is_stopped_again_by(&self) -> Option<NodeId> {
        if self.stop_again.is_tried { self.host_to_stop_again() } else { None }
    }

    /// Which host repeats its stop next, and when.
    pub(crate) fn next_stop(&self) -> Option<(NodeId, Timestamp)> {
        let host = self.host_to_stop_again()?;
        (!self.stop_again.is_tried).then_some((host, self.stop_again.not_before))
    }
}

impl ManagedService<'_> {
    /// Tells its host to try again.
    pub(super) fn stop_again(&mut self) {
        self.record.stop_again.is_tried = true;
        // A driver does each kind of work once in an epoch.
        (self.record.epoch, self.record.decided) = (self.record.epoch.next(), self.context.index);
    }

    /// An attempt has failed.
    pub(super) fn stop_later(&mut self) {
        let is_repeated = self.context.has(Rule::FailedStopsAreRepeated) || mutant::is(Mutant::NewFieldsComeEarly);
        if matches!(self.record.phase, Phase::Failed { .. }) && is_repeated {
            let failures = self.record.stop_again.failures;
            let not_before = self.context.time + pause(AGAIN_AFTER, failures);
            self.record.stop_again = StopAgain { failures: failures.saturating_add(1), not_before, is_tried: false };
        }
    }

    /// A host has its hypervisor or its agent again, or has seen the end of the copy.
    pub(super) fn stop_may_work_on(&mut self, host: NodeId) {
        if self.record.phase.is_stuck_on(host) {
            self.record.stop_again.not_before = Timestamp::default();
        }
    }

    /// An attempt has ended.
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
    struct StopAgain { V0_3: failures, not_before, is_tried; }
}
