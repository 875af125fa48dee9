//! Runs one fence agent process with a timeout.
//!
//! The agent gets its parameters on standard input. It runs without a shell and without arguments, in its own process
//! group, so that its children can be killed with it.

use super::capture::Captured;
use super::starter::Starter;
use belay_config::fence_call::Input;
use nix::errno::Errno;
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// How long to keep reading after the agent has exited. Its own output is available at once, but a child of it may keep
/// the pipe open.
const LAST_OUTPUT: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProgramError {
    #[error(
        "no program of this name in PATH: install the fence agent (package fence-agents), or correct agent= in cluster.conf"
    )]
    Missing,
    #[error("cannot start the agent: {0}")]
    Start(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ended {
    /// Exit status 0.
    Success,
    /// Another exit status.
    Exit(i32),
    /// Killed by another process.
    Signal(i32),
    /// Killed at its timeout.
    TimeLimit(Duration),
    /// Killed because the driver has cancelled the run.
    Cancelled,
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Success => f.write_str("success"),
            Self::Exit(status) => write!(f, "it ended with exit status {status}"),
            Self::Signal(number) => match Signal::try_from(*number) {
                Ok(signal) => write!(f, "it was killed by {signal}"),
                Err(_) => write!(f, "it was killed by signal {number}"),
            },
            Self::TimeLimit(limit) => {
                write!(f, "it timed out after {} s and was killed", limit.as_secs_f64())
            }
            Self::Cancelled => f.write_str("it was stopped because the host no longer needs fencing"),
        }
    }
}

/// Finds the agent: the first executable of this name in `path`, by default in the daemon's own `PATH`.
pub(super) fn find(agent: &str, path: Option<&OsStr>) -> Result<PathBuf, ProgramError> {
    let executable = |file: &Path| file.metadata().is_ok_and(|m| m.is_file() && m.permissions().mode() & 0o111 != 0);
    if agent.contains('/') {
        return Some(PathBuf::from(agent)).filter(|file| executable(file)).ok_or(ProgramError::Missing);
    }
    let path = path.map(OsString::from).or_else(|| std::env::var_os("PATH")).unwrap_or_default();
    let mut files = std::env::split_paths(&path).map(|dir| dir.join(agent));
    files.find(|file| !agent.is_empty() && executable(file)).ok_or(ProgramError::Missing)
}

/// Runs the agent until it exits, is cancelled or times out.
pub(super) async fn run(
    starter: &Starter,
    agent: &Path,
    input: Input,
    limit: Duration,
    kill_grace: Duration,
    cancelled: &mut watch::Receiver<bool>,
) -> Result<(Ended, Captured), ProgramError> {
    let failed = |e: std::io::Error| ProgramError::Start(e.to_string());
    let (mut child, mut output) = start_when_written(starter, agent, &input).await.map_err(failed)?;
    let group = Group(child.id());
    let stdin = child.stdin.take();
    let mut captured = Captured::default();
    let ended = {
        // Write and read concurrently, because an agent may print before it reads, or exit without reading. This branch
        // never completes the select, because an agent that has closed its output may still be running.
        let feed_and_read = async {
            tokio::join!(feed(stdin, input.text), read_all(&mut output, &mut captured));
            std::future::pending::<()>().await;
        };
        tokio::select! {
            status = child.wait() => Some(status.map_err(failed)?),
            () = feed_and_read => None,
            () = sleep(limit) => None,
            _ = cancelled.wait_for(|cancelled| *cancelled) => None,
        }
    };
    let ended = match ended {
        Some(status) => {
            group.release();
            how_ended(status)
        }
        None => {
            group.kill(kill_grace).await;
            child.wait().await.map_err(failed)?;
            if *cancelled.borrow() || cancelled.has_changed().is_err() {
                Ended::Cancelled
            } else {
                Ended::TimeLimit(limit)
            }
        }
    };
    let _ = timeout(LAST_OUTPUT, read_all(&mut output, &mut captured)).await;
    Ok((ended, captured))
}

