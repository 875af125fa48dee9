//! Starts the agent's threads, and locks what they share.

use crate::log::log;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

/// Starts a thread, and returns whether that worked. libvirt's calls need these large stacks, which use memory only
/// when touched.
pub(crate) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> bool {
    let thread = thread::Builder::new().name(format!("belay-{name}")).stack_size(1024 * 1024).spawn(work);
    if let Err(error) = &thread {
        log!("error: cannot start a thread for {name}: {error}");
    }
    thread.is_ok()
}

/// Locks a mutex, even if a thread panicked while it held the lock: the other calls must go on.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
