//! The migration job, which runs on the source host.
//!
//! It makes one long `Migrate` call. While that is pending, it polls the progress every second and raises the allowed
//! downtime as `convergence.rs` decides. It cancels the migration if that makes no progress, exceeds its timeout, or is
//! superseded by other work on the VM.
//!
//! The outcome says only that the migration is over, because libvirt's result does not prove where the guest is
//! running. The engine finds that out by probing both hosts (S10 in ARCHITECTURE.md). A probe is useless while the
//! migration can still complete, so after any error the job cancels the migration before it reports.

use super::Target;
use super::cancel_migration::MigrationCancel;
use super::context::{JobContext, JobState, WAITING};
use super::convergence::{Convergence, ShutdownDeadline};
use super::{DROPPED, Input, JobEnd, Wait, WorkStatus};
use crate::Moment;
use crate::vm::{CallId, Reply, Request, VmAction, unexpected_answer};
use belay_config::model::{Migration, Vm, libvirt_uri};
use belay_engine::mutant::{self, Mutant};
use belay_proto::Span;
use belay_proto::agent::{Answer, CallKind, Fault};
use belay_proto::entry::{Observation, WorkOutcome};
use belay_proto::local_state::Part;
use belay_proto::migration::{ForeignJob, Transfer};
use std::time::Duration;

/// The timeout of the `Migrate` call. A migration without progress is cancelled much earlier.
const LONGEST: Duration = Duration::from_secs(24 * 3600);
/// The default timeout of a migration that is not live. It is short because the guest is paused throughout.
const LONGEST_WITHOUT_LIVE: Span = Span::seconds(600);
const STEER_EVERY: Duration = Duration::from_secs(1);
/// The interval between progress reports. Each one is a log entry that all hosts write to disk, so not every poll is
/// reported.
const REPORT_EVERY: Duration = Duration::from_millis(4500);
/// The interval between reports that the migration converges.
const EXTEND_EVERY: Duration = Duration::from_secs(15);
/// The interval between attempts to cancel a migration.
const CANCEL_EVERY: Duration = Duration::from_secs(5);

/// The URI to migrate to.
pub(in crate::vm) fn target_uri(vm: &Vm, to: &Target) -> String {
    let host = vm.migration_mapping.get(&to.name).unwrap_or(&to.address);
    libvirt_uri(vm.migration_uri.as_deref(), host)
}

/// Whether libvirt encrypts its connection to this URI. Without a transport, it uses TLS.
fn is_encrypted(uri: &str) -> bool {
    uri.split_once("://").is_some_and(|(scheme, rest)| match scheme.split_once('+') {
        Some((_, transport)) => transport == "tls" || transport.contains("ssh"),
        None => !rest.starts_with('/'),
    })
}

#[derive(Debug)]
pub(super) enum Migrate {
    WaitsForSlot,
    /// The agent is down. The job waits here rather than queueing its call, so that the call directly follows the
    /// shell's quorum check.
    WaitsForAgent,
    Migrates(Box<MigrationCall>),
    /// The call has failed, but a migration may still be in progress: it survives the agent's death, and it may have
    /// begun before this daemon started.
    ///
    /// The job cancels it, because it must not continue after the report.
    Cancels(MigrationCancel, String),
    /// A libvirt job such as a backup is blocking the migration, and is being aborted. This happens only while the host
    /// is shutting down, which would otherwise kill both that job and the guest.
    Aborts(ForeignJob),
}

/// The state of a pending `Migrate` call. The job steers the migration, and cancels it for lack of progress, after
/// `migrate_timeout`, or when other work needs the domain.
#[derive(Debug)]
pub(super) struct MigrationCall {
    convergence: Convergence,
    /// When `migrate_timeout` expires, and its length for the error message.
    limit: Option<(Moment, Span)>,
    /// When the job steers or cancels it next.
    due: Moment,
    report_at: Moment,
    /// When it may next report that it converges, which extends a shutdown of this host.
    extend_at: Moment,
    /// The pending calls that steer and cancel the migration. There is at most one of each.
    steering: Option<CallId>,
    cancelling: Option<CallId>,
    /// When the job decided to cancel the migration, and why.
    cancelled: Option<(Moment, String)>,
}

impl Migrate {
    /// When to steer or cancel the migration next.
    pub(super) fn due(&self) -> Option<Moment> {
        match self {
            Self::Migrates(call_state) => Some(call_state.due),
            _ => None,
        }
    }

