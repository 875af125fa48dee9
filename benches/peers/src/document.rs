//! Writes the record, `docs/developers/peers.md`, and its summary, `docs/reference/benchmarks.md`.

use crate::measurements::{Manager, Measurements, What};
use crate::{Part, machine, summary};
use anyhow::Result;
use belay_lab::{command, lab};
use std::fmt::Write as _;
use std::fs;
use std::process::Command;
use std::time::Duration;

pub(crate) enum Unit {
    Seconds,
    Percent,
    /// Percent, divided by the number of VMs.
    PercentEach,
    Count,
}

const ROWS: &[(What, &str, Unit)] = &[
    (What::KilledVm, "a VM is killed: until it runs again", Unit::Seconds),
    (What::PowerCut, "the host of all VMs loses power: until the last VM runs elsewhere", Unit::Seconds),
    (What::Hang, "the host of all VMs hangs: until the last VM runs elsewhere", Unit::Seconds),
    (What::WatchdogOnly, "the host of all VMs loses power, and has only a watchdog", Unit::Seconds),
    (What::RebootLeft, "the host of all VMs reboots in order: until the last VM runs elsewhere", Unit::Seconds),
    (What::RebootAbsence, "… longest time that a VM had no process, also during its return", Unit::Seconds),
    (What::RebootKilled, "… VMs that were killed", Unit::Count),
    (What::RebootFenced, "… hosts that were fenced", Unit::Count),
    (What::Cpu, "CPU time to watch one VM, in percent of one core", Unit::PercentEach),
];

/// The packages whose versions matter.
const PACKAGES: &[&str] =
    &["pacemaker", "resource-agents", "corosync", "fence-agents", "libvirt-daemon-system", "qemu-system-x86"];

/// The headings with which the later parts of the page begin.
const SERVICES: &str = "\n## A service\n";
const DRAIN: &str = "\n## Emptying a host\n";
const STORAGE: &str = "\n## Until the guest writes again\n";
const WITNESS: &str = "\n## The cost of the witness\n";
const OUTAGES: &str = "\n## With each manager's own defaults\n";

/// Writes the part about VMs from all measurements.
pub(crate) fn write(measurements: &Measurements) -> Result<()> {
    let text = include_str!("record.md.in")
        .replace("@TABLE@", &table(measurements))
        .replace("@MACHINE@", &machine::description()?)
        .replace("@BUSY@", &busy(measurements))
        .replace("@VERSIONS@", &versions(PACKAGES)?);
    replace(Part::Vms, &text)
}

/// Writes one part of the record, and keeps the others.
pub(crate) fn replace(part: Part, text: &str) -> Result<()> {
    let path = lab::repository().join("docs/developers/peers.md");
    let record = with_part(&fs::read_to_string(&path)?, part, text);
    fs::write(&path, &record)?;
    fs::write(lab::repository().join("docs/reference/benchmarks.md"), summary::page(&record)?)?;
    eprintln!("written: {}", path.display());
    Ok(())
}

fn with_part(page: &str, part: Part, text: &str) -> String {
    let parts = [
        (Part::Outages, OUTAGES),
        (Part::Witness, WITNESS),
        (Part::Storage, STORAGE),
        (Part::Drain, DRAIN),
        (Part::Services, SERVICES),
    ];
    // Take the parts off the end of the page, one by one.
    let (mut rest, mut later) = (page, String::new());
    for (its, heading) in parts {
        let (before, old) = rest.split_at(rest.find(heading).unwrap_or(rest.len()));
        later = if its == part { format!("{heading}\n{text}{later}") } else { format!("{old}{later}") };
        rest = before;
    }
    format!("{}{later}", if part == Part::Vms { text } else { rest })
}

fn table(measurements: &Measurements) -> String {
    let mut text = "| what | VMs | Belay | Pacemaker | Pacemaker ÷ Belay |\n|---|---|---|---|---|\n".to_owned();
    for (what, label, unit) in ROWS {
        for vms in measurements.sizes() {
            let divisor = if matches!(unit, Unit::PercentEach) { vms as f64 } else { 1.0 };
            let [ours, theirs] = [Manager::Belay, Manager::Pacemaker].map(|by| {
                measurements.values(by, vms, *what).into_iter().map(|value| value / divisor).collect::<Vec<_>>()
            });
            if ours.is_empty() && theirs.is_empty() {
                continue;
            }
            let (left, right, compared) = (range(&ours, unit), range(&theirs, unit), comparison(&ours, &theirs));
            let _ = writeln!(text, "| {label} | {vms} | {left} | {right} | {compared} |");
        }
    }
    text
}

