//! Measures how the costs of eight daemons on the local ring grow with the number of VMs.

use super::site::{CpuTimes, Site, timed};
use super::workload::Workload;
use super::{numbers, programs, variable};
use crate::table::markdown;
use anyhow::{Context, Result, anyhow, bail};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

const HOSTS: u32 = 8;
const SIZES: [u32; 4] = [300, 1000, 3000, 10_000];

/// After this time the ring removes a silent host. It is long because all daemons share the cores of one machine.
const TOKEN: Duration = Duration::from_secs(3);

/// How many VMs are disabled during a recovery, at equal steps of its progress.
const DISABLES: u32 = 5;

/// Ten times the VMs may cost at most ten to this power times the work.
const EXPONENT: f64 = 1.1;

/// A row of the table: its name, its unit, and its target for 10,000 VMs.
type Row = (&'static str, &'static str, Option<f64>);

const START_WALL: Row = ("cold start: until all run", "s", None);
const START_CPU: Row = ("cold start: CPU of the busiest belayd", "s", Some(10.0));
const START_IDLE: Row = ("cold start: the same until it is idle", "s", None);
const LOSS_WALL: Row = ("loss of a host: from its fencing until all run", "s", None);
const LOSS_CPU: Row = ("loss of a host: CPU of the busiest belayd", "s", Some(3.0));
const DISABLE: Row = ("loss of a host: slowest belay disable", "s", Some(2.0));
const MEMORY: Row = ("peak memory of a belayd", "MiB", Some(150.0));
const SIMULATE: Row = ("belay simulate --fail", "s", Some(1.0));
const SURVIVES: Row = ("belay check --survives 1", "s", Some(1.0));
const HARD_WALL: Row = ("hard cold start: until all run", "s", None);
const HARD_CPU: Row = ("hard cold start: CPU of the busiest belayd", "s", Some(10.0));
const ROWS: [Row; 11] =
    [START_WALL, START_CPU, START_IDLE, LOSS_WALL, LOSS_CPU, DISABLE, MEMORY, SIMULATE, SURVIVES, HARD_WALL, HARD_CPU];

