//! Prevents a late feeding.
//!
//! The process may stall between its look at the clock and the feeding: someone stops it, or its memory is swapped out. The
//! other hosts would not know of the feeding. So a timer of the kernel kills the process when the proof is too old. A process
//! that was killed runs none of its instructions any more, not even if it was stopped.

use nix::sys::signal::{SigEvent, SigevNotify, Signal};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::time::ClockId;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct KillTimer(Timer);

impl KillTimer {
    pub(super) fn new() -> nix::Result<Self> {
        let kill = SigevNotify::SigevSignal { signal: Signal::SIGKILL, si_value: 0 };
        // The clock of `shell::now`.
        Timer::new(ClockId::CLOCK_BOOTTIME, SigEvent::new(kill)).map(Self)
    }

    /// Calls `act`, and kills this process if it has not returned at this time of the clock.
    pub(super) fn within<R>(&mut self, until_ms: u64, act: impl FnOnce() -> R) -> nix::Result<R> {
        let at = Expiration::OneShot(Duration::from_millis(until_ms).into());
        self.0.set(at, TimerSetTimeFlags::TFD_TIMER_ABSTIME)?;
        let result = act();
        self.0.set(Expiration::OneShot(Duration::ZERO.into()), TimerSetTimeFlags::empty())?;
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::now;
    use nix::sys::signal::{kill, raise};
    use nix::unistd::Pid;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;
    use std::time::Instant;

    const CHILD: &str = "BELAY_TEST_STALLS";

    /// The test runs itself as another process, which is killed.
    #[test]
    fn a_process_that_stalls_or_is_stopped_is_killed_before_it_can_feed() {
        let name = "a_process_that_stalls_or_is_stopped_is_killed_before_it_can_feed";
        if let Ok(how) = std::env::var(CHILD) {
            let mut timer = KillTimer::new().unwrap();
            timer.within(now().mono_ms + 60_000, || ()).unwrap();
            let stall = || if how == "stop" { raise(Signal::SIGSTOP).unwrap() } else { std::thread::sleep(LONG) };
            timer.within(now().mono_ms + 200, stall).unwrap();
            std::process::exit(7);
        }
        for how in ["stop", "sleep"] {
            let mut child = Command::new(std::env::current_exe().unwrap());
            let mut child = child.args([name, "--nocapture"]).env(CHILD, how).spawn().unwrap();
            let began = Instant::now();
            while child.try_wait().unwrap().is_none() {
                if began.elapsed() > LONG {
                    // The timer has failed. This lets the process go on to its exit status.
                    let _ = kill(Pid::from_raw(i32::try_from(child.id()).unwrap()), Signal::SIGCONT);
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            assert_eq!(child.wait().unwrap().signal(), Some(9), "{how}");
        }
    }

    const LONG: Duration = Duration::from_secs(120);
}
