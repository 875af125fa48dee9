//! A ring whose work is done by a thread of its own. The corosync ring and the local ring both are one: they wait for
//! descriptors and make calls that block, which an asynchronous task must not do.

use super::shared::{RingShared, wait_for};
use super::{QuorumProbe, RingError, RingEvent};
use nix::poll::{PollFd, PollFlags};
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// How long leaving may take. After that the other members notice by themselves.
pub(super) const LEAVE_WITHIN: Duration = Duration::from_secs(2);

/// The pause between attempts to connect doubles from the first to the second.
const RECONNECT_AFTER: Duration = Duration::from_millis(20);
const RECONNECT_AFTER_AT_MOST: Duration = Duration::from_secs(1);

const LEFT: &str = "this member left the ring";

/// The daemon's interface to a ring.
#[derive(Debug)]
pub struct Ring {
    shared: Arc<RingShared>,
    /// The largest message in bytes. The thread may lower it once it is connected.
    limit: Arc<AtomicUsize>,
    events: mpsc::Receiver<RingEvent>,
    /// The end of the thread was reported.
    ended: bool,
}

/// The thread's side.
pub(super) struct RingWorker {
    pub(super) shared: Arc<RingShared>,
    pub(super) limit: Arc<AtomicUsize>,
    pub(super) events: mpsc::Sender<RingEvent>,
}

/// Why a connection was lost; the thread connects again. `Ok` if the member left, or the daemon dropped the ring.
pub(super) type Ending = Result<(), String>;

impl Ring {
    /// Starts a thread that calls `connect` again each time a connection is lost.
    ///
    /// `fresh_for` says how long knowledge of quorum counts, `queue` how many events may wait for the daemon.
    pub(super) fn start(
        name: &str,
        limit: usize,
        fresh_for: Duration,
        queue: usize,
        connect: impl FnMut(&mut RingWorker) -> Ending + Send + 'static,
    ) -> io::Result<Self> {
        let (shared, limit) = (Arc::new(RingShared::new(fresh_for)?), Arc::new(AtomicUsize::new(limit)));
        let (sender, events) = mpsc::channel(queue);
        let worker = RingWorker { shared: Arc::clone(&shared), limit: Arc::clone(&limit), events: sender };
        std::thread::Builder::new().name(name.to_owned()).spawn(move || worker.run(connect))?;
        Ok(Self { shared, limit, events, ended: false })
    }

    /// Like [`Ring::propose`], but an urgent message passes those of this member that are not sent yet.
    pub(crate) fn queue(&self, bytes: Vec<u8>, urgent: bool) -> Result<(), RingError> {
        let limit = self.limit.load(Ordering::Relaxed);
        if bytes.len() > limit {
            return Err(RingError::TooLarge { size: bytes.len(), limit });
        }
        self.shared.propose(bytes, urgent)
    }

    /// Does not wait for the thread, which may be inside a call to a frozen corosync.
    fn stop(&mut self) {
        // This also ends a wait of the thread for room.
        self.events.close();
        self.shared.waker.wake();
    }

    /// Waits for the next event. Cancel-safe.
    pub async fn next(&mut self) -> RingEvent {
        match self.events.recv().await {
            Some(event) => {
                self.shared.made_room();
                event
            }
            None if self.ended => std::future::pending().await,
            None => {
                self.ended = true;
                RingEvent::Down { reason: LEFT.to_owned() }
            }
        }
    }

    /// The next event, if one waits.
    pub(crate) fn waiting(&mut self) -> Option<RingEvent> {
        self.events.try_recv().ok().inspect(|_| self.shared.made_room())
    }

    /// Queues a message to all members, including this one. Messages keep their order, and none is dropped while the
    /// ring is up.
    ///
    /// # Errors
    /// When the ring is down or the message is too large.
    pub fn propose(&self, bytes: Vec<u8>) -> Result<(), RingError> {
        self.queue(bytes, false)
    }

    /// A function that tells whether this host is quorate at this moment. Executors call it right before they act,
    /// because this process may have been frozen since the last event.
    #[must_use]
    pub fn quorum_probe(&self) -> QuorumProbe {
        let shared = Arc::clone(&self.shared);
        Arc::new(move || shared.quorate())
    }

    /// How long the ring delivers nothing when a host is lost; `None` before it is up.
    #[must_use]
    pub fn settles_within(&self) -> Option<Duration> {
        self.shared.settles_within()
    }

    /// Agrees to the end of the ring that [`RingEvent::Ends`] announced.
    pub fn release(&self) {
        self.shared.release();
    }

    /// Leaves the ring, so that the other members get a new view at once.
    pub async fn leave(&mut self) {
        self.shared.leave();
        // The daemon ignores these events, but the thread needs room for them to reach the end.
        let drained = async {
            while self.events.recv().await.is_some() {
                self.shared.made_room();
            }
        };
        let _ = tokio::time::timeout(LEAVE_WITHIN, drained).await;
        self.stop();
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Drop for RingWorker {
    fn drop(&mut self) {
        // Also when the thread panics: the daemon must not take a ring without a thread for one that is up.
        self.shared.set_down(LEFT);
    }
}

impl RingWorker {
    fn run(mut self, mut connect: impl FnMut(&mut Self) -> Ending) {
        let mut pause = RECONNECT_AFTER;
        let mut reported = None;
        loop {
            let Err(reason) = connect(&mut self) else { return };
            let was_up = self.shared.set_down(&reason);
            if was_up {
                pause = RECONNECT_AFTER;
            }
            if was_up || reported.as_ref() != Some(&reason) {
                tracing::warn!(reason, "the ring is down; connecting again");
                // Waits for room. Fails only when the daemon has dropped the ring, which the next step notices.
                let _ = self.events.blocking_send(RingEvent::Down { reason: reason.clone() });
                reported = Some(reason);
            }
            wait_for(&mut [PollFd::new(self.shared.waker.as_fd(), PollFlags::POLLIN)], pause);
            self.shared.waker.clear();
            if self.shared.leaving() || self.stopping() {
                return;
            }
            pause = (pause * 2).min(RECONNECT_AFTER_AT_MOST);
        }
    }

    pub(super) fn stopping(&self) -> bool {
        self.events.is_closed()
    }

    /// Whether the queue has room for this many events. If not, the daemon wakes the thread when it takes the next one.
    pub(super) fn has_room(&self, events: usize) -> bool {
        if self.events.capacity() >= events {
            return true;
        }
        self.shared.set_waiting_for_room();
        // The daemon may have taken an event in between, and then does not wake the thread.
        self.events.capacity() >= events
    }
}
