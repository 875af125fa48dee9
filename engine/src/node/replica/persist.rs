//! The answers of the store, and the acknowledgements from which the members learn what is committed.

use super::Replica;
use super::round::Round;
use crate::mutant::{self, Mutant};
use crate::node::{History, Step};
use belay_proto::entry::What;
use belay_proto::history::Severity;
use belay_proto::ring::{RingMessage, RoundId};
use belay_proto::{Index, NodeId, Rule, Term};

impl Replica {
    /// The store had this promise when the daemon started.
    pub(crate) fn start_with_promise(&mut self, term: Term) {
        self.disk.promise_found(term);
    }

    /// The store has written all entries up to this one.
    pub(crate) fn persisted(&mut self, step: &mut Step, history: History, index: Index) {
        self.disk.persisted(history, index, self.state.index());
        self.store_works(step);
        self.acknowledge(step);
    }

    /// The store has written this promise.
    pub(crate) fn promised(&mut self, step: &mut Step, term: Term) {
        self.disk.promise_persisted(term);
        self.vote(step);
        self.store_works(step);
    }

    fn store_works(&mut self, step: &mut Step) {
        if self.disk.wrote(step, self.state.index()) {
            step.log(Severity::Notice, "the store can be written again");
            self.report(step, What::Store { trouble: None });
        }
    }

    pub(crate) fn persist_failed(&mut self, step: &mut Step, reason: String) {
        if self.disk.trouble() != Some(&reason) {
            self.report_trouble(step, reason.clone());
        }
        self.disk.failed(step, reason);
    }

    fn report_trouble(&mut self, step: &mut Step, reason: String) {
        let text = format!("the store cannot be written; new entries are kept in memory until it can: {reason}");
        step.log(Severity::Critical, text);
        self.report(step, What::Store { trouble: Some(reason) });
    }

    /// With `two_node`, each entry waits for both hosts, and no third one could take the place of a host without a disk.
    fn may_go_on_without_disk(&self) -> bool {
        let context = self.state.overview().context;
        context.two_node() && context.has(Rule::PairsGoOnWithoutDisk)
    }

    /// The store says of itself that entries are missing, so a promise in memory counts.
    pub(crate) fn marked_incomplete(&mut self, step: &mut Step) {
        if self.disk.marked(step) {
            self.vote(step);
        }
    }

    pub(crate) fn probe_store(&mut self, step: &mut Step) {
        self.disk.probe(step);
        if let Some(reason) = self.disk.begins_to_hang() {
            self.report_trouble(step, reason);
        }
        if self.may_go_on_without_disk() && self.disk.go_on_without_mark() {
            self.vote(step);
        }
    }

    /// Tells the other members what this host has on disk. This is also its heartbeat.
    pub(crate) fn acknowledge(&self, step: &mut Step) {
        let Some(round) = self.synced_round().and_then(Round::id) else { return };
        let (index, on_disk) = self.disk.acknowledgement(self.state.index());
        // Alone, it has no other disk to wait for.
        let on_disk = if self.members().len() == 1 && self.may_go_on_without_disk() { None } else { on_disk };
        step.broadcast(RingMessage::Persisted { round, index, on_disk });
    }

    /// A store that is marked as incomplete confirms no entry, so this host acknowledges new ones by itself.
    pub(crate) fn acknowledge_from_memory(&mut self, step: &mut Step) {
        if self.synced_round().is_some() && self.disk.advance_in_memory(self.state.index()) {
            self.acknowledge(step);
        }
    }

    pub(super) fn acknowledged(&mut self, from: NodeId, round: RoundId, index: Index, on_disk: Option<Index>) {
        if self.stage.round_id() != Some(round) {
            return;
        }
        self.commit.acknowledged(from, index, on_disk.unwrap_or(index));
        if !self.quorate && !mutant::is(Mutant::FormerTermCounts) {
            return;
        }
        // Most of these messages are heartbeats, with nothing new.
        if self.commit.may_advance() {
            self.commit.count(&self.deciding());
        }
        self.proposals.committed(self.commit.committed());
    }
}
