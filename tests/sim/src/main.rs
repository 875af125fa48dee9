//! Runs seeds on all cores (`belay-sim --seeds 0..10000`), or prints one of them line by line (`belay-sim --seed 42
//! --trace`).

use anyhow::{Context, Result, bail};
use belay_proto::{Protocol, Software};
use belay_sim::cut::Reduction;
use belay_sim::scenario;
use belay_sim::seed::{Excuse, LastingFault, Options, Report, run_seed};
use belay_sim::shrink::shrink;
use clap::{Parser, ValueEnum};
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The simulator constantly allocates and frees small values, at which the C library's allocator is slow.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulate clusters with random faults, and check that Belay keeps its promises.
#[derive(Debug, Parser)]
struct Arguments {
    /// Run this scenario (see tests/data/scenarios/README.md) instead of seeds. With --seed, other calls are slow or
    /// fast.
    #[arg(long, value_name = "FILE")]
    scenario: Vec<PathBuf>,
    /// Run only this seed. If it fails, look for a smaller run that fails in the same way.
    #[arg(long)]
    seed: Option<u64>,
    /// Run these seeds, without the last one.
    #[arg(long, value_parser = range, default_value = "0..1000")]
    seeds: Range<u64>,
    /// End the faults of each seed after this many engine steps.
    #[arg(long, default_value_t = 3000)]
    steps: u64,
    /// The number of hosts. By default each seed decides.
    #[arg(long, value_parser = clap::value_parser!(u32).range(2..=64))]
    hosts: Option<u32>,
    /// The cluster keeps the definitions of its VMs, their TPMs and their snapshots, and administrators change them.
    /// By default this is so in some of the seeds.
    #[arg(long)]
    definitions: bool,
    /// Hosts lose networks for guests, hardware and units. By default this is so in some of the seeds.
    #[arg(long)]
    host_health: bool,
    /// The hosts of all clusters write heartbeats to a witness
    #[arg(long)]
    witness: bool,
    /// Fencing only cuts hosts off from their storage. By default this is so in some of the seeds.
    #[arg(long)]
    fabric_fencing: bool,
    /// The cluster has services with addresses, file systems and programs. By default this is so in some of the seeds.
    #[arg(long, conflicts_with = "scenario")]
    services: bool,
    /// After the faults, this stays broken on a host. By default something does in a third of the seeds.
    #[arg(long, value_name = "WHAT", conflicts_with = "scenario")]
    lasting: Option<LastingFault>,
    /// Hosts know no newer protocol. With that of an earlier build, seeds must do exactly what they did there.
    #[arg(long, value_name = "NUMBER", conflicts_with = "scenario")]
    protocol: Option<u16>,
    /// Each host starts and migrates one VM at a time. In builds with the feature `mutants`, the engine also treats every
    /// queue as it does the long ones of large clusters.
    #[arg(long, conflicts_with = "scenario")]
    long_queues: bool,
    /// How many seeds to run at the same time. By default as many as there are cores.
    #[arg(long)]
    jobs: Option<usize>,
    /// Print every event at once.
    #[arg(long)]
    trace: bool,
    /// Print every message of the ring too.
    #[arg(long, requires = "trace")]
    wire: bool,
    /// Leave out parts of the run. The shrinker prints this text.
    #[arg(long, value_name = "CUT", default_value = "")]
    cut: Reduction,
    /// Go on after a failure, and list all failures at the end.
    #[arg(long)]
    keep_going: bool,
    /// Write two hashes for each seed to this file: of its decisions, and of everything, with texts, alarms and snapshots.
    /// A change that keeps the behaviour keeps the first. A scenario has only the first.
    #[arg(long, value_name = "FILE")]
    decisions: Option<PathBuf>,
    /// Do not look for a smaller run that fails.
    #[arg(long)]
    no_shrink: bool,
}

fn range(text: &str) -> Result<Range<u64>> {
    let (from, to) = text.split_once("..").context("write it as FROM..TO, for example 0..1000")?;
    Ok(from.trim().parse()?..to.trim().parse()?)
}