/// The lowest and the highest value.
pub(crate) fn range(sorted: &[f64], unit: &Unit) -> String {
    if sorted.is_empty() {
        return "not measured".to_owned();
    }
    let show = |value: f64| match unit {
        Unit::Seconds if value < 10.0 => format!("{value:.2}"),
        Unit::Seconds => format!("{value:.1}"),
        Unit::Percent => format!("{:.0}", value * 100.0),
        Unit::PercentEach => format!("{:.3}", value * 100.0),
        Unit::Count => format!("{value:.0}"),
    };
    let (low, high) = (show(sorted[0]), show(sorted[sorted.len() - 1]));
    let suffix = match unit {
        Unit::Seconds => " s",
        Unit::Percent | Unit::PercentEach => " %",
        Unit::Count => "",
    };
    if low == high { format!("{low}{suffix}") } else { format!("{low}–{high}{suffix}") }
}

/// Compares the medians. Less is better in all rows.
pub(crate) fn comparison(ours: &[f64], theirs: &[f64]) -> String {
    if ours.is_empty() || theirs.is_empty() {
        return "–".to_owned();
    }
    let (ours, theirs) = (median(ours), median(theirs));
    let ratio = theirs / ours;
    let shown = match ratio {
        _ if ours == 0.0 => "–".to_owned(),
        ratio if ratio < 10.0 => format!("{ratio:.1}"),
        ratio => format!("{ratio:.0}"),
    };
    if ours > theirs { format!("{shown}, **Belay is worse**") } else { shown }
}

pub(crate) fn median(sorted: &[f64]) -> f64 {
    let middle = sorted.len() / 2;
    if sorted.len() % 2 == 1 { sorted[middle] } else { f64::midpoint(sorted[middle - 1], sorted[middle]) }
}

/// How much of the machine's CPUs was in use before the events.
fn busy(measurements: &Measurements) -> String {
    let of = |by| measurements.sizes().into_iter().flat_map(move |vms| measurements.values(by, vms, What::Busy));
    let mut all: Vec<f64> = of(Manager::Belay).chain(of(Manager::Pacemaker)).collect();
    all.sort_by(f64::total_cmp);
    range(&all, &Unit::Percent)
}

pub(crate) fn versions(packages: &[&str]) -> Result<String> {
    let mut query = Command::new("dpkg-query");
    query.args(["--show", "--showformat=, ${source:Package} ${Version}"]).args(packages);
    let packages = command::must(&mut query, Duration::from_secs(10))?;
    Ok(format!("Belay {}{packages}", env!("CARGO_PKG_VERSION")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_part_of_the_page_is_written_and_the_others_stay() {
        let mut page = "VMs\n".to_owned();
        for text in ["old\n", "new\n"] {
            page = with_part(&with_part(&page, Part::Drain, text), Part::Services, text);
        }
        let expected = "more VMs\n\n## A service\n\nnew\n\n## Emptying a host\n\nnew\n";
        assert_eq!(with_part(&page, Part::Vms, "more VMs\n"), expected);
    }

    #[test]
    fn the_table_says_where_belay_is_worse() {
        assert_eq!(comparison(&[0.2, 0.3, 0.4], &[6.0]), "20");
        assert_eq!(comparison(&[3.0, 5.0], &[2.0]), "0.5, **Belay is worse**");
        assert_eq!(comparison(&[1.0], &[0.0]), "0.0, **Belay is worse**");
        assert_eq!(comparison(&[0.0], &[0.0]), "–");
        assert_eq!(comparison(&[0.3], &[]), "–");
    }

    #[test]
    fn a_range_has_one_number_when_both_ends_look_the_same() {
        assert_eq!(range(&[2.501, 2.6, 14.23], &Unit::Seconds), "2.50–14.2 s");
        assert_eq!(range(&[0.001_21, 0.001_22], &Unit::PercentEach), "0.121–0.122 %");
        assert_eq!(range(&[0.101, 0.102], &Unit::Percent), "10 %");
        assert_eq!(range(&[0.0], &Unit::Count), "0");
    }
}
