//! Locks the state directory and opens the database file.
//!
//! The file must be an undamaged Belay store of a known layout. One that fails a check is not modified, so that the
//! program that wrote it can still read it.

use super::error::StoreError;
use super::schema::{APPLICATION_ID, CREATE, SCHEMA_VERSION, layout};
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, Flock, FlockArg};
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::Read;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The file's name in the state directory.
pub const FILE_NAME: &str = "belay.db";

/// How long to wait for the lock of a daemon that has just exited. A child that it had forked still holds the lock
/// until its `exec`.
const LOCK_WITHIN: Duration = Duration::from_millis(500);

/// How long a write waits for an administrator's transaction in `sqlite3` before it fails.
const BUSY_WITHIN: Duration = Duration::from_secs(2);

/// Takes an exclusive `flock` on the state directory, which the kernel releases when the daemon exits or is killed.
///
/// Locking the directory itself needs no lock file, so it also works on a full disk.
pub(super) fn lock(dir: &Path) -> Result<Flock<File>, StoreError> {
    let refuse = |detail: String| StoreError::Directory { dir: dir.to_owned(), detail };
    // Only root may read it: the entries contain the configuration with the fence devices' passwords.
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|e| refuse(e.to_string()))?;
    let mut handle = File::open(dir).map_err(|e| refuse(e.to_string()))?;
    let give_up = Instant::now() + LOCK_WITHIN;
    loop {
        match Flock::lock(handle, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((back, Errno::EWOULDBLOCK)) if Instant::now() < give_up => {
                handle = back;
                std::thread::sleep(Duration::from_millis(20));
            }
            Err((_, Errno::EWOULDBLOCK)) => return Err(StoreError::InUse { dir: dir.to_owned() }),
            Err((_, errno)) => return Err(refuse(errno.to_string())),
        }
    }
}

/// Opens the file for writing, creating it if necessary. The caller must hold the lock.
pub(super) fn open(dir: &Path) -> Result<(Connection, PathBuf), StoreError> {
    let file = dir.join(FILE_NAME);
    match header(&file)? {
        None => create_empty(&file)?,
        Some(header) => check_header(&file, &header)?,
    }
    let failed = |e: rusqlite::Error| StoreError::from_sqlite(&file, &e);
    let conn = Connection::open_with_flags(&file, OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX)
        .map_err(failed)?;
    // Closing the connection would otherwise checkpoint the write-ahead log, and so modify a file that a later check
    // refuses. `allow_checkpoint` enables that again.
    conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true).map_err(failed)?;
    conn.busy_timeout(BUSY_WITHIN).map_err(failed)?;
    // The layout is 0 in a new file, and also if a daemon was killed while creating the tables, because SQLite rolls
    // that back.
    if layout(&conn).map_err(failed)? == 0 {
        create_layout(&conn).map_err(failed)?;
        sync_directory(dir)?;
    }
    super::version::check_layout(&conn, &file)?;
    check_integrity(&conn, &file)?;
    // With these settings, a commit returns only when its data is on disk (invariant S5 in ARCHITECTURE.md).
    conn.pragma_update(None, "journal_mode", "WAL").map_err(failed)?;
    conn.pragma_update(None, "synchronous", "FULL").map_err(failed)?;
    Ok((conn, file))
}

/// Opens a second, read-only connection.
pub(super) fn open_to_read(file: &Path) -> Result<Connection, StoreError> {
    let failed = |e: rusqlite::Error| StoreError::from_sqlite(file, &e);
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let conn = Connection::open_with_flags(file, flags).map_err(failed)?;
    conn.busy_timeout(BUSY_WITHIN).map_err(failed)?;
    Ok(conn)
}

/// Blocks until the store's file system accepts writes. Call this before each transaction, even a read-only one.
///
/// SQLite writes to a memory-mapped file. If the file system is stalled, the thread blocks in a page fault while it
/// holds a process-wide memory lock, and the next `fork` or `mmap` then stalls all other threads of the daemon.
/// Touching the directory first makes the thread block in a system call instead, where it holds no such lock.
pub(super) fn wait_for_disk(file: &Path) {
    let now = TimeSpec::UTIME_NOW;
    // Ignore errors, because SQLite will report what is wrong with the disk.
    let _ = utimensat(AT_FDCWD, file.parent().unwrap_or(file), &now, &now, UtimensatFlags::FollowSymlink);
}

