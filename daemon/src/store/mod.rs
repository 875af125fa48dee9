//! The store: one SQLite file with this host's entries, snapshots and history.
//!
//! [`Store::append`] writes entries and their events in one transaction, and returns when they are on disk. Only then
//! does the daemon acknowledge them. So a `kill -9` or a power cut loses no acknowledged entry and leaves no partial
//! batch. A restarted daemon continues from the last snapshot and the entries after it ([`Loaded`]).
//!
//! [`Store::open`] refuses a file that is damaged, of another program, or of a newer layout, and does not change it. The
//! daemon uses [`Store::open_or_replace`], which sets a damaged file aside. On a full disk, `append` writes nothing and returns an error that [passes](StoreError::passes): the same call works when
//! there is room. [`StoreHandle`] tries again on a thread of its own.

mod convert;
mod error;
#[cfg(test)]
mod format_tests;
mod growth;
mod handle;
mod history;
mod incomplete;
mod load;
mod newer;
mod open;
mod reader;
mod row;
mod schema;
mod set_aside;
#[cfg(test)]
mod tests;

pub use error::StoreError;
pub use handle::{Health, Pending, StoreHandle};
pub use incomplete::marker;
pub use load::{Identity, Loaded};
pub use open::FILE_NAME;
pub use reader::{HistoryReader, QuerySlot};
pub use row::{Record, SnapshotRow};

use belay_engine::state::State;
use belay_proto::control::EventsParameters;
use belay_proto::history::HistoryEvent;
use belay_proto::{Index, Term};
use growth::Growth;
use nix::fcntl::Flock;
use row::{checksum, column, kind, service, unfit};
use rusqlite::{Connection, Transaction, TransactionBehavior, params};
use std::fs::File;
use std::path::{Path, PathBuf};

/// How many events the history keeps: a hundred for each of 1,000 services, about 30 MB.
pub const HISTORY_LIMIT: u64 = 100_000;

/// The origin of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotSource {
    /// This host's own state. It replaces the entries up to it; later entries stay.
    Own,
    /// Another member's state. It replaces all entries, because this host gives up its own history.
    Peer,
}

/// The store, open for writing. Its calls block; [`StoreHandle`] has calls that do not.
#[derive(Debug)]
pub struct Store {
    conn: Connection,
    file: PathBuf,
    /// The last entry on disk, or the snapshot's.
    last: Index,
    /// Whether the store still has the note that this host lost its state.
    lost: bool,
    history_limit: u64,
    growth: Growth,
    /// The last field, so that the connection is closed before the lock is released.
    lock: Flock<File>,
}

impl Store {
    /// Opens the store in this directory and reads it. Creates the directory and the file if they are missing.
    ///
    /// # Errors
    /// When another daemon uses the directory, or the file is damaged, of another program, or of a newer layout.
    pub fn open(dir: &Path) -> Result<(Self, Loaded), StoreError> {
        let opened = Self::open_locked(dir, open::lock(dir)?, None, |_| Ok(State::new()));
        opened.map(|(store, loaded, _)| (store, loaded)).map_err(|(error, _)| error)
    }

    /// Opens the store in a directory that this process has locked. An error returns the lock.
    fn open_locked(
        dir: &Path,
        lock: Flock<File>,
        config: Option<&str>,
        read: impl Fn(&Loaded) -> Result<State, String>,
    ) -> Result<(Self, Loaded, State), (StoreError, Flock<File>)> {
        let opened = open::open(dir).and_then(|(conn, file)| {
            convert::convert(&conn, &file, config)?;
            let loaded = load::load(&conn, &file)?;
            let state = read(&loaded).map_err(|detail| StoreError::Damaged { file: file.clone(), detail })?;
            // A view can put a newer protocol into force although this build can read every entry.
            newer::check_protocol(&conn, &file, state.protocol())?;
            // Nothing may be written before the whole file was read and checked.
            open::accept(&conn, &file)?;
            Ok((conn, file, loaded, state))
        });
        let (conn, file, mut loaded, state) = match opened {
            Ok(opened) => opened,
            Err(error) => return Err((error, lock)),
        };
        let (last, lost) = (loaded.last(), loaded.lost);
        let snapshot_bytes = loaded.snapshot.as_ref().map_or(0, |snapshot| snapshot.json.len());
        let growth = Growth { snapshot_bytes, entry_bytes: loaded.entry_bytes };
        let mut store = Self { conn, file, last, lost, history_limit: HISTORY_LIMIT, growth, lock };
        let begun = store.take_mark(dir).and_then(|marked| Ok((marked, store.next_incarnation()?)));
        match begun {
            Ok((marked, incarnation)) => (loaded.lost, loaded.incarnation) = (lost || marked, incarnation),
            Err(error) => return Err((error, store.close())),
        }
        Ok((store, loaded, state))
    }

    /// The daemon before this one may have acknowledged entries that are not in the file. Then this host has lost its state,
    /// which the file itself notes from now on, until it has the state again.
    fn take_mark(&mut self, dir: &Path) -> Result<bool, StoreError> {
        let marked = incomplete::is_marked(dir);
        if marked {
            self.note_lost()?;
        }
        if let Err(error) = incomplete::remove_mark(dir) {
            tracing::error!("the store in {} cannot be marked if its disk is full: {error}", dir.display());
        }
        Ok(marked)
    }

