//! The table of events, which is the cluster's history. It is separate from the entries, so that it survives log
//! compaction.

use super::error::StoreError;
use super::row::{EVENT_COLUMNS, column, word};
use super::schema::ADD_NAMES;
use belay_proto::ServiceName;
use belay_proto::control::EventsParameters;
use belay_proto::history::{EventId, EventName, HistoryEvent};
use rusqlite::{Connection, Params, ToSql, Transaction, params, params_from_iter};
use std::path::Path;

/// Adds an event. A stored event with the same id is from a diverged log that this host has discarded, and is replaced.
pub(super) fn insert(tx: &Transaction<'_>, event: &HistoryEvent) -> rusqlite::Result<()> {
    tx.prepare_cached(
        "INSERT OR REPLACE INTO events \
         (idx, part, time_ms, kind, severity, node, service, text, cause_idx, cause_part, state, name) \
         VALUES (?,?,?,?,?,?,?,?,?,?,?,?)",
    )?
    .execute(params![
        column(event.id.index.0)?,
        event.id.part,
        column(event.time.0)?,
        event.kind.word(),
        word(&event.severity)?,
        event.node.map(|node| node.0),
        event.service.as_ref().map(ServiceName::as_str),
        event.text,
        event.cause.map(|cause| column(cause.index.0)).transpose()?,
        event.cause.map(|cause| cause.part),
        event.state.as_ref().map(word).transpose()?,
        event.name.map(EventName::word),
    ])?;
    Ok(())
}

/// Whether this event is stored, in any wording.
pub(super) fn has(tx: &Transaction<'_>, event: &HistoryEvent) -> rusqlite::Result<bool> {
    let (index, time) = (column(event.id.index.0)?, column(event.time.0)?);
    let (node, service) = (event.node.map(|node| node.0), event.service.as_ref().map(ServiceName::as_str));
    tx.prepare_cached(
        "SELECT 1 FROM events WHERE idx = ? AND part = ? AND time_ms = ? AND kind = ? AND node IS ? AND service IS ?",
    )?
    .exists(params![index, event.id.part, time, event.kind.word(), node, service])
}

/// Adds the column for event names if it is missing, as in a new store or one of release 0.2.0 or earlier.
pub(super) fn add_names(tx: &Transaction<'_>) -> rusqlite::Result<()> {
    let has_names = "SELECT count(*) FROM pragma_table_info('events') WHERE name = 'name'";
    if tx.query_row(has_names, [], |row| row.get(0))? { Ok(()) } else { tx.execute_batch(ADD_NAMES) }
}

/// Deletes the oldest events above the limit. Replaced events leave gaps in `seq`, so slightly fewer events may remain.
pub(super) fn prune(tx: &Transaction<'_>, limit: u64) -> rusqlite::Result<()> {
    tx.prepare_cached("DELETE FROM events WHERE seq <= (SELECT max(seq) FROM events) - ?")?
        .execute([column(limit)?])?;
    Ok(())
}

/// Reads the newest events that match the filter, and returns them oldest first.
///
/// It calls `wants_more` after each event, starting with the newest, and stops when that returns `false`.
pub(super) fn read(
    conn: &Connection,
    file: &Path,
    filter: &EventsParameters,
    wants_more: &mut dyn FnMut(&HistoryEvent) -> bool,
) -> Result<Vec<HistoryEvent>, StoreError> {
    let EventsParameters { service, node, since, last, before } = filter;
    // Build the query from only the conditions that apply: with `? IS NULL OR service = ?`, SQLite would not use the
    // index.
    let mut conditions = vec!["TRUE"];
    let mut values: Vec<Box<dyn ToSql>> = Vec::new();
    if let Some(service) = service {
        conditions.push("service = ?");
        values.push(Box::new(service.as_str().to_owned()));
    }
    if let Some(node) = node {
        conditions.push("node = ?");
        values.push(Box::new(node.0));
    }
    if let Some(since) = since {
        conditions.push("time_ms >= ?");
        values.push(Box::new(i64::try_from(since.0).unwrap_or(i64::MAX)));
    }
    if let Some(EventId { index, part }) = before {
        conditions.push("(idx, part) < (?, ?)");
        values.push(Box::new(i64::try_from(index.0).unwrap_or(i64::MAX)));
        values.push(Box::new(part));
    }
    values.push(Box::new(last.unwrap_or(u32::MAX)));
    // Order by id and not by insertion, because a host that was away inserts older events late, and a client that pages
    // through the history would miss them.
    let rest = format!("WHERE {} ORDER BY idx DESC, part DESC LIMIT ?", conditions.join(" AND "));
    let events = select(
        conn,
        file,
        &format!("SELECT {EVENT_COLUMNS} FROM events {rest}"),
        params_from_iter(values),
        wants_more,
    )?;
    Ok(events.into_iter().rev().map(HistoryEvent::with_released_name).collect())
}

/// All events of a store with the first layout, which lacks two columns, in the order in which they were written.
pub(super) fn of_first_layout(conn: &Connection, file: &Path) -> Result<Vec<HistoryEvent>, StoreError> {
    let columns = EVENT_COLUMNS.replace("state, name", "NULL, NULL");
    select(conn, file, &format!("SELECT {columns} FROM events ORDER BY seq"), [], &mut |_| true)
}

fn select(
    conn: &Connection,
    file: &Path,
    query: &str,
    with: impl Params,
    wants_more: &mut dyn FnMut(&HistoryEvent) -> bool,
) -> Result<Vec<HistoryEvent>, StoreError> {
    let failed = |e: rusqlite::Error| StoreError::from_sqlite(file, &e);
    let mut statement = conn.prepare_cached(query).map_err(failed)?;
    let mut rows = statement.query(with).map_err(failed)?;
    let mut events = Vec::new();
    while let Some(row) = rows.next().map_err(failed)? {
        let event = super::row::event(row).map_err(|detail| StoreError::Damaged {
            file: file.to_owned(),
            detail: format!("an event of the history: {detail}"),
        })?;
        let more = wants_more(&event);
        events.push(event);
        if !more {
            break;
        }
    }
    Ok(events)
}
