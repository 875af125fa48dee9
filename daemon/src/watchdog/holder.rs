//! A process that holds the armed device open, and does nothing else.
//!
//! The kernel feeds an armed watchdog when its last descriptor is closed. systemd closes its copy when the service stops or
//! fails for good. On a host that is cut off, that would delay the reset until after its VMs have started elsewhere. The
//! holder outlives the service (`KillMode=process`). It ends when a daemon writes a line to its named pipe.

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::stat::Mode;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// It closes the device before the pipe, so that the device is free when the pipe has no reader.
const SCRIPT: &str = "trap '' HUP INT TERM; read -r line; exec >&-";

const ENDS_WITHIN_MS: u16 = 1000;

#[derive(Debug)]
pub(super) struct Holder {
    pipe: PathBuf,
}

impl Holder {
    /// The folder must outlast the service.
    pub(super) fn new(folder: &Path) -> Self {
        Self { pipe: folder.join("watchdog-holder") }
    }

    /// Starts the process, unless it runs.
    pub(super) fn hold(&self, device: BorrowedFd<'_>) -> io::Result<()> {
        if self.connect().is_some() {
            return Ok(());
        }
        match nix::unistd::mkfifo(&self.pipe, Mode::S_IRUSR | Mode::S_IWUSR) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(error) => return Err(error.into()),
        }
        // Also for writing, so that the holder never reads the end of the file.
        let pipe = OpenOptions::new().read(true).write(true).open(&self.pipe)?;
        #[expect(clippy::disallowed_methods, reason = "the holder must outlive the daemon")]
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SCRIPT, "belay-watchdog-holder"]).env_clear();
        let mut child = command.stdin(pipe).stdout(device.try_clone_to_owned()?).stderr(Stdio::null()).spawn()?;
        std::thread::Builder::new().name("holder".to_owned()).spawn(move || child.wait()).map(drop)
    }

    /// Ends the process, which may feed the device. Returns whether there was one.
    pub(super) fn release(&self) -> bool {
        let Some(mut pipe) = self.connect() else { return false };
        if pipe.write_all(b"\n").is_ok() {
            // Returns when the pipe has lost its reader.
            let _ = poll(&mut [PollFd::new(pipe.as_fd(), PollFlags::empty())], ENDS_WITHIN_MS);
        }
        // A holder that is slow to end must not count as the next one.
        let _ = std::fs::remove_file(&self.pipe);
        true
    }

    /// Fails if no process reads the pipe.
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
