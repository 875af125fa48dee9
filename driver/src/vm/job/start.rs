//! The start job: starts a domain, or else makes sure that it is not running before it reports a failure.
//!
//! After `StartFailed`, the cluster may start the VM on another host. An error from the agent is not enough for that
//! outcome, because a call that timed out may still start the domain, and a copy may have been running before. So the
//! job probes after every error:
//!
//! ```text
//!  definition ──► Start ──► answered ───────────────────────────► Started
//!      │            ▲  │ refused ──► probe ┬─ runs ─────────────► Started
//!      │ none       │  │                   └─ does not ─────────► StartFailed
//!      └──► probe   │  └ unknown ──► probe ┬─ runs ─────────────► Started
//!                   └─── does not, time ◄──┤
//!                                          └─ time is over: Stop by force ──► StartFailed
//! ```
//!
//! If the result of the call is unknown and the domain is absent, the job retries with backoff until `start_timeout`.
//! It then destroys whatever a late call may have started, and reports the failure only when that has succeeded.
//!
//! Two refusals have outcomes of their own, also reported after the probe: `NeedsDisks` if the cluster has not granted
//! the VM's disk claims, and `DiskLocked` if a disk is locked.

use super::context::{JobContext, JobState, WAITING};
use super::stop::Stop;
use super::{Backoff, DROPPED, Input, JobEnd, Presence, RepeatedProbe, Wait, may_have_worked};
use crate::Moment;
use crate::vm::definitions::report_of_file;
use crate::vm::{Reply, VmAction, unexpected_answer};
use belay_config::definition::with_known_disks;
use belay_engine::mutant::{self, Mutant};
use belay_engine::work::AssignedDefinition;
use belay_proto::DefinitionText;
use belay_proto::agent::{Answer, CallKind, Fault};
use belay_proto::entry::WorkOutcome;
use std::time::Duration;

pub(super) fn started(pid: Option<u32>) -> JobEnd {
    (Some(WorkOutcome::Started), pid)
}

pub(super) fn failed(reason: String) -> JobEnd {
    (Some(WorkOutcome::StartFailed { reason }), None)
}

#[derive(Debug, Default)]
pub(super) struct Start {
    /// The deadline, counted from the moment the job got its slot.
    until: Moment,
    xml: DefinitionText,
    backoff: Backoff,
    last_error: String,
    stage: Stage,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    WaitsForSlot,
    ReadsDefinition,
    /// The agent is down. The job waits here rather than queueing its call, so that the call directly follows the
    /// shell's quorum check.
    WaitsForAgent,
    CallsStart,
    /// The call timed out or lost its agent, so it may have started the domain.
    ProbesAfterUnknownResult(RepeatedProbe),
    BacksOff,
    /// The start was refused. A copy may be running already, so the job probes before it reports this outcome.
    ProbesAfterRefusal(RepeatedProbe, WorkOutcome),
    /// The deadline has passed, and the job destroys whatever its calls may have started.
    Undoes(Stop),
}

impl Start {
    pub(super) fn step(&mut self, state: &mut JobState, context: &mut JobContext<'_>, input: Input) -> Option<JobEnd> {
        match (&mut self.stage, input) {
            (Stage::WaitsForSlot, _) if !state.is_listed() => Some(DROPPED),
            (Stage::WaitsForSlot, _) => {
                self.until = context.now + timeout(state);
                if let (Some(text), None) = (&state.task.definition, known_file(state, context)) {
                    self.xml = text.clone();
                    return self.attempt(state, context);
                }
                self.stage = Stage::ReadsDefinition;
                state.read_definition(context);
                WAITING
            }
            (Stage::ReadsDefinition, Input::Reply(reply)) => reply
                .definition()
                .and_then(|file| self.with_file(state, context, file))
                .unwrap_or_else(|reason| self.without_file(state, context, reason)),
            (Stage::CallsStart, Input::Reply(Reply::NotQuorate)) => Some(DROPPED),
            (Stage::CallsStart, Input::Reply(Reply::Answer(Ok(Answer::NeedsDisks(claims))))) => {
                self.refused(state, context, WorkOutcome::NeedsDisks { claims })
            }
            (Stage::CallsStart, Input::Reply(Reply::Answer(Ok(Answer::DiskLocked(held))))) => {
                self.refused(state, context, WorkOutcome::DiskLocked(held))
            }
            (Stage::CallsStart, Input::Reply(reply)) => match reply.answer().and_then(started_pid) {
                Ok(pid) => Some(started(pid)),
                Err(fault) if mutant::is(Mutant::FailedStartIsNotProbed) => Some(failed(fault.message)),
                Err(fault) if !may_have_worked(&fault) => {
                    self.refused(state, context, WorkOutcome::StartFailed { reason: fault.message })
                }
                Err(fault) => {
                    self.last_error = fault.message;
                    self.stage =
                        Stage::ProbesAfterUnknownResult(RepeatedProbe::begin(state, context, Some(self.until)));
                    WAITING
                }
            },
            (Stage::ProbesAfterUnknownResult(probe), input) => {
                match probe.step(state, context, input)? {
                    Presence::Running(pid) => return Some(started(pid)),
                    Presence::Absent | Presence::Halted => {}
                    Presence::Unknown(reason) => self.last_error = reason,
                }
                self.back_off(state, context)
            }
            (Stage::ProbesAfterRefusal(probe, outcome), input) => Some(match probe.step(state, context, input)? {
                Presence::Running(pid) => started(pid),
                Presence::Absent | Presence::Halted => (Some(outcome.clone()), None),
                Presence::Unknown(_) => DROPPED,
            }),
            (Stage::Undoes(undo_start), input) => undo_start.step(state, context, input),
            (Stage::BacksOff | Stage::WaitsForAgent, _) => self.attempt(state, context),
            (Stage::ReadsDefinition | Stage::CallsStart, Input::Wake) => WAITING,
        }
    }