    pub(super) fn step(&mut self, state: &mut JobState, context: &mut JobContext<'_>, input: Input) -> Option<JobEnd> {
        match (&mut *self, input) {
            (Self::WaitsForSlot, _) if state.is_listed() && !context.agent_up => {
                *self = Self::WaitsForAgent;
                state.wait = Wait::Agent(context.now + context.settings.slack);
                WAITING
            }
            (Self::WaitsForSlot | Self::WaitsForAgent, _) => self.call_migrate(state, context),
            (Self::Migrates(_), Input::Reply(Reply::NotQuorate)) => Some(DROPPED),
            (Self::Migrates(_), Input::Reply(Reply::Answer(Ok(Answer::Busy(job))))) => {
                if context.shuts_down_since.is_none() || job == ForeignJob::BlockJob {
                    return Some(postponed(job, false));
                }
                *self = Self::Aborts(job);
                state.call_agent(context, CallKind::AbortJob { name: state.domain() }, context.settings.list_within);
                WAITING
            }
            (Self::Aborts(job), Input::Reply(reply)) => Some(postponed(*job, reply.answer().is_ok())),
            (Self::Aborts(_), Input::Wake) => WAITING,
            (Self::Migrates(call_state), Input::Reply(reply)) => match migration_result(reply) {
                Ok(pause) => {
                    if let Some(pause) = pause {
                        state.report(context, Observation::Switched { pause });
                    }
                    Some(migration_ended(true, String::new()))
                }
                Err(fault) if mutant::is(Mutant::FailedMigrationGoesOn) => Some(migration_ended(false, fault.message)),
                Err(fault) => {
                    // If this job cancelled the migration, report its reason. libvirt's error says only that a client
                    // has cancelled it.
                    let why = call_state.cancelled.take().map_or(fault.message, |(_, why)| why);
                    *self = Self::Cancels(MigrationCancel::begin(state, context), why);
                    WAITING
                }
            },
            // A hung QEMU can neither finish nor cancel the migration, so the call would block the new work until its
            // timeout. Drop the job, and leave it to that work to try to cancel the migration.
            (Self::Migrates(_), Input::Wake)
                if state.status == WorkStatus::Superseded && context.guests.qemu_hangs(&state.task.id.service) =>
            {
                Some(DROPPED)
            }
            (Self::Migrates(call_state), Input::Wake) => {
                if let Some(why) = call_state.steer_or_cancel(state, context) {
                    *self = Self::Cancels(MigrationCancel::begin(state, context), why);
                }
                WAITING
            }
            (Self::Cancels(cancelling, reason), input) => {
                cancelling.step(state, context, input).then(|| migration_ended(false, std::mem::take(reason)))
            }
        }
    }

    fn call_migrate(&mut self, state: &mut JobState, context: &mut JobContext<'_>) -> Option<JobEnd> {
        if !state.is_listed() {
            return Some(DROPPED);
        }
        let Some(vm) = state.task.service.kind.vm() else {
            return Some(migration_ended(false, "only VMs can be migrated".to_owned()));
        };
        let to = target_uri(vm, &state.task.to);
        // Without certificates for QEMU, only libvirt's own connection can keep the guest's memory secret.
        let tunnelled = vm.tunnelled || !state.task.encrypted && is_encrypted(&to);
        let what = CallKind::Migrate {
            name: state.domain(),
            to,
            live: vm.migrate == Migration::Live,
            tunnelled,
            // A tunnelled migration goes through libvirt's own connection, so QEMU's TLS does not apply.
            tls_name: (state.task.encrypted && !tunnelled).then(|| state.task.to.name.clone()),
            snapshots: state.task.local_state.carried.get(&Part::Snapshots).cloned(),
            route: Some(state.outgoing(context).map(|outgoing| outgoing.route.clone()).unwrap_or_default()),
        };
        let now = context.now;
        let limit = state
            .task
            .service
            .policy
            .migrate_timeout
            .or((vm.migrate != Migration::Live).then_some(LONGEST_WITHOUT_LIVE));
        *self = Self::Migrates(Box::new(MigrationCall {
            convergence: Convergence::new(now, vm.max_pause),
            limit: limit.map(|limit| (now + limit.into(), limit)),
            due: now + STEER_EVERY,
            report_at: now,
            extend_at: now + EXTEND_EVERY,
            steering: None,
            cancelling: None,
            cancelled: None,
        }));
        state.call_agent_with_quorum(context, what, LONGEST);
        WAITING
    }

    /// Handles the answer to a call that was made during the migration call.
    pub(super) fn answered(&mut self, state: &JobState, context: &mut JobContext<'_>, call: CallId, reply: Reply) {
        let Self::Migrates(call_state) = self else { return };
        if call_state.steering.take_if(|open| *open == call).is_some() {
            // Errors can be ignored here. If they persist, the migration is cancelled for lack of progress.
            if let Ok(Answer::Transfers(Some(transfer))) = reply.answer() {
                call_state.note(state, context, transfer);
            }
        } else if call_state.cancelling.take_if(|open| *open == call).is_some()
            && let Err(fault) = reply.answer()
        {
            let service = state.task.id.service.clone();
            let text = format!("the migration cannot be cancelled: {fault}");
            context.out.push(VmAction::Warn { service, text });
        }
    }
}

