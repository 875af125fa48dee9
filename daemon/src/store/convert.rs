//! Converts a store of the first release to the current format, and raises one with an outdated protocol.
//!
//! A conversion first writes a complete copy of the old store to disk, and then changes the store itself in a single
//! transaction. After a kill, a power cut or a full disk, the store is therefore either entirely old or entirely
//! converted.

use super::error::{self, StoreError};
use super::load::Loaded;
use super::row::{SnapshotRow, checksum};
use super::schema::{self, SCHEMA_VERSION, UPGRADE};
use super::{history, load, open};
use belay_engine::state::State;
use belay_proto::history::HistoryEvent;
use belay_upgrade::{ConversionError, from_first_format};
use rusqlite::{Connection, Transaction, params};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The copy of the store as the first release left it.
pub(super) const KEPT: &str = "belay.db.layout-1";
/// A converted store that a release up to 0.5.0 has set aside for a downgrade.
pub(super) const UNDONE: &str = "belay.db.undone";
/// The temporary name of a copy that is being written.
pub(super) const UNFINISHED: &str = "belay.db.unfinished";

/// Detects the first format by its content. The layout number is not reliable, because the second release raised it and
/// only then set the file aside.
const IS_FIRST_FORMAT: &str = r#"SELECT EXISTS (SELECT 1 FROM entries WHERE entry GLOB '{"version":1,*')
    OR EXISTS (SELECT 1 FROM snapshot WHERE state GLOB '{"version":1,*')"#;
const HAS_NEW_COLUMN: &str = "SELECT count(*) FROM pragma_table_info('events') WHERE name = 'state'";

/// Converts the store if it is in an old format. `config` is the text of `cluster.conf`, if that is valid.
pub(super) fn convert(conn: &Connection, file: &Path, config: Option<&str>) -> Result<(), StoreError> {
    let failed = |error| error::unreadable(file, &error);
    let is_true = |query| conn.query_row(query, [], |row| row.get::<_, bool>(0)).map_err(failed);
    let state = is_true(IS_FIRST_FORMAT)?.then(|| old_state(conn, file, config)).transpose()?;
    if state.is_none() && schema::layout(conn).map_err(failed)? == SCHEMA_VERSION {
        return Ok(());
    }
    let kept = save_copy(conn, file, KEPT, 1)?;
    let failed = |error| write_error(file, &error);
    let tx = conn.unchecked_transaction().map_err(failed)?;
    if !is_true(HAS_NEW_COLUMN)? {
        tx.execute_batch(UPGRADE).map_err(failed)?;
    }
    if let Some(mut state) = state {
        let events = state.raise();
        replace_log(&tx, &snapshot_of(&state), &events).map_err(failed)?;
    }
    if file.with_file_name(UNDONE).exists() {
        // An earlier conversion was undone. This host may have acknowledged entries after that conversion which the old
        // store lacks, so it must not vote as if the old store were complete.
        tx.execute("REPLACE INTO meta (key, value) VALUES (?, 'yes')", [load::LOST]).map_err(failed)?;
    }
    tx.pragma_update(None, "user_version", SCHEMA_VERSION).map_err(failed)?;
    tx.commit().map_err(failed)?;
    tracing::info!("{} is converted. The old store is kept as {}", file.display(), kept.display());
    // Checkpoint, so that the first release sees the new layout number: it reads it from the main file, and not from
    // SQLite's write-ahead log.
    conn.execute_batch("PRAGMA wal_checkpoint(FULL)").map_err(failed)
}

/// If the replayed state has an outdated protocol, raises it, and makes it the store's snapshot.
pub(super) fn raise(conn: &Connection, file: &Path, loaded: &mut Loaded, state: &mut State) -> Result<(), StoreError> {
    let former = state.protocol();
    if !former.is_outdated() {
        return Ok(());
    }
    let kept = save_copy(conn, file, &format!("{}.protocol-{former}", open::FILE_NAME), SCHEMA_VERSION)?;
    let (events, snapshot) = (state.raise(), snapshot_of(state));
    let failed = |error| write_error(file, &error);
    let tx = conn.unchecked_transaction().map_err(failed)?;
    replace_log(&tx, &snapshot, &events).and_then(|()| tx.commit()).map_err(failed)?;
    tracing::info!("{} is converted. The old store is kept as {}", file.display(), kept.display());
    (loaded.snapshot, loaded.entries, loaded.entry_bytes) = (Some(snapshot), Vec::new(), 0);
    Ok(())
}

