//! What the heartbeats on the shared storage add to the failover of a dead host. Pacemaker has nothing like them, so
//! Belay is compared with itself.

use crate::document::{self, median};
use crate::machine;
use crate::measurements::Manager;
use crate::scenes::lost_host;
use crate::site::{Fencing, Site};
use anyhow::{Context, Result};
use belay_lab::{Host, until};
use serde_json::Value;
use std::fmt::Write as _;
use std::time::Duration;

const RUNS: usize = 10;
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Witness {
    Off,
    Works,
    Hangs,
}

const KINDS: [(Witness, &str); 3] =
    [(Witness::Off, "turned off"), (Witness::Works, "works"), (Witness::Hangs, "hangs")];

/// Measures this build of Belay, and returns the section of the page.
pub(crate) fn measure(build: &'static str, _: Option<Manager>) -> Result<String> {
    let site = Site::boot(Manager::Belay, build, 1, Fencing::Bmc)?;
    // For each kind, the times since the power cut and since the loss was noticed.
    let mut times: [[Vec<f64>; 2]; KINDS.len()] = Default::default();
    // Take turns, so that a change in the machine's load affects all kinds alike.
    for run in 1..=RUNS {
        for ((witness, words), times) in KINDS.iter().zip(&mut times) {
            let measured = failover(&site, *witness)?;
            eprintln!("   run {run}, witness {words}: {measured:.3?} s");
            times.iter_mut().zip(measured).for_each(|(series, time)| series.push(time));
        }
    }
    times.iter_mut().flatten().for_each(|series| series.sort_by(f64::total_cmp));
    let mut table =
        "| the witness | power cut → QEMU process | loss noticed → start ordered |\n|---|---|---|\n".to_owned();
    for ((_, words), its) in KINDS.iter().zip(&times) {
        let [whole, own] = its.each_ref().map(|it| format!("{:.2} s ({:.2}–{:.2})", median(it), it[0], it[RUNS - 1]));
        writeln!(table, "| {words} | {whole} | {own} |")?;
    }
    Ok(format!(
        "The medians and ranges of {RUNS} failovers of one VM. The second column leaves out corosync's detection, which varies \
         by more than\nthe witness adds. For a witness that hangs, `belay-witness.service` is suspended on the surviving hosts \
         just before the cut.\n\n{table}\nThe machine had {}. {}.\n",
        machine::description()?,
        document::versions(&["corosync", "libvirt-daemon-system", "qemu-system-x86"])?
    ))
}

fn failover(site: &Site, witness: Witness) -> Result<[f64; 2]> {
    let host = site.survivor();
    host.must(if witness == Witness::Off { "belay witness disable --yes" } else { "belay witness enable --yes" })?;
    if witness != Witness::Off {
        until("all hosts write heartbeats", PATIENCE, || host.must("belay witness status").ok())?;
    }
    machine::wait_until_calm()?;
    let signal = |name: &str| {
        let survivors = if witness == Witness::Hangs { &site.lab.hosts()[1..] } else { &[] };
        survivors
            .iter()
            .map(|host| host.must(&format!("systemctl kill --signal={name} belay-witness")))
            .collect::<Result<Vec<_>>>()
    };
    signal("STOP")?;
    let time = lost_host(site, Host::power_cut)?;
    signal("CONT")?;
    let decision = decision_time(host)?;
    site.restore_home().map(|()| [time, decision])
}

/// The seconds between the last loss of a host and the start that followed it, according to the history.
fn decision_time(host: &Host) -> Result<f64> {
    let history = host.must("belay events --json --last 100")?;
    let events: Vec<Value> = history.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let last = |name: &str| events.iter().rfind(|event| event["name"] == name).and_then(|event| event["time"].as_f64());
    let (lost, starting) = last("host-lost").zip(last("starting")).context("the history has no failover")?;
    Ok((starting - lost) / 1000.0)
}
