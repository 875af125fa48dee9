//! Files and folders that Belay needs for a moment.
//!
//! The owner of each holds a lock on it. So one without a lock is left from a crash, and the next one in its folder removes it.

use nix::fcntl::{FlockArg, OFlag};
use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// How the names begin. Later versions must use the same.
const PREFIX: &str = ".belay-scratch-";
/// Another process may remove a new one before it has its lock.
const ATTEMPTS: usize = 10;

/// A new file or folder that only this user can read. It is removed when this value is dropped, unless it has been renamed.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    file: File,
}

impl Scratch {
    /// An empty file in this folder.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub fn file_in(folder: &Path) -> io::Result<Self> {
        Self::new(folder, |path| File::options().write(true).create_new(true).mode(0o600).open(path))
    }

    /// An empty folder in this one.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub fn folder_in(folder: &Path) -> io::Result<Self> {
        Self::new(folder, |path| DirBuilder::new().mode(0o700).create(path).and_then(|()| File::open(path)))
    }

    fn new(folder: &Path, create: impl Fn(&Path) -> io::Result<File>) -> io::Result<Self> {
        remove_abandoned(folder);
        for _ in 0..ATTEMPTS {
            let path = folder.join(format!("{PREFIX}{:016x}", RandomState::new().hash_one(())));
            let scratch = match create(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && folder.is_dir() => continue,
                file => Self { file: file?, path },
            };
            // Some file systems have no locks. No other process removes it there.
            let is_taken = lock(&scratch.file, FlockArg::LockExclusiveNonblock) == Err(nix::Error::EWOULDBLOCK);
            if !is_taken && scratch.path.exists() {
                return Ok(scratch);
            }
        }
        Err(io::Error::other("another program removes new files in this folder"))
    }

    /// Where it is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The open file, for writing.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Gives it another name in its folder, so that a power cut leaves the old file of that name or this one.
    ///
    /// # Errors
    /// When the disk is full or fails.
    pub fn replace(self, path: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        super::rename(&self.path, path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        remove(&self.path, &self.file);
    }
}

#[expect(deprecated, reason = "its successor panics if a file server does not take the lock back")]
fn lock(file: &File, how: FlockArg) -> nix::Result<()> {
    nix::fcntl::flock(file.as_raw_fd(), how)
}

fn remove_abandoned(folder: &Path) {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes())) {
        // Other users may have put a link or a FIFO there.
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        if let Ok(file) = File::options().read(true).custom_flags(flags.bits()).open(entry.path())
            && lock(&file, FlockArg::LockSharedNonblock).is_ok()
        {
            remove(&entry.path(), &file);
        }
    }
}

fn remove(path: &Path, file: &File) {
    let is_own_folder = file.metadata().is_ok_and(|it| it.is_dir() && it.uid() == nix::unistd::geteuid().as_raw());
    let _ = if is_own_folder { fs::remove_dir_all(path) } else { fs::remove_file(path) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_no_process_uses_is_removed_and_no_link_is_followed() {
        let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let [abandoned, link] = ["abandoned", "link"].map(|name| folder.path().join(format!("{PREFIX}{name}")));
        fs::create_dir_all(abandoned.join("keys")).unwrap();
        fs::write(other.path().join("data"), "").unwrap();
        std::os::unix::fs::symlink(other.path(), &link).unwrap();
        let used = [Scratch::file_in, Scratch::folder_in, Scratch::file_in].map(|new| new(folder.path()).unwrap());
        assert!(used.iter().all(|scratch| scratch.path().exists()));
        assert!(!abandoned.exists() && link.join("data").exists());
        drop(used);
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn writers_of_one_file_do_not_disturb_each_other() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let write =
            |text: &&str| (0..20).find_map(|_| crate::file::replace(&path, text, crate::file::Access::PRIVATE).err());
        let errors: Vec<io::Error> = crate::side_by_side(&["one", "two", "six"], write).into_iter().collect();
        assert!(errors.is_empty(), "{errors:?}");
        assert_eq!((folder.path().read_dir().unwrap().count(), fs::read(path).unwrap().len()), (1, 3));
    }
}
