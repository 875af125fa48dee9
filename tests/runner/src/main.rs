//! Reads what to run, and runs it. `tests/run` builds and starts this program in the root of the checkout.

use anyhow::{Context, Result, bail, ensure};
use belay_runner::results::{self, Results};
use belay_runner::selection::{Selection, part};
use belay_runner::{plan, programs, schedule};
use std::path::Path;
use std::process::ExitCode;

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("tests/run: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Whether all has passed.
fn run() -> Result<bool> {
    let program = std::env::current_exe()?;
    let target = program.ancestors().nth(2).context("this program is in no target folder")?;
    let folder = target.join("tests");
    let Some(selection) = selection(target, &folder)? else {
        println!("No test has failed since it last passed.");
        return Ok(true);
    };
    let mut jobs = plan::jobs(target, &selection);
    jobs.retain(|job| job.is_build() || selection.has(&job.name));
    let mut results = Results::new(&folder)?;
    let discover = |build: &_, messages: &str| programs::jobs(build, messages, &selection);
    schedule::run(jobs, &plan::builds_of_tests(&selection), &discover, &mut results)?;

    let passed = results.failures().next().is_none();
    if matches!(selection, Selection::All | Selection::Named(_)) {
        results.forget_missing()?;
    }
    ensure!(!passed || results.tests().next().is_some(), "no test has such a name");
    results.print_summary();
    Ok(passed)
}

/// `None` if there is nothing to repeat.
fn selection(target: &Path, folder: &Path) -> Result<Option<Selection>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    Ok(match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => Some(Selection::All),
        ["--check"] => Some(Selection::Quick),
        ["--failed"] => Some(results::failed(folder)).filter(|names| !names.is_empty()).map(Selection::failed),
        ["--only", pattern] => {
            let mut parts = programs::parts()?;
            let jobs = plan::jobs(target, &Selection::All);
            parts.extend(jobs.iter().filter(|job| !job.is_build()).map(|job| part(&job.name).to_owned()));
            let known = Vec::from_iter(parts.iter().map(String::as_str)).join(" ");
            ensure!(parts.contains(part(pattern)), "write ONLY=PART or ONLY=PART/TEXT. The parts are: {known}");
            Some(Selection::only(pattern))
        }
        _ => bail!("usage: tests/run [--check | --failed | --only PART[/TEXT]]"),
    })
}
