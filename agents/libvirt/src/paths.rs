//! Probes files on storage that may hang, with a timeout and a circuit breaker for each directory.
//!
//! Nothing can interrupt a system call on hung storage, so each probe runs on its own thread, which is
//! abandoned after the timeout. To keep such threads from piling up, further probes in the same directory fail at once
//! until the hung one has returned.

use crate::direct_read::{read_block, storage_failure};
use crate::threads::spawn;
use belay_system::file::as_root_or_owner;
use belay_system::lock;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A probe that takes longer is considered hung.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);
/// With this many hung probes, all new ones fail, so even healthy storage appears to hang. The limit is high because
/// probes hang per directory, and many VMs have a directory of their own.
const HANGING_MAX: usize = 256;

/// The probes in progress, each with its directory and start time.
#[derive(Clone, Debug, Default)]
pub(crate) struct StorageProber {
    open: Arc<Mutex<BTreeMap<u64, (PathBuf, Instant)>>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    Exists,
    /// Neither root nor the owner of its directory may read the file. QEMU's user may still have permission.
    Forbidden,
    /// The shortest prefix of the path that does not exist.
    Missing(PathBuf),
    /// The storage of this directory does not respond.
    Hangs(PathBuf),
    /// The storage has failed with this error.
    Fails(&'static str),
}

impl StorageProber {
    /// Whether the storage of a file answers.
    pub(crate) fn answers(&self, path: &Path) -> bool {
        !matches!(self.probe(path), ProbeResult::Hangs(_) | ProbeResult::Fails(_))
    }

    pub(crate) fn probe(&self, path: &Path) -> ProbeResult {
        self.probe_with(path, |path| {
            let path = &*as_libvirt_sees(path);
            let kind = path.symlink_metadata().and_then(|_| path.metadata())?.file_type();
            // Read a block too, because the kernel may serve cached attributes for a minute after the server has
            // stopped responding.
            if kind.is_file() || kind.is_block_device() {
                read_block(path)?;
            }
            Ok(())
        })
    }

    fn probe_with(&self, path: &Path, access: fn(&Path) -> std::io::Result<()>) -> ProbeResult {
        let owned_path = path.to_owned();
        let found = self.with_timeout(path, move || match as_root_or_owner(&owned_path, || access(&owned_path)) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => ProbeResult::Forbidden,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let is_missing = |path: &&Path| access(path).is_err_and(|error| error.kind() == ErrorKind::NotFound);
                ProbeResult::Missing(
                    owned_path.ancestors().take_while(is_missing).last().unwrap_or(&owned_path).to_owned(),
                )
            }
            Err(error) => storage_failure(&error).map_or(ProbeResult::Exists, ProbeResult::Fails),
            Ok(()) => ProbeResult::Exists,
        });
        found.unwrap_or_else(|| ProbeResult::Hangs(folder_of(path)))
    }

    /// Runs `access`, which accesses `path`, on a separate thread. Returns `None` after a timeout, or at once if the
    /// directory is known to hang.
    pub(crate) fn with_timeout<T: Send + 'static>(
        &self,
        path: &Path,
        access: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let id = self.begin(&folder_of(path))?;
        let (done, answer) = mpsc::channel();
        let this = self.clone();
        let begun = spawn("look", move || {
            let found = access();
            lock(&this.open).remove(&id);
            let _ = done.send(found);
        });
        if !begun {
            lock(&self.open).remove(&id);
        }
        answer.recv_timeout(ANSWERS_WITHIN).ok()
    }

    /// Registers a probe and returns its id, unless the directory already hangs or `HANGING_MAX` is reached.
    fn begin(&self, folder: &Path) -> Option<u64> {
        let mut open = lock(&self.open);
        let hanging = || open.values().filter(|(_, since)| since.elapsed() >= ANSWERS_WITHIN);
        if hanging().any(|(other, _)| other == folder) || hanging().count() >= HANGING_MAX {
            return None;
        }
        let id = open.last_key_value().map_or(0, |(last, _)| last + 1);
        open.insert(id, (folder.to_owned(), Instant::now()));
        Some(id)
    }
}

fn folder_of(path: &Path) -> PathBuf {
    path.parent().unwrap_or(path).to_owned()
}

/// The daemon's unit has its own `/tmp` and `/var/tmp`. Those of libvirt are reached through the root of process 1.
fn as_libvirt_sees(path: &Path) -> Cow<'_, Path> {
    let root = Path::new("/proc/1/root");
    let is_hidden = (path.starts_with("/tmp") || path.starts_with("/var/tmp")) && !path.exists() && root.exists();
    if is_hidden { root.join(path.strip_prefix("/").unwrap_or(path)).into() } else { path.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_missing_part_of_a_path_is_named() {
        let folder = tempfile::tempdir().expect("a folder");
        let paths = StorageProber::default();
        assert_eq!(paths.probe(folder.path()), ProbeResult::Exists);
        let missing = folder.path().join("images");
        assert_eq!(paths.probe(&missing.join("a/web1.img")), ProbeResult::Missing(missing));
        assert!(lock(&paths.open).is_empty());
    }

    #[test]
    fn storage_that_fails_is_told_from_a_file_that_is_forbidden() {
        let (paths, file) = (StorageProber::default(), Path::new("/web1.img"));
        assert_eq!(
            paths.probe_with(file, |_| Err(nix::errno::Errno::ESTALE.into())),
            ProbeResult::Fails("Stale file handle")
        );
        assert_eq!(paths.probe_with(file, |_| Err(nix::errno::Errno::EACCES.into())), ProbeResult::Forbidden);
    }

    #[test]
    fn a_folder_that_hangs_is_not_looked_at_again() {
        let paths = StorageProber::default();
        let hang: fn(&Path) -> std::io::Result<()> = |_| {
            std::thread::sleep(Duration::from_secs(3600));
            Ok(())
        };
        let folder = PathBuf::from("/hung");
        assert_eq!(paths.probe_with(Path::new("/hung/a"), hang), ProbeResult::Hangs(folder.clone()));
        assert_eq!(paths.probe_with(Path::new("/hung/b"), hang), ProbeResult::Hangs(folder));
        assert_eq!(lock(&paths.open).len(), 1, "one thread hangs");
    }
}
