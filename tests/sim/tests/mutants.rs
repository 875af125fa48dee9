//! Proves that the checks work: each deliberate fault of the engine and of the driver (a mutant) breaks an invariant in
//! a seed or a scenario that passes without it. `mutants.table` names that seed or scenario for each mutant.
//!
//! ```console
//! $ cargo test --profile sim -p belay-sim --features mutants --test mutants -- --nocapture   # all rows of the table
//! $ MUTANT=Name,Name … # some of them, and search for those that the table does not have
//! $ MUTANT_TABLE=1 …   # writes the rows that are missing or not true any more (of some of them, with MUTANT=)
//! ```
//! The search for a mutant tries seeds first and then the scenarios. `MUTANT_SEEDS=0..3000` sets the seeds and
//! `MUTANT_HOSTS=2` the number of hosts. With `MUTANT_ANEW=1` the search ignores the table.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use belay_engine::mutant::{self, Mutant};
use belay_sim::cut::Reduction;
use belay_sim::scenario::{self, Scenario, play};
use belay_sim::seed::{Options, Report, run_seed};
use belay_sim::shrink::shrink;
use std::collections::BTreeMap;
use std::env::{var, var_os};
use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The seeds to try for a mutant whose row is missing or wrong.
const SEEDS: u64 = 300;
const STEPS: u64 = 3000;
/// The seeds for each scenario. They decide how long calls take.
const SCENARIO_SEEDS: Range<u64> = 0..3;

/// The seed or scenario that showed each mutant last. The test tries it first, which makes it short.
const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/mutants.table");
const SCENARIOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../data/scenarios");

/// Where a mutant breaks an invariant.
#[derive(Clone, Debug)]
enum Place {
    /// The run of a seed: `12`, or `12/2` for two hosts.
    Seed(u64, Option<u32>),
    /// A scenario below `tests/data/scenarios`: `fencing/….scenario`.
    Scenario(String),
}

impl Place {
    fn read(word: &str) -> Option<Self> {
        if word.ends_with(".scenario") {
            return Some(Self::Scenario(word.to_owned()));
        }
        let (seed, hosts) = word.split_once('/').map_or((word, None), |(seed, hosts)| (seed, Some(hosts)));
        Some(Self::Seed(seed.parse().ok()?, hosts.map(str::parse).transpose().ok()?))
    }

    /// The invariant that breaks there. The engine's guards are off, since the simulator's own checks have to find it.
    fn breaks(&self, mutant: Option<Mutant>) -> Option<String> {
        self.plays(mutant, true)
    }

    fn plays(&self, mutant: Option<Mutant>, unguarded: bool) -> Option<String> {
        match self {
            Self::Seed(seed, hosts) => {
                // Scenarios show the mutants of services and of the witness.
                let options = Options {
                    steps: STEPS,
                    mutant,
                    hosts: *hosts,
                    unguarded,
                    services: Some(false),
                    witness: Some(false),
                    ..Options::default()
                };
                let report = run_seed(*seed, &options);
                report.failure.map(|failure| failure.to_string())
            }
            Self::Scenario(file) => {
                let text = std::fs::read_to_string(Path::new(SCENARIOS).join(file)).expect("the scenario of a mutant");
                let scenario = Scenario::read(file, &text).expect("a valid scenario");
                mutant::set(mutant);
                mutant::unguard(unguarded);
                let failure = |seed| play(&scenario, scenario::Options { seed, trace: false }).err();
                let failures: Vec<_> = SCENARIO_SEEDS.filter_map(failure).collect();
                // A mutant must fail with every seed. A failure with only some seeds may have another reason.
                let shown =
                    if mutant.is_some() { failures.len() == SCENARIO_SEEDS.count() } else { !failures.is_empty() };
                if !shown {
                    return None;
                }
                let first = failures.first()?;
                Some(format!("line {}: {}", first.place.rsplit(':').next().unwrap_or_default(), first.why))
            }
        }
    }

    /// The invariant that breaks there only because of the mutant.
    fn shows(&self, mutant: Mutant) -> Option<String> {
        let broken = self.breaks(Some(mutant))?;
        self.breaks(None).is_none().then_some(broken)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seed(seed, None) => f.pad(&seed.to_string()),
            Self::Seed(seed, Some(hosts)) => f.pad(&format!("{seed}/{hosts}")),
            Self::Scenario(file) => f.pad(file),
        }
    }
}

