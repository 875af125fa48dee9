//! Follows the servers that a start launches through `su` or `runuser`. logind moves them out of Belay's scope, into a session.
//!
//! They stay there: the end of its last session would remove the shared memory of a user.

use crate::host::group::Group;
use crate::host::processes;
use nix::sys::signal::{Signal, raise};
use nix::sys::wait::{WaitStatus, wait};
use nix::unistd::{Pid, getpid};
use std::io;
use std::process::Command;
use std::time::{Duration, Instant};

/// The time for a `su` in the background to open its session.
const LOGS_IN_WITHIN: Duration = Duration::from_secs(5);

/// Ends as the program does. Until then, its orphans become children of this process.
#[expect(clippy::disallowed_methods, reason = "the agent limits the time of this process and its children")]
pub(super) fn run(group: &Group, program: &str, arguments: &[&str]) -> io::Result<()> {
    nix::sys::prctl::set_child_subreaper(true)?;
    let child = Pid::from_raw(Command::new(program).args(arguments).spawn()?.id() as i32);
    let code = loop {
        match wait()? {
            WaitStatus::Exited(pid, code) if pid == child => break Some(code),
            WaitStatus::Signaled(pid, ..) if pid == child => break None,
            _ => {}
        }
    };
    let began = Instant::now();
    loop {
        let left = processes::with_children(|it| it.parent == getpid().as_raw());
        let mut logins = left.iter().filter(|it| matches!(it.name.as_str(), "su" | "runuser"));
        if logins.all(|login| left.iter().any(|it| it.parent == login.pid)) || began.elapsed() > LOGS_IN_WITHIN {
            group.add_sessions_of(&left)?;
            break;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    match code {
        Some(code) => std::process::exit(code),
        None => Ok(raise(Signal::SIGKILL)?),
    }
}
