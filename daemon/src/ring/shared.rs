//! The state that the main loop shares with the ring's thread: the outgoing messages, and whether the ring is up and
//! quorate.

use super::event::RingError;
use belay_proto::ring::RingId;
use belay_system::{Waker, lock};
use nix::poll::{PollFd, PollTimeout, poll};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

#[derive(Debug)]
pub(super) struct RingShared {
    outbox: Mutex<Outbox>,
    /// Wakes the ring's thread, which polls this together with the ring's own descriptors.
    pub(super) waker: Waker,
    quorate: AtomicBool,
    /// Set when the event queue is full, so that the main loop wakes the thread after taking an event.
    waiting_for_room: AtomicBool,
    origin: Instant,
    /// When the thread was last up to date with everything that the ring had delivered, in milliseconds after `origin`.
    current_at_ms: AtomicU64,
    fresh_for: Duration,
    /// How long delivery pauses when a host is lost, in milliseconds, or 0 if that is unknown.
    settles_ms: AtomicU64,
}

#[derive(Debug, Default)]
struct Outbox {
    /// Why the ring is down, or `None` while it is up.
    down: Option<String>,
    proposals: Unsent,
    leaving: bool,
    /// The daemon has agreed that corosync may stop, and the thread has not passed that on yet.
    shutdown_allowed: bool,
    vote: Option<RingId>,
}

/// The send queue: urgent messages first, and otherwise in the order in which they were proposed.
#[derive(Debug, Default)]
pub(super) struct Unsent {
    urgent: VecDeque<Vec<u8>>,
    others: VecDeque<Vec<u8>>,
}

impl Unsent {
    pub(super) fn append(&mut self, mut later: Self) {
        self.urgent.append(&mut later.urgent);
        self.others.append(&mut later.others);
    }

    pub(super) fn front(&self) -> Option<&Vec<u8>> {
        self.urgent.front().or(self.others.front())
    }
}

impl Iterator for Unsent {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        self.urgent.pop_front().or_else(|| self.others.pop_front())
    }
}

#[derive(Debug)]
pub(super) struct TakenProposals {
    pub(super) proposals: Unsent,
    /// The member is to leave the ring once these proposals are sent.
    pub(super) leaving: bool,
    /// The daemon has agreed that corosync may stop.
    pub(super) shutdown_allowed: bool,
    /// The ring in which this host has the witness's vote.
    pub(super) vote: Option<RingId>,
}

