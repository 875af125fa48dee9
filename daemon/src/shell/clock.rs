//! Reads this host's monotonic and wall clocks.

use belay_engine::node::Now;
use belay_proto::Timestamp;
use std::time::{SystemTime, UNIX_EPOCH};

/// The current time. The monotonic part is `CLOCK_BOOTTIME`, which keeps running while the host is suspended, so that
/// the node notices a suspension.
pub(crate) fn now() -> Now {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(0));
    Now { mono_ms: belay_system::boot_time_ms(), wall: Timestamp(wall) }
}
