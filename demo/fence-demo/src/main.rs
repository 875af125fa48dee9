//! The program `fence_belay_demo`. Its code is in the library, for the demo and the fuzz targets.

use std::process::ExitCode;

fn main() -> ExitCode {
    fence_belay_demo::main()
}
