//! The stop job: calls the agent to stop a domain, probes after each failed call, and retries with backoff.
//!
//! The outcome is `Stopped` or `Killed` only if the agent itself stopped the domain. A domain that is gone for an
//! unknown reason may have been migrated and be running on another host, so it gets the outcome `NothingToStop`.
//!
//! The same state machine destroys stray copies and undoes starts that have timed out (see `Goal`).

use super::context::{JobContext, JobState, WAITING};
use super::start::{failed, started};
use super::{Backoff, DROPPED, Input, JobEnd, Kind, Presence};
use crate::Moment;
use crate::vm::{Reply, unexpected_answer};
use belay_config::model::Policy;
use belay_engine::mutant::{self, Mutant};
use belay_proto::agent::{Answer, CallKind, Fault, FaultKind};
use belay_proto::entry::WorkOutcome;
use belay_proto::{ServiceName, Span};
use std::time::Duration;

/// The timeout for all attempts together, as a multiple of the VM's `stop_timeout`.
const TOTAL_LIMIT_FACTOR: u32 = 3;
/// The lower bound of that timeout. A restarting agent needs a few seconds, even if `stop_timeout` is short.
const TOTAL_LIMIT_MIN: Duration = Duration::from_secs(15);

/// How much longer than the default `stop_timeout` a guest gets while it keeps writing. It ends within the total timeout.
const WHILE_WRITING: Span = Span::seconds(180);

/// Why the domain is being stopped. This decides when the job stops retrying, and what it reports.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// Shuts the guest down. Destroys it after `stop_timeout`, unless the configuration forbids it.
    ShutDown,
    /// Kills a copy that must not run here, without libvirt's help and without a timeout, because the copy may share its
    /// disks with the owner's VM.
    DestroyStray,
    /// Undoes a start that has timed out with this error.
    ///
    /// A start call may still be in progress inside libvirt, and nothing may be left running here when another host
    /// starts the domain. If a probe finds the domain running, the start is reported as successful after all.
    UndoStart(String),
}

#[derive(Debug)]
enum Stage {
    WaitsForSlot,
    /// Before undoing a start, the job probes whether it has succeeded at the last moment.
    ProbesFirst,
    CallsStop,
    /// The stop failed with this error. The job probes, because the domain may be gone nevertheless.
    Probes(String),
    BacksOff,
}

/// Calls the agent to stop the domain, and probes after each call that fails.
#[derive(Debug)]
pub(super) struct Stop {
    goal: Goal,
    /// When the job got its slot.
    began: Moment,
    /// Whether the job has reported that the domain's state is unknown.
    reported: bool,
    /// Whether any attempt may have reached the guest.
    may_be_delivered: bool,
    /// Whether the last attempt has failed, and left the domain running.
    has_survived: bool,
    backoff: Backoff,
    stage: Stage,
}

impl Stop {
    pub(super) fn new(goal: Goal) -> Self {
        Self {
            goal,
            began: Moment::default(),
            reported: false,
            may_be_delivered: false,
            has_survived: false,
            backoff: Backoff::default(),
            stage: Stage::WaitsForSlot,
        }
    }

    pub(super) fn undo_start(state: &mut JobState, context: &mut JobContext<'_>, reason: String) -> Self {
        state.probe(context);
        Self { stage: Stage::ProbesFirst, ..Self::new(Goal::UndoStart(reason)) }
    }

    pub(super) fn step(&mut self, state: &mut JobState, context: &mut JobContext<'_>, input: Input) -> Option<JobEnd> {
        match (&mut self.stage, input) {
            (Stage::WaitsForSlot, _) if self.goal == Goal::ShutDown && !state.is_listed() => Some(DROPPED),
            (Stage::WaitsForSlot, _) => {
                self.began = context.now;
                self.attempt(state, context)
            }
            (Stage::ProbesFirst, Input::Reply(reply)) => match state.presence(reply) {
                Presence::Running(pid) => Some(started(pid)),
                _ => self.attempt(state, context),
            },
            (Stage::CallsStop, Input::Reply(reply)) => {
                let fault = match stop_outcome(reply) {
                    Ok(outcome) => return Some(self.stopped(outcome)),
                    Err(fault) => fault,
                };
                self.may_be_delivered |= fault.kind != FaultKind::NotDelivered;
                if let Goal::UndoStart(reason) = &self.goal
                    && !std::mem::replace(&mut self.reported, true)
                {
                    state.report_unknown(
                        context,
                        format!("{reason}; cannot find out whether the VM is running: {fault}"),
                    );
                }
                self.stage = Stage::Probes(fault.message);
                state.probe(context);
                WAITING
            }
            (Stage::Probes(fault), Input::Reply(reply)) => {
                let fault = std::mem::take(fault);
                self.after_probe(state, context, &fault, reply)
            }
            (Stage::BacksOff, _) => self.attempt(state, context),
            (Stage::ProbesFirst | Stage::CallsStop | Stage::Probes(_), Input::Wake) => WAITING,
        }
    }

