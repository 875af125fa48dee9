//! Takes what a program prints. That goes through a pipe, because a file would grow in `/run` without a limit.
//!
//! A daemon may keep the pipe of its start for years. Without a reader it would get SIGPIPE, so a `cat` reads the pipe then, which
//! outlives the agent. The journal cannot be the reader: the output may contain passwords.

use super::program::PATH;
use super::{systemd, wait};
use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

/// How much of the end of the output is kept, in bytes.
pub(super) const KEPT_MAX: usize = 64 << 10;
/// So many reads empty the largest usual pipe, of 1 MiB. A daemon may fill it again for ever.
const LAST_READS: usize = 17;

pub(super) struct Output {
    /// None when no process can write to it any more.
    pipe: Option<PipeReader>,
    end: Vec<u8>,
}

impl Output {
    pub(super) fn new() -> io::Result<(Self, PipeWriter)> {
        let (reader, writer) = io::pipe()?;
        Ok((Self { pipe: Some(reader), end: Vec::new() }, writer))
    }

    pub(super) fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.pipe.as_ref().map(AsFd::as_fd)
    }

    /// Reads once, and never waits. Returns whether there may be more.
    pub(super) fn read(&mut self) -> bool {
        let is_ready = |pipe: &&PipeReader| wait(&[pipe.as_fd()], Some(Instant::now())).is_some();
        let Some(mut pipe) = self.pipe.as_ref().filter(is_ready) else { return false };
        let mut bytes = vec![0; KEPT_MAX];
        match pipe.read(&mut bytes) {
            Ok(0) => self.pipe = None,
            count => self.end.extend(&bytes[..count.unwrap_or(0)]),
        }
        self.end.drain(..self.end.len().saturating_sub(KEPT_MAX));
        true
    }

    /// The end of the output of a program that has ended. What its children print from now on is thrown away, in this scope.
    pub(super) fn finish(mut self, scope: Option<&str>) -> String {
        let _ = (0..LAST_READS).all(|_| self.read());
        if let Some(pipe) = self.pipe {
            discard(pipe, scope);
        }
        String::from_utf8_lossy(&self.end).into_owned()
    }
}

fn discard(mut pipe: PipeReader, scope: Option<&str>) {
    // Before the answer to the order, after which the agent may end.
    let first = cat(&pipe, scope);
    let _ = std::thread::Builder::new().spawn(move || {
        let succeeds = |cat: io::Result<Child>| cat.and_then(|mut cat| cat.wait()).is_ok_and(|end| end.success());
        // systemd may refuse the scope, and an administrator may kill the process.
        if !succeeds(first) && !succeeds(cat(&pipe, None)) {
            let _ = io::copy(&mut pipe, &mut io::sink());
        }
    });
}

/// It ends with the last process that has the pipe. It is no member of the daemon's group, whose stop would end it too early, and
/// its scope protects it from `systemctl kill belay-resources`. Like the agent, it blocks SIGTERM and is spared if memory runs out.
#[expect(clippy::disallowed_methods, reason = "it runs as long as the daemon, without a time limit")]
fn cat(pipe: &PipeReader, scope: Option<&str>) -> io::Result<Child> {
    let mut command = Command::new("env");
    command.args(
        scope
            .into_iter()
            .flat_map(|scope| systemd::in_scope(scope, "reads the output of a daemon; do not stop it", false)),
    );
    command.arg("cat").env_clear().env("PATH", PATH).current_dir("/").process_group(0);
    command.stdin(pipe.try_clone()?).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}