impl MigrationCall {
    fn note(&mut self, state: &JobState, context: &mut JobContext<'_>, transfer: Transfer) {
        let shutdown = context.shuts_down_since.zip(state.outgoing(context));
        let shutdown_deadline = shutdown.map(|(since, outgoing)| {
            // While the migration converges, the cluster keeps postponing its deadline. The present one would make a
            // large guest pause for a whole round, although it needs no such pause.
            let longest = if self.convergence.converges(context.now) { outgoing.longest_extension } else { Span::ZERO };
            let time = Duration::from(outgoing.time_in_shutdown);
            ShutdownDeadline { until: since + time + outgoing.extension.max(longest).into(), reserve: time / 4 }
        });
        let may_extend = shutdown.is_some_and(|(_, outgoing)| outgoing.extension < outgoing.longest_extension);
        self.convergence.note(context.now, transfer, shutdown_deadline);
        if may_extend && self.extend_at <= context.now && self.convergence.converges(context.now) {
            self.extend_at = context.now + EXTEND_EVERY;
            state.report(context, Observation::Converges);
        }
        if self.report_at <= context.now {
            self.report_at = context.now + REPORT_EVERY;
            state.report(context, Observation::Transfers(transfer));
        }
    }

    fn reason_to_cancel(&self, state: &JobState, context: &JobContext<'_>) -> Option<String> {
        let now = context.now;
        match self.limit {
            _ if state.status == WorkStatus::Superseded => {
                Some("another operation on the VM takes precedence".to_owned())
            }
            Some((end, limit)) if end <= now => Some(format!("it timed out after {limit}")),
            _ => self.convergence.failure(now, context.shuts_down_since.is_some()),
        }
    }

    /// Steers or cancels the migration, after a timer or a change of the work's status.
    ///
    /// If the `Migrate` call has not returned within `slack` of the cancellation, this returns the reason for the
    /// cancellation, and the job stops waiting for that call.
    fn steer_or_cancel(&mut self, state: &JobState, context: &mut JobContext<'_>) -> Option<String> {
        let (now, name, within) = (context.now, state.domain(), context.settings.list_within);
        if self.cancelled.is_none()
            && let Some(why) = self.reason_to_cancel(state, context)
        {
            (self.cancelled, self.due) = (Some((now, why)), now);
        }
        let (call, what, again) = match &self.cancelled {
            _ if self.due > now => return None,
            Some((since, why)) if *since + context.settings.slack <= now => return Some(why.clone()),
            Some(_) => (&mut self.cancelling, CallKind::CancelMigration { name }, CANCEL_EVERY),
            None => {
                let pause_ms = self.convergence.pause().map(|pause| pause.0);
                let shared_by = state.outgoing(context).map_or(1, |outgoing| outgoing.route.shared_by);
                (&mut self.steering, CallKind::SteerMigration { name, pause_ms, shared_by }, STEER_EVERY)
            }
        };
        call.get_or_insert_with(|| state.call(context, Request::Agent(what), within, false));
        self.due = now + again;
        None
    }
}

fn postponed(job: ForeignJob, aborted: bool) -> JobEnd {
    (Some(WorkOutcome::MigrationPostponed { job, aborted }), None)
}

fn migration_ended(ok: bool, reason: String) -> JobEnd {
    (Some(WorkOutcome::MigrateEnded { ok, reason }), None)
}

/// Interprets the reply to `Migrate`. On success, returns the guest's downtime if the agent knows it.
fn migration_result(reply: Reply) -> Result<Option<Span>, Fault> {
    match reply.answer()? {
        Answer::Migrated => Ok(None),
        Answer::Switched { pause_ms } => Ok(Some(Span(pause_ms))),
        other => Err(unexpected_answer(&other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_migration_uri_contains_the_mapped_name_or_the_address_of_the_target() {
        let uri = |vm: &Vm, name: &str, address: &str| {
            target_uri(vm, &Target { name: name.to_owned(), address: address.to_owned() })
        };
        let mut vm = Vm::default();
        assert_eq!(uri(&vm, "node2", "node2"), "qemu+ssh://node2/system");
        vm.migration_mapping.insert("node2".into(), "10.0.0.2".into());
        vm.migration_uri = Some("qemu+tcp://%s/system".into());
        assert_eq!(uri(&vm, "node2", "192.0.2.2"), "qemu+tcp://10.0.0.2/system");
        assert_eq!(uri(&vm, "node3", "192.0.2.3"), "qemu+tcp://192.0.2.3/system");
        for template in ["qemu+tls://%s:99/system?name=%s", "qemu+tls://[%s]:99/system?name=%s"] {
            vm.migration_uri = Some(template.into());
            assert_eq!(uri(&vm, "node3", "2001:db8::3"), "qemu+tls://[2001:db8::3]:99/system?name=2001:db8::3");
            assert_eq!(uri(&vm, "node3", "192.0.2.3"), "qemu+tls://192.0.2.3:99/system?name=192.0.2.3");
        }
        vm.migration_uri = Some("qemu+ssh://root:s3cret@%s/system".into());
        assert_eq!(uri(&vm, "node3", "2001:db8::3"), "qemu+ssh://root@[2001:db8::3]/system");
        assert_eq!(uri(&vm, "node3", "node3"), "qemu+ssh://root@node3/system");
    }
}