impl RingShared {
    /// `fresh_for` is how long the last known quorum may be trusted without the thread reading from the ring.
    pub(super) fn new(fresh_for: Duration) -> std::io::Result<Self> {
        let down = Some("not joined yet".to_owned());
        Ok(Self {
            outbox: Mutex::new(Outbox { down, ..Outbox::default() }),
            waker: Waker::new()?,
            quorate: AtomicBool::new(false),
            waiting_for_room: AtomicBool::new(false),
            origin: Instant::now(),
            current_at_ms: AtomicU64::new(0),
            fresh_for,
            settles_ms: AtomicU64::new(0),
        })
    }

    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        lock(&self.outbox)
    }

    pub(super) fn propose(&self, bytes: Vec<u8>, urgent: bool) -> Result<(), RingError> {
        let mut outbox = self.outbox();
        if let Some(reason) = &outbox.down {
            return Err(RingError::Down(reason.clone()));
        }
        let first = outbox.proposals.front().is_none();
        let queue = if urgent { &mut outbox.proposals.urgent } else { &mut outbox.proposals.others };
        queue.push_back(bytes);
        drop(outbox);
        if first {
            self.waker.wake();
        }
        Ok(())
    }

    /// Takes the proposals and the `leaving` flag under one lock. If they were read separately, a proposal made just
    /// before the request to leave could be lost.
    pub(super) fn take_proposals(&self) -> TakenProposals {
        let mut outbox = self.outbox();
        TakenProposals {
            proposals: std::mem::take(&mut outbox.proposals),
            leaving: outbox.leaving,
            shutdown_allowed: std::mem::take(&mut outbox.shutdown_allowed),
            vote: outbox.vote,
        }
    }

    pub(super) fn allow_shutdown(&self) {
        self.outbox().shutdown_allowed = true;
        self.waker.wake();
    }

    pub(super) fn vote_in(&self, ring: Option<RingId>) {
        self.outbox().vote = ring;
        self.waker.wake();
    }

    pub(super) fn leave(&self) {
        self.outbox().leaving = true;
        self.waker.wake();
    }

    pub(super) fn leaving(&self) -> bool {
        self.outbox().leaving
    }

    pub(super) fn mark_up(&self) {
        self.outbox().down = None;
    }

    /// Marks the ring as down and drops all unsent proposals. Returns whether the ring was up before.
    pub(super) fn mark_down(&self, reason: &str) -> bool {
        self.set_quorate(false);
        let mut outbox = self.outbox();
        outbox.proposals = Unsent::default();
        outbox.down.replace(reason.to_owned()).is_none()
    }

    pub(super) fn set_settles_within(&self, span: Duration) {
        self.settles_ms.store(u64::try_from(span.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(super) fn settles_within(&self) -> Option<Duration> {
        let millis = self.settles_ms.load(Ordering::Relaxed);
        (millis > 0).then(|| Duration::from_millis(millis))
    }

    pub(super) fn set_quorate(&self, quorate: bool) {
        self.quorate.store(quorate, Ordering::SeqCst);
    }

    /// Records that the thread has read everything that the ring delivered before `at`.
    pub(super) fn mark_caught_up(&self, at: Instant) {
        let millis = at.saturating_duration_since(self.origin).as_millis();
        self.current_at_ms.store(u64::try_from(millis).unwrap_or(u64::MAX), Ordering::SeqCst);
    }

    /// Whether the current view has quorum, and that knowledge is fresh.
    ///
    /// If this process was frozen, the other members may have removed it meanwhile, so the answer is `false` until the
    /// thread has caught up.
    pub(super) fn quorate(&self) -> bool {
        let current = Duration::from_millis(self.current_at_ms.load(Ordering::SeqCst));
        self.quorate.load(Ordering::SeqCst) && self.origin.elapsed().saturating_sub(current) <= self.fresh_for
    }

    pub(super) fn set_waiting_for_room(&self) {
        self.waiting_for_room.store(true, Ordering::SeqCst);
    }

    /// Called after the main loop has taken an event, to wake the thread if it waits for space in the queue.
    pub(super) fn made_room(&self) {
        if self.waiting_for_room.load(Ordering::SeqCst) && self.waiting_for_room.swap(false, Ordering::SeqCst) {
            self.waker.wake();
        }
    }
}

/// Waits until one of the descriptors is ready, or the timeout expires.
pub(super) fn wait_for(descriptors: &mut [PollFd<'_>], at_most: Duration) {
    // Round up, because waking too early would cause a busy loop until the deadline.
    let millis = u16::try_from(at_most.as_micros().div_ceil(1000)).unwrap_or(u16::MAX);
    if poll(descriptors, PollTimeout::from(millis)).is_err_and(|error| error != nix::Error::EINTR) {
        // An error is unexpected here. Sleep, so that the caller's loop does not spin.
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_knowledge_of_quorum_does_not_count() {
        for (fresh_for, counts) in [(Duration::from_secs(3600), true), (Duration::from_millis(30), false)] {
            let shared = RingShared::new(fresh_for).unwrap();
            shared.set_quorate(true);
            shared.mark_caught_up(Instant::now());
            std::thread::sleep(Duration::from_millis(60));
            assert_eq!(shared.quorate(), counts, "{fresh_for:?}");
        }
    }

    #[test]
    fn unsent_proposals_are_dropped_when_the_ring_goes_down() {
        let shared = RingShared::new(Duration::from_secs(1)).unwrap();
        assert!(matches!(shared.propose(vec![1], false), Err(RingError::Down(_))));
        shared.mark_up();
        shared.propose(vec![2], false).unwrap();
        shared.mark_down("frozen");
        shared.mark_up();
        assert!(shared.take_proposals().proposals.front().is_none());
    }

    #[test]
    fn urgent_messages_pass_the_unsent_ones_and_keep_their_own_order() {
        let shared = RingShared::new(Duration::from_secs(1)).unwrap();
        shared.mark_up();
        let mut unsent = Unsent::default();
        for (message, urgent) in [(3, false), (1, true), (4, false), (2, true)] {
            shared.propose(vec![message], urgent).unwrap();
            unsent.append(shared.take_proposals().proposals);
        }
        assert_eq!(unsent.flatten().collect::<Vec<_>>(), [1, 2, 3, 4]);
    }

    #[test]
    fn all_proposals_made_before_leaving_are_taken_with_the_wish_to_leave() {
        let shared = RingShared::new(Duration::from_secs(1)).unwrap();
        shared.mark_up();
        let shared = std::sync::Arc::new(shared);
        let daemon = std::thread::spawn({
            let shared = std::sync::Arc::clone(&shared);
            move || {
                (0..10_000).for_each(|_| shared.propose(vec![1], false).unwrap());
                shared.leave();
            }
        });
        let mut count = 0;
        loop {
            let TakenProposals { proposals, leaving, .. } = shared.take_proposals();
            count += proposals.count();
            if leaving {
                break;
            }
        }
        daemon.join().unwrap();
        assert_eq!(count, 10_000);
    }
}
