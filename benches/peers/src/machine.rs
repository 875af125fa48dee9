//! The machine that the measurements run on, and how busy it is with other work.

use anyhow::{Context, Result};
use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The share of all CPUs that may be in use when an event begins. Pacemaker needs up to a fifth to watch 40 VMs.
const CALM: f64 = 0.3;
/// How long to wait for a calm machine. After that the event begins in any case, and the document says how busy the
/// machine was.
const PATIENCE: Duration = Duration::from_secs(10);

/// Waits until other programs need little CPU time. Returns the share of all CPUs that is in use, without programs of
/// low priority (`nice`).
pub(crate) fn wait_until_calm() -> Result<f64> {
    let start = Instant::now();
    loop {
        let before = cpu_times()?;
        sleep(Duration::from_secs(3));
        let after = cpu_times()?;
        let busy = 1.0 - (after.free - before.free) / (after.all - before.all);
        if busy < CALM || start.elapsed() > PATIENCE {
            return Ok(busy);
        }
    }
}

/// Cores and memory, in words.
pub(crate) fn description() -> Result<String> {
    let cores = std::thread::available_parallelism()?;
    let memory = fs::read_to_string("/proc/meminfo")?;
    let total = memory.split_whitespace().nth(1).context("/proc/meminfo begins with MemTotal")?;
    Ok(format!("{cores} cores and {:.0} GiB of memory", total.parse::<f64>()? / f64::from(1 << 20)))
}

struct CpuTimes {
    free: f64,
    all: f64,
}

fn cpu_times() -> Result<CpuTimes> {
    let text = fs::read_to_string("/proc/stat")?;
    let first = text.lines().next().context("/proc/stat is empty")?;
    let times = first.split_whitespace().skip(1).map(str::parse).collect::<Result<Vec<f64>, _>>()?;
    // user, nice, system, idle, iowait
    Ok(CpuTimes { free: times[1] + times[3] + times[4], all: times.iter().sum() })
}