    /// Closes the file and returns the directory's lock.
    fn close(self) -> Flock<File> {
        drop(self.conn);
        self.lock
    }

    /// The last entry on disk.
    #[must_use]
    pub fn last(&self) -> Index {
        self.last
    }

    /// The database's file.
    #[must_use]
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Writes entries and their events, all or none. When this returns, they are on disk.
    ///
    /// # Errors
    /// When the disk is full or fails, when another program locks the file ([`StoreError::passes`]), or when the entries do not
    /// follow the last one.
    pub fn append(&mut self, records: &[Record]) -> Result<Index, StoreError> {
        self.append_all(records.iter())
    }

    fn append_all<'a>(&mut self, records: impl Iterator<Item = &'a Record> + Clone) -> Result<Index, StoreError> {
        let mut last = self.last;
        for record in records.clone() {
            if record.index != last.next() {
                return Err(StoreError::Order { expected: last.next(), found: record.index });
            }
            last = record.index;
        }
        if last == self.last {
            return Ok(last);
        }
        let (limit, lost) = (self.history_limit, self.lost);
        let (mut bytes, mut has_events) = (0, false);
        self.commit(|tx| {
            if lost {
                // Entries exist only in a quorate view, so this host knows the cluster's state now.
                load::forget_loss(tx)?;
            }
            for record in records {
                bytes += insert_entry(tx, record)?;
                has_events |= !record.events.is_empty();
                for event in &record.events {
                    history::insert(tx, event)?;
                }
            }
            if has_events { history::prune(tx, limit) } else { Ok(()) }
        })?;
        self.growth.entry_bytes += bytes;
        (self.last, self.lost) = (last, false);
        Ok(last)
    }

    /// Replaces the snapshot and deletes the entries that it replaces, in one transaction. The history stays.
    ///
    /// # Errors
    /// As for [`Store::append`], and when this host's own snapshot is newer than its last entry.
    pub fn put_snapshot(
        &mut self,
        index: Index,
        term: Term,
        json: &str,
        source: SnapshotSource,
    ) -> Result<(), StoreError> {
        if source == SnapshotSource::Own && index > self.last {
            return Err(StoreError::Order { expected: self.last, found: index });
        }
        self.commit(|tx| {
            let (idx, term) = (column(index.0)?, column(term.0)?);
            let sum = checksum(&[&idx.to_string(), &term.to_string(), json]);
            tx.execute("DELETE FROM snapshot", [])?;
            tx.execute(
                "INSERT INTO snapshot (only, idx, term, state, sum) VALUES (1, ?, ?, ?, ?)",
                params![idx, term, json, sum],
            )?;
            match source {
                SnapshotSource::Own => tx.execute("DELETE FROM entries WHERE idx <= ?", [idx])?,
                SnapshotSource::Peer => tx.execute("DELETE FROM entries", [])?,
            };
            Ok(())
        })?;
        self.growth = Growth { snapshot_bytes: json.len(), entry_bytes: 0 };
        if source == SnapshotSource::Peer {
            self.last = index;
        }
        Ok(())
    }

    /// Adds events that happened while this host was away. They replace events with the same ids, which belong to a
    /// history that this host gave up.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn learn(&mut self, events: &[HistoryEvent]) -> Result<(), StoreError> {
        let limit = self.history_limit;
        self.commit(|tx| {
            for event in events {
                history::insert(tx, event)?;
            }
            history::prune(tx, limit)
        })
    }

    /// The newest events that pass the filter, oldest first.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn history(&self, filter: &EventsParameters) -> Result<Vec<HistoryEvent>, StoreError> {
        history::read(&self.conn, &self.file, filter, &mut |_| true)
    }

    /// Runs `write` in a transaction.
    fn commit(&mut self, write: impl FnOnce(&Transaction<'_>) -> rusqlite::Result<()>) -> Result<(), StoreError> {
        let failed = |error| StoreError::from_sqlite(&self.file, &error);
        open::wait_for_disk(&self.file);
        let tx = self.conn.transaction_with_behavior(TransactionBehavior::Immediate).map_err(failed)?;
        write(&tx).and_then(|()| tx.commit()).map_err(failed)
    }
}

/// Returns the size of its JSON.
fn insert_entry(tx: &Transaction<'_>, record: &Record) -> rusqlite::Result<usize> {
    let Record { index, term, hash, entry, .. } = record;
    let (idx, term) = (column(index.0)?, column(term.0)?);
    let hash = format!("{hash:016x}");
    let text = serde_json::to_string(entry).map_err(unfit)?;
    let sum = checksum(&[&idx.to_string(), &term.to_string(), &hash, &text]);
    tx.prepare_cached(
        "INSERT INTO entries (idx, term, hash, time_ms, kind, node, service, entry, sum) VALUES (?,?,?,?,?,?,?,?,?)",
    )?
    .execute(params![
        idx,
        term,
        hash,
        column(entry.time.0)?,
        kind(&text),
        entry.from.0,
        service(&entry.what),
        text,
        sum
    ])?;
    Ok(text.len())
}
