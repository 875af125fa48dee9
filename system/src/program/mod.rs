//! Runs a program with a timeout, and without a shell. The call blocks, so the daemon's main loop must not make it.
//!
//! At the timeout the program gets SIGTERM, and up to a second later SIGKILL. The call returns at most two seconds
//! after the timeout, even if the program is stuck in the kernel. It does not wait for processes that the program
//! leaves behind, even if they keep its output open.

mod child;
mod folders;
mod hook;
mod pipes;
#[cfg(test)]
mod tests;

use crate::describe;
use child::Child;
use nix::poll::{PollFd, PollTimeout, poll};
use pipes::Pipes;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

pub use child::kill_on_thread_exit;
pub use folders::{Listing, Naming, Skip, list_hooks};
pub use hook::{Hook, HookError};

/// How many bytes a program may print, unless the caller says otherwise.
const OUTPUT_MAX: usize = 16 << 20;
/// The upper bound for timeouts, so that adding one to an `Instant` cannot overflow.
const LIMIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// A program with its arguments. By default it has no input, its output is collected and in English (`LC_ALL=C`), and
/// it has a process group of its own, which is killed at the limit.
#[must_use]
pub struct Program {
    command: Command,
    limit: Duration,
    input: Vec<u8>,
    output: Output,
    output_max: usize,
    is_in_foreground: bool,
}

/// Where the output goes.
enum Output {
    Collected,
    Merged,
    Inherited,
    File(File),
}

/// The result of a program that has exited by itself, or was killed by another process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finished {
    /// Its exit status.
    pub status: ExitStatus,
    /// Its standard output. Bytes that are not valid UTF-8 are replaced.
    pub stdout: String,
    /// Its standard error, likewise.
    pub stderr: String,
}

/// The error for a program that could not be started or had to be killed. The message names the program, but none of
/// its arguments.
#[derive(Debug, thiserror::Error)]
#[error("{program} {cause}")]
pub struct RunError {
    /// The name or path of the program.
    pub program: String,
    /// What has happened.
    pub cause: Cause,
    /// Its standard output until then.
    pub stdout: String,
}

/// Why a program could not be started or had to be killed.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// No directory in `PATH` has it.
    #[error("is not installed")]
    Missing,
    /// A system call has failed.
    #[error("cannot be run: {}", describe(.0))]
    Io(#[from] io::Error),
    /// It was killed after this timeout.
    #[error("did not end within {} s", .0.as_secs_f64())]
    TimedOut(Duration),
    /// It was killed after this many bytes.
    #[error("printed more than {0} bytes")]
    TooMuchOutput(usize),
}

impl Program {
    /// A name without a slash is searched for in `PATH`.
    #[expect(clippy::disallowed_methods, reason = "this is the one way")]
    pub fn new(program: impl AsRef<OsStr>, limit: Duration) -> Self {
        let (command, limit) = (Command::new(program), limit.min(LIMIT_MAX));
        Self {
            command,
            limit,
            input: Vec::new(),
            output: Output::Collected,
            output_max: OUTPUT_MAX,
            is_in_foreground: false,
        }
    }

    /// The first word is the program, and the others are its arguments.
    pub fn of_words(words: impl IntoIterator<Item: AsRef<OsStr>>, limit: Duration) -> Self {
        let mut words = words.into_iter();
        Self::new(words.next().as_ref().map_or(OsStr::new(""), AsRef::as_ref), limit).args(words)
    }

    /// Adds an argument. All users of the host can read it, so secrets belong in [`Program::input`].
    pub fn arg(self, argument: impl AsRef<OsStr>) -> Self {
        self.args([argument])
    }

    /// Adds arguments.
    pub fn args(mut self, arguments: impl IntoIterator<Item: AsRef<OsStr>>) -> Self {
        self.command.args(arguments);
        self
    }

