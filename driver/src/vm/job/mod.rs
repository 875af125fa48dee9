//! Jobs: the state machines that each carry out one start, stop, migration or probe of one VM.
//!
//! A job never blocks. Each step makes a call or sets a timer, records in `Wait` what it is waiting for, and returns
//! `WAITING`. The driver runs the next step when that has happened.
//!
//! A call that times out or loses its agent may still have taken effect. So a job probes and retries with exponential
//! backoff until it knows the result, and only then reports an outcome. If its work leaves the list before that, the
//! job is dropped without an outcome (`DROPPED`). That is safe because the next work on the service finds out for
//! itself whether the domain is running.

mod cancel_migration;
mod context;
mod convergence;
mod migrate;
mod probe;
mod start;
mod stop;

pub(super) use context::{CallOwner, JobContext, PendingCalls};
pub(super) use migrate::target_uri;

use super::{CallId, Reply};
use crate::Moment;
use belay_config::model::Service;
use belay_engine::work::{Assignments, Work, WorkKind};
use belay_proto::agent::{Fault, FaultKind};
use belay_proto::disk_lock::HeldLock;
use belay_proto::entry::WorkOutcome;
use belay_proto::local_state::LocalState;
use belay_proto::{DefinitionText, OwnershipEpoch, ServiceName, ServiceState};
use context::JobState;
use migrate::Migrate;
use probe::{Presence, Probe, RepeatedProbe};
use start::Start;
use std::time::Duration;
use stop::{Goal, Stop};

/// The initial backoff between retries. It doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The longest reason, in characters, that goes into the replicated history.
const MAX_REASON_CHARS: usize = 2000;

/// The kinds of work on VMs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Start the domain, unless it runs.
    Start,
    /// Stop the domain, if it runs.
    Stop,
    /// The same, for a hand-over (see [`Assignments::hands_over`]).
    HandOver,
    /// Migrate the domain to another host.
    Migrate,
    /// Probe whether the domain is running.
    Probe,
    /// Destroy a copy that must not run here.
    StopStray,
}

/// Identifies a piece of work. The driver reports one outcome for each.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WorkId {
    /// The service to work on.
    pub service: ServiceName,
    /// The epoch of the decision that asked for it.
    pub epoch: OwnershipEpoch,
    /// The kind of work.
    pub kind: Kind,
}

/// A piece of work with the data it needs.
#[derive(Clone, Debug)]
pub(super) struct Task {
    pub(super) id: WorkId,
    pub(super) service: Service,
    /// The definition with which a VM starts, if the cluster keeps it.
    pub(super) definition: Option<DefinitionText>,
    /// The local state that the VM had on its last host, such as its disks, TPM state and UEFI variables.
    pub(super) local_state: LocalState,
    /// The target, for a migration.
    pub(super) to: Target,
    /// Whether both hosts of a migration can encrypt it.
    pub(super) encrypted: bool,
    /// Whether the cluster state says that this domain is migrating away from this host.
    pub(super) migrates: bool,
    /// Whether the state says that this domain is started on this host.
    pub(super) is_started_here: bool,
}

/// The host that a VM migrates to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::vm) struct Target {
    pub(super) name: String,
    pub(super) address: String,
}

impl Task {
    /// The task for a piece of work; none if the work is not about a VM.
    pub(super) fn of(work: &Work, assignments: &Assignments) -> Option<Self> {
        let (mut to, mut encrypted) = (Target::default(), false);
        let (kind, vm) = match &work.what {
            WorkKind::Start(vm) => (Kind::Start, vm),
            WorkKind::Stop(vm) if assignments.hands_over => (Kind::HandOver, vm),
            WorkKind::Stop(vm) => (Kind::Stop, vm),
            WorkKind::Migrate { service: vm, to_name, to_address, encrypted: both_can, .. } => {
                (to, encrypted) = (Target { name: to_name.clone(), address: to_address.clone() }, *both_can);
                (Kind::Migrate, vm)
            }
            WorkKind::Probe(vm) => (Kind::Probe, vm),
            WorkKind::StopStray(vm) => (Kind::StopStray, vm),
            WorkKind::RestartStoppedResources(_)
            | WorkKind::Fence(_)
            | WorkKind::SwitchOn(_)
            | WorkKind::Unfence(_) => return None,
        };
        let id = WorkId { service: vm.name.clone(), epoch: vm.epoch, kind };
        let here = assignments.services.get(&vm.name).filter(|known| known.mine).map(|known| known.state);
        let (migrates, is_started_here) = (here == Some(ServiceState::Migrating), here == Some(ServiceState::Started));
        let (service, definition, local_state) = (vm.service.clone(), vm.definition.clone(), vm.local_state.clone());
        Some(Self { id, service, definition, local_state, to, encrypted, migrates, is_started_here })
    }
}