    fn attempt(&mut self, state: &mut JobState, context: &mut JobContext<'_>) -> Option<JobEnd> {
        // A retry gives the guest only what remains of `stop_timeout`. With `no_kill` it gets the full time again, and
        // at least a second, because the agent takes a grace period of zero as an order to destroy it. A guest that is
        // known to be hung gets no grace period, since it cannot shut down.
        let (grace_left, destroy) = match self.goal {
            Goal::ShutDown if state.task.service.policy.no_kill => (grace(state).max(Duration::from_secs(1)), false),
            Goal::ShutDown if context.guests.cannot_shut_down(&state.task.id.service) => (Duration::ZERO, true),
            Goal::ShutDown => (grace(state).saturating_sub(context.now.since(self.began)), true),
            Goal::DestroyStray | Goal::UndoStart(_) => (Duration::ZERO, true),
        };
        // Without a grace period and without `destroy`, the agent kills the process itself.
        let destroy = destroy && !(grace_left.is_zero() && self.bypasses_libvirt(state, context));
        self.stage = Stage::CallsStop;
        // A timeout that the administrator has set is exact, and a host that shuts down has its own deadline.
        let is_default = state.task.service.policy.stop_timeout == Policy::default().stop_timeout;
        let may_extend = is_default && destroy && !grace_left.is_zero() && context.shuts_down_since.is_none();
        let extra = if may_extend { WHILE_WRITING } else { Span::ZERO };
        let what =
            CallKind::Stop { name: state.domain(), grace_ms: Span::from(grace_left).0, extra_ms: extra.0, destroy };
        state.call_agent(context, what, grace_left + Duration::from(extra) + context.settings.slack);
        WAITING
    }

    /// Whether to force the domain off without libvirt. That loses what QEMU has cached, so except for a stray copy it is
    /// the last resort. It is not for an ordinary stop, whose guest may work and may never have been asked to shut down.
    fn bypasses_libvirt(&self, state: &JobState, context: &JobContext<'_>) -> bool {
        let must_end = state.task.id.kind == Kind::HandOver || context.guests.cannot_shut_down(&state.task.id.service);
        context.settings.kind == ServiceName::VM
            && match self.goal {
                Goal::DestroyStray => true,
                Goal::ShutDown => must_end && self.has_survived,
                // Only libvirt can end a start that has no process yet.
                Goal::UndoStart(_) => false,
            }
    }

    /// The job's result once the domain is known not to be running here.
    fn stopped(&self, outcome: WorkOutcome) -> JobEnd {
        match &self.goal {
            Goal::ShutDown => (Some(outcome), None),
            Goal::DestroyStray => (Some(WorkOutcome::StrayStopped), None),
            Goal::UndoStart(reason) => failed(reason.clone()),
        }
    }

    fn after_probe(
        &mut self,
        state: &mut JobState,
        context: &mut JobContext<'_>,
        fault: &str,
        reply: Reply,
    ) -> Option<JobEnd> {
        let spent = context.now.since(self.began);
        let presence = state.presence(reply);
        self.has_survived = matches!(presence, Presence::Running(_));
        match (&self.goal, presence) {
            (Goal::UndoStart(_), Presence::Running(pid)) => return Some(started(pid)),
            // Absence proves nothing here, because a pending start call may still create the domain. Only a successful
            // stop completes the undo.
            (Goal::UndoStart(_), _) => {}
            // The call failed, so the driver does not know why the domain is gone.
            (_, Presence::Absent) => return Some(self.stopped(WorkOutcome::NothingToStop)),
            // No attempt has reached libvirt, so the guest is untouched and the cluster can withdraw the stop. A host
            // that is shutting down keeps trying instead, because its shutdown would otherwise kill the guest. So does
            // one that is handing over.
            (Goal::ShutDown, _)
                if state.task.id.kind != Kind::HandOver
                    && !self.may_be_delivered
                    && spent >= TOTAL_LIMIT_MIN
                    && context.shuts_down_since.is_none() =>
            {
                return Some((Some(WorkOutcome::StopNotDelivered { reason: fault.to_owned() }), None));
            }
            (Goal::ShutDown, presence) if spent >= (grace(state) * TOTAL_LIMIT_FACTOR).max(TOTAL_LIMIT_MIN) => {
                let reason = match presence {
                    Presence::Unknown(reason) => {
                        format!("{fault}; it is unknown whether the VM is still running ({reason})")
                    }
                    _ => format!("{fault}; the VM is still running"),
                };
                return Some((Some(WorkOutcome::StopFailed { reason }), None));
            }
            (Goal::DestroyStray, _) if !self.reported && spent >= context.settings.unknown_after => {
                self.reported = true;
                state.report_unknown(context, format!("a copy that must not run here cannot be stopped: {fault}"));
            }
            (Goal::ShutDown | Goal::DestroyStray, _) => {}
        }
        if !state.is_listed() {
            return Some(DROPPED);
        }
        self.stage = Stage::BacksOff;
        state.back_off(context, &mut self.backoff);
        WAITING
    }
}

fn grace(state: &JobState) -> Duration {
    Duration::from(state.task.service.policy.stop_timeout)
}

/// Interprets the reply to a stop call. `Ok` means that the domain is not running here, whether this call stopped it or
/// not. `Err` means that it may still be running.
fn stop_outcome(reply: Reply) -> Result<WorkOutcome, Fault> {
    match reply.answer() {
        Err(_) if mutant::is(Mutant::DeadAgentIsStopped) => Ok(WorkOutcome::Stopped),
        Err(fault) => Err(fault),
        Ok(Answer::Stopped { destroyed: false }) => Ok(WorkOutcome::Stopped),
        Ok(Answer::Stopped { destroyed: true }) => Ok(WorkOutcome::Killed),
        Ok(Answer::NothingToStop) => Ok(WorkOutcome::NothingToStop),
        Ok(other) => Err(unexpected_answer(&other)),
    }
}
