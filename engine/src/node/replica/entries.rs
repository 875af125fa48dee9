//! The path of an entry: this host proposes it, the ring delivers it to all members in one order, and each applies it.
//!
//! There are three ways to submit one: `send` makes a single attempt, `propose` retries in each new term, and `report`
//! chooses between them for what a driver has reported.

use super::sync::Stage;
use super::{Observer, Replica, large};
use crate::mutant::{self, Mutant};
use crate::node::{Action, PersistRecord, Step};
use belay_proto::entry::{Entry, EntryPayload, Observation};
use belay_proto::ring::RingMessage;
use belay_proto::{NodeId, Protocol};

impl Replica {
    /// Broadcasts an entry once, without retry. Use this for entries that would be stale by the time of a retry.
    ///
    /// An entry that needs a newer protocol than the active one is dropped, because older members could not read it.
    /// This host may have queued it in a discarded history, in which that protocol was active.
    pub(crate) fn send(&self, step: &mut Step, what: EntryPayload) {
        if !self.state.protocol().carries(&what) {
            return;
        }
        let entry = Entry::new(self.me(), self.time(step.now), what);
        match self.stage.round_id() {
            Some(round) => large::send(step, round, entry),
            None => step.broadcast(RingMessage::Entry(entry)),
        }
    }

    /// Queues an entry, and broadcasts it if a term is open. It is sent again in each new term until it is delivered.
    pub(crate) fn propose(&mut self, step: &mut Step, what: EntryPayload) {
        self.proposals.keep(step.now, what.clone());
        if self.term_is_open {
            self.send(step, what);
        }
    }

    /// Proposes a driver's report, converted to a form that all members can read.
    ///
    /// Without quorum, it is queued only if `Proposals::waits_for_quorum` says so.
    pub(crate) fn report(&mut self, step: &mut Step, what: EntryPayload) {
        let what = what.for_members_with(self.state.protocol().max(Protocol::RELEASED));
        if let EntryPayload::Observation { seen: Observation::Transfers(_), .. } = what {
            // Migration progress needs no retry, because the next report replaces a lost one.
            if self.term_is_open {
                self.send(step, what);
            }
            return;
        }
        // The cluster works without a sign of life. If older members cannot read one, drop it instead of queueing it
        // until the upgrade is complete.
        if matches!(what, EntryPayload::SignOfLife { .. }) && !self.state.protocol().carries(&what) {
            return;
        }
        if self.term_is_open || self.proposals.waits_for_quorum(&what) {
            self.propose(step, what);
        }
    }

    /// Sends the undelivered proposals again when a term opens, because they may have been lost with the previous one.
    pub(super) fn propose_again(&mut self, step: &mut Step) {
        self.proposals.drop_outdated(step.now);
        if mutant::is(Mutant::ProposalsLost) {
            return;
        }
        for what in self.proposals.undelivered() {
            self.send(step, what.clone());
        }
    }

    /// Handles a message whose effect depends on the state.
    ///
    /// While this host is still receiving a snapshot, it buffers the message, and handles it after installing the
    /// snapshot.
    pub(super) fn handle_ordered(
        &mut self,
        step: &mut Step,
        from: NodeId,
        message: RingMessage,
        observer: &mut impl Observer,
    ) {
        let Stage::Joined(joined) = &mut self.stage else { return };
        if let Some(incoming) = &mut joined.incoming {
            return incoming.hold(from, message);
        }
        match message {
            RingMessage::Quorate { round, term, time, after_outage } => {
                self.vote_arrived(step, from, (round, term), (time, after_outage), observer)
            }
            RingMessage::ReadyToClaim { round, term, stored } => {
                self.ready_to_claim(step.now, from, (round, term), stored)
            }
            RingMessage::ClaimWon { round, term } => self.claim_won(step, round, term),
            RingMessage::QuorumLost { round } => self.quorum_lost(step, round),
            RingMessage::Entry(entry) => self.entry(step, from, &entry, observer),
            RingMessage::EntryPart { round, part, parts, data } => {
                if round == joined.id
                    && let Some(json) = joined.partial_entries.add(from, part, parts, &data)
                {
                    match serde_json::from_str(&json) {
                        Ok(entry) => self.entry(step, from, &entry, observer),
                        Err(error) => self.cannot_read(step, from, &error.to_string()),
                    }
                }
            }
            RingMessage::Persisted { round, index, on_disk } => self.acknowledged(from, round, index, on_disk),
            RingMessage::Sync { .. } | RingMessage::Hello(_) | RingMessage::Snapshot(_) | RingMessage::Alive { .. } => {
            }
        }
    }

    fn entry(&mut self, step: &mut Step, from: NodeId, entry: &Entry, observer: &mut impl Observer) {
        // Between terms, every member discards the entry. If it is a proposal, its sender repeats it in the next term.
        let applies = self.term_is_open || mutant::is(Mutant::ApplyInquorate);
        if !applies || entry.from != from {
            return;
        }
        self.apply(step, entry);
        if from == self.me() {
            self.proposals.delivered(self.state.index(), &entry.what);
        }
        observer.entry_applied(self, step, entry);
    }

    /// Applies an entry, and hands it to the store. It is not committed yet at this point.
    pub(super) fn apply(&mut self, step: &mut Step, entry: &Entry) {
        let events = self.state.apply(entry);
        self.clock.catch_up(step.now, self.state.time());
        let record = PersistRecord {
            history: self.history(),
            index: self.state.index(),
            term: self.state.term(),
            chain: self.state.log_hash(),
            entry: entry.clone(),
            events: events.clone(),
        };
        step.push(Action::Persist(vec![record]));
        if !events.is_empty() {
            step.push(Action::Publish(events));
        }
    }
}