/// The values of each row, by the number of VMs.
#[derive(Default)]
struct Results(BTreeMap<&'static str, BTreeMap<u32, f64>>);

/// Runs the benchmark, and returns its table.
///
/// | variable | |
/// |---|---|
/// | `BENCH_VMS` | the numbers of VMs |
/// | `BENCH_ONLY` | `plain` leaves out the hard cold start, and `hard` everything else |
/// | `BENCH_PROGRAMS` | the folder of `belayd` and `belay` |
/// | `BENCH_KEEP` | keeps the folders with the logs and the stores |
///
/// # Errors
/// When a step fails, or a VM runs twice.
pub fn measure() -> Result<String> {
    let programs = programs("BENCH_PROGRAMS")?;
    let mut sizes = numbers("BENCH_VMS", &SIZES)?;
    sizes.sort_unstable();
    sizes.dedup();
    let two_largest = &sizes[sizes.len().saturating_sub(2)..];
    let (plain, hard): (&[u32], &[u32]) = match variable("BENCH_ONLY").as_deref() {
        None => (&sizes, two_largest),
        Some("plain") => (&sizes, &[]),
        Some("hard") => (&[], &sizes),
        Some(other) => bail!("BENCH_ONLY must be plain or hard, not '{other}'"),
    };
    let mut results = Results::default();
    for &vms in plain {
        let mut site = cold_start(&programs, Workload { hosts: HOSTS, vms, hard: false }, &mut results)?;
        for (row, words) in [(SIMULATE, ["simulate", "--fail", "node2"]), (SURVIVES, ["check", "--survives", "1"])] {
            results.time(row, vms, timed(site.belay(&programs, &[], 1, &words))?.0);
        }
        lose_host(&mut site, &programs, vms, &mut results)?;
        results.add(MEMORY, vms, site.peak_mib()?);
    }
    for &vms in hard {
        cold_start(&programs, Workload { hosts: HOSTS, vms, hard: true }, &mut results)?;
    }
    Ok(results.table(&sizes))
}

fn cold_start(programs: &Path, workload: Workload, results: &mut Results) -> Result<Site> {
    // In memory, as `/run` is.
    let (mut site, vms) = (Site::new(workload, "/dev/shm")?, workload.vms);
    eprintln!("{vms} VMs on {HOSTS} hosts in {}", site.run.dir.display());
    let text = workload.cluster_conf(&site.run, 1, "", |_| String::new());
    let (ring, token) = (site.run.ring(), format!("{}s", TOKEN.as_secs()));
    // In a daemon, the sequencer would add to its CPU time, and end with it.
    belayd::ring::local::start_sequencer(&ring, TOKEN)?;
    let options = ["--ring", "local", "--ring-dir", &ring.to_string_lossy(), "--ring-token", &token];
    let start = Instant::now();
    for id in 1..=HOSTS {
        std::fs::write(site.run.host(id).config(), &text)?;
        site.start_daemon(id, programs, &[], &options)?;
    }
    site.wait("all VMs to start", |site| site.ledger.running.len() == vms as usize)?;
    let (wall, cpu) = if workload.hard { (HARD_WALL, HARD_CPU) } else { (START_WALL, START_CPU) };
    results.time(wall, vms, start.elapsed());
    results.time(cpu, vms, site.most_cpu_since(&CpuTimes::new()));
    if !workload.hard {
        site.wait_until_idle()?;
        results.time(START_IDLE, vms, site.most_cpu_since(&CpuTimes::new()));
    }
    site.verify(1)?;
    Ok(site)
}

fn lose_host(site: &mut Site, programs: &Path, vms: u32, results: &mut Results) -> Result<()> {
    let (lost, starts) = (site.ledger.on(HOSTS).count(), site.ledger.starts);
    let before = site.cpu_times();
    site.cut_power(HOSTS)?;
    site.wait("the fencing", |site| site.ledger.fenced.contains(&HOSTS))?;
    let fenced = Instant::now();
    let mut disables = Vec::new();
    for step in 0..DISABLES {
        let share = lost * step as usize / DISABLES as usize;
        let (vm, _) = site.ledger.on(step + 1).next().context("a host has no VM: measure with more VMs")?;
        let command = site.belay(programs, &[], step + 2, &["disable", &format!("vm:{vm}")]);
        site.wait("the recovery", |site| site.ledger.starts >= starts + share)?;
        disables.push(std::thread::spawn(move || timed(command)));
    }
    site.wait("the recovery", |site| site.ledger.starts >= starts + lost)?;
    results.time(LOSS_WALL, vms, fenced.elapsed());
    let mut slowest = Duration::ZERO;
    for disable in disables {
        slowest = slowest.max(disable.join().map_err(|_| anyhow!("the thread of a command has panicked"))??.0);
    }
    results.time(LOSS_CPU, vms, site.most_cpu_since(&before));
    results.time(DISABLE, vms, slowest);
    site.wait("all VMs but the disabled to run", |site| site.ledger.running.len() == (vms - DISABLES) as usize)?;
    site.verify(1)
}

impl Results {
    /// Also prints the value, since the whole benchmark takes minutes.
    fn add(&mut self, (name, unit, _): Row, vms: u32, value: f64) {
        eprintln!("  {name}: {value:.2} {unit}");
        self.0.entry(name).or_default().insert(vms, value);
    }

    fn time(&mut self, row: Row, vms: u32, time: Duration) {
        self.add(row, vms, time.as_secs_f64());
    }

    fn table(&self, sizes: &[u32]) -> String {
        let none = || "–".to_owned();
        let over = |is_over: bool| if is_over { "  OVER" } else { "" };
        let mut head = vec![format!("{HOSTS} hosts")];
        head.extend(sizes.iter().map(|vms| format!("{vms} VMs")));
        head.extend([format!("exponent (target {EXPONENT})"), "target for 10000 VMs".to_owned()]);
        let mut rows = Vec::new();
        for (name, unit, target) in ROWS {
            let Some(values) = self.0.get(name) else { continue };
            let mut row = vec![name.to_owned()];
            row.extend(sizes.iter().map(|vms| values.get(vms).map_or_else(none, |value| format!("{value:.2} {unit}"))));
            row.push(exponent(values).map_or_else(none, |power| format!("{power:.2}{}", over(power > EXPONENT))));
            let missed = |target| values.range(..=10_000).any(|(_, value)| *value > target);
            row.push(target.map_or_else(none, |target| format!("{target} {unit}{}", over(missed(target)))));
            rows.push(row);
        }
        markdown(&head, &rows)
    }
}

/// The slope of the least-squares line through the logarithms. It needs two sizes.
fn exponent(values: &BTreeMap<u32, f64>) -> Option<f64> {
    let points: Vec<(f64, f64)> = values.iter().map(|(vms, value)| (f64::from(*vms).ln(), value.ln())).collect();
    let mean = points.iter().map(|(x, _)| x).sum::<f64>() / points.len() as f64;
    let spread: f64 = points.iter().map(|(x, _)| (x - mean).powi(2)).sum();
    Some(points.iter().map(|(x, y)| (x - mean) * y).sum::<f64>() / spread).filter(|slope| slope.is_finite())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_square_has_the_exponent_two_and_one_size_has_none() {
        let square = SIZES.map(|vms| (vms, 0.003 * f64::from(vms).powi(2)));
        assert!((exponent(&square.into()).unwrap() - 2.0).abs() < 1e-9);
        assert_eq!(exponent(&[(300, 1.5)].into()), None);
    }
}
