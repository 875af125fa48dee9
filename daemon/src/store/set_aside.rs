//! Recovers from a damaged store by renaming its files and starting with an empty one.
//!
//! A daemon that refused to start would get its healthy host fenced, and the other members still have the cluster's
//! state. But this host may have acknowledged entries that only one other member still has. If it voted with an empty
//! store, a majority without that member could lose them. So it is flagged as having lost its state ([`Loaded::lost`]),
//! and does not vote until it has the state again.
//!
//! The daemon may be killed at any step. The renamed files are therefore evidence too: an empty store beside them is
//! always treated as lost.

use super::error::StoreError;
use super::file::Store;
use super::load::Loaded;
use super::{FILE_NAME, incomplete, newer, open};
use belay_engine::state::State;
use belay_proto::Index;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// SQLite finds the write-ahead log and its index by the database's name, so the three files must be renamed together.
const SUFFIXES: [&str; 3] = ["", "-wal", "-shm"];

impl Store {
    /// Opens the store like [`Store::open`], and calls `read` to restore the state from it.
    ///
    /// If the file is damaged or `read` fails, the file is set aside and replaced by an empty store. `config` is the
    /// text of a valid `cluster.conf`, which the conversion of an old store needs.
    ///
    /// # Errors
    /// When another daemon uses the directory, or the disk is full or fails.
    pub fn open_or_replace(
        dir: &Path,
        config: Option<&str>,
        read: impl Fn(&Loaded) -> Result<State, String>,
    ) -> Result<(Self, Loaded, State), StoreError> {
        let mut lock = open::lock(dir)?;
        if was_emptied(dir) {
            report("the store has 0 bytes", &set_aside(dir)?);
        } else if !dir.join(FILE_NAME).exists() && has_log(dir) {
            // The previous daemon was killed halfway through setting the store aside. Finish that, so that SQLite does
            // not apply the leftover log to the new store.
            set_aside(dir)?;
        }
        let mut replaced = false;
        loop {
            let why = match Self::open_locked(dir, lock, config, &read) {
                Ok((mut store, mut loaded, state)) => {
                    newer::remove_stand_in(dir);
                    // An empty store beside files that were set aside means lost state. Deriving that from the files
                    // also covers a daemon that died between renaming them and setting the flag.
                    if loaded.last() == Index(0) && !free_name(dir, 1).1 {
                        store.note_lost()?;
                        loaded.lost = true;
                    }
                    return Ok((store, loaded, state));
                }
                Err((error @ StoreError::Newer { .. }, lock)) => {
                    let (store, loaded) = Self::stand_in(dir, lock)?;
                    return Ok((store, Loaded { newer: Some(error), ..loaded }, State::new()));
                }
                Err((error, returned_lock)) if error.is_about_the_file() && !replaced => {
                    lock = returned_lock;
                    error.to_string()
                }
                Err((error, _)) => return Err(error),
            };
            replaced = true;
            report(&why, &set_aside(dir)?);
        }
    }
}

/// Whether a file system repair or a failed copy has truncated the store to 0 bytes. SQLite would take such a file for
/// a new database, and delete its write-ahead log.
fn was_emptied(dir: &Path) -> bool {
    let is_empty = fs::metadata(dir.join(FILE_NAME)).is_ok_and(|file| file.len() == 0);
    // After earlier damage, an empty store is treated as lost anyway. Do not set it aside then, or a full disk would
    // add another file at each start.
    let (_, is_first_damage) = free_name(dir, 1);
    is_empty && (has_log(dir) || is_first_damage && incomplete::had_store(dir))
}

fn has_log(dir: &Path) -> bool {
    dir.join(format!("{FILE_NAME}-wal")).exists()
}

fn report(why: &str, kept: &Path) {
    tracing::error!(
        "{why}. The file is kept as {}. belayd starts with an empty store, and gets the cluster state from the other \
         hosts",
        kept.display()
    );
}

/// Returns the first unused name `belay.db.unreadable-N` from `number` on, and whether it is the first name that was
/// tried. With `number` 1, that means that no store has been set aside.
fn free_name(dir: &Path, mut number: u32) -> (PathBuf, bool) {
    let first = number;
    loop {
        let name = format!("{FILE_NAME}.unreadable-{number}");
        if SUFFIXES.iter().all(|suffix| fs::symlink_metadata(dir.join(format!("{name}{suffix}"))).is_err()) {
            return (dir.join(name), number == first);
        }
        number += 1;
    }
}

/// Renames the store's files. The database goes first, so that after a crash the next daemon recognises the other files
/// as leftovers.
#[expect(clippy::disallowed_methods, reason = "the folder is synchronised once, after all files")]
fn set_aside(dir: &Path) -> Result<PathBuf, StoreError> {
    let (kept, _) = free_name(dir, 1);
    for suffix in SUFFIXES {
        let (from, to) = (dir.join(format!("{FILE_NAME}{suffix}")), format!("{}{suffix}", kept.display()));
        match fs::rename(&from, to) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(StoreError::Disk { file: from, detail: format!("cannot rename it: {error}") });
            }
            _ => {}
        }
    }
    open::sync_directory(dir)?;
    Ok(kept)
}
