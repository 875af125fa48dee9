//! The thread behind a ring, and the main loop's handle to it.
//!
//! Both the corosync ring and the local ring poll descriptors and make blocking calls, which an async task must not do.
//! This module has what they share: the queues, and reconnection with exponential backoff.

use super::event::{QuorumProbe, RingError, RingEvent};
use super::shared::{RingShared, wait_for};
use belay_proto::ring::RingId;
use nix::poll::{PollFd, PollFlags};
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// The timeout for leaving the ring cleanly. After that, the other members have to detect the departure themselves.
pub(super) const LEAVE_WITHIN: Duration = Duration::from_secs(2);

/// The initial delay before reconnecting. It doubles up to `RECONNECT_AFTER_AT_MOST`.
const RECONNECT_AFTER: Duration = Duration::from_millis(20);
const RECONNECT_AFTER_AT_MOST: Duration = Duration::from_secs(1);

const LEFT: &str = "this member left the ring";

/// The daemon's interface to a ring.
#[derive(Debug)]
pub struct Ring {
    shared: Arc<RingShared>,
    /// The maximum size of a message in bytes. The thread may lower it once it is connected.
    limit: Arc<AtomicUsize>,
    events: mpsc::Receiver<RingEvent>,
    /// Whether `next` has already reported that the thread has exited.
    ended: bool,
}

/// The thread's side of a `Ring`.
pub(super) struct RingWorker {
    pub(super) shared: Arc<RingShared>,
    pub(super) limit: Arc<AtomicUsize>,
    pub(super) events: mpsc::Sender<RingEvent>,
}

/// How a connection ended. `Err` has the reason why it was lost, and the thread reconnects. `Ok` means that the member
/// has left, or that the daemon has dropped the ring.
pub(super) type Ending = Result<(), String>;

impl Ring {
    /// Starts a thread that calls `connect`, and calls it again whenever the connection is lost.
    ///
    /// `fresh_for` is how long the last known quorum may be trusted, and `queue` is how many events may wait for the
    /// main loop.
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

    /// Like [`Ring::propose`], but an urgent message overtakes this member's unsent messages.
    pub(crate) fn queue(&self, bytes: Vec<u8>, urgent: bool) -> Result<(), RingError> {
        let limit = self.limit.load(Ordering::Relaxed);
        if bytes.len() > limit {
            return Err(RingError::TooLarge { size: bytes.len(), limit });
        }
        self.shared.propose(bytes, urgent)
    }

    /// Tells the thread to exit, but does not join it, because it may be blocked in a call to a frozen corosync.
    fn stop(&mut self) {
        // This also wakes the thread if it is blocked on a full queue.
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

    /// Returns the next event if one is queued, without waiting.
    pub(crate) fn try_next(&mut self) -> Option<RingEvent> {
        self.events.try_recv().ok().inspect(|_| self.shared.made_room())
    }

    /// Queues a broadcast to all members, including this one. Messages keep their order, and none is dropped while the
    /// ring is up.
    ///
    /// # Errors
    /// When the ring is down or the message is too large.
    pub fn propose(&self, bytes: Vec<u8>) -> Result<(), RingError> {
        self.queue(bytes, false)
    }

    /// Returns a function that tells whether this host is quorate at this moment.
    ///
    /// Executors call it right before they act, because this process may have been frozen since the last event.
    #[must_use]
    pub fn quorum_probe(&self) -> QuorumProbe {
        let shared = Arc::clone(&self.shared);
        Arc::new(move || shared.quorate())
    }

    /// How long delivery pauses when a host is lost, until the new membership has formed. `None` while that is unknown.
    #[must_use]
    pub fn settles_within(&self) -> Option<Duration> {
        self.shared.settles_within()
    }

    /// Agrees that corosync may stop, in reply to [`RingEvent::ShutdownRequested`].
    pub fn allow_shutdown(&self) {
        self.shared.allow_shutdown();
    }

    /// Gives corosync the witness's vote for as long as this ring lasts, or takes it back.
    pub fn vote_in(&self, ring: Option<RingId>) {
        self.shared.vote_in(ring);
    }

    /// Leaves the ring cleanly, so that the other members get a new view at once.
    pub async fn leave(&mut self) {
        self.shared.leave();
        // Discard the remaining events. The thread needs space in the queue to read as far as its own departure.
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
        // This also runs when the thread panics, so that a ring without a thread never appears to be up.
        self.shared.mark_down(LEFT);
    }
}

impl RingWorker {
    fn run(mut self, mut connect: impl FnMut(&mut Self) -> Ending) {
        let mut pause = RECONNECT_AFTER;
        let mut reported = None;
        loop {
            let Err(reason) = connect(&mut self) else { return };
            let was_up = self.shared.mark_down(&reason);
            if was_up {
                pause = RECONNECT_AFTER;
            }
            if was_up || reported.as_ref() != Some(&reason) {
                tracing::warn!(reason, "the ring is down; connecting again");
                // This blocks while the queue is full. It fails only if the daemon has dropped the ring, which is
                // checked below.
                let _ = self.events.blocking_send(RingEvent::Down { reason: reason.clone() });
                reported = Some(reason);
            }
            self.sleep(pause);
            self.shared.waker.clear();
            if self.shared.leaving() || self.stopping() {
                return;
            }
            pause = (pause * 2).min(RECONNECT_AFTER_AT_MOST);
        }
    }

    /// Waits until the main loop wakes the thread, or the timeout expires.
    pub(super) fn sleep(&self, at_most: Duration) {
        wait_for(&mut [PollFd::new(self.shared.waker.as_fd(), PollFlags::POLLIN)], at_most);
    }

    pub(super) fn stopping(&self) -> bool {
        self.events.is_closed()
    }

    /// Whether the queue has space for this many events. If not, the main loop wakes the thread when it takes the next
    /// one.
    pub(super) fn has_room(&self, events: usize) -> bool {
        if self.events.capacity() >= events {
            return true;
        }
        self.shared.set_waiting_for_room();
        // Check again to avoid a lost wakeup: the main loop may have taken an event before the flag was set.
        self.events.capacity() >= events
    }
}
