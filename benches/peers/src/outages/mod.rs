//! How long an outage each manager tolerates, and how soon it recovers a lost host, with its own defaults.
//!
//! The other parts give both the same `token`. That hides the trade that a single timeout forces between these two.

use crate::document::{self, Unit};
use crate::measurements::Manager;
use crate::site::{Fencing, HOSTS, PATIENCE, Site};
use crate::storage::writes::first_writes;
use crate::{belay, machine};
use anyhow::{Context, Result, ensure};
use belay_lab::{Host, Lab, disk, until};
use std::fmt::Write as _;
use std::thread::sleep;
use std::time::{Duration, Instant};

const RUNS: usize = 3;
/// An outage counts as tolerated if the guest has survived it this often in a row.
const REPEATS: usize = 2;
const STEP: Duration = Duration::from_millis(500);
/// A manager that has begun to fence the host during the outage has finished by then.
const AFTERMATH: Duration = Duration::from_secs(10);

/// The results of one manager, in seconds.
#[derive(Default)]
struct Column {
    outage: Vec<f64>,
    outage_with_storage: Vec<f64>,
    power_cuts: Vec<f64>,
    hangs: Vec<f64>,
}

/// Measures both managers, with this build of Belay, and returns the section of the page.
pub(crate) fn measure(build: &'static str, only: Option<Manager>) -> Result<String> {
    let (mut ours, mut theirs) = (Column::default(), Column::default());
    for (manager, column) in [(Manager::Belay, &mut ours), (Manager::Pacemaker, &mut theirs)] {
        if only.is_some_and(|only| only != manager) {
            continue;
        }
        eprintln!("── {manager} with its own defaults");
        let prepare = |lab: &Lab| if manager == Manager::Pacemaker { use_defaults_of_corosync(lab) } else { Ok(()) };
        let site = Site::boot_after(manager, build, 1, Fencing::Bmc, prepare)?;
        *column = play(&site).or_else(|error| {
            site.lab.save_logs(&belay_lab::lab::log_folder())?;
            Err(error.context("the journals of the hosts are in target/lab"))
        })?;
    }
    let mut table = "| what | Belay | Pacemaker | how many times better Belay is |\n|---|---|---|---|\n".to_owned();
    for (what, ours, theirs, is_more_better) in [
        ("longest outage of the network and the storage", ours.outage_with_storage, theirs.outage_with_storage, true),
        ("longest outage of the network alone", ours.outage, theirs.outage, true),
        ("power cut, until the first write", ours.power_cuts, theirs.power_cuts, false),
        ("hang, until the first write", ours.hangs, theirs.hangs, false),
    ] {
        let [left, right] = [&ours, &theirs].map(|times| document::range(times, &Unit::Seconds));
        let ratio =
            if is_more_better { document::comparison(&theirs, &ours) } else { document::comparison(&ours, &theirs) };
        writeln!(table, "| {what} | {left} | {right} | {ratio} |")?;
    }
    Ok(include_str!("section.md.in")
        .replace("@TABLE@", &table)
        .replace("@RUNS@", &RUNS.to_string())
        .replace("@REPEATS@", &REPEATS.to_string())
        .replace("@MACHINE@", &machine::description()?)
        .replace("@VERSIONS@", &document::versions(&["corosync", "pacemaker", "libvirt-daemon-system"])?))
}

/// The lab's `corosync.conf` has the timeouts that Belay writes.
fn use_defaults_of_corosync(lab: &Lab) -> Result<()> {
    HOSTS.iter().try_for_each(|host| {
        lab.with_disk(host, |root| {
            let file = "etc/corosync/corosync.conf";
            let text = std::fs::read_to_string(root.join(file))?;
            let is_timeout = |line: &str| ["token", "knet_ping"].iter().any(|name| line.trim().starts_with(name));
            disk::put(root, file, &text.split_inclusive('\n').filter(|line| !is_timeout(line)).collect::<String>())
        })
    })
}

fn play(site: &Site) -> Result<Column> {
    if site.manager == Manager::Belay {
        belay::wait_for_checks(site.survivor())?;
    }
    let recover = |fail: fn(&Host) -> Result<()>| {
        let run = |_| {
            prepare(site)?;
            let time = first_writes(&site.lab, &site.vms, || fail(site.home()))?[0];
            eprintln!("   {time:.2}");
            Ok(time)
        };
        let mut times = (0..RUNS).map(run).collect::<Result<Vec<_>>>()?;
        times.sort_by(f64::total_cmp);
        anyhow::Ok(times)
    };
    let column = Column {
        power_cuts: recover(Host::power_cut)?,
        hangs: recover(|host| host.freeze(true))?,
        outage_with_storage: vec![longest_outage(site, true)?],
        outage: vec![longest_outage(site, false)?],
    };
    let lost = site.lab.lost_writes()?;
    ensure!(lost.is_empty(), "{}", lost.join("; "));
    Ok(column)
}

fn prepare(site: &Site) -> Result<()> {
    site.restore_home()?;
    if site.manager == Manager::Belay {
        until("all hosts write heartbeats", PATIENCE, || site.survivor().must("belay witness status").ok())?;
    }
    machine::wait_until_calm().map(drop)
}

/// Begins with the time after which an outage has killed the guest, and shortens the outage until the guest survives.
fn longest_outage(site: &Site, takes_storage: bool) -> Result<f64> {
    let mut length = outage(site, PATIENCE, takes_storage)?.context("the guest survives any outage")?;
    let mut survived = 0;
    while survived < REPEATS {
        if survived == 0 {
            length = length.checked_sub(STEP).context("the guest survives no outage")?;
        }
        survived = if outage(site, length, takes_storage)?.is_none() { survived + 1 } else { 0 };
        eprintln!("   an outage of {length:.1?}: survived {survived} times");
    }
    Ok(length.as_secs_f64())
}

/// Cuts off the host of the guest for at most this time. If the guest loses its process, returns when that happened.
fn outage(site: &Site, length: Duration, takes_storage: bool) -> Result<Option<Duration>> {
    prepare(site)?;
    let (host, vm) = (site.home(), &site.vms[0]);
    let pid = site.watch.running(vm).context("the guest does not run")?.pid;
    let began = Instant::now();
    let watch_until = |end: Duration| {
        while began.elapsed() < end {
            if site.watch.running(vm).is_none_or(|copy| copy.pid != pid) {
                return Some(began.elapsed());
            }
            sleep(Duration::from_millis(10));
        }
        None
    };
    host.cut_link()?;
    host.hang_storage(takes_storage)?;
    let killed = watch_until(length);
    host.heal_link()?;
    // This fails if the host is off, which has no storage then.
    drop(host.hang_storage(false));
    let killed = killed.or_else(|| watch_until(length + AFTERMATH));
    if killed.is_some() {
        // The host may still be about to be fenced, and must not be switched on before that.
        until("the guest runs again", PATIENCE, || site.watch.running(vm).filter(|copy| copy.pid != pid))?;
    }
    Ok(killed)
}
