//! The store's errors.
//!
//! Each message names the file and what the administrator should do. Those about an unreadable file give no advice,
//! because the daemon sets such a file aside by itself.

use belay_proto::Index;
use std::path::{Path, PathBuf};

/// Why a store cannot be opened, read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Another daemon has locked the state directory.
    #[error("{dir} is in use by another belayd: stop that one, or give this one its own --state-dir", dir = dir.display())]
    InUse {
        /// The state directory.
        dir: PathBuf,
    },
    /// The state directory cannot be created or locked.
    #[error("cannot use {dir} as state directory: {detail}; make sure that root can write there, or choose another with --state-dir", dir = dir.display())]
    Directory {
        /// The state directory.
        dir: PathBuf,
        /// The kernel's error.
        detail: String,
    },
    /// The file belongs to another program.
    #[error("{file} is not a Belay store: {detail}", file = file.display())]
    Foreign {
        /// The file.
        file: PathBuf,
        /// How it differs from a Belay store.
        detail: String,
    },
    /// A newer version of Belay wrote the file.
    #[error("{file} was written by a newer Belay ({format}) and is left unchanged: install {version} or a later one", file = file.display())]
    Newer {
        /// The file.
        file: PathBuf,
        /// The layout or protocol that this build does not know.
        format: String,
        /// The version that can read it.
        version: String,
    },
    /// An old store cannot be converted until the administrator corrects `cluster.conf`.
    #[error("{file} is not converted, because {detail}; correct cluster.conf on all hosts, and start belayd again", file = file.display())]
    OldConfig {
        /// The file.
        file: PathBuf,
        /// The first error in `cluster.conf`.
        detail: String,
    },
    /// The file is damaged.
    #[error("{file} is damaged: {detail}", file = file.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The first damage that was found.
        detail: String,
    },
    /// The store belongs to another cluster or another host.
    #[error("{file} belongs to {found}, but this is {wanted}: choose another --state-dir, or move the file away", file = file.display())]
    WrongOwner {
        /// The file.
        file: PathBuf,
        /// The owner recorded in the file.
        found: String,
        /// The identity of this daemon.
        wanted: String,
    },
    /// The disk is full. The call can be retried once there is free space.
    #[error("no space left to write {file}: {detail}; free some space on its file system", file = file.display())]
    Full {
        /// The file.
        file: PathBuf,
        /// SQLite's error.
        detail: String,
    },
    /// The disk has failed. The call can be retried once it works again.
    #[error("cannot write {file}: {detail}; check its disk", file = file.display())]
    Disk {
        /// The file.
        file: PathBuf,
        /// SQLite's error.
        detail: String,
    },
    /// Another program holds the database's write lock.
    #[error("{file} is locked by another program (an open transaction in sqlite3?): close it", file = file.display())]
    Busy {
        /// The file.
        file: PathBuf,
    },
    /// The caller skipped or repeated an entry. Storing it would leave a gap in the log.
    #[error("entry {found} came instead of entry {expected}: this is a bug in belayd; please report it")]
    Order {
        /// The index that follows the last stored entry.
        expected: Index,
        /// The index that the caller gave.
        found: Index,
    },
    /// The data cannot be stored, or SQLite refuses it for another reason.
    #[error("{file}: {detail}: this is a bug in belayd; please report it", file = file.display())]
    Refused {
        /// The file.
        file: PathBuf,
        /// The cause.
        detail: String,
    },
    /// The store's thread has exited.
    #[error("the store is closed")]
    Closed,
}

impl StoreError {
    /// Whether the error is transient, so that the same call may succeed later: the disk is full or fails, or another
    /// program has locked the database.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Full { .. } | Self::Disk { .. } | Self::Busy { .. })
    }

    /// Whether the file's content is the problem, so that replacing it with an empty store would help.
    pub(super) fn is_about_the_file(&self) -> bool {
        matches!(self, Self::Foreign { .. } | Self::Damaged { .. } | Self::Refused { .. })
    }

    /// Classifies an SQLite error.
    pub(super) fn from_sqlite(file: &Path, error: &rusqlite::Error) -> Self {
        use rusqlite::ErrorCode as Code;
        let (file, detail) = (file.to_owned(), error.to_string());
        match error.sqlite_error_code() {
            Some(Code::DiskFull) => Self::Full { file, detail },
            // SQLite also reports a full disk as one of these, when it cannot create its `-shm` file.
            Some(Code::SystemIoFailure | Code::CannotOpen | Code::ReadOnly | Code::PermissionDenied) => {
                Self::Disk { file, detail }
            }
            Some(Code::DatabaseBusy | Code::DatabaseLocked) => Self::Busy { file },
            Some(Code::DatabaseCorrupt) => Self::Damaged { file, detail },
            Some(Code::NotADatabase) => Self::Foreign { file, detail },
            _ => Self::Refused { file, detail },
        }
    }
}

/// Classifies a read error. A missing table or a column of the wrong type is treated as damage.
pub(super) fn unreadable(file: &Path, error: &rusqlite::Error) -> StoreError {
    match StoreError::from_sqlite(file, error) {
        StoreError::Refused { file, detail } => StoreError::Damaged { file, detail },
        other => other,
    }
}
