//! Reads what to run, and runs it. `tests/run` builds and starts this program in the root of the checkout.

use anyhow::{Context, Result, bail, ensure};
use belay_runner::admission::Admission;
use belay_runner::machine::{self, Privilege};
use belay_runner::plan::{self, Target};
use belay_runner::records::{Passed, Records};
use belay_runner::results::{self, Results};
use belay_runner::selection::{Selection, part};
use belay_runner::{groups, programs, schedule};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;

const USAGE: &str =
    "usage: tests/run [--check | --all [--again] | --ci COMMIT | --piece NAME... | --only PART[/TEXT] | --failed]";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&Vec::from_iter(arguments.iter().map(String::as_str))) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("tests/run: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Whether no test has failed.
fn run(arguments: &[&str]) -> Result<bool> {
    let program = std::env::current_exe()?;
    let built = program.ancestors().nth(2).context("this program is in no target folder")?;
    let (folder, targets) = (built.join("tests"), programs::targets()?);
    let has = |option| arguments.contains(&option);
    if arguments == ["--failed"] && results::failed(&folder).is_empty() {
        println!("No test has failed since it last passed.");
        return Ok(true);
    }
    let selection = selection(arguments, &targets, &folder)?;
    let denied = machine::probe(selection.groups().map(|group| group.privilege).max().unwrap_or(Privilege::None))?;
    let reason = denied.as_ref().map(|denied| denied.reason.clone()).unwrap_or_default();
    if denied.is_some() {
        println!("The test hosts cannot run here, because {reason}. The other tests run as usual.");
    }
    let (records, passed) = Records::open(&folder, Path::new("."), has("--again"))?;
    let admission = Admission::new(selection.clone(), denied, if has("--all") { passed } else { Passed::default() });
    let allowed = selection.groups().filter(|group| admission.allows(group));
    machine::install(&allowed.flat_map(|group| group.prerequisites).copied().collect())?;

    println!("Building and testing. Builds, scenes, slow tests and failures each get a line when they end.");
    let mut jobs = plan::jobs(built, &targets);
    jobs.retain(|job| job.is_build() || admission.admit(&job.name, false));
    let mut results = Results::new(&folder, records)?;
    let discover = |build: &_, messages: &str| programs::jobs(build, messages, &admission);
    schedule::run(jobs, plan::builds_of_tests(&selection, &targets), &discover, &mut results)?;

    results.add_tally(admission.into_tally(), &reason, has("--all") || has("--ci"))?;
    if has("--all") || has("--failed") {
        results.forget_missing()?;
    }
    ensure!(!results.is_empty(), "no test has such a name");
    results.print_summary();
    if arguments.is_empty() || has("--ci") {
        let others = groups::of_test_all().filter(|group| !selection.has_group(group)).map(|group| group.name);
        println!("`make test-all` also runs these pieces: {}.", Vec::from_iter(others).join(" "));
    }
    println!("{}", results.closing_line());
    Ok(results.failures().next().is_none())
}

fn selection(arguments: &[&str], targets: &[Target], folder: &Path) -> Result<Selection> {
    Ok(match arguments {
        [] => Selection::of_groups(groups::TEST),
        ["--check"] => Selection::of_groups(groups::CHECK),
        ["--all"] | ["--all", "--again"] => Selection::of_groups(groups::of_test_all()),
        ["--ci", commit] => Selection::of_groups(groups::of_commit(commit).context("--ci needs the hash of a commit")?),
        ["--failed"] => Selection::failed(results::failed(folder)),
        ["--piece", names @ ..] => {
            let known = Vec::from_iter(groups::all().map(|group| group.name));
            if let Some(name) = names.iter().find(|name| !known.contains(name)) {
                bail!("there is no piece {name}. The pieces are: {}", known.join(" "));
            }
            Selection::of_groups(groups::all().filter(|group| names.contains(&group.name)))
        }
        ["--only", pattern] => {
            let listed = groups::all().flat_map(|group| group.tests).map(|prefix| (*prefix).to_owned());
            let known = Vec::from_iter(targets.iter().flat_map(Target::builds).map(|(_, prefix)| prefix).chain(listed));
            let parts = Vec::from_iter(BTreeSet::from_iter(known.iter().map(|prefix| part(prefix))));
            ensure!(
                parts.contains(&part(pattern)),
                "write ONLY=PART or ONLY=PART/TEXT. The parts are: {}",
                parts.join(" ")
            );
            Selection::only(pattern, &known)
        }
        _ => bail!(USAGE),
    })
}
