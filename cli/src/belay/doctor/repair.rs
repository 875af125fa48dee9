//! `belay doctor --fix`: runs the safe repairs for this host's findings. It runs programs directly, so that no name is
//! interpreted by a shell.

use crate::shared::checks::command;
use crate::shared::console::{Console, Failure};
use crate::shared::doctor::problem::{self, DoctorReport};
use belay_proto::repair::{Repair, Step};
use belay_proto::text::clean;
use belay_system::describe;
use belay_system::program::Program;
use std::collections::BTreeSet;
use std::time::Duration;

/// The time limit of one program.
const PROGRAM_LIMIT: Duration = Duration::from_secs(120);

/// Runs the repairs, and returns whether there were any.
pub(super) fn run(found: &DoctorReport, console: &mut Console) -> Result<bool, Failure> {
    let mut repairs: BTreeSet<(&Repair, &str)> = BTreeSet::new();
    for problem in found.problems.iter().filter(|problem| problem.hosts.contains(&found.host)) {
        match &problem.repair {
            Some(repair @ Repair::Autostart) => repairs.extend(problem.vms.iter().map(|vm| (repair, vm.as_str()))),
            repair => repairs.extend(repair.as_ref().map(|repair| (repair, ""))),
        }
    }
    if repairs.is_empty() {
        return Ok(false);
    }
    console.print_plain(&problem::list(&found.problems))?;
    console.print_now("\n")?;
    for (repair, vm) in repairs {
        console.print_plain(&format!("running: {}\n", command(&repair.command(), &[vm.to_owned()])))?;
        console.print_now("")?;
        if let Err(error) = repair.steps(vm).iter().try_for_each(take) {
            console.print_error(&format!("belay: this command failed: {}", clean(&error)));
        }
    }
    console.print_now("\nChecking again\n\n")?;
    Ok(true)
}

fn take(step: &Step) -> Result<(), String> {
    match step {
        Step::Write { path, text } => {
            std::fs::write(path, text).map_err(|error| format!("{path}: {}", describe(&error)))
        }
        Step::Run(programs) => {
            let mut errors = Vec::new();
            for words in programs {
                let Err(error) = run_program(words) else { return Ok(()) };
                errors.push(error);
            }
            Err(errors.join("; "))
        }
    }
}

fn run_program(words: &[String]) -> Result<(), String> {
    let ended = Program::of_words(words, PROGRAM_LIMIT).run().map_err(|error| error.to_string())?;
    match ended.status.code() {
        Some(0) => Ok(()),
        Some(code) => Err(format!("{} (status {code})", ended.stderr.trim())),
        None => Err(format!("it was killed ({})", ended.status)),
    }
}