/// The table: for each mutant its place and the whole row.
fn table() -> BTreeMap<String, (Place, String)> {
    let text = std::fs::read_to_string(TABLE).unwrap_or_default();
    let row = |line: &str| {
        let mut words = line.split_whitespace();
        let (name, place) = (words.next()?, words.next()?);
        Some((name.to_owned(), (Place::read(place).expect("a seed or a scenario"), line.to_owned())))
    };
    text.lines().filter_map(row).collect()
}

fn seeds() -> Range<u64> {
    let wanted = var("MUTANT_SEEDS").ok();
    let range = wanted.as_deref().and_then(|text| text.split_once(".."));
    range.map_or(0..SEEDS, |(from, to)| from.parse().unwrap()..to.parse().unwrap())
}

/// All scenarios below `folder`.
fn scenarios(folder: &str) -> Vec<Place> {
    let entries = std::fs::read_dir(Path::new(SCENARIOS).join(folder)).unwrap();
    let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    let path = |name: String| if folder.is_empty() { name } else { format!("{folder}/{name}") };
    names
        .into_iter()
        .map(path)
        .flat_map(|path| Place::read(&path).map_or_else(|| below(&path), |place| vec![place]))
        .collect()
}

fn below(path: &str) -> Vec<Place> {
    if Path::new(SCENARIOS).join(path).is_dir() { scenarios(path) } else { Vec::new() }
}

/// The new row of a mutant, or the message that no seed and no scenario shows it.
fn find_place(mutant: Mutant, known: Option<&Place>) -> Result<String, String> {
    let hosts = var("MUTANT_HOSTS").ok().map(|hosts| hosts.parse().unwrap());
    let known = if var_os("MUTANT_ANEW").is_some() { None } else { known };
    let found = known.and_then(|place| Some((place.clone(), place.shows(mutant)?)));
    let shown = |place: Place| place.shows(mutant).map(|broken_links| (place, broken_links));
    let (place, broken_links) = found
        .or_else(|| seeds().find_map(|seed| shown(Place::Seed(seed, hosts))))
        .or_else(|| scenarios("").into_iter().find_map(shown))
        .ok_or_else(|| {
            format!("{mutant:?} survives the seeds {:?} and all scenarios: {}", seeds(), mutant.sentence())
        })?;
    let name = format!("{mutant:?}");
    Ok(format!("{name:<30} {place:>4}  {:.100}", broken_links.replace('\n', " ")))
}

#[test]
fn every_mutant_has_a_row_in_the_table_and_is_found_there() {
    let (writes, rows) = (var_os("MUTANT_TABLE").is_some(), table());
    let only = var("MUTANT").unwrap_or_default();
    let named = |mutant: &&Mutant| only.is_empty() || only.split(',').any(|name| format!("{mutant:?}") == name);
    let mutants: Vec<Mutant> = Mutant::ALL.iter().filter(named).copied().collect();
    assert!(!mutants.is_empty(), "there is no mutant {only}");
    let has_row = |mutant: &Mutant| rows.contains_key(&format!("{mutant:?}"));
    let missing: Vec<&Mutant> = mutants.iter().filter(|mutant| !has_row(mutant)).collect();
    assert!(
        writes || !only.is_empty() || missing.is_empty(),
        "no row shows that the checks find these mutants; search for them with MUTANT_TABLE=1 and MUTANT=: {missing:?}"
    );
    let (next, found) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| {
                while let Some(mutant) = mutants.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let name = format!("{mutant:?}");
                    let row = find_place(*mutant, rows.get(&name).map(|(place, _)| place));
                    println!("{}", row.as_ref().unwrap_or_else(|survives| survives));
                    found.lock().unwrap().push((name, row));
                }
            });
        }
    });
    let found = found.into_inner().unwrap();
    let left: Vec<&String> = found.iter().filter_map(|(_, row)| row.as_ref().err()).collect();
    println!("{} of {} mutants were found; there are {}", found.len() - left.len(), found.len(), Mutant::ALL.len());
    if writes {
        let exists = |name: &String| Mutant::ALL.iter().any(|mutant| format!("{mutant:?}") == *name);
        let kept = rows.into_iter().map(|(name, (_, line))| (name, line));
        let mut lines: BTreeMap<String, String> = kept.filter(|(name, _)| exists(name)).collect();
        lines.extend(found.iter().filter_map(|(name, row)| Some((name.clone(), row.clone().ok()?))));
        let lines: Vec<String> = lines.into_values().collect();
        std::fs::write(TABLE, lines.join("\n") + "\n").unwrap();
    }
    assert!(
        left.is_empty(),
        "no seed and no scenario shows these mutants; add a fault, a check or a scenario: {left:#?}"
    );
}

