//! `--fix`: runs the commands that are safe, for the findings of this host.

use crate::shared::console::{Console, Failure};
use crate::shared::examination::problem::{self, Examination};
use std::collections::BTreeSet;
use std::process::Command;

/// Returns whether a command was run.
pub(super) fn run(found: &Examination, console: &mut Console) -> Result<bool, Failure> {
    let here = found.problems.iter().filter(|problem| problem.safe && problem.hosts.contains(&found.host));
    let commands: BTreeSet<&String> = here.filter_map(|problem| problem.fix.as_ref()).collect();
    if commands.is_empty() {
        return Ok(false);
    }
    console.print_plain(&problem::list(&found.problems))?;
    console.print_now("\n")?;
    for command in commands {
        console.print_plain(&format!("running: {command}\n"))?;
        console.print_now("")?;
        match Command::new("sh").args(["-c", command]).status() {
            Ok(status) if status.success() => {}
            Ok(status) => console.print_error(&format!("belay: this command failed ({status})")),
            Err(error) => console.print_error(&format!("belay: cannot run sh: {error}")),
        }
    }
    console.print_now("\nChecking again\n\n")?;
    Ok(true)
}