fn play(arguments: &Arguments) -> Result<()> {
    let options = scenario::Options { seed: arguments.seed.unwrap_or(1), trace: arguments.trace };
    let (mut failed, mut decisions) = (0, String::new());
    for file in &arguments.scenario {
        let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
        let scenario = scenario::Scenario::read(&file.display().to_string(), &text)?;
        match scenario::play(&scenario, options) {
            Ok(number) => {
                decisions.push_str(&format!("{} {number:016x}\n", file.display()));
                println!("{}: passed", file.display());
            }
            Err(failure) => {
                failed += 1;
                if !arguments.trace {
                    print!("{}", failure.trace);
                }
                println!("{failure}");
            }
        }
    }
    write_decisions(arguments, &decisions)?;
    if failed > 0 {
        bail!("{failed} of {} scenarios failed", arguments.scenario.len());
    }
    Ok(())
}

fn write_decisions(arguments: &Arguments, lines: &str) -> Result<()> {
    let Some(file) = &arguments.decisions else { return Ok(()) };
    std::fs::write(file, lines).with_context(|| format!("cannot write {}", file.display()))
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

/// The totals of all runs.
#[derive(Debug, Default)]
struct Totals {
    seeds: u64,
    steps: u64,
    simulated_ms: u64,
    starts: u64,
    fenced: u64,
    requests: u64,
    decisions: BTreeMap<u64, String>,
    /// How many seeds have needed each excuse.
    excuses: BTreeMap<Excuse, u64>,
    failed: Vec<Report>,
}

impl Totals {
    fn add(&mut self, report: Report) {
        for excuse in &report.excuses {
            *self.excuses.entry(*excuse).or_default() += 1;
        }
        self.seeds += 1;
        self.steps += report.steps;
        self.simulated_ms += report.simulated_ms;
        self.starts += report.starts;
        self.fenced += report.fenced;
        self.requests += report.requests as u64;
        self.decisions.insert(report.seed, format!("{} {:016x} {:016x}\n", report.seed, report.decisions, report.hash));
        if report.failure.is_some() {
            self.failed.push(report);
        }
    }
}

fn run() -> Result<()> {
    let arguments = Arguments::parse();
    let options = Options {
        hosts: arguments.hosts,
        steps: arguments.steps,
        trace: arguments.trace,
        wire: arguments.wire,
        definitions: arguments.definitions,
        host_health: arguments.host_health,
        switch: arguments.fabric_fencing,
        witness: arguments.witness.then_some(true),
        services: arguments.services.then_some(true),
        long_queues: arguments.long_queues,
        lasting: arguments.lasting,
        protocol: arguments.protocol.map_or(Software::this_build().newest, Protocol),
        cut: arguments.cut.clone(),
        ..Options::default()
    };
    if !arguments.scenario.is_empty() {
        return play(&arguments);
    }
    match arguments.seed {
        Some(seed) => run_one(seed, &options, &arguments),
        None => run_many(&options, &arguments),
    }
}

fn run_many(options: &Options, arguments: &Arguments) -> Result<()> {
    let seeds = arguments.seeds.clone();
    let jobs = arguments.jobs.or_else(|| Some(std::thread::available_parallelism().ok()?.get())).unwrap_or(1).max(1);
    let started = Instant::now();
    let (next, sum, stop) = (AtomicU64::new(seeds.start), Mutex::new(Totals::default()), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs)
            .map(|_| {
                scope.spawn(|| {
                    while !stop.load(Ordering::Relaxed) {
                        let seed = next.fetch_add(1, Ordering::Relaxed);
                        if seed >= seeds.end {
                            return;
                        }
                        let report = run_seed(seed, options);
                        if let Some(failure) = &report.failure {
                            println!("seed {seed}: {failure}");
                            stop.store(!arguments.keep_going, Ordering::Relaxed);
                        }
                        if let Ok(mut sum) = sum.lock() {
                            sum.add(report);
                        }
                    }
                })
            })
            .collect();
        print_progress(&seeds, started, &sum, || workers.iter().all(std::thread::ScopedJoinHandle::is_finished));
    });
    let mut sum = sum.into_inner().unwrap_or_default();
    print_totals(&sum, started.elapsed());
    write_decisions(arguments, &sum.decisions.values().map(String::as_str).collect::<String>())?;
    sum.failed.sort_by_key(|report| report.seed);
    let Some(first) = sum.failed.first() else { return Ok(()) };
    if !arguments.no_shrink {
        print_smallest(first.seed, options);
    }
    let failed: Vec<u64> = sum.failed.iter().map(|report| report.seed).collect();
    bail!("failed seeds: {failed:?}");
}

