//! Writes the files that libvirt's hook reads ([`belay_proto::hook`]).
//!
//! What must never happen here: a file allows a start after the cluster has taken that back. So the files in `/run` are
//! written at once, and before this host does or answers anything that follows from the same entry.

mod permit;
#[cfg(test)]
mod tests;

use belay_proto::hook::{ALIVE, ARRIVALS, PERMITS, VMS, file, until};
use belay_system::file::{Access, replace_unsynced};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The folder for files that are being written.
const NEW: &str = "new";

/// Why the hook does not know what it should.
#[derive(Debug, thiserror::Error)]
#[error("libvirt's hook needs {file}, which cannot be written: {error}")]
pub struct HookError {
    file: String,
    error: io::Error,
}

/// The folders of these files.
#[derive(Clone, Debug)]
pub struct HookFiles {
    run: PathBuf,
    kept: PathBuf,
}

impl HookFiles {
    /// Creates the folders in `/run/belay` and `/var/lib/belay`. Without them, nothing can be written below.
    #[must_use]
    pub fn new(run: &Path, kept: &Path) -> Self {
        let folders = [VMS, PERMITS, ARRIVALS, NEW].map(|folder| run.join(folder));
        for folder in folders.into_iter().chain([kept.join(VMS)]) {
            if let Err(error) = fs::create_dir_all(&folder) {
                tracing::error!("{} cannot be created for libvirt's hook: {error}", folder.display());
            }
        }
        Self { run: run.to_owned(), kept: kept.to_owned() }
    }

    /// Says whether libvirt may start a protected VM on this host without Belay, and why not.
    ///
    /// # Errors
    /// When the file cannot be written. The hook then refuses to start the VM.
    pub fn allow(&self, vm: &str, start: bool, why: &str) -> Result<(), HookError> {
        let word = if start { "start" } else { "refuse" };
        self.write(file(&self.run.join(VMS), vm), &format!("{word}\n{why}\n"))
    }

    /// Leaves all VMs except these to libvirt, until the host boots.
    pub fn protect_only(&self, vms: &BTreeSet<String>) {
        if let Err(error) = remove_others(&self.run.join(VMS), vms) {
            tracing::warn!("libvirt's hook may protect VMs that Belay does not: {error}");
        }
    }

    /// Protects these VMs, and no others, from the next boot until `belayd` has joined. The disk may hang.
    ///
    /// # Errors
    /// When a file cannot be created or removed.
    pub fn keep(&self, vms: &BTreeSet<String>) -> io::Result<()> {
        let kept = self.kept.join(VMS);
        for file in vms.iter().filter_map(|vm| file(&kept, vm)).filter(|file| !file.exists()) {
            File::create(file)?;
        }
        remove_others(&kept, vms)?;
        File::open(kept)?.sync_all()
    }

    /// `belayd` answers for this time, and has quorum or not. Without quorum libvirt may start no protected VM.
    ///
    /// # Errors
    /// When the file cannot be written. The hook then refuses to start protected VMs.
    pub fn alive(&self, within: Duration, quorate: bool) -> Result<(), HookError> {
        let word = if quorate { "quorate" } else { "inquorate" };
        self.write(Some(self.run.join(ALIVE)), &format!("{} {word}\n", from_now(within)?))
    }

    /// Replaces a file in one step, since the hook may read it at any time.
    fn write(&self, file: Option<PathBuf>, text: &str) -> Result<(), HookError> {
        let Some(file) = file else { return Ok(()) };
        replace_unsynced(&file, text, Access::PRIVATE, &self.run.join(NEW)).map_err(|error| {
            // What the file says may be wrong by now. The hook refuses because of an empty one, which needs no space.
            let _ = File::create(&file);
            HookError { file: file.display().to_string(), error }
        })
    }
}

fn remove_others(folder: &Path, vms: &BTreeSet<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if !entry.file_name().to_str().is_some_and(|name| vms.contains(name)) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn from_now(within: Duration) -> Result<u64, HookError> {
    const UPTIME: &str = "/proc/uptime";
    let text = fs::read_to_string(UPTIME);
    let until = text.and_then(|text| until(&text, within).ok_or_else(|| io::ErrorKind::InvalidData.into()));
    until.map_err(|error| HookError { file: UPTIME.to_owned(), error })
}
