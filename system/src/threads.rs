//! Runs work that may block on threads of its own.
//!
//! A system call on hung storage, or a query to a name server that is down, cannot be cancelled. The functions with a
//! time limit therefore abandon their threads. They treat a thread that cannot be started, or that panics, like one
//! that does not answer.

use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{panic, thread};

/// Checks all items in parallel, and returns the findings in the order of the items.
///
/// A panic is passed on to the caller, who would otherwise take it for a check without findings. An item for which no
/// thread can be started is checked on the caller's thread.
pub fn in_parallel<T: Sync, R: IntoIterator + Send>(items: &[T], check: impl Fn(&T) -> R + Sync) -> Vec<R::Item> {
    let check = &check;
    thread::scope(|scope| {
        let start = |item| (item, thread::Builder::new().spawn_scoped(scope, move || check(item)));
        let running: Vec<_> = items.iter().map(start).collect();
        let findings = running.into_iter().flat_map(|(item, thread)| match thread {
            Ok(thread) => thread.join().unwrap_or_else(|panic| panic::resume_unwind(panic)),
            Err(_) => check(item),
        });
        findings.collect()
    })
}

/// Returns the result of `work`, or `None` if it has not finished within `limit`.
pub fn in_time<R: Send + 'static>(limit: Duration, work: impl FnOnce() -> R + Send + 'static) -> Option<R> {
    start(move |result| drop(result.send(work()))).recv_timeout(limit).ok()
}

/// Works on all items in parallel, and returns the results in their order. Those that have not finished within `limit`
/// are `None`.
pub fn each_in_time<T: Send + 'static, R: Send + 'static>(
    items: impl IntoIterator<Item = T>,
    limit: Duration,
    work: impl FnOnce(T) -> R + Copy + Send + 'static,
) -> Vec<Option<R>> {
    let until = Instant::now() + limit;
    let results = Vec::from_iter(items.into_iter().map(|item| start(move |result| drop(result.send(work(item))))));
    results.iter().map(|result| result.recv_timeout(until.saturating_duration_since(Instant::now())).ok()).collect()
}

/// Collects the results that `work` sends, until it has finished or has sent nothing for `limit`.
pub fn until_stalled<R: Send + 'static>(limit: Duration, work: impl FnOnce(Sender<R>) + Send + 'static) -> Vec<R> {
    let results = start(work);
    std::iter::from_fn(|| results.recv_timeout(limit).ok()).collect()
}

fn start<R: Send + 'static>(work: impl FnOnce(Sender<R>) + Send + 'static) -> Receiver<R> {
    let (sender, results) = mpsc::channel();
    let _ = thread::Builder::new().spawn(move || work(sender));
    results
}

/// Locks a mutex and ignores poisoning, because a panic in one thread must not fail all later calls.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(600);

    fn hang() -> u8 {
        loop {
            thread::park();
        }
    }

    #[test]
    fn a_check_that_panics_does_not_pass() {
        assert_eq!(in_parallel(&[1, 2, 3], |number| (*number != 2).then_some(*number)), [1, 3]);
        let check = |number: &u8| if *number == 2 { panic!("a defect") } else { None::<u8> };
        assert!(panic::catch_unwind(|| in_parallel(&[1, 2, 3], check)).is_err());
    }

    #[test]
    fn work_that_hangs_or_panics_has_no_result() {
        assert_eq!(in_time(LONG, || 7), Some(7));
        assert_eq!(in_time(Duration::from_millis(10), hang), None);
        let work = |number: u8| if number == 2 { panic!("a defect") } else { number };
        assert_eq!(each_in_time([1, 2, 3], LONG, work), [Some(1), None, Some(3)]);
        assert_eq!(each_in_time([1, 2], Duration::from_millis(10), |_| hang()), [None, None]);
    }

    #[test]
    fn results_are_collected_until_the_work_ends_or_stalls() {
        assert_eq!(until_stalled(LONG, |results| (1..=3).for_each(|number| results.send(number).unwrap())), [1, 2, 3]);
        assert!(until_stalled(Duration::from_millis(10), |results| results.send(hang()).unwrap()).is_empty());
    }
}
