//! Loads and verifies the store when the daemon starts, and maintains the table `meta`.

use super::error::{StoreError, unreadable};
use super::file::Store;
use super::row::{ENTRY_COLUMNS, RawEntry, Record, SnapshotRow, checksum, number};
use super::schema::meta;
use super::version;
use belay_proto::{Incarnation, Index, NodeId, Software, Term};
use rusqlite::{Connection, OptionalExtension, Transaction};
use std::fmt;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// The key in `meta` of the flag that this host has lost its state.
pub(super) const LOST: &str = "lost";

/// The data from which a restarted daemon continues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Loaded {
    /// The owner of the store, after the first [`Store::claim`].
    pub identity: Option<Identity>,
    /// The last snapshot.
    pub snapshot: Option<SnapshotRow>,
    /// The entries after the snapshot, without gaps.
    pub entries: Vec<Record>,
    /// The size of their JSON in bytes.
    pub entry_bytes: usize,
    /// The highest term that this host has promised.
    pub promised: Term,
    /// Whether this host has lost entries that it may have acknowledged, because its store was damaged or incomplete,
    /// and has not stored an entry since.
    pub lost: bool,
    /// Set if only a newer version can read the store. The other fields then describe an empty store, and the daemon
    /// must take no part in the cluster.
    pub newer: Option<StoreError>,
    /// The number of this run of the daemon. It is already on disk, and is higher than all earlier ones, even if the
    /// clock was set back.
    pub incarnation: Incarnation,
}

impl Loaded {
    /// The index of the last entry on disk, whether in the snapshot or after it.
    #[must_use]
    pub fn last(&self) -> Index {
        let snapshot = self.snapshot.as_ref().map(|snapshot| snapshot.index);
        self.entries.last().map(|entry| entry.index).or(snapshot).unwrap_or_default()
    }
}

/// The owner of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's name.
    pub cluster: String,
    /// The host's node id.
    pub node: NodeId,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {} of cluster '{}'", self.node, self.cluster)
    }
}

impl Store {
    /// Records the owner of a new store, or verifies that of an existing one.
    ///
    /// With a directory copied from another host or cluster, this host would acknowledge entries that it never
    /// received.
    ///
    /// # Errors
    /// When the store has another owner, or cannot be written.
    pub fn claim(&mut self, identity: &Identity) -> Result<(), StoreError> {
        match read_identity(&self.conn, &self.file)? {
            Some(found) if found == *identity => Ok(()),
            Some(found) => Err(StoreError::WrongOwner {
                file: self.file.clone(),
                found: found.to_string(),
                wanted: identity.to_string(),
            }),
            None => self.commit(|tx| {
                put_meta(tx, "cluster", &identity.cluster)?;
                put_meta(tx, "node", &identity.node.to_string())
            }),
        }
    }

    /// Sets the flag that this host has lost its state. The next append clears it.
    pub(super) fn note_lost(&mut self) -> Result<(), StoreError> {
        self.commit(|tx| put_meta(tx, LOST, "yes"))?;
        self.lost = true;
        Ok(())
    }

    /// Stores this host's promise that later rounds will use a higher term than this one. The promise survives
    /// snapshots.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub fn promise(&mut self, term: Term) -> Result<(), StoreError> {
        self.commit(|tx| put_meta(tx, "promised", &term.to_string()))
    }

    /// Stores and returns the next incarnation: the time in microseconds, or the last one plus 1 if the clock was set
    /// back. Also records the version of this build.
    pub(super) fn next_incarnation(&mut self) -> Result<Incarnation, StoreError> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_micros());
        let before = meta_number(&self.conn, &self.file, "incarnation")?.unwrap_or(0);
        let next = u64::try_from(now).unwrap_or(u64::MAX).max(before.saturating_add(1));
        self.commit(|tx| {
            super::history::add_names(tx)?;
            put_meta(tx, version::VERSION, &Software::this_build().version)?;
            put_meta(tx, "incarnation", &next.to_string())
        })?;
        Ok(Incarnation(next))
    }
}

