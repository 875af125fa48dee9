//! A helper process whose only job is to hold the armed watchdog device open.
//!
//! The kernel feeds an armed watchdog when its last descriptor is closed, and systemd closes its copy when the service
//! is stopped or fails permanently. On an isolated host, that extra feeding would delay the reset until after the other
//! hosts have restarted its VMs.
//!
//! The holder is a shell with the device as its standard output. It outlives the service (`KillMode=process`), and
//! exits when a daemon writes a line to its named pipe. There is no holder unless systemd runs `belayd`.

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::stat::Mode;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The script closes the device before it exits. So once the pipe has no reader, the device is known to be released.
const SCRIPT: &str = "trap '' HUP INT TERM; read -r line; exec >&-";

const ENDS_WITHIN_MS: u16 = 1000;

#[derive(Debug)]
pub(super) struct Holder {
    pipe: PathBuf,
}

impl Holder {
    /// `folder` must survive a stop of the service, so that a later daemon finds the pipe.
    pub(super) fn new(folder: &Path) -> Self {
        Self { pipe: folder.join("watchdog-holder") }
    }

    /// Starts the holder, unless one is already running.
    pub(super) fn hold(&self, device: BorrowedFd<'_>) -> io::Result<()> {
        if self.connect().is_some() {
            return Ok(());
        }
        match nix::unistd::mkfifo(&self.pipe, Mode::S_IRUSR | Mode::S_IWUSR) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(error) => return Err(error.into()),
        }
        // Open the pipe for writing too, so that the holder's `read` never sees end-of-file.
        let pipe = OpenOptions::new().read(true).write(true).open(&self.pipe)?;
        #[expect(clippy::disallowed_methods, reason = "the holder must outlive the daemon")]
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SCRIPT, "belay-watchdog-holder"]).env_clear();
        let mut child = command.stdin(pipe).stdout(device.try_clone_to_owned()?).stderr(Stdio::null()).spawn()?;
        std::thread::Builder::new().name("holder".to_owned()).spawn(move || child.wait()).map(drop)
    }

    /// Tells the holder to exit, and returns whether there was one. If it had the last descriptor, this feeds the
    /// device.
    pub(super) fn release(&self) -> bool {
        let Some(mut pipe) = self.connect() else { return false };
        if pipe.write_all(b"\n").is_ok() {
            // With no events requested, `poll` returns when the pipe has lost its reader.
            let _ = poll(&mut [PollFd::new(pipe.as_fd(), PollFlags::empty())], ENDS_WITHIN_MS);
        }
        // Remove the pipe, so that `hold` does not mistake a holder that is slow to exit for a working one.
        let _ = std::fs::remove_file(&self.pipe);
        true
    }

    /// Opens the pipe for writing, which fails if no holder is reading it.
    fn connect(&self) -> Option<File> {
        OpenOptions::new().write(true).custom_flags(nix::libc::O_NONBLOCK).open(&self.pipe).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    #[test]
    fn the_device_stays_open_and_unfed_until_a_later_daemon_releases_it() {
        let folder = tempfile::tempdir().unwrap();
        let (mut kernel, device) = UnixStream::pair().unwrap();
        for _ in 0..2 {
            Holder::new(folder.path()).hold(device.as_fd()).unwrap();
        }
        drop(device);
        kernel.set_nonblocking(true).unwrap();
        assert_eq!(kernel.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        assert!(Holder::new(folder.path()).release());
        kernel.set_nonblocking(false).unwrap();
        kernel.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
        assert_eq!(kernel.read(&mut [0]).unwrap(), 0, "it is closed");
        assert!(!Holder::new(folder.path()).release());
    }
}
