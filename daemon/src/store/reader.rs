//! Serves queries of the history on a separate thread and connection, with a short queue.
//!
//! Any local user can query the history, so that must not delay recovery. Executors use other threads, and in WAL mode
//! the store can commit while this connection reads.

use super::error::StoreError;
use super::thread::StoreThread;
use super::{history, open};
use belay_proto::control::EventsParameters;
use belay_proto::history::HistoryEvent;
use rusqlite::Connection;
use std::path::{Path, PathBuf};
use tokio::sync::mpsc::{self, Permit};

/// How many queries may wait. Each takes milliseconds, and a client that finds the queue full is told to retry.
const QUEUE: usize = 16;

pub(super) type Query = Box<dyn FnOnce(&HistoryReader) + Send>;

pub(super) type Reader = StoreThread<mpsc::Sender<Query>>;

pub(super) fn spawn(file: &Path) -> Result<Reader, StoreError> {
    let history = HistoryReader { conn: open::open_to_read(file)?, file: file.to_owned() };
    let (queue, mut queries) = mpsc::channel::<Query>(QUEUE);
    StoreThread::spawn("belay-history", file, queue, move || {
        while let Some(query) = queries.blocking_recv() {
            query(&history);
        }
    })
}

/// A reserved slot in the reader's queue.
#[must_use = "dropping this frees the slot"]
pub struct QuerySlot<'a>(pub(super) Permit<'a, Query>);

impl QuerySlot<'_> {
    /// Queues a query, which runs on the reader's thread.
    pub fn read(self, query: impl FnOnce(&HistoryReader) + Send + 'static) {
        self.0.send(Box::new(query));
    }
}

/// Read-only access to the history, which is passed to each query.
#[derive(Debug)]
pub struct HistoryReader {
    conn: Connection,
    file: PathBuf,
}

impl HistoryReader {
    /// Reads the newest events that match the filter, and returns them oldest first.
    ///
    /// It calls `wants_more` after each event, starting with the newest, and stops when that returns `false`.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn newest(
        &self,
        filter: &EventsParameters,
        wants_more: &mut dyn FnMut(&HistoryEvent) -> bool,
    ) -> Result<Vec<HistoryEvent>, StoreError> {
        open::wait_for_disk(&self.file);
        history::read(&self.conn, &self.file, filter, wants_more)
    }
}
