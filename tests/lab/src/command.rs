//! Runs programs with a time limit, so that a lab test fails instead of hanging.

use anyhow::{Context, Result, bail};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

/// The result of a program.
#[derive(Clone, Debug)]
pub struct Output {
    /// Its exit code, or `None` if a signal ended it.
    pub code: Option<i32>,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
    /// How long it took.
    pub took: Duration,
}

impl Output {
    /// Whether it exited with 0.
    #[must_use]
    pub fn ok(&self) -> bool {
        self.code == Some(0)
    }
}

/// Runs a program to its end.
///
/// # Errors
/// When it cannot be started, or still runs at the limit. Then it is killed with its children.
pub fn run(command: &mut Command, limit: Duration) -> Result<Output> {
    let start = Instant::now();
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
        .with_context(|| format!("cannot start {command:?}; is its package installed?"))?;
    let stdout = Pipe::drain(child.stdout.take())?;
    let stderr = Pipe::drain(child.stderr.take())?;
    let pid = Pid::from_raw(i32::try_from(child.id())?);
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if start.elapsed() > limit {
            // Kill the whole process group, because the children of a shell would keep running and hold the pipes open.
            let _ = killpg(pid, Signal::SIGKILL);
            let _ = child.wait();
            bail!("{command:?} was still running after {:.0} s", limit.as_secs_f64());
        }
        // A host that shuts down stops all its processes before it kills them, and nsenter then stops too. It would never
        // reap its child, without which the host cannot end.
        let _ = kill(pid, Signal::SIGCONT);
        std::thread::sleep(Duration::from_millis(5));
    };
    let took = start.elapsed();
    Ok(Output { code: status.code(), stdout: stdout.text(), stderr: stderr.text(), took })
}

/// Runs a program that must succeed, and returns its output.
///
/// # Errors
/// As [`run`], and when it fails. The message contains its output.
pub fn must(command: &mut Command, limit: Duration) -> Result<String> {
    let output = run(command, limit)?;
    if !output.ok() {
        bail!("{command:?} ended with {:?}: {}{}", output.code, output.stdout, output.stderr);
    }
    Ok(output.stdout)
}

/// An output of a program, which a thread reads.
struct Pipe {
    end: OwnedFd,
    bytes: Receiver<Vec<u8>>,
}

impl Pipe {
    fn drain(pipe: Option<impl Read + AsFd + Send + 'static>) -> Result<Self> {
        let mut pipe = pipe.context("the program has no pipe")?;
        let end = pipe.as_fd().try_clone_to_owned()?;
        let (full, bytes) = channel();
        std::thread::spawn(move || {
            let mut bytes = Vec::new();
            let _ = pipe.read_to_end(&mut bytes);
            let _ = full.send(bytes);
        });
        Ok(Self { end, bytes })
    }

    /// The output of a program that has exited. It is empty if a daemon that the program started still holds the pipe
    /// open.
    fn text(self) -> String {
        let mut hang_up = [PollFd::new(self.end.as_fd(), PollFlags::empty())];
        let is_closed = poll(&mut hang_up, PollTimeout::from(1000_u16)).is_ok_and(|ready| ready > 0);
        let bytes = if is_closed { self.bytes.recv().unwrap_or_default() } else { Vec::new() };
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_outputs_arrive_whole() -> Result<()> {
        let output = run(Command::new("sh").args(["-c", "seq 100000; echo done >&2"]), Duration::from_secs(600))?;
        assert_eq!((output.stdout.lines().count(), output.stderr.as_str()), (100_000, "done\n"));
        Ok(())
    }
}
