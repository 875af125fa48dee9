//! Converts entries, snapshots and events to rows and back, and detects damaged rows.

use belay_proto::entry::{Entry, EntryPayload};
use belay_proto::hash::{START, extend};
use belay_proto::history::{EventId, EventName, HistoryEvent};
use belay_proto::{Index, NodeId, Term, Timestamp};
use rusqlite::Row;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// An entry with its position in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its index in the log.
    pub index: Index,
    /// The term of the state after applying it.
    pub term: Term,
    /// The state's log hash after applying it.
    pub hash: u64,
    /// The entry.
    pub entry: Entry,
    /// The events that it caused, for the history. Empty in a record that was loaded from the store.
    pub events: Vec<HistoryEvent>,
}

/// A stored snapshot: the whole state after one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotRow {
    /// The index of the last entry that it includes.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// The state, as the engine serialized it.
    pub json: String,
}

/// The checksum of a row: FNV-1a over its parts. It detects corruption, but not tampering.
pub(super) fn checksum(parts: &[&str]) -> String {
    let sum = parts.iter().fold(START, |sum, part| extend(extend(sum, part.as_bytes()), &[0]));
    format!("{sum:016x}")
}

/// The error for a value that cannot be stored. Its message is just the cause.
pub(super) fn unfit(cause: impl ToString) -> rusqlite::Error {
    rusqlite::Error::ToSqlConversionFailure(cause.to_string().into())
}

/// Converts a number for a column. SQLite's integers are signed, so very large numbers are an error.
pub(super) fn column(number: u64) -> rusqlite::Result<i64> {
    i64::try_from(number).map_err(|_| unfit(format!("{number} does not fit a column")))
}

pub(super) fn number(column: i64) -> Result<u64, String> {
    u64::try_from(column).map_err(|_| format!("negative number {column}"))
}

pub(super) fn hash(text: &str) -> Result<u64, String> {
    if text.len() != 16 {
        return Err(format!("'{text}' is not a hash"));
    }
    u64::from_str_radix(text, 16).map_err(|_| format!("'{text}' is not a hash"))
}

/// The kind of an entry, for the SQL view `stream`: the first string after `"what":` in its JSON.
///
/// A plain text search is enough, because only numeric fields precede that key.
pub(super) fn kind(entry: &str) -> &str {
    entry.split_once("\"what\":").and_then(|(_, what)| what.split('"').nth(1)).unwrap_or_default()
}

/// The service that an entry is about, for the SQL view `stream`.
pub(super) fn service(what: &EntryPayload) -> Option<&str> {
    match what {
        EntryPayload::Request { request, .. } => request.service().map(|name| name.as_str()),
        EntryPayload::Outcome { service, .. } | EntryPayload::Observation { service, .. } => Some(service.as_str()),
        EntryPayload::FoundDefinition { vm, .. }
        | EntryPayload::Edited { vm, .. }
        | EntryPayload::FileRead { vm, .. }
        | EntryPayload::StartedWith { vm, .. }
        | EntryPayload::SetAside { vm, .. }
        | EntryPayload::Choices { vm, .. }
        | EntryPayload::Disks { vm, .. }
        | EntryPayload::Carried { vm, .. }
        | EntryPayload::PutBack { vm, .. } => Some(vm.as_str()),
        _ => None,
    }
}

/// The string to which an enum value is serialized in JSON.
pub(super) fn word<T: Serialize>(value: &T) -> rusqlite::Result<String> {
    match serde_json::to_value(value).map_err(unfit)? {
        serde_json::Value::String(word) => Ok(word),
        other => Err(unfit(format!("{other} is not a word"))),
    }
}

fn from_word<T: DeserializeOwned>(word: String) -> Result<T, String> {
    serde_json::from_value(serde_json::Value::String(word)).map_err(|error| error.to_string())
}

/// The unparsed columns of an entry, in the order of [`ENTRY_COLUMNS`].
pub(super) struct RawEntry {
    pub(super) index: i64,
    term: i64,
    hash: String,
    pub(super) text: String,
    sum: String,
}

pub(super) const ENTRY_COLUMNS: &str = "idx, term, hash, entry, sum";

impl RawEntry {
    pub(super) fn read(row: &Row<'_>) -> rusqlite::Result<Self> {
        Ok(Self { index: row.get(0)?, term: row.get(1)?, hash: row.get(2)?, text: row.get(3)?, sum: row.get(4)? })
    }

    pub(super) fn has_valid_checksum(&self) -> bool {
        self.sum == checksum(&[&self.index.to_string(), &self.term.to_string(), &self.hash, &self.text])
    }

    pub(super) fn parse(&self) -> Result<Record, String> {
        Ok(Record {
            index: Index(number(self.index)?),
            term: Term(number(self.term)?),
            hash: hash(&self.hash)?,
            entry: serde_json::from_str(&self.text).map_err(|error| error.to_string())?,
            events: Vec::new(),
        })
    }
}

pub(super) const EVENT_COLUMNS: &str =
    "idx, part, time_ms, kind, severity, node, service, text, cause_idx, cause_part, state, name";

/// Reads a row with [`EVENT_COLUMNS`].
pub(super) fn event(row: &Row<'_>) -> Result<HistoryEvent, Box<dyn std::error::Error>> {
    let id = |index: i64, part: u32| number(index).map(|index| EventId { index: Index(index), part });
    let cause = row.get::<_, Option<i64>>(8)?.zip(row.get(9)?);
    Ok(HistoryEvent {
        id: id(row.get(0)?, row.get(1)?)?,
        time: Timestamp(number(row.get(2)?)?),
        kind: from_word(row.get(3)?)?,
        // A later version may have stored a name that this one does not know.
        name: row.get::<_, Option<String>>(11)?.and_then(|word| EventName::from_word(&word)),
        severity: from_word(row.get(4)?)?,
        node: row.get::<_, Option<u32>>(5)?.map(NodeId),
        service: row.get::<_, Option<String>>(6)?.map(|name| name.parse()).transpose()?,
        text: row.get(7)?,
        cause: cause.map(|(index, part)| id(index, part)).transpose()?,
        state: row.get::<_, Option<String>>(10)?.map(from_word).transpose()?,
    })
}