#[test]
fn each_invariant_is_broken_by_a_mutant() {
    let numbered = (1..=16).map(|number| format!("S{number}")).chain((1..=4).map(|number| format!("L{number}")));
    let named =
        ["clock", "dependants", "disarmed", "failed stops", "lock", "maintenance", "plans", "power", "unfencing"];
    let rows = table();
    let is_broken = |name: &String| rows.values().any(|(_, row)| row.contains(&format!(" {name}: ")));
    let missing: Vec<String> = numbered.chain(named.map(str::to_owned)).filter(|name| !is_broken(name)).collect();
    assert!(missing.is_empty(), "no mutant shows that these checks can fail: {missing:?}");
}

/// Mutants that make the engine decide wrongly, with the guards that must take that back.
const GUARDED: &[(Mutant, &[&str])] = &[
    (Mutant::CapacityIgnored, &["guard S13"]),
    (Mutant::DisabledForgottenInPowerLoss, &["guard S7"]),
    (Mutant::DomainIgnored, &["guard S13"]),
    (Mutant::FailedStopIsStopped, &["guard S8"]),
    (Mutant::FenceWhoAnswers, &["guard S11"]),
    (Mutant::LeaveRunningIsClean, &["guard S2"]),
    (Mutant::MaintenanceIsForgotten, &["guard S13"]),
    (Mutant::MigrationByExitCode, &["guard S10"]),
    (Mutant::MigrationByTargetOnly, &["guard S10"]),
    (Mutant::MiscountRestarts, &["guard S6"]),
    (Mutant::OwnersCopyDestroyed, &["guard S1"]),
    (Mutant::RingMemberIsConfirmedOff, &["guard S2"]),
    (Mutant::SameBootIsNewBoot, &["guard S2", "guard S8", "guard S10"]),
    (Mutant::LocatingIsDead, &["guard S8"]),
    (Mutant::StartBeforeFenced, &["guard S2", "guard S8", "guard S10"]),
    (Mutant::StartWithoutNewEpoch, &["guard S9"]),
];

#[test]
fn a_guard_stops_each_wrong_decision_of_the_engine() {
    let rows = table();
    let missed = GUARDED.iter().filter_map(|(mutant, promises)| {
        let (place, _) = rows.get(&format!("{mutant:?}"))?;
        let found = place.plays(Some(*mutant), false).unwrap_or_default();
        println!("{mutant:?} {place}: {found:.160}");
        (!promises.iter().any(|invariant| found.contains(invariant))).then(|| format!("{mutant:?}: {found:.160}"))
    });
    let missed: Vec<String> = missed.collect();
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
fn a_failed_run_is_shrunk_and_can_be_run_again() {
    let options = Options {
        mutant: Some(Mutant::StartWithoutNewEpoch),
        services: Some(false),
        witness: Some(false),
        ..Options::default()
    };
    let seed = (0..100).find(|seed| Place::Seed(*seed, None).breaks(options.mutant).is_some()).unwrap();
    let options = Options { unguarded: true, ..options };
    let whole = run_seed(seed, &options);
    let smallest = shrink(seed, &options).unwrap();
    let lines = |text: &str| text.lines().count();
    assert!(lines(&smallest.report.trace) <= lines(&whole.trace) && lines(&smallest.report.trace) < 160);
    let invariant = |report: &Report| report.failure.as_ref().map(|failure| failure.invariant.clone());
    assert_eq!(invariant(&smallest.report), invariant(&whole));
    let cut: Reduction = smallest.options.cut.to_string().parse().unwrap();
    let again = run_seed(seed, &Options { cut, hosts: smallest.options.hosts, keep_all: true, ..options });
    assert_eq!(again.trace, smallest.report.trace);
}
