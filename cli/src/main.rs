//! The program of `belay` and of the commands of the Cluster Suite.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

use std::process::ExitCode;

fn main() -> ExitCode {
    belay_cli::main()
}