/// Reads the snapshot, the entries and the metadata. A gap in the entries or a damaged row is an error.
pub(super) fn load(conn: &Connection, file: &Path) -> Result<Loaded, StoreError> {
    let (snapshot, rows) = read_rows(conn, file)?;
    // Check for a newer protocol before parsing. Otherwise an entry that this build does not know would look like
    // damage, and a valid store would be set aside.
    for json in snapshot.iter().map(|row| &row.json).chain(rows.iter().map(|row| &row.text)) {
        version::check_text(conn, file, json)?;
    }
    let parse = |row: &RawEntry| row.parse().map_err(|e| damaged(file, format!("entry {}: {e}", row.index)));
    let entries = rows.iter().map(parse).collect::<Result<_, _>>()?;
    let identity = read_identity(conn, file)?;
    let promised = Term(meta_number(conn, file, "promised")?.unwrap_or(0));
    let lost = meta(conn, file, LOST)?.is_some();
    let entry_bytes = rows.iter().map(|row| row.text.len()).sum();
    Ok(Loaded { identity, snapshot, entries, entry_bytes, promised, lost, ..Loaded::default() })
}

fn read_snapshot(conn: &Connection, file: &Path) -> Result<Option<SnapshotRow>, StoreError> {
    let row: Option<(i64, i64, String, String)> = conn
        .query_row("SELECT idx, term, state, sum FROM snapshot", [], |row| {
            Ok((row.get(0)?, row.get(1)?, row.get(2)?, row.get(3)?))
        })
        .optional()
        .map_err(|e| unreadable(file, &e))?;
    let Some((index, term, json, sum)) = row else { return Ok(None) };
    if checksum(&[&index.to_string(), &term.to_string(), &json]) != sum {
        return Err(damaged(file, format!("the snapshot at entry {index} has a wrong checksum")));
    }
    let positive = |column| number(column).map_err(|e| damaged(file, format!("the snapshot: {e}")));
    Ok(Some(SnapshotRow { index: Index(positive(index)?), term: Term(positive(term)?), json }))
}

/// Reads the snapshot and the entries without parsing them, and verifies their checksums and that there is no gap.
pub(super) fn read_rows(conn: &Connection, file: &Path) -> Result<(Option<SnapshotRow>, Vec<RawEntry>), StoreError> {
    let snapshot = read_snapshot(conn, file)?;
    let mut statement =
        conn.prepare(&format!("SELECT {ENTRY_COLUMNS} FROM entries ORDER BY idx")).map_err(|e| unreadable(file, &e))?;
    let rows = statement.query_map([], RawEntry::read).map_err(|e| unreadable(file, &e))?;
    let rows: Vec<RawEntry> = rows.collect::<Result<_, _>>().map_err(|e| unreadable(file, &e))?;
    let mut last = snapshot.as_ref().map(|s| s.index).unwrap_or_default();
    for row in &rows {
        last = last.next();
        if !row.has_valid_checksum() {
            return Err(damaged(file, format!("entry {}: its checksum is wrong", row.index)));
        }
        if number(row.index) != Ok(last.0) {
            return Err(damaged(file, format!("entry {last} is missing, the next one is {}", row.index)));
        }
    }
    Ok((snapshot, rows))
}

fn read_identity(conn: &Connection, file: &Path) -> Result<Option<Identity>, StoreError> {
    let Some(cluster) = meta(conn, file, "cluster")? else { return Ok(None) };
    let node = meta_number(conn, file, "node")?.and_then(|n| u32::try_from(n).ok());
    let node = node.ok_or_else(|| damaged(file, "it names a cluster but no member".to_owned()))?;
    Ok(Some(Identity { cluster, node: NodeId(node) }))
}

fn meta_number(conn: &Connection, file: &Path, key: &str) -> Result<Option<u64>, StoreError> {
    let Some(text) = meta(conn, file, key)? else { return Ok(None) };
    text.parse().map(Some).map_err(|_| damaged(file, format!("{key} is '{text}', which is not a number")))
}

pub(super) fn forget_loss(tx: &Transaction<'_>) -> rusqlite::Result<()> {
    tx.execute("DELETE FROM meta WHERE key = ?", [LOST])?;
    Ok(())
}

fn put_meta(tx: &Transaction<'_>, key: &str, value: &str) -> rusqlite::Result<()> {
    tx.execute("INSERT OR REPLACE INTO meta (key, value) VALUES (?, ?)", [key, value])?;
    Ok(())
}

fn damaged(file: &Path, detail: String) -> StoreError {
    StoreError::Damaged { file: file.to_owned(), detail }
}
