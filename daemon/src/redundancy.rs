//! Notices a change of what the cluster has in reserve: the second of two links to a host, and the vote of a quorum device.
//!
//! The cluster runs on without a reserve, and only the next failure would show that it is missing. So all hosts check
//! themselves when it changes, and `belay status` shows an alarm or ends it.

use crate::ring::corosync::Broken;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How often to look. A change counts when two looks in a row have seen it: the links of a host that boots work one after the
/// other.
const EVERY: Duration = Duration::from_secs(10);

/// The least time between two checks. A link may fail again and again, and the checks take work.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// Tells when the hosts have to check themselves.
pub(crate) struct Redundancy {
    changed: Arc<AtomicBool>,
    checked: Option<Instant>,
}

impl Redundancy {
    /// Begins to look. `broken` returns what does not work; none while it is unknown.
    pub(crate) fn watch(broken: fn() -> Option<Broken>) -> Self {
        let changed = Arc::new(AtomicBool::new(false));
        let shared = Arc::downgrade(&changed);
        let started = std::thread::Builder::new().name("redundancy".to_owned()).spawn(move || {
            let mut looks = Looks::default();
            loop {
                std::thread::sleep(EVERY);
                let Some(changed) = shared.upgrade() else { return };
                if broken().is_some_and(|broken| looks.show_change(broken)) {
                    changed.store(true, Ordering::Relaxed);
                }
            }
        });
        if let Err(error) = started {
            tracing::warn!("broken links are only found at night: {error}");
        }
        Self { changed, checked: None }
    }

    /// Whether the hosts have to check themselves now.
    pub(crate) fn need_check(&mut self, now: Instant) -> bool {
        let waits = self.checked.is_some_and(|checked| now.duration_since(checked) < CHECK_EVERY);
        let needed = !waits && self.changed.swap(false, Ordering::Relaxed);
        if needed {
            self.checked = Some(now);
        }
        needed
    }
}

/// What the last look saw, and what the hosts know.
#[derive(Default)]
struct Looks {
    last: Broken,
    known: Broken,
}

impl Looks {
    fn show_change(&mut self, broken: Broken) -> bool {
        let lasts = broken == self.last;
        self.last = broken;
        let is_new = lasts && self.last != self.known;
        if is_new {
            self.known.clone_from(&self.last);
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_counts_once_and_only_if_it_lasts() {
        let mut looks = Looks::default();
        let mut look = |broken: &[&str]| looks.show_change(broken.iter().map(|text| (*text).to_owned()).collect());
        let seen = [&[][..], &["link"], &[], &["link"], &["link"], &["link"], &[], &[]].map(&mut look);
        assert_eq!(seen, [false, false, false, false, true, false, false, true]);
    }
}
