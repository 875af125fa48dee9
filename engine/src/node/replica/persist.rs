//! Handles the results of writes to the store, and exchanges the acknowledgements that advance the commit index.

use super::Replica;
use super::round::Round;
use crate::mutant::{self, Mutant};
use crate::node::{HistoryGeneration, Step};
use belay_proto::entry::EntryPayload;
use belay_proto::history::Severity;
use belay_proto::ring::{RingMessage, RoundId};
use belay_proto::{Index, NodeId, Term};

impl Replica {
    /// Restores the promise that was in the store when the daemon started.
    pub(crate) fn start_with_promise(&mut self, term: Term) {
        self.disk.promise_found(term);
    }

    /// The store has written all entries up to this one.
    pub(crate) fn persisted(&mut self, step: &mut Step, history: HistoryGeneration, index: Index) {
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
        if self.disk.write_succeeded(step, self.state.index()) {
            step.log(Severity::Notice, "the store can be written again");
            self.report(step, EntryPayload::Store { trouble: None });
        }
    }

    pub(crate) fn persist_failed(&mut self, step: &mut Step, reason: String) {
        if self.disk.trouble() != Some(&reason) {
            self.report_trouble(step, reason.clone());
        }
        self.disk.failed(step, reason);
    }

    fn report_trouble(&mut self, step: &mut Step, reason: String) {
        let text = format!(
            "the store cannot be written; changes to the cluster's state are kept in memory until it can: {reason}"
        );
        step.log(Severity::Critical, text);
        self.report(step, EntryPayload::Store { trouble: Some(reason) });
    }

    /// Whether this host may continue although its disk is full or hangs. Only a two-node cluster allows that: each
    /// entry needs both hosts there, so one bad disk would stall the cluster.
    fn may_go_on_without_disk(&self) -> bool {
        let context = self.state.overview().context;
        context.two_node() && !self.state.has_tie_breaker()
    }

    /// The store is now marked as incomplete. That makes a promise in memory sufficient, so this host may be able to
    /// vote.
    pub(crate) fn marked_incomplete(&mut self, step: &mut Step) {
        if self.disk.marked(step) {
            self.vote(step);
        }
    }

    /// Runs with each heartbeat, to detect a disk that is full or hangs.
    pub(crate) fn probe_store(&mut self, step: &mut Step) {
        self.disk.probe(step);
        if let Some(reason) = self.disk.detect_hang() {
            self.report_trouble(step, reason);
        }
        if self.may_go_on_without_disk() && self.disk.go_on_without_mark() {
            self.vote(step);
        }
    }

    /// Broadcasts up to which entry this host has stored the log. The message also serves as its heartbeat.
    pub(crate) fn acknowledge(&self, step: &mut Step) {
        let Some(round) = self.synced_round().and_then(Round::id) else { return };
        let (index, on_disk) = self.disk.acknowledgement(self.state.index());
        // Commit normally needs the entry on at least one disk. The only member of a two-node cluster has no other disk
        // to wait for, so it reports entries in memory as stored.
        let on_disk = if self.members().len() == 1 && self.may_go_on_without_disk() { None } else { on_disk };
        step.broadcast(RingMessage::Persisted { round, index, on_disk });
    }

    /// Acknowledges new entries while this host works from memory. The store confirms no writes then, so nothing else
    /// would trigger an acknowledgement before the next heartbeat.
    pub(crate) fn acknowledge_from_memory(&mut self, step: &mut Step) {
        if self.synced_round().is_some() && self.disk.advance_in_memory(self.state.index()) {
            self.acknowledge(step);
        }
    }

    /// Handles a member's `Persisted` message, and advances the commit index if a term is open.
    pub(super) fn acknowledged(&mut self, from: NodeId, round: RoundId, index: Index, on_disk: Option<Index>) {
        if self.stage.round_id() != Some(round) {
            return;
        }
        self.commit.acknowledged(from, index, on_disk.unwrap_or(index));
        if !self.term_is_open && !mutant::is(Mutant::FormerTermCounts) {
            return;
        }
        // Most of these messages are heartbeats, with nothing new.
        if self.commit.may_advance() {
            let (voter_sets, won) = (self.voter_sets(), self.won().cloned());
            self.commit.advance_commit_index(&voter_sets, won.as_ref());
        }
        self.proposals.committed(self.commit.committed());
    }
}
