//! The program `fence_belay_demo`. Its code is in the library, for the demo and the fuzz targets.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

use std::process::ExitCode;

fn main() -> ExitCode {
    fence_belay_demo::main()
}
