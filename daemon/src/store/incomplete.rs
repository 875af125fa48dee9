//! The mark that entries are missing in the store, because the disk was full.
//!
//! A host with a full disk goes on with entries that it has only in memory. If its daemon dies, the next one must know that
//! its store is old, and must not vote with it. The file with the mark always has its one byte, which is replaced in
//! place: that needs no free space.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::thread;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

const NAME: &str = "incomplete";

/// Whether the mark is set. It counts as set if the file cannot be read.
pub(super) fn is_marked(dir: &Path) -> bool {
    match fs::read(dir.join(NAME)) {
        Ok(text) => text.starts_with(b"1"),
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}

/// Whether the directory ever had a complete store.
pub(super) fn had_store(dir: &Path) -> bool {
    dir.join(NAME).exists()
}

/// Removes the mark, and creates the file if it is missing.
pub(super) fn remove_mark(dir: &Path) -> io::Result<()> {
    OpenOptions::new().write(true).create(true).truncate(false).open(dir.join(NAME))?;
    mark(dir, false)?;
    File::open(dir)?.sync_all()
}

/// Starts a thread that sets or removes the mark, in order, and calls `marked` each time the mark is set on disk. A disk that
/// hangs does not stop the caller.
pub fn marker(dir: PathBuf, marked: impl Fn() + Send + 'static) -> UnboundedSender<bool> {
    let (marks, mut wanted) = unbounded_channel();
    thread::spawn(move || {
        while let Some(incomplete) = wanted.blocking_recv() {
            match mark(&dir, incomplete) {
                Ok(()) if incomplete => marked(),
                Ok(()) => {}
                Err(error) => tracing::error!("the store in {} cannot be marked as incomplete: {error}", dir.display()),
            }
        }
    });
    marks
}

/// When this returns, the mark is on disk, or removed from it.
pub(super) fn mark(dir: &Path, incomplete: bool) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).open(dir.join(NAME))?;
    file.write_all(if incomplete { b"1" } else { b"0" })?;
    file.sync_all()
}
