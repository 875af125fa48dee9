//! Runs the store on a thread of its own. Entries that arrive during a commit go into the next commit together, so a
//! burst of entries needs only a few commits.
//!
//! While the disk is full or fails, the thread keeps the entries, tries again, and reports it in [`Health`]. Callers
//! wait until their entries are on disk, so the daemon acknowledges nothing meanwhile. Another thread reads the history
//! ([`super::reader`]).

use super::error::StoreError;
use super::reader::{self, QuerySlot, Reader};
use super::{Record, SnapshotSource, Store};
use belay_proto::history::HistoryEvent;
use belay_proto::{Index, Term};
use std::collections::VecDeque;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Poll};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// How long the thread waits before it tries to write again.
const RETRY: Duration = Duration::from_millis(500);

/// The most entries in one commit, so that the first entry of a long queue does not wait for the last.
const BATCH: usize = 512;

/// Whether the store can write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Health {
    /// The store works.
    #[default]
    Writing,
    /// The store cannot write, and tries again. The daemon acknowledges nothing meanwhile.
    Waiting(StoreError),
    /// The store cannot write, and will not recover. The daemon must end.
    Broken(StoreError),
}

/// A write in the queue. Resolves when the data is on disk, or when it can never be written.
#[derive(Debug)]
#[must_use = "the data is on disk only when this has resolved"]
pub struct Pending(oneshot::Receiver<Result<Index, StoreError>>);

impl Future for Pending {
    type Output = Result<Index, StoreError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|answer| answer.unwrap_or(Err(StoreError::Closed)))
    }
}

/// The handle of the store's thread. Dropping it writes the queue, if the disk works, and ends the thread.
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
    /// Moves the store to a thread of its own.
    ///
    /// # Errors
    /// When the file cannot be opened a second time for reading, or the kernel has no thread left.
    pub fn spawn(store: Store) -> Result<Self, StoreError> {
        let file = store.file().to_owned();
        let reader = reader::spawn(&file)?;
        let (commands, queue) = channel();
        let (tell, health) = watch::channel(Health::Writing);
        let wants_snapshot = Arc::<AtomicBool>::default();
        let ask = Arc::clone(&wants_snapshot);
        let writer = Writer { store, queue, tell, waiting: VecDeque::new(), open: true, ask, asked: false };
        let writer = StoreThread::spawn("belay-store", &file, commands, move || writer.run())?;
        Ok(Self { writer, health, reader, wants_snapshot })
    }

    /// Queues entries. Resolves to the last entry on disk.
    pub fn append(&self, records: Vec<Record>) -> Pending {
        self.send(Write::Records(records))
    }

    /// Queues a snapshot, in order with the entries.
    pub fn put_snapshot(&self, index: Index, term: Term, json: String, source: SnapshotSource) -> Pending {
        self.send(Write::Snapshot { index, term, json, source })
    }

    /// Whether the caller has to queue a snapshot, because the entries have grown. Says so once for each snapshot.
    #[must_use]
    pub fn wants_snapshot(&self) -> bool {
        self.wants_snapshot.swap(false, Ordering::Relaxed)
    }

    /// Queues a promise that this host never again opens a term up to this one.
    pub fn promise(&self, term: Term) -> Pending {
        self.send(Write::Promise(term))
    }

    /// Queues events from a peer's state, for the history.
    pub fn learn(&self, events: Vec<HistoryEvent>) -> Pending {
        self.send(Write::Events(events))
    }

    /// Tells whether the store can write.
    #[must_use]
    pub fn health(&self) -> watch::Receiver<Health> {
        self.health.clone()
    }

    /// Reserves a slot for a query to the history, or returns `None` when too many queries wait.
    #[must_use]
    pub fn reserve_query(&self) -> Option<QuerySlot<'_>> {
        self.reader.queue.as_ref()?.try_reserve().ok().map(QuerySlot)
    }

    fn send(&self, write: Write) -> Pending {
        let (done, pending) = oneshot::channel();
        if let Some(commands) = &self.writer.queue {
            // If the thread has ended, `done` is dropped with the command and the answer is `Closed`.
            let _ = commands.send(Command { write, done });
        }
        Pending(pending)
    }
}

/// A thread and its queue. Dropping this closes the queue, and waits until the thread has emptied it.
#[derive(Debug)]
pub(super) struct StoreThread<Q> {
    queue: Option<Q>,
    thread: Option<JoinHandle<()>>,
}

impl<Q> StoreThread<Q> {
    pub(super) fn spawn(
        name: &str,
        file: &Path,
        queue: Q,
        work: impl FnOnce() + Send + 'static,
    ) -> Result<Self, StoreError> {
        let failed = |e| StoreError::Refused { file: file.to_owned(), detail: format!("cannot start a thread: {e}") };
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(work).map_err(failed)?;
        Ok(Self { queue: Some(queue), thread: Some(thread) })
    }
}

impl<Q> Drop for StoreThread<Q> {
    fn drop(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct Writer {
    store: Store,
    queue: Receiver<Command>,
    tell: watch::Sender<Health>,
    waiting: VecDeque<Command>,
    /// The handle exists.
    open: bool,
    /// Asks the handle's owner for a snapshot.
    ask: Arc<AtomicBool>,
    /// The thread has asked since the last snapshot.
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
                Err(error) if error.passes() => {
                    if !self.wait_for_disk(error) {
                        return;
                    }
                }
                Err(error) => self.set_health(Health::Broken(error)),
            }
        }
    }

    /// Writes as many commands as fit into one commit, and answers them. After an error that passes, they stay in the
    /// queue.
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
            && error.passes()
        {
            return Err(error.clone());
        }
        let needs_snapshot = self.store.growth.needs_snapshot();
        if needs_snapshot != std::mem::replace(&mut self.asked, needs_snapshot) {
            self.ask.store(needs_snapshot, Ordering::Relaxed);
        }
        // The last one first: a caller that waits for the first one then finds all of them answered.
        for command in self.waiting.drain(..commands).rev() {
            // The caller may no longer wait.
            let _ = command.done.send(result.clone());
        }
        result.map(|_| ())
    }

    /// Waits before the next try. Returns `false` when the daemon is ending, which must not hang on a full disk. The
    /// entries that are lost then were never acknowledged.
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
            // The thread tries once more and then ends.
            Err(std::sync::mpsc::RecvTimeoutError::Disconnected) => self.open = false,
        }
        true
    }

    fn set_health(&mut self, health: Health) {
        let changed = self.tell.send_if_modified(|old| {
            // A broken store stays broken: an entry is missing on disk, so no later entry can be written.
            let changed = *old != health && !matches!(old, Health::Broken(_));
            if changed {
                old.clone_from(&health);
            }
            changed
        });
        match (changed, &health) {
            (false, _) => {}
            (true, Health::Writing) => tracing::info!("the store can write again"),
            (true, Health::Waiting(error) | Health::Broken(error)) => tracing::error!(%error, "the store cannot write"),
        }
    }
}
