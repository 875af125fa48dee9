//! Reads the history for clients on a thread and a connection of its own, with a short queue.
//!
//! Any local user can ask for the history, so this must not delay recovery. Executors use other threads, and SQLite's
//! log lets the store commit while this connection reads.

use super::error::StoreError;
use super::history;
use super::open;
use belay_proto::control::EventsParameters;
use belay_proto::history::HistoryEvent;
use rusqlite::Connection;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use tokio::sync::mpsc::{self, Permit};

/// How many queries may wait. Each takes milliseconds. When the queue is full, the client is told to try again.
const QUEUE: usize = 16;

type Query = Box<dyn FnOnce(&HistoryReader) + Send>;

/// The handle of the thread. Dropping it ends the thread after the queries in the queue.
#[derive(Debug)]
pub(super) struct Reader {
    queue: Option<mpsc::Sender<Query>>,
    thread: Option<JoinHandle<()>>,
}

impl Reader {
    pub(super) fn spawn(file: &Path) -> Result<Self, StoreError> {
        let history = HistoryReader { conn: open::open_to_read(file)?, file: file.to_owned() };
        let (queue, mut queries) = mpsc::channel::<Query>(QUEUE);
        let thread = std::thread::Builder::new()
            .name("belay-history".to_owned())
            .spawn(move || {
                while let Some(query) = queries.blocking_recv() {
                    query(&history);
                }
            })
            .map_err(|e| StoreError::Refused {
                file: file.to_owned(),
                detail: format!("cannot start a thread: {e}"),
            })?;
        Ok(Self { queue: Some(queue), thread: Some(thread) })
    }

    pub(super) fn reserve(&self) -> Option<QuerySlot<'_>> {
        self.queue.as_ref()?.try_reserve().ok().map(QuerySlot)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// A slot in the reader's queue.
#[must_use = "dropping this frees the slot"]
pub struct QuerySlot<'a>(Permit<'a, Query>);

impl QuerySlot<'_> {
    /// Queues a query. It runs on the reader's thread.
    pub fn read(self, query: impl FnOnce(&HistoryReader) + Send + 'static) {
        self.0.send(Box::new(query));
    }
}

/// The history, as a query reads it.
#[derive(Debug)]
pub struct HistoryReader {
    conn: Connection,
    file: PathBuf,
}

impl HistoryReader {
    /// Reads the newest events that pass the filter, and returns them oldest first. Calls `wants_more` after each
    /// event, from the newest on, and stops when it returns `false`.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn newest(
        &self,
        filter: &EventsParameters,
        wants_more: &mut dyn FnMut(&HistoryEvent) -> bool,
    ) -> Result<Vec<HistoryEvent>, StoreError> {
        history::read(&self.conn, &self.file, filter, wants_more)
    }
}
