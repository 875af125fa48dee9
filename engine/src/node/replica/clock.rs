//! The cluster's time on this host. It follows the monotonic clock and is never behind an applied entry, so a jump of one host's
//! wall clock does not change it.

use crate::node::Now;
use belay_proto::Timestamp;

/// The cluster's time at a moment of the monotonic clock.
#[derive(Debug)]
pub(super) struct Clock {
    mono_ms: u64,
    time: Timestamp,
}

impl Clock {
    pub(super) fn showing(now: Now, time: Timestamp) -> Self {
        Self { mono_ms: now.mono_ms, time }
    }

    pub(super) fn read(&self, now: Now) -> Timestamp {
        Timestamp(self.time.0.saturating_add(now.ms_since(self.mono_ms)))
    }

    /// Sets the clock if it is behind this time.
    pub(super) fn catch_up(&mut self, now: Now, time: Timestamp) {
        if time > self.read(now) {
            *self = Self::showing(now, time);
        }
    }
}
