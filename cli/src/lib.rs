//! The commands `belay`, `clustat`, `clusvcadm` and the other commands of the Cluster Suite, in one program. Its name on
//! the command line selects the command.
//!
//! The commands call the daemon on this host over its control socket and print the reply. They make no decisions and
//! store nothing.
//!
//! `belay/` has the commands of `belay`, and `old/` those of the Cluster Suite. A command imports only its own files and
//! `shared/`; an old one also `old/shared/`. `setup/` makes hosts members of a cluster, for the commands that do so.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod belay;
#[doc(hidden)]
pub mod documents;
#[doc(hidden)]
pub mod fuzzing;
pub mod old;
mod setup;
mod shared;

pub use shared::{client, console};

use shared::console::{Console, Failure};
use shared::paths::default_socket;
use shared::submit::environment_note;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

/// Runs the command that this process's name selects.
#[must_use]
pub fn main() -> ExitCode {
    belay::answer_shell();
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let mut console = Console::of_process();
    let result = run(&arguments, &mut console);
    ExitCode::from(console.finish(result))
}

/// Runs a command line. Its first element is the command's name.
///
/// # Errors
/// If the command failed. The error has the exit status.
pub fn run(arguments: &[OsString], console: &mut Console) -> Result<u8, Failure> {
    let called = arguments.first().map(Path::new).and_then(Path::file_name).and_then(|name| name.to_str());
    let rest: Vec<String> = arguments.iter().skip(1).map(|argument| argument.to_string_lossy().into_owned()).collect();
    if let Some(note) = environment_note() {
        console.print_error(&note);
    }
    let old = called.and_then(|name| old::run(name, &rest, &default_socket(), console));
    old.unwrap_or_else(|| belay::run(arguments, old::run, console))
}
