//! Runs programs of the system that may hang. The calls block, so the daemon's main loop must not make them.

use std::io;
use std::process::{Command, Output, Stdio};

/// Runs a program for at most this many seconds. `timeout` then also ends what the program has started.
///
/// # Errors
/// When `timeout` cannot be started.
pub fn run(seconds: u32, command: &[&str]) -> io::Result<Output> {
    let mut limited = Command::new("timeout");
    limited.args(["--kill-after=1", &seconds.to_string()]).args(command).stdin(Stdio::null());
    // Only the daemon may notify systemd.
    limited.env("LC_ALL", "C").env_remove("NOTIFY_SOCKET").output()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_hangs_is_ended_with_its_children() {
        // The output ends only when no process has the pipe any more.
        let output = run(1, &["sh", "-c", "trap '' TERM; sleep 100000 & wait"]).unwrap();
        assert!(!output.status.success());
    }
}
