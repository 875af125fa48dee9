//! The implementations of the daemon's calls. Each call runs on its own thread.
//!
//! This file routes each call to its module. All of those build on [`context`] and [`faults`].

mod cancel;
mod check;
mod claims;
mod context;
mod definition;
mod disks;
mod faults;
mod guest;
mod guest_pause;
mod hung_image;
mod kill;
mod list;
mod migrate;
mod needs;
mod restore_metadata;
mod start;
mod start_disks;
mod stop;
mod switches;
mod vitals;
mod witness;

use check::Candidate;
pub(crate) use context::Context;

use crate::dispatcher::OpenCall;
use belay_proto::agent::{Answer, CallKind, Fault};
use std::sync::Arc;
use std::time::Duration;

pub(crate) fn carry_out(context: &Context, what: &CallKind, open_call: &Arc<OpenCall>) -> Result<Answer, Fault> {
    match what {
        CallKind::List => list::list(context, open_call),
        CallKind::Start { name, xml, local_state } => {
            start::start(context, open_call, &start::Vm { name, xml, local_state })
        }
        CallKind::Stop { name, grace_ms: 0, destroy: false, .. } if context.domains.sees_processes() => {
            kill::kill(context, open_call, name)
        }
        CallKind::Stop { name, grace_ms, extra_ms, destroy } => {
            stop::stop(context, open_call, name, [*grace_ms, *extra_ms].map(Duration::from_millis), *destroy)
        }
        CallKind::Resume { name } => guest_pause::resume(context, open_call, name),
        CallKind::Vitals { guests } => Ok(vitals::read(context, open_call, guests)),
        CallKind::AskGuestAgent { name } => guest::ask_agent(context, open_call, name),
        CallKind::Screenshot { name, folder } => guest::screenshot(context, open_call, name, folder),
        CallKind::StatusProgram { name, command } => guest::status_program(open_call, name, command),
        CallKind::Migrate { name, to, live, tunnelled, tls_name, snapshots, route } => {
            let (live, tunnelled, snapshots) = (*live, *tunnelled, snapshots.as_ref());
            let target = migrate::Target {
                to,
                live,
                tunnelled,
                tls_name: tls_name.as_deref(),
                snapshots,
                route: route.as_ref(),
            };
            migrate::migrate(context, open_call, name, &target)
        }
        CallKind::SteerMigration { name, pause_ms, shared_by } => {
            migrate::steer(context, open_call, name, *pause_ms, *shared_by)
        }
        CallKind::CancelMigration { name } => cancel::cancel(context, open_call, name),
        CallKind::AbortJob { name } => cancel::abort_foreign_job(context, open_call, name),
        CallKind::PutBack { name, carried } => restore_metadata::restore(context, open_call, name, carried),
        CallKind::Definition { name } => definition::read(context, open_call, name),
        CallKind::DisksInUse { names } => claims::in_use(context, open_call, names),
        CallKind::Define { name, xml, replaces } => {
            definition::define(context, open_call, name, xml, replaces.as_deref())
        }
        CallKind::Undefine { name, lists } => definition::undefine(context, open_call, name, *lists),
        CallKind::Rename { name, former, uuid } => definition::rename(context, open_call, name, former, uuid),
        CallKind::Check { name, xml, kept_by_libvirt, disks } => {
            check::check(context, open_call, &Candidate { name, xml, kept_by_libvirt: *kept_by_libvirt, disks })
        }
        CallKind::Validate { name, xml, witness } => check::validate(context, open_call, name, xml, witness.as_deref()),
        CallKind::CheckHost { others, witness, .. } => Ok(check::check_host(context, others, witness.as_deref())),
    }
}
