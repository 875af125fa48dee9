//! Clusters of real daemons with thousands of VMs. Only the hypervisors and the fence device are replaced, by programs
//! that answer at once. So the numbers are Belay's own costs.
//!
//! These benchmarks wait for their children themselves. They must run before the demo's reaper starts, which takes all
//! children of the process.

mod agent;
mod fence_agent;
pub mod growth;
pub mod hosts;
mod ledger;
mod namespaces;
mod site;
mod workload;

use anyhow::{Context, Result, bail};
use std::path::PathBuf;
use std::process::ExitCode;

/// The names of the links to this program under which it is an agent.
const AGENT: &str = "belay-agent-bench";
const FENCE_AGENT: &str = "fence_belay_bench";

/// Does the work of an agent if a daemon started this program as one.
#[must_use]
pub fn run_as_agent() -> Option<Result<ExitCode>> {
    match PathBuf::from(std::env::args_os().next()?).file_name()?.to_str()? {
        AGENT => Some(agent::run()),
        FENCE_AGENT => Some(fence_agent::run()),
        _ => None,
    }
}

/// The value of an environment variable that is not empty.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.trim().is_empty())
}

/// The positive numbers in an environment variable, or the default.
fn numbers(name: &str, default: &[u32]) -> Result<Vec<u32>> {
    let Some(value) = variable(name) else { return Ok(default.to_vec()) };
    let number = |word: &str| word.parse().ok().filter(|number| *number > 0);
    let numbers: Option<_> = value.split_whitespace().map(number).collect();
    numbers.with_context(|| format!("{name} must have positive numbers with blanks between them, not '{value}'"))
}

fn number(name: &str, default: u32) -> Result<u32> {
    let [number] = numbers(name, &[default])?[..] else { bail!("{name} must be one number") };
    Ok(number)
}

/// The folder with `belayd` and `belay` that a variable names, or else the one that was built with this program.
fn programs(name: &str) -> Result<PathBuf> {
    let folder = variable(name).map_or_else(belay_demo::layout::built_programs, |folder| Ok(folder.into()))?;
    for program in ["belayd", "belay"].map(|program| folder.join(program)) {
        if !program.is_file() {
            bail!("{} is missing: build it with `make build`, or set {name} to its folder", program.display());
        }
    }
    Ok(folder.canonicalize()?)
}
