//! A demo host and its power switch.

use crate::{Error, process};
use belay_system::file::{Access, replace_unsynced};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub(crate) struct Host {
    dir: PathBuf,
    /// How long switching may take.
    limit: Duration,
}

impl Host {
    pub(crate) fn open(state_dir: &str, name: &str, limit: Duration) -> Result<Self, Error> {
        // A name with a slash, or `..`, would leave the state directory.
        let is_name = Path::new(name).file_name().is_some_and(|last| last == name);
        let dir = Path::new(state_dir).join(name).canonicalize().ok().filter(|dir| is_name && dir.is_dir());
        let dir = dir.ok_or_else(|| Error::NoHost(name.to_owned(), state_dir.to_owned()))?;
        // Another user cannot read the environments of its processes, and would take a running host for off.
        let user = nix::unistd::geteuid();
        if !user.is_root() && dir.metadata()?.uid() != user.as_raw() {
            return Err(Error::OtherUser);
        }
        Ok(Self { dir, limit })
    }

    /// Whether the host has processes, or is switched on and may start some.
    pub(crate) fn is_on(&self) -> bool {
        let is_off = fs::read_to_string(self.dir.join("power")).is_ok_and(|text| text.trim() == "off");
        !is_off || !process::below(&self.dir).is_empty()
    }

    pub(crate) fn off(&self) -> Result<(), Error> {
        if process::carries(nix::unistd::getpid().as_raw(), &self.dir) {
            return Err(Error::OwnHost);
        }
        // First, so that the demo does not start the host again.
        self.switch("off")?;
        process::kill_below(&self.dir, self.limit)?;
        Ok(())
    }

    /// Switches the host on, and waits for its first process.
    pub(crate) fn on(&self) -> Result<(), Error> {
        let start = Instant::now();
        self.switch("on")?;
        while process::below(&self.dir).is_empty() {
            if start.elapsed() > self.limit {
                return Err(Error::StaysOff);
            }
            std::thread::sleep(process::LOOK_EVERY);
        }
        Ok(())
    }

    /// Readers never see a partial file. The folder may belong to another user, who must be able to read it.
    fn switch(&self, word: &str) -> std::io::Result<()> {
        replace_unsynced(&self.dir.join("power"), format!("{word}\n"), Access::mode(0o644), &self.dir)
    }
}