/// Starts the agent, and retries for a second on `ETXTBSY`, which occurs while a package upgrade is writing the file.
async fn start_when_written(
    starter: &Starter,
    agent: &Path,
    input: &Input,
) -> std::io::Result<(Child, pipe::Receiver)> {
    for _ in 0..50 {
        match start(starter, agent, input).await {
            Err(e) if e.kind() == std::io::ErrorKind::ExecutableFileBusy => sleep(Duration::from_millis(20)).await,
            other => return other,
        }
    }
    start(starter, agent, input).await
}

/// Starts the agent with one pipe for standard output and standard error, which keeps their order.
async fn start(starter: &Starter, agent: &Path, input: &Input) -> std::io::Result<(Child, pipe::Receiver)> {
    let (reader, writer) = std::io::pipe()?;
    #[expect(clippy::disallowed_methods, reason = "fence agents have their own rules for killing")]
    let mut command = Command::new(agent);
    command
        .stdin(Stdio::piped())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .process_group(0)
        .kill_on_drop(true)
        .env("LC_ALL", "C")
        .envs(input.variable.clone())
        // Only the daemon itself may send notifications to systemd.
        .env_remove("NOTIFY_SOCKET")
        .env_remove("WATCHDOG_USEC")
        .env_remove("WATCHDOG_PID");
    // This consumes the command, and so closes the daemon's copies of the pipe's write end. Otherwise the reader would
    // never see end-of-file.
    let child = starter.start(command).await?;
    Ok((child, pipe::Receiver::from_owned_fd(OwnedFd::from(reader))?))
}

async fn feed(stdin: Option<ChildStdin>, input: String) {
    if let Some(mut stdin) = stdin {
        // This fails if the agent does not read its input, which is allowed.
        let _ = stdin.write_all(input.as_bytes()).await;
    }
}

async fn read_all(output: &mut pipe::Receiver, captured: &mut Captured) {
    let mut buffer = [0; 8192];
    while let Ok(length @ 1..) = output.read(&mut buffer).await {
        captured.take(buffer.get(..length).unwrap_or_default());
    }
}

fn how_ended(status: ExitStatus) -> Ended {
    match (status.code(), status.signal()) {
        (Some(0), _) => Ended::Success,
        (Some(code), _) => Ended::Exit(code),
        (None, signal) => Ended::Signal(signal.unwrap_or(0)),
    }
}

/// A guard for the agent's process group, which kills the whole group when it is dropped, unless [`Group::release`] was
/// called.
///
/// That covers both the timeout and the daemon dropping the task. The group must not be signalled after its leader has
/// been reaped, because the kernel could then reuse the id for another process.
struct Group(Option<u32>);

impl Group {
    fn id(&self) -> Option<Pid> {
        self.0.and_then(|id| i32::try_from(id).ok()).filter(|id| *id > 1).map(Pid::from_raw)
    }

    fn release(mut self) {
        self.0 = None;
    }

    /// Sends SIGTERM, so that the agent can log out of its device, and SIGKILL once it has exited or `grace` has
    /// passed.
    async fn kill(self, grace: Duration) {
        let Some(id) = self.id() else { return };
        let _ = killpg(id, Signal::SIGTERM);
        let give_up = Instant::now() + grace;
        while Instant::now() < give_up && !leader_ended(id) {
            sleep(Duration::from_millis(10)).await;
        }
        // Dropping `self` sends SIGKILL.
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(id) = self.id() {
            let _ = killpg(id, Signal::SIGKILL);
        }
    }
}

/// Whether the group's leader has exited. This does not reap it, so that its id stays reserved.
fn leader_ended(id: Pid) -> bool {
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    match waitid(Id::Pid(id), flags) {
        Ok(WaitStatus::StillAlive) | Err(Errno::EINTR) => false,
        Ok(_) | Err(_) => true,
    }
}
