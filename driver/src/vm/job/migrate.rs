//! Migrates a domain with libvirt, and reports when the migration ended. Whether the domain moved is decided later, by
//! looks at both hosts (S10 in ARCHITECTURE.md).

use super::Target;
use super::cancel_migration::MigrationCancel;
use super::context::{JobContext, JobState, WAITING};
use super::{DROPPED, Input, JobEnd, Wait, WorkStatus};
use crate::Moment;
use crate::vm::{CallId, Question, Reply, VmAction, unexpected_answer};
use belay_config::model::{Migration, Vm};
use belay_engine::mutant::{self, Mutant};
use belay_proto::agent::{Answer, CallKind, Fault};
use belay_proto::entry::WorkOutcome;
use belay_proto::local_state::Part;
use std::time::Duration;

/// The target of VMs whose configuration has no `migration_uri`.
const DEFAULT_URI: &str = "qemu+ssh://%s/system";
/// The pause between two attempts to cancel a migration.
const CANCEL_EVERY: Duration = Duration::from_secs(5);

/// The URI to migrate to.
pub(in crate::vm) fn target_uri(vm: &Vm, to: &Target) -> String {
    let host = vm.migration_mapping.get(&to.name).unwrap_or(&to.address);
    belay_config::without_password(vm.migration_uri.as_deref().unwrap_or(DEFAULT_URI)).replace("%s", host)
}

#[derive(Debug)]
pub(super) enum Migrate {
    WaitsForSlot,
    /// The job waits for an agent before it asks for quorum, so that the call follows the check at once.
    WaitsForAgent,
    Migrates(MigrationCall),
    /// The call failed, but a migration may go on: its agent may have died, or it began before this daemon started. The
    /// job cancels it, because a migration that is reported as ended must not continue.
    Cancels(MigrationCancel, String),
}

/// The migration call. The job cancels it after `migrate_timeout`, or when other work needs the domain. The call's own
/// deadline is later, so that normally libvirt confirms the cancellation.
#[derive(Debug)]
pub(super) struct MigrationCall {
    cancel_at: Moment,
    /// The call that cancels, until it is answered.
    cancelling: Option<CallId>,
    /// Other work waits until this job ends.
    superseded: bool,
}

impl Migrate {
    /// When to cancel the migration next.
    pub(super) fn cancel_at(&self) -> Option<Moment> {
        match self {
            Self::Migrates(call_state) => Some(call_state.cancel_at),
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
            (Self::Migrates(_), Input::Reply(reply)) => match migration_result(reply) {
                Ok(()) => Some(migration_ended(true, String::new())),
                Err(fault) if mutant::is(Mutant::FailedMigrationGoesOn) => Some(migration_ended(false, fault.message)),
                Err(fault) => {
                    *self = Self::Cancels(MigrationCancel::begin(state, context), fault.message);
                    WAITING
                }
            },
            // The call would last until its deadline. The work that follows tries to cancel the migration.
            (Self::Migrates(_), Input::Wake)
                if state.status == WorkStatus::Superseded && context.guests.qemu_hangs(&state.task.id.service) =>
            {
                Some(DROPPED)
            }
            (Self::Migrates(call_state), Input::Wake) => {
                call_state.wakes_on(state, context);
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
        let limit = Duration::from(state.task.service.policy.migrate_timeout);
        let what = CallKind::Migrate {
            name: state.domain(),
            to: target_uri(vm, &state.task.to),
            live: vm.migrate == Migration::Live,
            tunnelled: vm.tunnelled,
            // A tunnel goes through libvirt's own connection.
            tls_name: (state.task.encrypted && !vm.tunnelled).then(|| state.task.to.name.clone()),
            snapshots: state.task.local_state.carried.get(&Part::Snapshots).cloned(),
        };
        state.call_agent_with_quorum(context, what, limit + context.settings.slack);
        *self = Self::Migrates(MigrationCall { cancel_at: context.now + limit, cancelling: None, superseded: false });
        WAITING
    }

    /// Handles the answer to a cancellation that was made during the migration call.
    pub(super) fn cancel_answered(
        &mut self,
        state: &JobState,
        context: &mut JobContext<'_>,
        call: CallId,
        reply: Reply,
    ) {
        let Self::Migrates(call_state) = self else { return };
        if call_state.cancelling != Some(call) {
            return;
        }
        call_state.cancelling = None;
        if let Err(fault) = reply.answer() {
            let service = state.task.id.service.clone();
            let text = format!("the migration cannot be cancelled: {fault}");
            context.out.push(VmAction::Warn { service, text });
        }
    }
}

impl MigrationCall {
    /// Handles a timer or a change of the work's status.
    fn wakes_on(&mut self, state: &JobState, context: &mut JobContext<'_>) {
        if state.status == WorkStatus::Superseded && !self.superseded {
            self.superseded = true;
            self.cancel_at = context.now;
        }
        if self.cancel_at > context.now {
            return;
        }
        self.cancel_at = context.now + CANCEL_EVERY;
        if self.cancelling.is_none() {
            let what = CallKind::CancelMigration { name: state.domain() };
            self.cancelling = Some(state.call(context, Question::Agent(what), context.settings.list_within, false));
        }
    }
}

fn migration_ended(ok: bool, reason: String) -> JobEnd {
    (Some(WorkOutcome::MigrateEnded { ok, reason }), None)
}

fn migration_result(reply: Reply) -> Result<(), Fault> {
    match reply.answer()? {
        Answer::Migrated => Ok(()),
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
        vm.migration_uri = Some("qemu+ssh://root:s3cret@%s/system".into());
        assert_eq!(uri(&vm, "node3", "node3"), "qemu+ssh://root@node3/system");
    }
}
