//! Durable storage for this host's copy of the replicated log: one SQLite file with the last snapshot, the entries
//! after it, and the history of events.
//!
//! # Durability
//!
//! [`Store::append`] writes entries and their events in one transaction, and returns when they are on disk. Only then
//! does the daemon acknowledge them, so `kill -9` or a power cut loses no acknowledged entry and leaves no partial
//! batch. A restarted daemon restores the snapshot and replays the entries after it ([`Loaded`]). A new snapshot
//! compacts the log from time to time (`growth`).
//!
//! # Failures
//!
//! The daemon keeps running wherever it can, because a host whose daemon does not start gets fenced. But replication is
//! safe only if a host that has forgotten acknowledged entries knows that, and does not vote as if it remembered them.
//!
//! | situation | what happens | module |
//! |---|---|---|
//! | the disk is full or fails | the write has no effect, and [`StoreHandle`] retries it | `handle` |
//! | the node continues from memory meanwhile | the store is first marked as incomplete | `incomplete` |
//! | the file is damaged, or not a Belay store | it is renamed, and the host has lost its state | `set_aside` |
//! | a newer version wrote the file | it is left untouched, and the daemon takes no part | `newer` |
//! | a release before the last one wrote the file | it is converted, and a copy is kept | `convert` |
//!
//! [`Store::open`] only refuses a damaged, foreign or newer file, without changing it. The daemon calls
//! [`Store::open_or_replace`], which handles them as in the table.

mod convert;
mod error;
mod file;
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
mod thread;
mod version;

use belay_engine::state::State;
use belay_proto::control::EventsParameters;
use belay_proto::history::HistoryEvent;
use belay_proto::{Index, Term};
pub use error::StoreError;
pub use file::{SnapshotSource, Store};
use growth::Growth;
pub use handle::{Health, Pending, StoreHandle};
pub use incomplete::marker;
pub use load::{Identity, Loaded};
use nix::fcntl::Flock;
pub use open::FILE_NAME;
pub use reader::{HistoryReader, QuerySlot};
pub use row::{Record, SnapshotRow};
use row::{checksum, column, kind, service, unfit};
use rusqlite::{Transaction, TransactionBehavior, params};
use std::fs::File;
use std::path::Path;

/// How many events the history keeps: a hundred for each of 1,000 services, or about 30 MB.
pub const HISTORY_LIMIT: u64 = 100_000;

impl Store {
    /// Opens and loads the store in this directory, creating the directory and the file if they are missing.
    ///
    /// # Errors
    /// When another daemon uses the directory, or the file is damaged, belongs to another program, or has a newer
    /// layout.
    pub fn open(dir: &Path) -> Result<(Self, Loaded), StoreError> {
        let opened = Self::open_locked(dir, open::lock(dir)?, None, |_| Ok(State::new()));
        opened.map(|(store, loaded, _)| (store, loaded)).map_err(|(error, _)| error)
    }

    /// Opens the store in a directory that this process has locked. On error it returns the lock, so that the caller
    /// can replace the file without letting another daemon in.
    fn open_locked(
        dir: &Path,
        lock: Flock<File>,
        config: Option<&str>,
        read: impl Fn(&Loaded) -> Result<State, String>,
    ) -> Result<(Self, Loaded, State), (StoreError, Flock<File>)> {
        let opened = open::open(dir).and_then(|(conn, file)| {
            convert::convert(&conn, &file, config)?;
            let mut loaded = load::load(&conn, &file)?;
            let mut state = read(&loaded).map_err(|detail| StoreError::Damaged { file: file.clone(), detail })?;
            // Check the replayed state too: a `View` can activate a newer protocol even though this build can read
            // every entry.
            version::check_protocol(&conn, &file, state.protocol())?;
            convert::raise(&conn, &file, &mut loaded, &mut state)?;
            // Only now that the whole file has been read and checked may SQLite checkpoint its log into it.
            open::allow_checkpoint(&conn, &file)?;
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

    /// Converts the mark of an incomplete store into the `lost` flag in the database, and returns whether it was set.
    ///
    /// The mark means that the previous daemon may have acknowledged entries that are not in the file. The flag is
    /// committed before the mark is cleared, so a crash in between cannot lose that fact.
    fn take_mark(&mut self, dir: &Path) -> Result<bool, StoreError> {
        let marked = incomplete::is_marked(dir);
        if marked {
            self.note_lost()?;
        }
        if let Err(error) = incomplete::remove_mark(dir) {
            tracing::error!(
                "cannot write the file 'incomplete' in {}, which belayd needs if that disk fills up: {error}",
                dir.display()
            );
        }
        Ok(marked)
    }

    /// Closes the file and returns the directory's lock.
    fn close(self) -> Flock<File> {
        drop(self.conn);
        self.lock
    }

    /// The index of the last entry on disk.
    #[must_use]
    pub fn last(&self) -> Index {
        self.last
    }

    /// The path of the database file.
    #[must_use]
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Writes entries and their events atomically, and returns once they are on disk.
    ///
    /// # Errors
    /// When the disk is full or fails, or another program has locked the file, all of which are transient
    /// ([`StoreError::is_transient`]). Also when the entries do not directly follow the last stored one.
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
                // Entries are applied only in an open term, so this host has the cluster's state again.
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

    /// Replaces the snapshot and deletes the entries that it supersedes, in one transaction. The history of events is
    /// kept.
    ///
    /// # Errors
    /// As for [`Store::append`], and when this host's own snapshot is ahead of its last stored entry.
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

    /// Adds events that happened while this host was away. One that is stored already keeps the wording that it had
    /// then. Another event with the same id is from a diverged log that this host has discarded, and is replaced.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn learn(&mut self, events: &[HistoryEvent]) -> Result<(), StoreError> {
        let limit = self.history_limit;
        self.commit(|tx| {
            for event in events {
                if !history::has(tx, event)? {
                    history::insert(tx, event)?;
                }
            }
            history::prune(tx, limit)
        })
    }

    /// The newest events that match the filter, oldest first.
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

/// Inserts one entry, and returns the size of its JSON in bytes.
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
