//! Waits for a condition. Unlike the demo, these tests measure no times, so they look less often.

use anyhow::Result;
use belay_demo::waiting::until_with;
use std::time::Duration;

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
pub fn until<T>(what: &str, look: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    until_with(what, PATIENCE, |waited| (waited / 16).clamp(SHORTEST_PAUSE, LONGEST_PAUSE), look)
}
