//! How long a manager takes to empty a host by live migration, and how long the guests pause.

mod scene;

use crate::document::{self, Unit};
use crate::measurements::Manager;
use crate::site::{Fencing, Site};
use crate::{belay, machine};
use anyhow::{Context, Result};
use scene::{Load, Outcome};
use std::fmt::Write as _;

/// More than Belay migrates at once.
const VMS: usize = 4;
const IDLE_RUNS: usize = 5;
const BUSY_RUNS: usize = 2;

/// The runs of one manager under one load.
#[derive(Default)]
struct Series {
    times: Vec<f64>,
    pauses: Vec<f64>,
    failure: Option<String>,
}

#[derive(Default)]
struct Column {
    idle: Series,
    busy: Series,
}

/// Measures both managers, with this build of Belay, and returns the section of the page.
pub(crate) fn measure(build: &'static str, only: Option<Manager>) -> Result<String> {
    let (mut ours, mut theirs, mut cpu) = (Column::default(), Column::default(), Vec::new());
    for (manager, column) in [(Manager::Belay, &mut ours), (Manager::Pacemaker, &mut theirs)] {
        if only.is_some_and(|only| only != manager) {
            continue;
        }
        eprintln!("── {manager} empties a host");
        let site = Site::boot(manager, build, VMS, Fencing::Bmc)?;
        let played = play(&site, column, &mut cpu);
        if played.is_err() || column.idle.failure.is_some() || column.busy.failure.is_some() {
            site.lab.save_logs(&belay_lab::lab::log_folder().join(format!("drain-{manager}")))?;
        }
        played.context("the journals of the hosts are in target/lab")?;
    }
    cpu.sort_by(f64::total_cmp);
    let table = format!(
        "| what | Belay | Pacemaker | Pacemaker ÷ Belay |\n|---|---|---|---|\n{}{}",
        rows("idle guests", &ours.idle, &theirs.idle),
        rows("a busy guest and a slow link", &ours.busy, &theirs.busy)
    );
    // `dpkg-query` fails if Pacemaker is not installed, and Belay alone does not need it.
    let mut packages = vec!["corosync", "libvirt-daemon-system", "qemu-system-x86"];
    if only != Some(Manager::Belay) {
        packages.extend(["pacemaker", "resource-agents"]);
    }
    Ok(include_str!("section.md.in")
        .replace("@TABLE@", &table)
        .replace("@VMS@", &VMS.to_string())
        .replace("@IDLE@", &IDLE_RUNS.to_string())
        .replace("@BUSY_RUNS@", &BUSY_RUNS.to_string())
        .replace("@LINK@", &scene::LINK_MBIT.to_string())
        .replace("@MACHINE@", &machine::description()?)
        .replace("@BUSY@", &document::range(&cpu, &Unit::Percent))
        .replace("@VERSIONS@", &document::versions(&packages)?))
}

fn play(site: &Site, column: &mut Column, cpu: &mut Vec<f64>) -> Result<()> {
    if site.manager == Manager::Belay {
        belay::wait_for_checks(site.survivor())?;
    }
    for (load, runs, series) in [(Load::Idle, IDLE_RUNS, &mut column.idle), (Load::Busy, BUSY_RUNS, &mut column.busy)] {
        for _ in 0..runs {
            cpu.push(machine::wait_until_calm()?);
            let outcome = scene::empty(site, load)?;
            eprintln!("   {load:?}: {outcome:.2?}");
            series.add(outcome);
            if series.failure.is_some() {
                return Ok(());
            }
            scene::refill(site, load)?;
        }
    }
    Ok(())
}

impl Series {
    fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Migrated { time, pause } => {
                for (values, value) in [(&mut self.times, time), (&mut self.pauses, pause)] {
                    values.push(value.as_secs_f64());
                    values.sort_by(f64::total_cmp);
                }
            }
            Outcome::Failed(what) => self.failure = Some(what),
        }
    }
}

/// The row with the times and the row with the pauses.
fn rows(load: &str, ours: &Series, theirs: &Series) -> String {
    let cell = |values: &[f64], failure: Option<&str>| match failure {
        None => document::range(values, &Unit::Seconds),
        Some(failure) if values.is_empty() => failure.to_owned(),
        Some(failure) => format!("{}; run {}: {failure}", document::range(values, &Unit::Seconds), values.len() + 1),
    };
    let failures = [ours, theirs].map(|series| series.failure.as_deref());
    let no_pauses = failures.map(|failure| failure.and(Some("no live migration")));
    let mut text = String::new();
    for (label, left, right, failures) in [
        (format!("{load}: until the host is empty"), &ours.times, &theirs.times, failures),
        ("… longest pause of a guest".to_owned(), &ours.pauses, &theirs.pauses, no_pauses),
    ] {
        let compared = match failures {
            [None, None] => document::comparison(left, right),
            [Some(_), None] if !right.is_empty() => "**Belay is worse**".to_owned(),
            _ => "–".to_owned(),
        };
        let _ = writeln!(text, "| {label} | {} | {} | {compared} |", cell(left, failures[0]), cell(right, failures[1]));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_run_is_named_and_has_no_ratio() {
        let good = || Series { times: vec![2.0], pauses: vec![0.5], failure: None };
        let failed = Series { failure: Some("a host was fenced".to_owned()), ..Series::default() };
        assert_eq!(
            rows("idle", &good(), &failed),
            "| idle: until the host is empty | 2.00 s | a host was fenced | – |\n\
             | … longest pause of a guest | 0.50 s | no live migration | – |\n"
        );
        let later = rows("idle", &Series { failure: failed.failure, ..good() }, &good());
        assert!(later.contains("| 2.00 s; run 2: a host was fenced | 2.00 s | **Belay is worse** |"), "{later}");
    }
}