/// Whether a job's work is still in the host's list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WorkStatus {
    /// The work is in the list.
    Listed,
    /// The work has left the list, so the job must not begin anything new.
    Unlisted,
    /// The work has been replaced by other work on the same service, which is waiting for this job to finish.
    Superseded,
}

/// The result of a job.
#[derive(Debug)]
pub(super) struct EndedJob {
    pub(super) service: ServiceName,
    pub(super) epoch: OwnershipEpoch,
    pub(super) domain: String,
    pub(super) uri: String,
    /// The outcome to report; none if the job ended before it knew one.
    pub(super) outcome: Option<WorkOutcome>,
    /// The process id, if the domain runs and the agent knows it.
    pub(super) pid: Option<u32>,
}

/// The outcome, and the id of the running process.
type JobEnd = (Option<WorkOutcome>, Option<u32>);

/// The result of a job that finishes without an outcome to report.
const DROPPED: JobEnd = (None, None);

/// What a job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    /// A free slot.
    Slot,
    /// The answer to this call.
    Call(CallId),
    /// The end of a backoff. A new agent or a change of [`WorkStatus`] cuts it short.
    Backoff(Moment),
    /// An agent that takes calls, at most until this moment.
    Agent(Moment),
}

/// An event that may end a job's wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WakeCause {
    /// The job got a slot.
    Slot,
    /// Its [`WorkStatus`] changed.
    StatusChanged,
    /// Its agent takes calls again.
    AgentUp,
    /// Time passed.
    Time,
}

/// The input of a job's step.
#[derive(Debug)]
pub(super) enum Input {
    /// What the job was waiting for has happened, or the wait has timed out.
    Wake,
    /// The answer to the job's call.
    Reply(Reply),
}

#[derive(Debug)]
enum JobKind {
    Start(Start),
    Stop(Stop),
    Migrate(Migrate),
    Probe(Probe),
}

/// A job: its kind-specific state machine and what all kinds share.
#[derive(Debug)]
pub(super) struct Job {
    state: JobState,
    kind: JobKind,
}

impl Job {
    /// Creates a job that waits for a slot.
    pub(super) fn new(task: Task, uri: String) -> Self {
        let kind = match task.id.kind {
            Kind::Start => JobKind::Start(Start::default()),
            Kind::Stop | Kind::HandOver => JobKind::Stop(Stop::new(Goal::ShutDown)),
            Kind::Migrate => JobKind::Migrate(Migrate::WaitsForSlot),
            Kind::Probe => JobKind::Probe(Probe::WaitsForSlot),
            Kind::StopStray => JobKind::Stop(Stop::new(Goal::DestroyStray)),
        };
        Self { state: JobState { task, uri, status: WorkStatus::Listed, wait: Wait::Slot }, kind }
    }

    pub(super) fn id(&self) -> &WorkId {
        &self.state.task.id
    }

    pub(super) fn uri(&self) -> &str {
        &self.state.uri
    }

    /// Sets the status. Returns whether it changed.
    pub(super) fn set_status(&mut self, status: WorkStatus) -> bool {
        std::mem::replace(&mut self.state.status, status) != status
    }