/// Allows SQLite to checkpoint its write-ahead log when the connection is closed. Call this once the file has passed
/// all checks.
pub(super) fn allow_checkpoint(conn: &Connection, file: &Path) -> Result<(), StoreError> {
    conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, false)
        .map(|_| ())
        .map_err(|e| StoreError::from_sqlite(file, &e))
}

/// Reads the 100-byte header, or returns `None` if there is no file. This avoids SQLite, which may write to a file when
/// it opens it.
fn header(file: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    let failed = |e: std::io::Error| StoreError::Disk { file: file.to_owned(), detail: e.to_string() };
    let handle = match File::open(file) {
        Ok(handle) => handle,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(failed(e)),
    };
    let mut bytes = Vec::new();
    handle.take(100).read_to_end(&mut bytes).map_err(failed)?;
    Ok(Some(bytes))
}

/// Refuses files of other programs. An empty file is accepted, because a daemon may have been killed right after
/// creating it.
fn check_header(file: &Path, header: &[u8]) -> Result<(), StoreError> {
    let foreign = |detail: &str| StoreError::Foreign { file: file.to_owned(), detail: detail.to_owned() };
    if header.is_empty() {
        return Ok(());
    }
    if !header.starts_with(b"SQLite format 3\0") {
        return Err(foreign("it is not a SQLite file"));
    }
    let number = |at: usize| header.get(at..at + 4).and_then(|b| b.try_into().ok()).map(u32::from_be_bytes);
    // These are the offsets of `user_version` and `application_id` in SQLite's file header.
    let (Some(layout), Some(application)) = (number(60), number(68)) else {
        return Err(StoreError::Damaged { file: file.to_owned(), detail: "its header is incomplete".to_owned() });
    };
    if application != APPLICATION_ID {
        return Err(foreign("it is a SQLite file of another program"));
    }
    if layout == 0 {
        return Err(foreign("it has no layout number"));
    }
    Ok(())
}

/// Creates an empty file that only root can read. SQLite gives its write-ahead log the same mode.
pub(super) fn create_empty(file: &Path) -> Result<(), StoreError> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(file).map(|_| ()).map_err(|e| {
        let (file, detail) = (file.to_owned(), e.to_string());
        if e.kind() == std::io::ErrorKind::StorageFull {
            StoreError::Full { file, detail }
        } else {
            StoreError::Disk { file, detail }
        }
    })
}

/// Creates the tables in one transaction, before WAL mode is enabled.
///
/// That way the header of any non-empty file has Belay's application id and the layout number, which [`check_header`]
/// relies on.
fn create_layout(conn: &Connection) -> rusqlite::Result<()> {
    conn.execute_batch(&format!(
        "PRAGMA synchronous = FULL; BEGIN EXCLUSIVE; PRAGMA application_id = {APPLICATION_ID}; \
         PRAGMA user_version = {SCHEMA_VERSION}; {CREATE} COMMIT;"
    ))
}

/// Syncs the directory and its parent, so that a new or renamed file survives a power cut.
pub(super) fn sync_directory(dir: &Path) -> Result<(), StoreError> {
    for dir in [Some(dir), dir.parent()].into_iter().flatten().filter(|dir| !dir.as_os_str().is_empty()) {
        let synced = File::open(dir).and_then(|handle| handle.sync_all());
        synced.map_err(|e| StoreError::Directory { dir: dir.to_owned(), detail: e.to_string() })?;
    }
    Ok(())
}

fn check_integrity(conn: &Connection, file: &Path) -> Result<(), StoreError> {
    let verdict: String =
        conn.query_row("PRAGMA quick_check(1)", [], |row| row.get(0)).map_err(|e| StoreError::from_sqlite(file, &e))?;
    if verdict == "ok" { Ok(()) } else { Err(StoreError::Damaged { file: file.to_owned(), detail: verdict }) }
}
