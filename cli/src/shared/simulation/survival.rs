//! Plays the loss of each set of hosts. The losses do not depend on each other, so all cores work on them.

use belay_engine::rehearsal::{Rehearsal, RehearsalError, Survival, possible_losses};
use std::{panic, thread};

/// Each thread has a copy of the state, and the host has VMs to run.
const THREADS_MAX: usize = 8;

pub(crate) fn survival(rehearsal: &Rehearsal, count: usize) -> Result<Survival, RehearsalError> {
    let (before, all) = (Survival::before(rehearsal), possible_losses(rehearsal, count));
    let threads = thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    let play = |share: &[_]| share.iter().map(|lost| before.play(rehearsal, lost)).collect::<Vec<_>>();
    let losses = thread::scope(|scope| {
        let shares = all.chunks(all.len().div_ceil(threads).max(1));
        let running: Vec<_> = shares.map(|share| scope.spawn(move || play(share))).collect();
        // A loss that is left out would count as survived.
        let results =
            running.into_iter().flat_map(|thread| thread.join().unwrap_or_else(|why| panic::resume_unwind(why)));
        results.collect::<Result<_, _>>()
    })?;
    Ok(Survival { losses, ..before })
}
