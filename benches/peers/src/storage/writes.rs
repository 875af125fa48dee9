//! The stopwatch that ends with a guest's first acknowledged write.

use crate::site::PATIENCE;
use anyhow::Result;
use belay_lab::{Lab, until};
use std::time::Instant;

/// How often each failure is measured.
pub(super) const RUNS: usize = 5;

/// The results of all runs, sorted.
pub(super) fn series(run: impl Fn() -> Result<f64>) -> Result<Vec<f64>> {
    let mut times = (0..RUNS).map(|_| run().inspect(|time| eprintln!("   {time:.2}"))).collect::<Result<Vec<_>>>()?;
    times.sort_by(f64::total_cmp);
    Ok(times)
}

/// Does something that makes the guests boot. Returns for each one the seconds from then until it has written to its
/// disk.
pub(crate) fn first_writes(lab: &Lab, vms: &[String], action: impl FnOnce() -> Result<()>) -> Result<Vec<f64>> {
    let boots = vms.iter().map(|vm| lab.boots(vm)).collect::<Result<Vec<_>>>()?;
    let (mut times, began) = (vec![None; vms.len()], Instant::now());
    action()?;
    let all = until("all guests write", PATIENCE, || {
        for ((vm, boots), time) in vms.iter().zip(&boots).zip(&mut times) {
            if time.is_none() && lab.writes_after(vm, *boots) {
                *time = Some(began.elapsed().as_secs_f64());
            }
        }
        times.iter().copied().collect()
    });
    Ok(all?.0)
}
