//! `belay why`: the events that led to the state of a service or a host, each indented below its cause.

mod chain;
mod host;
pub(super) mod service;

use crate::shared::console::{Console, Failure};
use crate::shared::daemon::{ask, no_service};
use crate::shared::names::{find_member, find_service};
use clap::Args;
use std::path::Path;

/// Show why a service or a host is in its state
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  belay why vm:web1     where it runs and why, and which other hosts could run it\n  belay why node2       what happened to the host"
)]
pub(super) struct Why {
    /// The service (vm:web1, or web1 if only one kind has that name) or the host
    what: String,
}

pub(super) fn run(socket: &Path, Why { what }: &Why, console: &mut Console) -> Result<u8, Failure> {
    let (mut client, status) = ask(socket, console)?;
    match (find_service(&status, what), find_member(&status, what)) {
        (Ok(name), _) => service::explain(&mut client, &status, name, console)?,
        (Err(_), Ok(member)) => host::explain(&mut client, &status, member, console)?,
        (Err(text), Err(_)) => return Err(no_service(&text)),
    }
    Ok(0)
}
