//! The store's errors. Each names the file, and the next step if there is one. A file that cannot be read needs none:
//! the daemon sets it aside.

use belay_proto::Index;
use std::path::{Path, PathBuf};

/// Why a store cannot be opened, read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Another daemon holds the state directory.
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
        /// The error of the kernel.
        detail: String,
    },
    /// The file belongs to another program.
    #[error("{file} is no Belay store: {detail}", file = file.display())]
    Foreign {
        /// The file.
        file: PathBuf,
        /// The difference from a Belay store.
        detail: String,
    },
    /// A later Belay wrote the file.
    #[error("{file} was written by a newer Belay ({format}) and is left unchanged: install {version} or a later one", file = file.display())]
    Newer {
        /// The file.
        file: PathBuf,
        /// What is newer.
        format: String,
        /// The version that can read it.
        version: String,
    },
    /// An old store cannot be converted before the administrator corrects `cluster.conf`.
    #[error("{file} is not converted, because {detail}; correct cluster.conf on all hosts, and start belayd again", file = file.display())]
    OldConfig {
        /// The file.
        file: PathBuf,
        /// The first error.
        detail: String,
    },
    /// There is no conversion to take back.
    #[error("{file} does not exist, so there is no conversion to undo: check --state-dir", file = file.display())]
    NotKept {
        /// The file that a conversion keeps.
        file: PathBuf,
    },
    /// The file is damaged.
    #[error("{file} is damaged: {detail}", file = file.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The first damage that was found.
        detail: String,
    },
    /// The store belongs to another cluster or another member.
    #[error("{file} belongs to {found}, but this is {wanted}: choose another --state-dir, or move the file away", file = file.display())]
    Another {
        /// The file.
        file: PathBuf,
        /// The owner that the file names.
        found: String,
        /// This daemon.
        wanted: String,
    },
    /// The disk is full. The same call works when there is room.
    #[error("no room to write {file}: {detail}; free some space there", file = file.display())]
    Full {
        /// The file.
        file: PathBuf,
        /// The error of SQLite.
        detail: String,
    },
    /// The disk failed. The same call works when the disk works again.
    #[error("cannot write {file}: {detail}; look at its disk", file = file.display())]
    Disk {
        /// The file.
        file: PathBuf,
        /// The error of SQLite.
        detail: String,
    },
    /// Another program holds the database's write lock.
    #[error("{file} is locked by another program (an open transaction in sqlite3?): close it", file = file.display())]
    Busy {
        /// The file.
        file: PathBuf,
    },
    /// The caller skipped or repeated an entry. The next start would find a gap.
    #[error("entry {found} came instead of entry {expected}: this is a defect of belayd, report it")]
    Order {
        /// The entry after the last one.
        expected: Index,
        /// The entry that the caller gave.
        found: Index,
    },
    /// The data cannot be stored, or SQLite refuses it for another reason.
    #[error("{file}: {detail}: this is a defect of belayd, report it", file = file.display())]
    Refused {
        /// The file.
        file: PathBuf,
        /// The cause.
        detail: String,
    },
    /// The store's thread has ended.
    #[error("the store is closed")]
    Closed,
}

impl StoreError {
    /// Whether the same call may work later: the disk is full or fails, or another program locks the database. The
    /// caller tries again and acknowledges nothing meanwhile.
    #[must_use]
    pub fn passes(&self) -> bool {
        matches!(self, Self::Full { .. } | Self::Disk { .. } | Self::Busy { .. })
    }

    /// Whether the file itself is the problem, so that an empty one would work.
    pub(super) fn is_about_the_file(&self) -> bool {
        matches!(self, Self::Foreign { .. } | Self::Damaged { .. } | Self::Refused { .. })
    }

    /// Translates an error of SQLite.
    pub(super) fn from_sqlite(file: &Path, error: &rusqlite::Error) -> Self {
        use rusqlite::ErrorCode as Code;
        let (file, detail) = (file.to_owned(), error.to_string());
        match error.sqlite_error_code() {
            Some(Code::DiskFull) => Self::Full { file, detail },
            // On a full disk, SQLite cannot create its -shm file and reports one of these.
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