    /// Sets a variable of its environment.
    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.command.env(name, value);
        self
    }

    /// Gives it only the variables that are set after this call.
    pub fn env_clear(mut self) -> Self {
        self.command.env_clear();
        self
    }

    /// Runs it in this directory.
    pub fn current_dir(mut self, folder: &Path) -> Self {
        self.command.current_dir(folder);
        self
    }

    /// Gives it this standard input, through a pipe. It need not read it.
    pub fn input(self, input: impl Into<Vec<u8>>) -> Self {
        Self { input: input.into(), ..self }
    }

    /// Collects its standard error in [`Finished::stdout`] too, in the order of printing.
    pub fn merge_output(self) -> Self {
        Self { output: Output::Merged, ..self }
    }

    /// Lets it inherit this process's standard output, standard error and locale.
    pub fn inherit_output(self) -> Self {
        Self { output: Output::Inherited, ..self }
    }

    /// Writes its standard output into a file.
    pub fn stdout_to(self, file: File) -> Self {
        Self { output: Output::File(file), ..self }
    }

    /// Kills it when it has printed more than this. The default is 16 MiB.
    pub fn output_max(self, bytes: usize) -> Self {
        Self { output_max: bytes, ..self }
    }

    /// Leaves it in the process group of the caller, so that it can ask for a password on the terminal, and gets
    /// Ctrl-C. At the limit only the program itself is killed then, and not its children.
    pub fn in_foreground(self) -> Self {
        Self { is_in_foreground: true, ..self }
    }

    /// Runs it and waits for it to exit. If this process exits first, the kernel kills the program, but not its
    /// children.
    ///
    /// # Errors
    /// When it cannot be started, or was killed at a limit. An exit status other than 0 is not an error.
    pub fn run(self) -> Result<Finished, RunError> {
        let program = self.command.get_program().to_string_lossy().into_owned();
        let mut pipes = Pipes::default();
        let ended = self.supervise(&mut pipes);
        let [stdout, stderr] = pipes.into_texts();
        let cause = match ended {
            Ok(status) => return Ok(Finished { status, stdout, stderr }),
            // If the program was given as a path, `NotFound` may also mean that a script's interpreter is missing.
            Err(Cause::Io(error)) if error.kind() == io::ErrorKind::NotFound && !program.contains('/') => {
                Cause::Missing
            }
            Err(cause) => cause,
        };
        Err(RunError { program, cause, stdout })
    }

    fn supervise(self, pipes: &mut Pipes) -> Result<ExitStatus, Cause> {
        let Self { mut command, limit, input, output, output_max, is_in_foreground } = self;
        let until = Instant::now() + limit;
        // Only the daemon may notify systemd.
        command.env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_USEC").env_remove("WATCHDOG_PID");
        if !matches!(output, Output::Inherited) {
            command.env("LC_ALL", "C");
        }
        if !is_in_foreground {
            command.process_group(0);
        }
        pipes.connect(&mut command, input, output)?;
        let child = Child::start(command, !is_in_foreground, until)?.ok_or(Cause::TimedOut(limit))?;
        let cause = loop {
            // Check for the exit before reading. If it has exited, all its output is in the pipes, and this read gets
            // it.
            let has_ended = child.has_ended_by(Instant::now());
            pipes.transfer();
            if pipes.collected() > output_max {
                break Cause::TooMuchOutput(output_max);
            } else if has_ended {
                return Ok(child.reap()?);
            } else if Instant::now() >= until {
                break Cause::TimedOut(limit);
            }
            wait(pipes.events().chain([child.event()]).collect(), until);
        };
        child.kill();
        pipes.transfer();
        Err(cause)
    }
}

/// Waits for one of the events. It may return early.
fn wait(mut events: Vec<PollFd<'_>>, until: Instant) {
    // Round up, because `poll` takes whole milliseconds.
    let left = until.saturating_duration_since(Instant::now()) + Duration::from_nanos(999_999);
    let _ = poll(&mut events, PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX));
}
