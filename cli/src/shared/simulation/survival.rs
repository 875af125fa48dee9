//! Simulates the loss of every set of `count` hosts. The simulations are independent, so they run in parallel.

use belay_engine::what_if::{Survival, WhatIf, WhatIfError, possible_losses};
use belay_system::in_parallel;
use std::thread;

/// The limit on threads, because each needs its own copy of the state, and the host's memory and CPUs are meant for its
/// VMs.
const THREADS_MAX: usize = 8;

pub(crate) fn survival(what_if: &WhatIf, count: usize) -> Result<Survival, WhatIfError> {
    let (before, all) = (Survival::before(what_if), possible_losses(what_if, count));
    let threads = thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    let shares = Vec::from_iter(all.chunks(all.len().div_ceil(threads).max(1)));
    let losses = in_parallel(&shares, |share| Vec::from_iter(share.iter().map(|lost| before.play(what_if, lost))));
    let losses = losses.into_iter().collect::<Result<_, _>>()?;
    Ok(Survival { losses, ..before })
}
