//! Prevents the daemon from feeding the watchdog after its lease has expired.
//!
//! Checking the lease and writing to the device are two steps, and the process can stall between them, for example
//! because it is stopped or swapped out. A late write would postpone the reset beyond the time at which the other hosts
//! restart this host's VMs.
//!
//! A second check would have the same race. Instead, a kernel timer sends `SIGKILL` at the moment when the lease
//! expires. A killed process executes no further instructions, even if it was stopped at the time.

use nix::sys::signal::{SigEvent, SigevNotify, Signal};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::time::ClockId;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct KillTimer(Timer);

impl KillTimer {
    pub(super) fn new() -> nix::Result<Self> {
        let kill = SigevNotify::SigevSignal { signal: Signal::SIGKILL, si_value: 0 };
        // This must be the clock of `shell::clock::now`, on which the lease is measured.
        Timer::new(ClockId::CLOCK_BOOTTIME, SigEvent::new(kill)).map(Self)
    }

    /// Calls `act`, and kills this process if the call has not returned by `until_ms` on the monotonic clock.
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
    use crate::shell::clock::now;
    use nix::sys::signal::{kill, raise};
    use nix::unistd::Pid;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;
    use std::time::Instant;

    const CHILD: &str = "BELAY_TEST_STALLS";

    /// The test re-executes itself, so that the timer kills a child process.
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
                    // The timer has failed to kill the child. Resume it, so that it exits and its status can be
                    // checked.
                    let _ = kill(Pid::from_raw(i32::try_from(child.id()).unwrap()), Signal::SIGCONT);
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            assert_eq!(child.wait().unwrap().signal(), Some(9), "{how}");
        }
    }

    const LONG: Duration = Duration::from_secs(120);
}