fn run_one(seed: u64, options: &Options, arguments: &Arguments) -> Result<()> {
    let started = Instant::now();
    let report = run_seed(seed, options);
    let failure = report.failure.clone();
    let mut sum = Totals::default();
    sum.add(report);
    print_totals(&sum, started.elapsed());
    let Some(failure) = failure else { return Ok(()) };
    println!("seed {seed}: {failure}");
    if !arguments.trace && !arguments.no_shrink {
        print_smallest(seed, options);
    }
    bail!("failed seeds: [{seed}]");
}

fn print_progress(seeds: &Range<u64>, started: Instant, sum: &Mutex<Totals>, done: impl Fn() -> bool) {
    let mut printed = Instant::now();
    let often = if std::io::stdout().is_terminal() { 2 } else { 15 };
    while !done() {
        std::thread::sleep(Duration::from_millis(50));
        if printed.elapsed().as_secs() < often {
            continue;
        }
        printed = Instant::now();
        if let Ok(sum) = sum.lock() {
            let seconds = started.elapsed().as_secs_f64().max(0.001);
            println!(
                "{} of {} seeds, {:.1} seeds/s, {:.0} steps/s, {} failures",
                sum.seeds,
                seeds.end.saturating_sub(seeds.start),
                sum.seeds as f64 / seconds,
                sum.steps as f64 / seconds,
                sum.failed.len()
            );
        }
    }
}

/// The CPU time of this process in seconds: `utime` plus `stime`, which Linux reports in hundredths.
fn processor_seconds() -> Option<f64> {
    let text = std::fs::read_to_string("/proc/self/stat").ok()?;
    let fields: Vec<&str> = text.rsplit_once(") ")?.1.split(' ').collect();
    let ticks: u64 = fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?;
    Some(ticks as f64 / 100.0)
}

fn print_totals(sum: &Totals, took: Duration) {
    let seconds = took.as_secs_f64().max(0.001);
    let on_a_core = sum.steps as f64 / processor_seconds().unwrap_or(seconds).max(0.01) * 60.0;
    println!(
        "{} seeds in {seconds:.1} s: {} engine steps, {:.1} million a minute on one core; {:.1} h simulated, {} requests, \
         {} starts, {} hosts fenced, {} failures",
        sum.seeds,
        sum.steps,
        on_a_core / 1e6,
        sum.simulated_ms as f64 / 3_600_000.0,
        sum.requests,
        sum.starts,
        sum.fenced,
        sum.failed.len()
    );
    if !sum.excuses.is_empty() {
        let counts = Vec::from_iter(sum.excuses.iter().map(|(excuse, seeds)| format!("{excuse:?} {seeds}")));
        println!("seeds that needed an excuse: {}", counts.join(", "));
    }
}

fn print_smallest(seed: u64, options: &Options) {
    println!("\nlooking for a smaller run of seed {seed} that fails in the same way …");
    let Some(smallest) = shrink(seed, options) else {
        println!("seed {seed} does not fail when it is run again: the simulator is not deterministic");
        return;
    };
    println!("{}", smallest.report.trace);
    if let Some(failure) = &smallest.report.failure {
        println!("{failure}\n");
    }
    let command = format!("make sim SEED={seed} {} TRACE=1", make_variables(&smallest.options));
    println!("after {} runs; to run this one again:  {command} CUT='{}'", smallest.runs, smallest.options.cut);
    println!("to run the whole seed:  {command}");
}

/// The variables with which `make sim` runs a seed with these options.
fn make_variables(options: &Options) -> String {
    let lasting = options.lasting.as_ref().and_then(ValueEnum::to_possible_value);
    let variables = [
        Some(format!("STEPS={}", options.steps)),
        options.hosts.map(|hosts| format!("HOSTS={hosts}")),
        lasting.map(|what| format!("LASTING={}", what.get_name())),
        (options.protocol != Software::this_build().newest).then(|| format!("PROTOCOL={}", options.protocol.0)),
        (options.services == Some(true)).then(|| "SERVICES=1".to_owned()),
        options.definitions.then(|| "DEFINITIONS=1".to_owned()),
        (options.witness == Some(true)).then(|| "WITNESS=1".to_owned()),
        options.switch.then(|| "FABRIC_FENCING=1".to_owned()),
        options.host_health.then(|| "HOST_HEALTH=1".to_owned()),
        options.long_queues.then(|| "LONG_QUEUES=1".to_owned()),
        // This feature adds a protocol, which changes the course of every seed.
    ];
    Vec::from_iter(variables.into_iter().flatten()).join(" ")
}
