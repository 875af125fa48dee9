//! Runs the store on its own thread, with group commit and retries.
//!
//! Writes are carried out in the order in which they were queued. Entries that arrive during a commit go into the next
//! one together, so a burst of entries needs only a few commits.
//!
//! While the disk is full or fails, the thread keeps the queue, retries, and reports the error in [`Health`]. A write
//! is confirmed only once it is on disk. Queries of the history use another thread ([`super::reader`]).

use super::error::StoreError;
use super::file::{SnapshotSource, Store};
use super::reader::{self, QuerySlot, Reader};
use super::row::Record;
use super::thread::StoreThread;
use belay_proto::history::HistoryEvent;
use belay_proto::{Index, Term};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// The delay before a failed write is retried.
const RETRY: Duration = Duration::from_millis(500);

/// The maximum number of entries that are grouped into one commit, so that the first entry of a long queue does not
/// wait for the last.
const BATCH: usize = 512;

/// Whether the store can write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Health {
    /// The store works.
    #[default]
    Writing,
    /// A write has failed with a transient error and is being retried. No write is confirmed meanwhile.
    Waiting(StoreError),
    /// A write has failed permanently, and the daemon must exit.
    Broken(StoreError),
}

/// A queued write. It resolves when the data is on disk, or when the write has failed permanently.
#[derive(Debug)]
#[must_use = "the data is on disk only when this has resolved"]
pub struct Pending(oneshot::Receiver<Result<Index, StoreError>>);

impl Future for Pending {
    type Output = Result<Index, StoreError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|answer| answer.unwrap_or(Err(StoreError::Closed)))
    }
}

/// The handle of the store's thread. Dropping it flushes the queue, if the disk works, and joins the thread.
#[derive(Debug)]
pub struct StoreHandle {
    writer: StoreThread<Sender<Command>>,
    health: watch::Receiver<Health>,
    reader: Reader,
    wants_snapshot: Arc<AtomicBool>,
}

struct Command {
    write: Write,
    done: oneshot::Sender<Result<Index, StoreError>>,
}

enum Write {
    Records(Vec<Record>),
    Snapshot { index: Index, term: Term, json: String, source: SnapshotSource },
    Promise(Term),
    Events(Vec<HistoryEvent>),
}

impl Command {
    fn records(&self) -> &[Record] {
        match &self.write {
            Write::Records(records) => records,
            Write::Snapshot { .. } | Write::Promise(_) | Write::Events(_) => &[],
        }
    }
}

impl StoreHandle {
    /// Moves the store to its own thread.
    ///
    /// # Errors
    /// When the file cannot be opened a second time for reading, or a thread cannot be started.
    pub fn spawn(store: Store) -> Result<Self, StoreError> {
        let file = store.file().to_owned();
        let reader = reader::spawn(&file)?;
        let (commands, queue) = channel();
        let (health_sender, health) = watch::channel(Health::Writing);
        let wants_snapshot = Arc::<AtomicBool>::default();
        let writer = Writer {
            store,
            queue,
            health_sender,
            waiting: VecDeque::new(),
            open: true,
            wants_snapshot: Arc::clone(&wants_snapshot),
            asked: false,
        };
        let writer = StoreThread::spawn("belay-store", &file, commands, move || writer.run())?;
        Ok(Self { writer, health, reader, wants_snapshot })
    }

    /// Queues entries. The result is the index of the last entry on disk.
    pub fn append(&self, records: Vec<Record>) -> Pending {
        self.send(Write::Records(records))
    }

    /// Queues a snapshot, in order with the entries.
    pub fn put_snapshot(&self, index: Index, term: Term, json: String, source: SnapshotSource) -> Pending {
        self.send(Write::Snapshot { index, term, json, source })
    }

    /// Whether the log has grown enough that the caller should queue a snapshot. Returns `true` only once for each
    /// snapshot that is due.
    #[must_use]
    pub fn wants_snapshot(&self) -> bool {
        self.wants_snapshot.swap(false, Ordering::Relaxed)
    }

    /// Queues this host's promise that later rounds will use a higher term than this one.
    pub fn promise(&self, term: Term) -> Pending {
        self.send(Write::Promise(term))
    }

    /// Queues events from a peer's snapshot for the history.
    pub fn learn(&self, events: Vec<HistoryEvent>) -> Pending {
        self.send(Write::Events(events))
    }

    /// Subscribes to changes of the store's health.
    #[must_use]
    pub fn health(&self) -> watch::Receiver<Health> {
        self.health.clone()
    }