fn snapshot_of(state: &State) -> SnapshotRow {
    SnapshotRow { index: state.index(), term: state.term(), json: state.snapshot() }
}

/// Replaces the snapshot and all entries, and adds the events of the conversion to the history.
fn replace_log(tx: &Transaction<'_>, snapshot: &SnapshotRow, events: &[HistoryEvent]) -> rusqlite::Result<()> {
    let (index, term) = (snapshot.index.0.to_string(), snapshot.term.0.to_string());
    let row = params![index, term, snapshot.json, checksum(&[&index, &term, &snapshot.json])];
    tx.execute("REPLACE INTO snapshot (only, idx, term, state, sum) VALUES (1, ?, ?, ?, ?)", row)?;
    tx.execute("DELETE FROM entries", [])?;
    history::add_names(tx)?;
    events.iter().try_for_each(|event| history::insert(tx, event))
}

fn old_state(conn: &Connection, file: &Path, config: Option<&str>) -> Result<State, StoreError> {
    let (snapshot, entries) = load::read_rows(conn, file)?;
    let entries: Vec<String> = entries.into_iter().map(|entry| entry.text).collect();
    let history = history::of_first_layout(conn, file)?;
    let snapshot = snapshot.as_ref().map(|row| row.json.as_str());
    let converted = from_first_format(snapshot, &entries, &history, config).map_err(|error| {
        let (file, detail) = (file.to_owned(), error.to_string());
        match error {
            ConversionError::Config(_) => StoreError::OldConfig { file, detail },
            _ => StoreError::Damaged { file, detail },
        }
    })?;
    State::restore(&converted).map_err(|error| StoreError::Damaged { file: file.to_owned(), detail: error.to_string() })
}

/// Copies the store, including the content of SQLite's write-ahead log, into a single file. The copy gets its name
/// only when it is complete and synced.
fn save_copy(conn: &Connection, file: &Path, name: &str, layout: u32) -> Result<PathBuf, StoreError> {
    let (unfinished, kept) = (file.with_file_name(UNFINISHED), file.with_file_name(name));
    remove(file, UNFINISHED, &["-journal", ""])?;
    open::create_empty(&unfinished)?;
    let copied = conn.execute("VACUUM INTO CAST(? AS TEXT)", [unfinished.as_os_str().as_encoded_bytes()]);
    if let Err(error) = copied.and_then(|_| Connection::open(&unfinished)?.pragma_update(None, "user_version", layout))
    {
        remove(file, UNFINISHED, &["-journal", ""])?;
        return Err(write_error(&unfinished, &error));
    }
    File::open(&unfinished).and_then(|copy| copy.sync_all()).map_err(|error| disk(&unfinished, &error))?;
    rename(&unfinished, &kept)?;
    Ok(kept)
}

fn remove(beside: &Path, name: &str, suffixes: &[&str]) -> Result<(), StoreError> {
    for file in suffixes.iter().map(|suffix| beside.with_file_name(format!("{name}{suffix}"))) {
        if let Some(error) = fs::remove_file(&file).err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            return Err(disk(&file, &error));
        }
    }
    Ok(())
}

fn rename(from: &Path, to: &Path) -> Result<(), StoreError> {
    belay_system::file::rename(from, to).map_err(|error| disk(to, &error))
}

/// Maps a write error to one that does not cause the store to be set aside. The old store has been read completely, so
/// it is not damaged.
fn write_error(file: &Path, error: &rusqlite::Error) -> StoreError {
    match StoreError::from_sqlite(file, error) {
        transient if transient.is_transient() => transient,
        _ => StoreError::Disk { file: file.to_owned(), detail: error.to_string() },
    }
}

fn disk(file: &Path, error: &io::Error) -> StoreError {
    StoreError::Disk { file: file.to_owned(), detail: error.to_string() }
}
