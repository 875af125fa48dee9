//! `cancel_migration` and `abort_job`.
//!
//! When QEMU cancels a migration, it shuts down only the main connection. If the target has vanished, the threads of the
//! parallel connections stay blocked until TCP gives up, which takes about 15 minutes, and the domain cannot migrate
//! elsewhere meanwhile. QEMU's command `yank` shuts down all connections. libvirt never sends it, but passes monitor
//! commands through during a migration.
//!
//! libvirt then still waits for the target's libvirt, until its keepalive expires. By default that happens at most 30 s
//! after the target's last packet.

use super::context::{Context, Session};
use crate::dispatcher::OpenCall;
use crate::log::log;
use crate::native::{self, Job};
use belay_proto::agent::{Answer, Fault};
use serde_json::Value;
use std::sync::Arc;
use std::time::{Duration, Instant};
use virt::domain::Domain;
use virt::error::{Error, ErrorNumber};

/// How long a cancelled migration may take to end by itself. libvirt marks a domain as tainted once it has passed a
/// monitor command through. That changes no behaviour, but it shows in `virsh dominfo`, so an ordinary cancellation
/// should not cause it.
const ENDS_WITHIN: Duration = Duration::from_secs(3);
const QUERY: &str = r#"{"execute": "query-migrate"}"#;
const YANK: &str = r#"{"execute": "yank", "arguments": {"instances": [{"type": "migration"}]}}"#;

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
            if !ends_soon(&session, &active.domain)? {
                close_connections(&session, name)?;
            }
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

/// Waits briefly for the end of a cancelled migration, and returns whether it has ended.
fn ends_soon(session: &Session<'_>, domain: &Domain) -> Result<bool, Fault> {
    let until = Instant::now() + ENDS_WITHIN.min(session.open_call.left() / 2);
    while session.open_call.in_libvirt("looking for a migration", || native::is_outgoing(domain))? {
        if Instant::now() >= until {
            return Ok(false);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(true)
}

/// Shuts down the connections of a migration that QEMU is still trying to cancel.
fn close_connections(session: &Session<'_>, name: &str) -> Result<(), Fault> {
    let Some(active) = session.active(name)? else { return Ok(()) };
    let send = |command: &str| active.domain.qemu_monitor_command(command, 0);
    match session.open_call.in_libvirt("closing the migration's connections", || yank_if_stuck(active.paused, send))? {
        Ok(None) => {}
        Ok(Some(reply)) => log!("note: the cancelled migration of {name} was stuck; QEMU's answer to yank: {reply}"),
        // The migration is cancelled all the same, and ends when TCP gives up.
        Err(error) => log!("warning: cannot close the connections of the migration of {name}: {}", error.message()),
    }
    Ok(())
}

/// Sends `yank` if that cannot harm the guest, and returns QEMU's reply. `paused` is libvirt's reason for a pause.
///
/// In the status `cancelling`, QEMU has given the migration up and will never complete it, so the guest stays here. In
/// any other status, the target may need the rest of the data. In post-copy, the guest already runs on the target.
fn yank_if_stuck(paused: Option<&str>, send: impl Fn(&str) -> Result<String, Error>) -> Result<Option<String>, Error> {
    if matches!(paused, Some("postcopy" | "postcopy_failed")) {
        return Ok(None);
    }
    let reply: Value = serde_json::from_str(&send(QUERY)?).unwrap_or_default();
    (reply["return"]["status"] == "cancelling").then(|| send(YANK)).transpose()
}

pub(super) fn abort_foreign_job(context: &Context, open_call: &Arc<OpenCall>, name: &str) -> Result<Answer, Fault> {
    let session = context.session(open_call)?;
    let active = session.require_running_with(name, ", so there is no job to abort")?;
    session.ask("aborting the job", |_| native::abort_job(&active.domain))?;
    Ok(Answer::Cancelled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_migration_that_qemu_has_given_up_is_yanked() {
        let yanks = |paused, status: &str| {
            let send = |command: &str| {
                Ok(if command == QUERY { format!(r#"{{"return": {{"status": "{status}"}}}}"#) } else { command.into() })
            };
            yank_if_stuck(paused, send).expect("an answer").is_some_and(|sent| sent == YANK)
        };
        assert!(yanks(None, "cancelling") && yanks(Some("migration"), "cancelling"));
        assert!(!yanks(Some("postcopy"), "cancelling") && !yanks(Some("postcopy_failed"), "cancelling"));
        for status in ["active", "device", "completed", "postcopy-active", "postcopy-paused", "cancelled", "\""] {
            assert!(!yanks(None, status), "{status}");
        }
    }
}
