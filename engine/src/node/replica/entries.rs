//! The way of an entry: this host proposes it, the ring delivers it to all members in one order, and each applies it.

use super::sync::Stage;
use super::{Observer, Replica, large};
use crate::mutant::{self, Mutant};
use crate::node::{Action, PersistRecord, Step};
use belay_proto::entry::{Entry, Seen, What};
use belay_proto::ring::RingMessage;
use belay_proto::{NodeId, Protocol, Rule};

impl Replica {
    /// Sends an entry once. For those that are out of date if they get lost.
    ///
    /// Members with an older build could not read an entry whose protocol is not in force. This host may have reported it in
    /// another history, where it was.
    pub(crate) fn send(&self, step: &mut Step, what: What) {
        if !self.state.protocol().carries(&what) {
            return;
        }
        let entry = Entry::new(self.me(), self.time(step.now), what);
        match self.stage.round_id() {
            Some(round) if self.state.protocol().has(Rule::LargeTextsTravelInParts) => large::send(step, round, entry),
            _ => step.broadcast(RingMessage::Entry(entry)),
        }
    }

    /// Sends an entry if a term is open, and again in each term until the ring has delivered it.
    pub(crate) fn propose(&mut self, step: &mut Step, what: What) {
        self.proposals.keep(step.now, what.clone());
        if self.quorate {
            self.send(step, what);
        }
    }

    /// Proposes what a driver reports, in a form that all members can read.
    pub(crate) fn report(&mut self, step: &mut Step, what: What) {
        let what = what.for_members_with(self.state.protocol().max(Protocol::FIRST));
        if let What::Observation { seen: Seen::Transfers(_), .. } = what {
            // The next report replaces one that is lost.
            if self.quorate {
                self.send(step, what);
            }
            return;
        }
        let is_optional = matches!(
            what,
            What::SignOfLife { .. } | What::TapPutBack(_) | What::Unprotected { .. } | What::Uuids { .. }
        ) || matches!(
            what,
            What::Observation { seen: Seen::Switched { .. } | Seen::DiskLock(_) | Seen::UncleanStop { .. }, .. }
        );
        if is_optional && !self.state.protocol().carries(&what) {
            return;
        }
        if self.quorate || self.proposals.waits_for_quorum(&what) {
            self.propose(step, what);
        }
    }

    /// A term has opened: proposals on their way may be lost, so send them again.
    pub(super) fn propose_again(&mut self, step: &mut Step) {
        self.proposals.drop_outdated(step.now);
        if mutant::is(Mutant::ProposalsLost) {
            return;
        }
        for what in self.proposals.unconfirmed() {
            self.send(step, what.clone());
        }
    }

    /// A message that depends on the state. While this host waits for a snapshot, the message waits too.
    pub(super) fn in_order(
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
        let applies = self.quorate || mutant::is(Mutant::ApplyInquorate);
        if !applies || entry.from != from {
            return;
        }
        self.apply(step, entry);
        if from == self.me() {
            self.proposals.delivered(self.state.index(), &entry.what);
        }
        observer.entry_applied(self, step, entry);
    }

    pub(super) fn apply(&mut self, step: &mut Step, entry: &Entry) {
        let events = self.state.apply(entry);
        self.clock.catch_up(step.now, self.state.time());
        let record = PersistRecord {
            history: self.history(),
            index: self.state.index(),
            term: self.state.term(),
            chain: self.state.chain(),
            entry: entry.clone(),
            events: events.clone(),
        };
        step.push(Action::Persist(vec![record]));
        if !events.is_empty() {
            step.push(Action::Publish(events));
        }
    }
}
