//! `make bench-peers` measures Belay and Pacemaker in turn, on the same hosts with the same VMs or the same service,
//! and writes `docs/reference/benchmarks.md`.

mod belay;
pub mod costs;
mod document;
mod drain;
mod machine;
mod measurements;
mod outages;
mod pacemaker;
mod scenes;
mod services;
mod site;
mod storage;
mod summary;
mod witness;

use anyhow::{Result, ensure};
use clap::Parser;
use measurements::{Manager, Measurements};
use site::{Fencing, Site};

/// Measures Belay and Pacemaker in turn, and writes docs/reference/benchmarks.md.
#[derive(Parser)]
struct Options {
    /// How many VMs the clusters have. Each number stands for one cluster with Belay and one with Pacemaker.
    #[arg(default_values_t = [1, 6, 40, 1, 6])]
    vms: Vec<usize>,
    /// Add to the measurements of earlier runs instead of replacing them.
    #[arg(long)]
    add: bool,
    /// Measure nothing, and write the part `vms` from the measurements of earlier runs.
    #[arg(long)]
    rewrite: bool,
    /// Measure only this one of the two.
    #[arg(long)]
    only: Option<Manager>,
    /// Measure only this part, and keep the others on the page.
    #[arg(long)]
    part: Vec<Part>,
    /// Measure the parts other than `vms` with these programs of Belay, and print the sections instead of writing the page.
    /// `released` is a debug build of the last release, from tests/release/build.
    #[arg(long, value_parser = ["debug", "release", belay_lab::released::BUILD], conflicts_with = "rewrite")]
    build: Option<String>,
}

/// A part of the page.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    Vms,
    Services,
    Drain,
    Storage,
    Witness,
    Outages,
}

/// Measures what the command line asks for.
///
/// # Errors
/// When a cluster does not come up or does not recover.
pub fn run() -> Result<()> {
    let options = Options::parse();
    let is_wanted = |part| options.part.is_empty() || options.part.contains(&part);
    let is_trial = options.build.is_some();
    ensure!(!is_trial || !options.part.contains(&Part::Vms), "--build is not for the part vms");
    if is_wanted(Part::Vms) && !is_trial {
        measure_vms(&options)?;
    }
    // The lab's thread needs the name for the whole run.
    let build: &'static str = options.build.clone().map_or("release", |name| name.leak());
    for (part, measure) in [
        (Part::Services, services::measure as fn(_, _) -> _),
        (Part::Drain, drain::measure),
        (Part::Storage, storage::measure),
        (Part::Witness, witness::measure),
        (Part::Outages, outages::measure),
    ] {
        if !is_wanted(part) || options.rewrite {
            continue;
        }
        let section = measure(build, options.only)?;
        if is_trial {
            println!("{section}");
        } else {
            document::replace(part, &section)?;
        }
    }
    Ok(())
}

fn measure_vms(options: &Options) -> Result<()> {
    let mut measurements = Measurements::open(options.add || options.rewrite)?;
    if options.rewrite {
        return document::write(&measurements);
    }
    for &vms in &options.vms {
        for manager in [Manager::Belay, Manager::Pacemaker] {
            if options.only.is_some_and(|only| only != manager) {
                continue;
            }
            for fencing in [Fencing::Watchdog, Fencing::Bmc] {
                eprintln!("── {manager} with {vms} VMs and fencing by {fencing:?}");
                let site = Site::boot(manager, "release", vms, fencing)?;
                let play = if fencing == Fencing::Bmc { scenes::play_all } else { scenes::play_watchdog };
                if let Err(error) = play(&site, &mut measurements) {
                    site.lab.save_logs(&belay_lab::lab::log_folder())?;
                    return Err(error.context("the journals of the hosts are in target/lab"));
                }
            }
        }
    }
    document::write(&measurements)
}
