//! A host of the demo, which `belay-demo` starts. See the library's module `host`.

use belay_demo::layout::Run;
use clap::Parser;
use std::path::PathBuf;
use std::time::Duration;

/// Run one host of the Belay demo. belay-demo starts this program; the end of its standard input is a power cut.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// The directory of the run.
    #[arg(long)]
    run: PathBuf,
    /// The directory with belayd and its agent.
    #[arg(long)]
    programs: PathBuf,
    /// The number of the host.
    #[arg(long)]
    host: u32,
    /// How long the host boots.
    #[arg(long, default_value_t = 0)]
    boot_seconds: u64,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let run = Run::at(&arguments.run)?;
    let host = run.host(arguments.host);
    belay_demo::host::run(&run, &host, &arguments.programs, Duration::from_secs(arguments.boot_seconds))
}
