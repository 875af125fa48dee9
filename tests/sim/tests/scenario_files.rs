//! Runs every file of `tests/data/scenarios` as a test of its own.
//!
//! A seed decides how long calls take, and no scenario may depend on that. The debug build tries one seed and the
//! optimised build three, unless `BELAY_SCENARIO_SEEDS` has another number.
//! `make test ONLY=sim/scenario_files/recovery` runs those below `recovery/`.

#[path = "../../release/engine.rs"]
mod released_engine;

use belay_proto::Protocol;
use belay_sim::scenario::{Options, Scenario, When, play, store_with_protocol};
use libtest_mimic::{Arguments, Failed, Trial};
use released_engine::ReleasedEngine;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const SEEDS: u64 = if cfg!(debug_assertions) { 1 } else { 3 };

fn files(folder: &Path, found: &mut Vec<PathBuf>) -> std::io::Result<()> {
    let mut entries =
        fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<PathBuf>>>()?;
    entries.sort();
    for path in entries {
        if path.is_dir() {
            files(&path, found)?;
        } else if path.extension().is_some_and(|extension| extension == "scenario") {
            found.push(path);
        } else {
            let known = path.file_name().is_some_and(|name| name == "README.md");
            assert!(known, "{} is neither a scenario nor the README", path.display());
        }
    }
    Ok(())
}

/// Whether a scenario may last for 15 simulated minutes. The debug build needs seconds for each of these, so it ignores
/// them.
fn is_long(file: &str, path: &Path) -> bool {
    let end = |time: u64, when: &When| match *when {
        When::Now => time,
        When::At(at) => time.max(at),
        When::After(span) | When::Within(span) | When::For(span) => time + span,
    };
    let scenario = fs::read_to_string(path).ok().and_then(|text| Scenario::read(file, &text).ok());
    scenario.is_some_and(|scenario| scenario.steps.iter().map(|step| &step.when).fold(0, end) >= 15 * 60_000)
}

fn run(file: &str, path: &Path) -> Result<(), Failed> {
    let text = fs::read_to_string(path)?;
    let scenario = Scenario::read(file, &text)?;
    let seeds = std::env::var("BELAY_SCENARIO_SEEDS").map_or(Ok(SEEDS), |count| count.parse())?;
    for seed in 1..=seeds {
        let played = play(&scenario, Options { seed, trace: false });
        played.map_err(|failure| format!("{}\nwith seed {seed}: {failure}", failure.trace))?;
    }
    Ok(())
}

/// Plays each scenario in the protocol of the last release, and replays its log with the engine of that release.
fn compare_with_the_release(paths: &[PathBuf]) -> Result<(), Failed> {
    let mut release = ReleasedEngine::start()?;
    let (mut differences, mut compared) = (Vec::new(), 0);
    for path in paths {
        let file = path.display().to_string();
        let (state, entries) =
            store_with_protocol(&Scenario::read(&file, &fs::read_to_string(path)?)?, Protocol::RELEASED)?;
        compared += entries.len();
        differences.extend(release.agrees(state, &entries).err().map(|error| format!("{file}: {error}")));
    }
    assert!(compared > 10 * paths.len(), "only {compared} entries");
    if differences.is_empty() { Ok(()) } else { Err(differences.join("\n").into()) }
}

fn main() -> ExitCode {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../data/scenarios");
    let mut found = Vec::new();
    if let Err(error) = files(&root, &mut found) {
        eprintln!("{}: {error}", root.display());
        return ExitCode::FAILURE;
    }
    // The test runner starts a process for each scenario, which should not read all the others.
    let filter = Arguments::from_args().filter.unwrap_or_default();
    let may_run = |title: &str| title.contains(&filter);
    let trial = |path: PathBuf| {
        let name = path.strip_prefix(&root).unwrap_or(&path).display().to_string();
        let file = format!("tests/data/scenarios/{name}");
        let title = name.trim_end_matches(".scenario").to_owned();
        let is_slow = cfg!(debug_assertions) && may_run(&title) && is_long(&file, &path);
        Trial::test(title, move || run(&file, &path)).with_ignored_flag(is_slow)
    };
    let (title, all) = ("release engine reaches the same states and alarms", found.clone());
    let comparison = Trial::test(title, move || compare_with_the_release(&all)).with_ignored_flag(true);
    let trials = found.into_iter().map(trial).chain([comparison]).collect();
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}
