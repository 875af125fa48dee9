//! Replaces a damaged store by an empty one, and keeps its files under new names.
//!
//! A daemon that refused to start would get its healthy host fenced. The other members have the cluster's state. Until
//! this host has learned it from them, it must not vote ([`Loaded::lost`]): it may have confirmed entries that only one
//! other member has.

use super::error::StoreError;
use super::load::Loaded;
use super::{FILE_NAME, Store, incomplete, newer, open};
use belay_engine::state::State;
use belay_proto::Index;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// SQLite's log and its index belong to the database of the same name.
const SUFFIXES: [&str; 3] = ["", "-wal", "-shm"];

impl Store {
    /// Opens the store as [`Store::open`] does, and lets `read` restore the state from it. If the file is damaged or
    /// `read` fails, sets it aside and begins an empty store. `config` is the text of a valid `cluster.conf`, for a conversion.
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
            // The last daemon was killed while it set the store aside. SQLite must not use the rest for the new one.
            set_aside(dir)?;
        }
        let mut replaced = false;
        loop {
            let why = match Self::open_locked(dir, lock, config, &read) {
                Ok((mut store, mut loaded, state)) => {
                    newer::remove_stand_in(dir);
                    // The first daemon after the damage may have died before it noted this.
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
                Err((error, released)) if error.is_about_the_file() && !replaced => {
                    lock = released;
                    error.to_string()
                }
                Err((error, _)) => return Err(error),
            };
            replaced = true;
            report(&why, &set_aside(dir)?);
        }
    }
}

/// Whether a repair of the file system, or a failed copy, has left an empty file. SQLite would take it for a new store, and delete
/// its log.
fn was_emptied(dir: &Path) -> bool {
    let is_empty = fs::metadata(dir.join(FILE_NAME)).is_ok_and(|file| file.len() == 0);
    // After an earlier damage an empty store counts as lost anyway, and a full disk must not add a file at each start.
    let (_, is_first_damage) = free_name(dir, 1);
    is_empty && (has_log(dir) || is_first_damage && incomplete::had_store(dir))
}

fn has_log(dir: &Path) -> bool {
    dir.join(format!("{FILE_NAME}-wal")).exists()
}

fn report(why: &str, kept: &Path) {
    tracing::error!(
        "{why}. The file is kept as {}. belayd begins an empty store, and learns the cluster's state from the other members",
        kept.display()
    );
}

/// The first free name for a store's files, counted from `number`, and whether it is the first of all.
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

/// Renames the files. The database is first: without it, the next start knows that the others are left over.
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
