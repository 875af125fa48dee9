//! Collects the votes for opening a term, and derives the term's starting time from them.
//!
//! No leader is elected. A vote says that the sender has stored its promise and that its ring has quorum, and it
//! carries the sender's cluster clock. See "Terms" and "Cluster time" in `replica/mod.rs`.

use super::round::Round;
use crate::mutant::{self, Mutant};
use crate::state::State;
use belay_proto::{NodeId, Protocol, Term, Timestamp};

#[derive(Debug)]
pub(super) struct TermVotes {
    term: Term,
    /// Whether this host has sent its vote.
    voted: bool,
    /// The members that have voted, in the order of delivery, each with its cluster clock.
    votes: Vec<(NodeId, Timestamp)>,
    /// The voters whose ring has been without quorum since their last term.
    after_outage: Vec<NodeId>,
}

impl TermVotes {
    pub(super) fn of(term: Term) -> Self {
        Self { term, voted: false, votes: Vec::new(), after_outage: Vec::new() }
    }

    pub(super) fn term(&self) -> Term {
        self.term
    }

    /// Records that this host votes. Returns false if it has voted already.
    pub(super) fn cast_own_vote(&mut self) -> bool {
        !std::mem::replace(&mut self.voted, true)
    }

    /// Counts a vote, and returns all members that have voted.
    pub(super) fn count(&mut self, from: NodeId, time: Timestamp, after_outage: bool) -> Vec<NodeId> {
        self.after_outage.extend(after_outage.then_some(from));
        self.votes.push((from, time));
        self.votes.iter().map(|(node, _)| *node).collect()
    }

    /// Whether the whole cluster was without quorum, so that absent hosts get `quorum_grace` before they are fenced.
    ///
    /// A single host that returns from a partition reports an outage too. That is not an outage of the cluster if a
    /// voter that is `staying` from the last view has had quorum all the time.
    pub(super) fn follows_outage(&self, staying: &[NodeId]) -> bool {
        let kept_quorum = |(node, _): &(NodeId, _)| staying.contains(node) && !self.after_outage.contains(node);
        !self.after_outage.is_empty() && !self.votes.iter().any(kept_quorum)
    }

    /// The cluster time at which the term begins. `staying` are the members that were in the last view too.
    pub(super) fn time(&self, round: &Round, state: &State, staying: &[NodeId]) -> Timestamp {
        // If the cluster has been running, use the clock of the first voter that continues from the last term. A
        // joining host has only its wall clock, and so has one that has not applied the last `View`. If that clock were
        // ahead, all grace periods and all stored answers to requests would expire at once.
        let current = |node| round.hellos().get(node).is_some_and(|hello| hello.progress.term == state.term());
        let goes_on = |node| staying.contains(node) && current(node);
        let trusted = |node| staying.is_empty() || goes_on(node) || mutant::is(Mutant::JoinersSetTheClock);
        let mut clocks = self.votes.iter().filter(|(node, _)| trusted(node)).map(|(_, time)| *time);
        // If no member continues, only the wall clocks can tell how long the cluster was down. Take the earliest one,
        // so that no timeout expires too soon.
        let was_down = staying.is_empty() && state.protocol() != Protocol::default();
        let clock = if was_down { clocks.min() } else { clocks.next() };
        clock.unwrap_or(state.time())
    }
}