    /// Continues with the text of the VM's file.
    fn with_file(
        &mut self,
        state: &mut JobState,
        context: &mut JobContext<'_>,
        file: String,
    ) -> Result<Option<JobEnd>, String> {
        let vm = &state.task.id.service;
        self.xml = match (known_file(state, context), stored(state, context).and_then(|it| it.text.as_ref())) {
            (Some(known), Some(version)) if **known == *file => version.clone(),
            // The file has changed since the VM was edited. The next job starts the version that the cluster makes of it.
            (Some(_), _) => {
                context.out.push(VmAction::Report(report_of_file(vm, &file)?));
                return Ok(Some(DROPPED));
            }
            (None, _) => with_known_disks(&file, &state.task.local_state.disks).unwrap_or(file).into(),
        };
        Ok(self.attempt(state, context))
    }

    /// Continues if the VM's file is unreadable or invalid. That must not prevent a recovery with the cluster's version. But
    /// after the VM was off on purpose, the file may be meant to give it other disks.
    fn without_file(&mut self, state: &mut JobState, context: &mut JobContext<'_>, reason: String) -> Option<JobEnd> {
        let (Some(version), false) = (state.task.definition.clone(), state.task.local_state.has_rested) else {
            return self.refused(state, context, WorkOutcome::StartFailed { reason });
        };
        let text = format!("starts with the cluster's version of its definition: {reason}");
        context.out.push(VmAction::Warn { service: state.task.id.service.clone(), text });
        self.xml = version;
        self.attempt(state, context)
    }

    fn back_off(&mut self, state: &mut JobState, context: &mut JobContext<'_>) -> Option<JobEnd> {
        if !state.is_listed() {
            // Skip the backoff, because other work on this service may be waiting for this job to finish.
            return self.attempt(state, context);
        }
        self.stage = Stage::BacksOff;
        state.back_off(context, &mut self.backoff);
        WAITING
    }

    /// Calls the agent, if the deadline has not passed and the work is still listed.
    fn attempt(&mut self, state: &mut JobState, context: &mut JobContext<'_>) -> Option<JobEnd> {
        if context.now >= self.until {
            let reason = format!("did not start within {:?}: {}", timeout(state), self.last_error);
            if mutant::is(Mutant::LateStartIsNoStart) {
                return Some(failed(reason));
            }
            self.stage = Stage::Undoes(Stop::undo_start(state, context, reason));
            return WAITING;
        }
        // If the work is not listed any more, another host may be about to start the domain.
        if !state.is_listed() {
            return Some(DROPPED);
        }
        if !context.agent_up {
            "there is no libvirt agent".clone_into(&mut self.last_error);
            self.stage = Stage::WaitsForAgent;
            state.wait = Wait::Agent(self.until);
            return WAITING;
        }
        let mut local_state = state.task.local_state.clone();
        // Pass only the TPM state and the UEFI variables. Snapshot and checkpoint metadata is restored once the domain
        // is running.
        local_state.carried.retain(|part, _| part.precedes_start());
        local_state.former_hosts = Some(Box::new(context.assignments.former_hosts(local_state.ran_on.as_deref())));
        let what = CallKind::Start { name: state.domain(), xml: self.xml.clone(), local_state };
        self.stage = Stage::CallsStart;
        state.call_agent_with_quorum(context, what, self.until.since(context.now));
        WAITING
    }

    fn refused(&mut self, state: &mut JobState, context: &mut JobContext<'_>, outcome: WorkOutcome) -> Option<JobEnd> {
        self.stage = Stage::ProbesAfterRefusal(RepeatedProbe::begin(state, context, None), outcome);
        WAITING
    }
}

fn stored<'a>(state: &JobState, context: &JobContext<'a>) -> Option<&'a AssignedDefinition> {
    context.assignments.services.get(&state.task.id.service)?.definition.as_ref()
}

/// The text that the cluster has of the file of an edited VM, if that file can change by itself.
fn known_file<'a>(state: &JobState, context: &JobContext<'a>) -> Option<&'a DefinitionText> {
    let file = stored(state, context)?.file.as_ref()?;
    file.source.as_ref().and(file.text.as_ref())
}

fn timeout(state: &JobState) -> Duration {
    Duration::from(state.task.service.policy.start_timeout)
}

fn started_pid(answer: Answer) -> Result<Option<u32>, Fault> {
    match answer {
        Answer::Started { pid, .. } => Ok(pid),
        other => Err(unexpected_answer(&other)),
    }
}