    /// Reserves a slot for a query of the history, or returns `None` if too many queries are waiting.
    #[must_use]
    pub fn reserve_query(&self) -> Option<QuerySlot<'_>> {
        self.reader.queue.as_ref()?.try_reserve().ok().map(QuerySlot)
    }

    fn send(&self, write: Write) -> Pending {
        let (done, pending) = oneshot::channel();
        if let Some(commands) = &self.writer.queue {
            // If the thread has exited, `done` is dropped with the command, and the result is `Closed`.
            let _ = commands.send(Command { write, done });
        }
        Pending(pending)
    }
}

struct Writer {
    store: Store,
    queue: Receiver<Command>,
    health_sender: watch::Sender<Health>,
    waiting: VecDeque<Command>,
    /// Cleared when the thread finds, while retrying a write, that the handle has been dropped.
    open: bool,
    /// Set to ask the handle's owner for a snapshot.
    wants_snapshot: Arc<AtomicBool>,
    /// Whether the thread has already asked for the snapshot that is due.
    asked: bool,
}

impl Writer {
    fn run(mut self) {
        loop {
            if self.waiting.is_empty() {
                match self.queue.recv() {
                    Ok(command) => self.waiting.push_back(command),
                    Err(_) => return,
                }
            }
            self.waiting.extend(self.queue.try_iter());
            match self.write_next() {
                Ok(()) => self.set_health(Health::Writing),
                Err(error) if error.is_transient() => {
                    if !self.wait_for_disk(error) {
                        return;
                    }
                }
                Err(error) => self.set_health(Health::Broken(error)),
            }
        }
    }

    /// Commits the next command, or a batch of consecutive appends, and answers the callers. After a transient error
    /// the commands stay in the queue.
    fn write_next(&mut self) -> Result<(), StoreError> {
        let (mut commands, mut entries) = (0, 0);
        for command in &self.waiting {
            let Write::Records(records) = &command.write else { break };
            entries += records.len();
            if commands > 0 && entries > BATCH {
                break;
            }
            commands += 1;
        }
        let result = match self.waiting.front().map(|command| &command.write) {
            Some(Write::Snapshot { index, term, json, source }) => {
                commands = 1;
                self.store.put_snapshot(*index, *term, json, *source).map(|()| self.store.last())
            }
            Some(Write::Promise(term)) => {
                commands = 1;
                self.store.promise(*term).map(|()| self.store.last())
            }
            Some(Write::Events(events)) => {
                commands = 1;
                self.store.learn(events).map(|()| self.store.last())
            }
            _ => self.store.append_all(self.waiting.iter().take(commands).flat_map(Command::records)),
        };
        if let Err(error) = &result
            && error.is_transient()
        {
            return Err(error.clone());
        }
        let needs_snapshot = self.store.growth.needs_snapshot();
        if needs_snapshot != std::mem::replace(&mut self.asked, needs_snapshot) {
            self.wants_snapshot.store(needs_snapshot, Ordering::Relaxed);
        }
        // Answer in reverse order. The main loop waits for the first write, and then finds the whole batch complete, so
        // it sends one acknowledgement for all of them.
        for command in self.waiting.drain(..commands).rev() {
            // The caller may have stopped waiting.
            let _ = command.done.send(result.clone());
        }
        result.map(|_| ())
    }

    /// Waits before the next retry. Returns `false` if the daemon is exiting, which must not hang on a full disk. The
    /// writes that are dropped then were never confirmed.
    fn wait_for_disk(&mut self, error: StoreError) -> bool {
        if !self.open {
            tracing::error!(%error, unwritten = self.waiting.len(), "closing the store; its last entries are not on disk and were not acknowledged");
            return false;
        }
        self.set_health(Health::Waiting(error));
        match self.queue.recv_timeout(RETRY) {
            Ok(command) => {
                self.waiting.push_back(command);
                std::thread::sleep(RETRY);
            }
            Err(std::sync::mpsc::RecvTimeoutError::Timeout) => {}
            // The handle was dropped. Retry once more, and then exit.
            Err(std::sync::mpsc::RecvTimeoutError::Disconnected) => self.open = false,
        }
        true
    }

    fn set_health(&mut self, health: Health) {
        let changed = self.health_sender.send_if_modified(|old| {
            // A broken store stays broken: an entry is missing on disk, so no later entry can follow it.
            let changed = *old != health && !matches!(old, Health::Broken(_));
            if changed {
                old.clone_from(&health);
            }
            changed
        });
        match (changed, &health) {
            (false, _) => {}
            (true, Health::Writing) => tracing::info!("the cluster state can be saved on this host again"),
            (true, Health::Waiting(error) | Health::Broken(error)) => {
                tracing::error!(%error, "cannot save the cluster state on this host")
            }
        }
    }
}
