//! The SQL schema of the store.
//!
//! A restarted daemon continues from `snapshot` and `entries`, and `events` is the history. The views `history` and
//! `stream` are for administrators who inspect the file with `sqlite3`, and show times as text.

use super::error::{StoreError, unreadable};
use rusqlite::{Connection, OptionalExtension};
use std::path::Path;

/// Marks the file as a Belay store (`Blay` in SQLite's application id).
pub(super) const APPLICATION_ID: u32 = 0x426c_6179;

/// The schema version that this build writes, stored in `PRAGMA user_version`.
pub(super) const SCHEMA_VERSION: u32 = 2;

/// Creates the tables in an empty database.
///
/// Hashes are hexadecimal text because SQLite's integers are signed. `sum` is a checksum that detects corruption,
/// because SQLite itself has checksums only in its write-ahead log.
pub(super) const CREATE: &str = "
CREATE TABLE meta (
    key   TEXT PRIMARY KEY,
    value TEXT NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE snapshot (
    only  INTEGER PRIMARY KEY CHECK (only = 1),
    idx   INTEGER NOT NULL,
    term  INTEGER NOT NULL,
    state TEXT NOT NULL,
    sum   TEXT NOT NULL
) STRICT;

CREATE TABLE entries (
    idx     INTEGER PRIMARY KEY,
    term    INTEGER NOT NULL,
    hash    TEXT NOT NULL,
    time_ms INTEGER NOT NULL,
    kind    TEXT NOT NULL,
    node    INTEGER NOT NULL,
    service TEXT,
    entry   TEXT NOT NULL,
    sum     TEXT NOT NULL
) STRICT;

CREATE TABLE events (
    seq        INTEGER PRIMARY KEY,
    idx        INTEGER NOT NULL,
    part       INTEGER NOT NULL,
    time_ms    INTEGER NOT NULL,
    kind       TEXT NOT NULL,
    severity   TEXT NOT NULL,
    node       INTEGER,
    service    TEXT,
    text       TEXT NOT NULL,
    cause_idx  INTEGER,
    cause_part INTEGER,
    state      TEXT,
    UNIQUE (idx, part)
) STRICT;

CREATE INDEX events_of_service ON events (service, seq);

CREATE VIEW stream AS
    SELECT idx, term, strftime('%Y-%m-%d %H:%M:%f', time_ms / 1000.0, 'unixepoch') AS time_utc,
           kind, node, service, entry
    FROM entries ORDER BY idx;
";

/// Upgrades the tables from the first layout to this one.
pub(super) const UPGRADE: &str = "ALTER TABLE events ADD COLUMN state TEXT;";

/// Adds the column for event names and the view `history`. New stores get them this way too.
///
/// This does not raise the layout number: release 0.2.0 names the columns that it reads and writes, so it can still use
/// the file.
pub(super) const ADD_NAMES: &str = "
ALTER TABLE events ADD COLUMN name TEXT;

DROP VIEW IF EXISTS history;
CREATE VIEW history AS
    SELECT idx || '.' || part AS id,
           strftime('%Y-%m-%d %H:%M:%f', time_ms / 1000.0, 'unixepoch') AS time_utc,
           kind, severity, node, service, text,
           cause_idx || '.' || cause_part AS cause, name
    FROM events ORDER BY seq;
";

pub(super) fn layout(conn: &Connection) -> rusqlite::Result<u32> {
    conn.query_row("PRAGMA user_version", [], |row| row.get(0))
}

pub(super) fn meta(conn: &Connection, file: &Path, key: &str) -> Result<Option<String>, StoreError> {
    conn.query_row("SELECT value FROM meta WHERE key = ?", [key], |row| row.get(0))
        .optional()
        .map_err(|e| unreadable(file, &e))
}
