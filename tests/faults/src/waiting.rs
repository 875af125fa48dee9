//! Waits for a condition. Unlike the demo, these tests measure no times, so they look less often.

use anyhow::{Result, anyhow};
use std::time::{Duration, Instant};

/// The time limit for any step. Some steps wait half a minute for timers of the daemon, also on a fast machine.
pub const PATIENCE: Duration = Duration::from_secs(180);

/// The pause between two looks grows with the wait, because most looks ask a daemon or read the process table.
const SHORTEST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// Repeats `look` until it returns a value. After an error it tries again, since a daemon may be dead or just starting.
/// The condition must last: this can miss a state that passes.
///
/// # Errors
/// When the time limit passes. The message contains the error of the last look.
pub fn until<T>(what: &str, mut look: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let start = Instant::now();
    loop {
        let trouble = match look() {
            Ok(Some(seen)) => return Ok(seen),
            Ok(None) => None,
            Err(error) => Some(error),
        };
        if start.elapsed() > PATIENCE {
            let trouble = trouble.unwrap_or_else(|| anyhow!("it did not happen"));
            return Err(trouble.context(format!("waited {} s for {what}", PATIENCE.as_secs())));
        }
        std::thread::sleep((start.elapsed() / 16).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
    }
}
