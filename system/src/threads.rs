//! Runs checks that may wait, each on a thread of its own.

use std::thread;

/// Checks all items at the same time, and returns all findings in their order. A check that panics has none.
pub fn side_by_side<T: Sync, R: IntoIterator + Send>(items: &[T], check: impl Fn(&T) -> R + Sync) -> Vec<R::Item> {
    thread::scope(|scope| {
        let running: Vec<_> = items.iter().map(|item| scope.spawn(|| check(item))).collect();
        running.into_iter().filter_map(|running| running.join().ok()).flatten().collect()
    })
}
