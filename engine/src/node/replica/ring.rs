//! What this host remembers about the ring across rounds: corosync's quorum reports, and when it last got a message.

use crate::node::{Identity, Now};
use belay_proto::Span;
use belay_proto::ring::{RingId, RoundId};

/// A shorter loss of quorum is not an outage, because corosync can pass through a smaller ring while it removes a dead
/// host.
const OUTAGE_MIN_MS: u64 = 500;
/// The same for a half, which has no quorum until it has won its claim.
const OUTAGE_OF_HALF_MIN_MS: u64 = 5000;

#[derive(Debug)]
pub(super) struct Ring {
    /// The last report of the quorum service. It arrives on its own channel, so it may be about an earlier or a later
    /// ring than the current one.
    quorum: Option<(RingId, bool)>,
    /// When the ring last delivered anything.
    heard_ms: u64,
    rounds_opened: u64,
    /// Since when the quorum service has been reporting no quorum.
    inquorate_ms: Option<u64>,
    /// The longest time for which quorum has been lost, and then regained, since this host last opened a term.
    outage_ms: u64,
}

impl Ring {
    pub(super) fn new(now: Now) -> Self {
        Self { quorum: None, heard_ms: now.mono_ms, rounds_opened: 0, inquorate_ms: None, outage_ms: 0 }
    }

    pub(super) fn delivered(&mut self, now: Now) {
        self.heard_ms = now.mono_ms;
    }

    pub(super) fn silent_ms(&self, now: Now) -> u64 {
        now.ms_since(self.heard_ms)
    }

    pub(super) fn quorum_reported(&mut self, now: Now, ring: RingId, quorate: bool) {
        self.quorum = Some((ring, quorate));
        if quorate {
            self.outage_ms = self.outage_ms.max(self.inquorate_ms.take().map_or(0, |since| now.ms_since(since)));
        } else {
            self.inquorate_ms.get_or_insert(now.mono_ms);
        }
    }

    pub(super) fn had_outage(&self, is_half: bool) -> bool {
        self.outage_ms >= if is_half { OUTAGE_OF_HALF_MIN_MS } else { OUTAGE_MIN_MS }
    }

    /// Forgets the loss of quorum, and returns its duration if that was long enough for an outage.
    pub(super) fn take_outage(&mut self) -> Option<Span> {
        let outage_ms = std::mem::take(&mut self.outage_ms);
        (outage_ms >= OUTAGE_MIN_MS).then_some(Span(outage_ms))
    }

    pub(super) fn forget_quorum(&mut self) {
        self.quorum = None;
    }

    /// Whether this ring is quorate, if the last report is about it.
    pub(super) fn quorum_of(&self, ring: RingId) -> Option<bool> {
        self.quorum.and_then(|(reported, quorate)| (reported == ring).then_some(quorate))
    }

    pub(super) fn next_round(&mut self, identity: &Identity) -> RoundId {
        self.rounds_opened += 1;
        RoundId { initiator: identity.node, incarnation: identity.incarnation, serial: self.rounds_opened }
    }
}