    /// When the job's next timer is due.
    pub(super) fn due(&self) -> Option<Moment> {
        let until = match self.state.wait {
            Wait::Backoff(until) | Wait::Agent(until) => Some(until),
            Wait::Slot | Wait::Call(_) => None,
        };
        let steering = match &self.kind {
            JobKind::Migrate(migrate) => migrate.due(),
            _ => None,
        };
        until.into_iter().chain(steering).min()
    }

    /// Whether this cause ends the job's wait.
    pub(super) fn wakes_on(&self, now: Moment, cause: WakeCause) -> bool {
        let unwanted = cause == WakeCause::StatusChanged && !self.state.is_listed();
        let over = |until: Moment| cause == WakeCause::Time && until <= now;
        match self.state.wait {
            Wait::Slot => unwanted || cause == WakeCause::Slot,
            Wait::Backoff(until) => matches!(cause, WakeCause::StatusChanged | WakeCause::AgentUp) || over(until),
            Wait::Agent(until) => unwanted || cause == WakeCause::AgentUp || over(until),
            // Only a migration acts while its call is pending, to steer or cancel it.
            Wait::Call(_) => match &self.kind {
                JobKind::Migrate(migrate) => {
                    let superseded = cause == WakeCause::StatusChanged && self.state.status == WorkStatus::Superseded;
                    superseded || migrate.due().is_some_and(over)
                }
                _ => false,
            },
        }
    }

    /// Handles the answer to one of the job's calls.
    pub(super) fn answered(&mut self, context: &mut JobContext<'_>, call: CallId, reply: Reply) -> Option<EndedJob> {
        if self.state.wait == Wait::Call(call) {
            return self.step(context, Input::Reply(reply));
        }
        if let JobKind::Migrate(migrate) = &mut self.kind {
            migrate.answered(&self.state, context, call, reply);
        }
        None
    }

    /// Runs the job until it waits again or ends.
    pub(super) fn step(&mut self, context: &mut JobContext<'_>, input: Input) -> Option<EndedJob> {
        let state = &mut self.state;
        let (outcome, pid) = match &mut self.kind {
            JobKind::Start(start) => start.step(state, context, input),
            JobKind::Stop(stop) => stop.step(state, context, input),
            JobKind::Migrate(migrate) => migrate.step(state, context, input),
            JobKind::Probe(probe) => probe.step(state, context, input),
        }?;
        let WorkId { service, epoch, .. } = state.task.id.clone();
        let (domain, uri) = (state.domain(), state.uri.clone());
        Some(EndedJob { service, epoch, domain, uri, outcome: outcome.map(shorten_reason), pid })
    }
}

/// Exponential backoff between retries: 200 ms, 400 ms and so on, up to 5 s.
#[derive(Debug, Default)]
pub(super) struct Backoff(Duration);

impl Backoff {
    pub(super) fn next(&mut self) -> Duration {
        self.0 = (self.0 * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.0
    }
}

/// Whether a call that failed like this may have taken effect.
pub(super) fn may_have_worked(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Deadline | FaultKind::Unreachable)
}

/// Truncates the reason in an outcome, because an agent's error may quote a whole definition.
fn shorten_reason(outcome: WorkOutcome) -> WorkOutcome {
    match outcome {
        WorkOutcome::StartFailed { reason } => WorkOutcome::StartFailed { reason: shorten(reason) },
        WorkOutcome::DiskLocked(held) => WorkOutcome::DiskLocked(HeldLock { error: shorten(held.error), ..held }),
        WorkOutcome::StopFailed { reason } => WorkOutcome::StopFailed { reason: shorten(reason) },
        WorkOutcome::StopNotDelivered { reason } => WorkOutcome::StopNotDelivered { reason: shorten(reason) },
        WorkOutcome::MigrateEnded { ok, reason } => WorkOutcome::MigrateEnded { ok, reason: shorten(reason) },
        other => other,
    }
}

/// Truncates a text that is too long for the replicated history.
pub(crate) fn shorten(mut reason: String) -> String {
    if let Some((end, _)) = reason.char_indices().nth(MAX_REASON_CHARS) {
        reason.truncate(end);
        reason.push('…');
    }
    reason
}
