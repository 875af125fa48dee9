//! The commands `belay`, `clustat`, `clusvcadm` and the other commands of the Cluster Suite, in one program. Its name on
//! the command line selects the command.
//!
//! The commands call the daemon on this host over its control socket and print the reply. They make no decisions and
//! store nothing. The old commands keep the layout, texts and exit statuses of the Red Hat Cluster Suite,
//! because scripts depend on them.

mod belay;
mod ccs;
pub mod client;
mod clufindhostname;
mod clulog;
pub mod clustat;
pub mod clusvcadm;
mod cman_tool;
pub mod console;
mod corosync;
mod dlm_fence;
#[doc(hidden)]
pub mod documents;
pub mod fence_node;
pub mod fence_tool;
#[doc(hidden)]
pub mod fuzzing;
mod getopt;
mod group_tool;
mod names;
mod old_command;
mod submit;
mod times;
mod warning;

use console::{Console, Failure};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The environment variable with the path of the daemon's socket.
pub const SOCKET_VARIABLE: &str = "BELAY_SOCKET";

/// Runs the command that this process's name selects.
#[must_use]
pub fn main() -> ExitCode {
    belay::completion::answer_shell();
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let mut console = Console::of_process();
    let result = run(&arguments, &mut console);
    ExitCode::from(console.finish(result))
}

/// Runs a command line. Its first element is the command's name.
///
/// If the command failed. The error has the exit status.
pub fn run(arguments: &[OsString], console: &mut Console) -> Result<u8, Failure> {
    let called = arguments.first().map(Path::new).and_then(Path::file_name).and_then(|name| name.to_str());
    let rest = || arguments.iter().skip(1).map(|argument| argument.to_string_lossy().into_owned()).collect::<Vec<_>>();
    if let Some(note) = submit::environment_note() {
        console.print_error(&note);
    }
    match called {
        Some("clustat") => clustat::run(&rest(), &default_socket(), console),
        Some("clusvcadm") => clusvcadm::run(&rest(), &default_socket(), console),
        Some("ccs_tool") => ccs::tool::run(&rest(), console),
        Some("ccs_config_validate") => ccs::validate::run(&rest(), console),
        Some("ccs_config_dump") => ccs::dump::run(&rest(), console),
        Some("clufindhostname") => clufindhostname::run(&rest(), console),
        Some("clulog") => clulog::run(&rest(), console),
        Some("cman_tool") => cman_tool::run(&rest(), &default_socket(), console),
        Some("dlm-fence") => dlm_fence::run(console),
        Some("fence_node") => fence_node::run(&rest(), &default_socket(), console),
        Some("fence_tool") => fence_tool::run(&rest(), &default_socket(), console),
        Some("fence_ack_manual") => fence_node::acknowledge(&rest(), &default_socket(), console),
        Some("group_tool") => group_tool::run(&rest(), &default_socket(), console),
        _ => match called.and_then(old_command::replaced) {
            Some(failure) => Err(failure),
            None => belay::run(arguments, console),
        },
    }
}

fn default_socket() -> PathBuf {
    path_from(SOCKET_VARIABLE, belay_proto::control::DEFAULT_SOCKET)
}

/// The path in an environment variable, or the default one.
fn path_from(variable: &str, default: &str) -> PathBuf {
    std::env::var_os(variable).filter(|path| !path.is_empty()).map_or_else(|| PathBuf::from(default), PathBuf::from)
}
