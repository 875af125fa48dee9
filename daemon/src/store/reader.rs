//! Reads the history for clients on a thread and a connection of its own, with a short queue.
//!
//! Any local user can ask for the history, so this must not delay recovery. Executors use other threads, and SQLite's
//! log lets the store commit while this connection reads.

use super::error::StoreError;
use super::handle::StoreThread;
use super::history;
use super::open;
use belay_proto::control::EventsParameters;
use belay_proto::history::HistoryEvent;
use rusqlite::Connection;
use std::path::{Path, PathBuf};
use tokio::sync::mpsc::{self, Permit};

/// How many queries may wait. Each takes milliseconds. When the queue is full, the client is told to try again.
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

/// A slot in the reader's queue.
#[must_use = "dropping this frees the slot"]
pub struct QuerySlot<'a>(pub(super) Permit<'a, Query>);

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
        open::wait_for_disk(&self.file);
        history::read(&self.conn, &self.file, filter, wants_more)
    }
}
