//! Stops a domain. The outcome is `Stopped` or `Killed` only if an agent ended it. A domain that is gone for another reason
//! may run on another host, so it has an outcome of its own.

use super::context::{JobContext, JobState, WAITING, stop_outcome};
use super::{Backoff, DROPPED, Input, JobEnd, Presence};
use crate::Moment;
use crate::service::Reply;
use belay_proto::entry::WorkOutcome;
use std::time::Duration;

/// The time limit for all attempts, as a multiple of the guest's own `stop_timeout`.
const TOTAL_LIMIT_FACTOR: u32 = 3;
/// The shortest time limit for all attempts: an agent that restarts needs some seconds, even if `stop_timeout` is
/// short.
const TOTAL_LIMIT_MIN: Duration = Duration::from_secs(15);

#[derive(Debug)]
enum Stage {
    WaitsForSlot,
    CallsStop,
    /// The stop failed with this error. The domain may have ended nevertheless.
    Looks(String),
    Pauses,
}

/// Shuts the guest down. Destroys it after `stop_timeout`, unless the configuration forbids it.
#[derive(Debug)]
pub(super) struct Stop {
    /// When the job got its slot.
    began: Moment,
    backoff: Backoff,
    stage: Stage,
}

impl Stop {
    pub(super) fn new(now: Moment) -> Self {
        Self { began: now, backoff: Backoff::new(), stage: Stage::WaitsForSlot }
    }

    pub(super) fn step(&mut self, state: &mut JobState, context: &mut JobContext<'_>, input: Input) -> Option<JobEnd> {
        match (&mut self.stage, input) {
            (Stage::WaitsForSlot, _) if !state.is_listed() => Some(DROPPED),
            (Stage::WaitsForSlot, _) => {
                self.began = context.now;
                self.attempt(state, context)
            }
            (Stage::CallsStop, Input::Reply(reply)) => {
                let fault = match stop_outcome(reply) {
                    Ok(outcome) => return Some((Some(outcome), None)),
                    Err(fault) => fault,
                };
                self.stage = Stage::Looks(fault.message);
                state.look(context);
                WAITING
            }
            (Stage::Looks(fault), Input::Reply(reply)) => {
                let fault = std::mem::take(fault);
                self.looked(state, context, fault, reply)
            }
            (Stage::Pauses, _) => self.attempt(state, context),
            (Stage::CallsStop | Stage::Looks(_), Input::Wake) => WAITING,
        }
    }

    fn attempt(&mut self, state: &mut JobState, context: &mut JobContext<'_>) -> Option<JobEnd> {
        let (grace, destroy) = (grace(state), !state.task.service.policy.no_kill);
        // A retry gives the guest the rest of its time. A guest that must not be destroyed gets its full time again,
        // and never zero, which would destroy it.
        let spent = context.now.since(self.began);
        let left = if destroy { grace.saturating_sub(spent) } else { grace.max(Duration::from_secs(1)) };
        self.stage = Stage::CallsStop;
        state.call_stop(context, left, destroy);
        WAITING
    }

    fn looked(
        &mut self,
        state: &mut JobState,
        context: &mut JobContext<'_>,
        fault: String,
        reply: Reply,
    ) -> Option<JobEnd> {
        let now = match state.presence(reply) {
            // The call failed, so the driver does not know why the domain is gone.
            Presence::Absent => return Some((Some(WorkOutcome::NothingToStop), None)),
            Presence::Running(_) | Presence::Halted => "it still runs".to_owned(),
            Presence::Unknown(reason) => format!("whether it runs is unknown ({reason})"),
        };
        if context.now >= self.began + (grace(state) * TOTAL_LIMIT_FACTOR).max(TOTAL_LIMIT_MIN) {
            return Some((Some(WorkOutcome::StopFailed { reason: format!("{fault}; {now}") }), None));
        }
        if !state.is_listed() {
            return Some(DROPPED);
        }
        self.stage = Stage::Pauses;
        state.pause(context, &mut self.backoff);
        WAITING
    }
}

fn grace(state: &JobState) -> Duration {
    Duration::from(state.task.service.policy.stop_timeout)
}

/// Destroys a copy that must not run here. It never gives up: the copy may share its disks with the owner's VM.
#[derive(Debug)]
pub(super) struct Stray {
    began: Moment,
    reported: bool,
    backoff: Backoff,
    stage: Stage,
}

impl Stray {
    pub(super) fn new(now: Moment) -> Self {
        Self { began: now, reported: false, backoff: Backoff::new(), stage: Stage::WaitsForSlot }
    }

    pub(super) fn step(&mut self, state: &mut JobState, context: &mut JobContext<'_>, input: Input) -> Option<JobEnd> {
        match (&mut self.stage, input) {
            (Stage::WaitsForSlot | Stage::Pauses, _) => {
                self.stage = Stage::CallsStop;
                state.call_stop(context, Duration::ZERO, true);
                WAITING
            }
            (Stage::CallsStop, Input::Reply(reply)) => {
                let Err(fault) = stop_outcome(reply) else { return Some((Some(WorkOutcome::StrayStopped), None)) };
                self.stage = Stage::Looks(fault.message);
                state.look(context);
                WAITING
            }
            (Stage::Looks(fault), Input::Reply(reply)) => {
                if state.presence(reply) == Presence::Absent {
                    return Some((Some(WorkOutcome::StrayStopped), None));
                }
                if !self.reported && context.now.since(self.began) >= context.settings.unknown_after {
                    self.reported = true;
                    state.report_unknown(context, &format!("a copy that must not run here cannot be stopped: {fault}"));
                }
                if !state.is_listed() {
                    return Some(DROPPED);
                }
                self.stage = Stage::Pauses;
                state.pause(context, &mut self.backoff);
                WAITING
            }
            (Stage::CallsStop | Stage::Looks(_), Input::Wake) => WAITING,
        }
    }
}
