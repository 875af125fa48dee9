//! All measured numbers. They are kept in a file, so that a run can add to an earlier one.

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

/// The program that keeps the VMs running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub(crate) enum Manager {
    Belay,
    Pacemaker,
}

impl fmt::Display for Manager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// What a number means.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum What {
    /// The share of the machine's CPUs that was in use just before an event.
    Busy,
    /// Seconds from the death of a VM to its new process.
    KilledVm,
    /// Seconds from a power cut to the new process of the last VM.
    PowerCut,
    /// Seconds from the moment when a host hangs to the new process of the last VM.
    Hang,
    /// The same after a power cut, in a cluster without fence devices.
    WatchdogOnly,
    /// Seconds from `systemctl reboot` until the last VM runs on another host.
    RebootLeft,
    /// The most seconds that a VM had no process while its host rebooted and the VM returned.
    RebootAbsence,
    /// The number of VMs that were killed by the reboot.
    RebootKilled,
    /// The number of hosts that were fenced because of the reboot.
    RebootFenced,
    /// The share of one core that watching all VMs takes.
    Cpu,
}

#[derive(Debug, Serialize, Deserialize)]
struct Measurement {
    manager: Manager,
    vms: usize,
    what: What,
    value: f64,
}

/// All measurements, in a file with one line for each.
pub(crate) struct Measurements {
    all: Vec<Measurement>,
    file: File,
}

impl Measurements {
    /// Opens the file, and removes the earlier measurements unless `add` is set.
    pub(crate) fn open(add: bool) -> Result<Self> {
        let path = path();
        fs::create_dir_all(path.parent().context("a file has a folder")?)?;
        let earlier = if add && path.exists() { fs::read_to_string(&path)? } else { String::new() };
        let all = earlier.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        let file = File::options().create(true).append(true).open(&path)?;
        if !add {
            file.set_len(0)?;
        }
        Ok(Self { all, file })
    }

    pub(crate) fn add(&mut self, manager: Manager, vms: usize, what: What, value: f64) -> Result<()> {
        eprintln!("   {what:?}: {value:.3}");
        let measurement = Measurement { manager, vms, what, value };
        writeln!(self.file, "{}", serde_json::to_string(&measurement)?)?;
        self.all.push(measurement);
        Ok(())
    }

    /// The values of one kind, the lowest first.
    pub(crate) fn values(&self, manager: Manager, vms: usize, what: What) -> Vec<f64> {
        let same = |one: &&Measurement| (one.manager, one.vms, one.what) == (manager, vms, what);
        let mut values: Vec<f64> = self.all.iter().filter(same).map(|one| one.value).collect();
        values.sort_by(f64::total_cmp);
        values
    }

    /// The numbers of VMs that were measured, the lowest first.
    pub(crate) fn sizes(&self) -> Vec<usize> {
        let mut sizes: Vec<usize> = self.all.iter().map(|one| one.vms).collect();
        sizes.sort_unstable();
        sizes.dedup();
        sizes
    }
}

fn path() -> PathBuf {
    belay_lab::lab::target().join("peers").join("measurements.json")
}
