//! `cancel_migration` and `abort_job`.
//!
//! If the target has vanished, a cancelled migration ends when its connections fail ([`migration_deadline`]) and
//! libvirt's keepalive expires. By default that happens at most 30 s after the target's last packet.

use super::context::Context;
use crate::dispatcher::OpenCall;
use crate::migration_deadline;
use crate::native::{self, Job};
use belay_proto::agent::{Answer, Fault};
use std::sync::Arc;
use std::time::Duration;
use virt::error::ErrorNumber;

/// Aborts the domain's outgoing migration. The answer is also `Cancelled` if there was none, or if it was too late to
/// abort it, so it does not tell on which host the domain is running.
pub(super) fn cancel(context: &Context, open_call: &Arc<OpenCall>, name: &str) -> Result<Answer, Fault> {
    let session = context.session(open_call)?;
    let active = session.require_running_with(name, ", so there is no migration to cancel")?;
    // libvirt aborts whichever job is running, which may be the backup that kept the migration from beginning.
    if session.ask("looking for a migration", |_| native::running_job(&active.domain))? != Some(Job::Outgoing) {
        return Ok(Answer::Cancelled);
    }
    match open_call.in_libvirt("cancelling the migration", || native::abort_job(&active.domain))? {
        Ok(()) => {
            migration_deadline::set(&context.domains.emulators, name);
            Ok(Answer::Cancelled)
        }
        // The migration has just finished, or is too close to finishing to be aborted. Wait for it, because only its
        // result decides where the domain runs.
        Err(error) if error.code() == ErrorNumber::OperationInvalid.into() => {
            while native::is_outgoing(&active.domain) {
                open_call.ensure_may_continue()?;
                std::thread::sleep(Duration::from_millis(20));
            }
            Ok(Answer::Cancelled)
        }
        Err(error) => Err(session.fault(&error)),
    }
}

pub(super) fn abort_foreign_job(context: &Context, open_call: &Arc<OpenCall>, name: &str) -> Result<Answer, Fault> {
    let session = context.session(open_call)?;
    let active = session.require_running_with(name, ", so there is no job to abort")?;
    session.ask("aborting the job", |_| native::abort_job(&active.domain))?;
    Ok(Answer::Cancelled)
}
