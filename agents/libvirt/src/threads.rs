//! Helpers to start threads.

use crate::log::log;
use std::thread;

/// Starts a thread, and returns whether that worked. libvirt's calls need a large stack, which uses memory only where
/// it is touched.
pub(crate) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> bool {
    let thread = thread::Builder::new().name(format!("belay-{name}")).stack_size(1024 * 1024).spawn(work);
    if let Err(error) = &thread {
        log!("error: cannot start a thread for {name}: {error}");
    }
    thread.is_ok()
}

/// Applies `work` to the items in parallel, and returns the results in order. Each item may start a process, so they
/// run in batches.
pub(crate) fn in_batches<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    const AT_ONCE: usize = 16;
    items.chunks(AT_ONCE).flat_map(|batch| belay_system::in_parallel(batch, |item| [work(item)])).collect()
}
