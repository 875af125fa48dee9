//! Captures the output of a program through a pipe. A file in `/run` could grow without a limit.
//!
//! A daemon may inherit the pipe from its start script and keep it for years. Without a reader it would get SIGPIPE, so
//! the pipe is then handed to a `cat`, which discards the output and outlives the agent. The journal cannot be the
//! reader, because the output may contain passwords.

use super::{PATH, scope, wait};
use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

/// How much of the end of the output is kept, in bytes.
pub(super) const KEPT_MAX: usize = 64 << 10;
/// The maximum number of reads after the program has exited. They are enough to drain a pipe of 1 MiB, the usual
/// maximum. A limit is needed because a daemon may keep refilling it.
const LAST_READS: usize = 17;

pub(super) struct Output {
    /// None when no process can write to it any more.
    pipe: Option<PipeReader>,
    tail: Vec<u8>,
}

impl Output {
    pub(super) fn new() -> io::Result<(Self, PipeWriter)> {
        let (reader, writer) = io::pipe()?;
        Ok((Self { pipe: Some(reader), tail: Vec::new() }, writer))
    }

    pub(super) fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.pipe.as_ref().map(AsFd::as_fd)
    }

    /// Reads once, without blocking. Returns whether there may be more.
    pub(super) fn read(&mut self) -> bool {
        let is_ready = |pipe: &&PipeReader| wait(&[pipe.as_fd()], Some(Instant::now())).is_some();
        let Some(mut pipe) = self.pipe.as_ref().filter(is_ready) else { return false };
        let mut bytes = vec![0; KEPT_MAX];
        match pipe.read(&mut bytes) {
            Ok(0) => self.pipe = None,
            count => self.tail.extend(&bytes[..count.unwrap_or(0)]),
        }
        self.tail.drain(..self.tail.len().saturating_sub(KEPT_MAX));
        true
    }

    /// Returns the tail of the output of a program that has exited. If its children still have the pipe, their further
    /// output is discarded by a `cat` in `scope`.
    pub(super) fn finish(mut self, scope: Option<&str>) -> String {
        let _ = (0..LAST_READS).all(|_| self.read());
        if let Some(pipe) = self.pipe {
            discard(pipe, scope);
        }
        String::from_utf8_lossy(&self.tail).into_owned()
    }
}

fn discard(mut pipe: PipeReader, scope: Option<&str>) {
    // Start `cat` on this thread, so that it exists before the order is answered. After that, the agent may exit.
    let first = cat(&pipe, scope);
    let _ = std::thread::Builder::new().spawn(move || {
        let succeeds = |cat: io::Result<Child>| cat.and_then(|mut cat| cat.wait()).is_ok_and(|end| end.success());
        // systemd may refuse the scope, and an administrator may kill the process. Fall back to a `cat` without a
        // scope, and then to reading the pipe here.
        if !succeeds(first) && !succeeds(cat(&pipe, None)) {
            let _ = io::copy(&mut pipe, &mut io::sink());
        }
    });
}

/// Starts the `cat` that drains a pipe until its last writer has exited.
///
/// It is not in the daemon's group, whose stop would kill it too early, and its own scope protects it from
/// `systemctl kill belay-resources`. It inherits the agent's blocked SIGTERM and its protection from the OOM killer.
#[expect(clippy::disallowed_methods, reason = "it runs as long as the daemon, without a time limit")]
fn cat(pipe: &PipeReader, scope: Option<&str>) -> io::Result<Child> {
    let mut command = Command::new("env");
    command.args(
        scope
            .into_iter()
            .flat_map(|scope| scope::in_scope(scope, "reads the output of a daemon; do not stop it", false)),
    );
    command.arg("cat").env_clear().env("PATH", PATH).current_dir("/").process_group(0);
    command.stdin(pipe.try_clone()?).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}
