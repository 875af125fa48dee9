//! Prints how long the parts of a scene take.

use std::time::Duration;

pub(crate) fn took(what: &str, time: Duration) {
    eprintln!("   {what}: {:.2} s", time.as_secs_f64());
}

pub(crate) fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}
