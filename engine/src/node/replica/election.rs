//! The votes for the term that a round opens. A member votes when it has promised the term and its ring has quorum.

use super::round::Round;
use crate::mutant::{self, Mutant};
use crate::state::State;
use belay_proto::{NodeId, Rule, Term, Timestamp};

#[derive(Debug)]
pub(super) struct Election {
    term: Term,
    /// Whether this host has sent its vote.
    voted: bool,
    /// The members that have voted, in order, each with its clock.
    votes: Vec<(NodeId, Timestamp)>,
    /// Those of them whose ring has been without quorum.
    after_outage: Vec<NodeId>,
}

impl Election {
    pub(super) fn of(term: Term) -> Self {
        Self { term, voted: false, votes: Vec::new(), after_outage: Vec::new() }
    }

    pub(super) fn term(&self) -> Term {
        self.term
    }

    /// Notes that this host votes. Returns whether it has not done so before.
    pub(super) fn cast_own_vote(&mut self) -> bool {
        !std::mem::replace(&mut self.voted, true)
    }

    /// Counts a vote, and returns all members that have voted.
    pub(super) fn count(&mut self, from: NodeId, time: Timestamp, after_outage: bool) -> Vec<NodeId> {
        self.after_outage.extend(after_outage.then_some(from));
        self.votes.push((from, time));
        self.votes.iter().map(|(node, _)| *node).collect()
    }

    /// Whether the cluster as a whole was without quorum. A single host that returns from a partition has been so too, but the
    /// members that are `staying` from the last view have not.
    pub(super) fn follows_outage(&self, staying: &[NodeId]) -> bool {
        let kept_quorum = |(node, _): &(NodeId, _)| staying.contains(node) && !self.after_outage.contains(node);
        !self.after_outage.is_empty() && !self.votes.iter().any(kept_quorum)
    }

    /// The time at which the term begins. `staying` are the members that were in the last view too.
    pub(super) fn time(&self, round: &Round, state: &State, staying: &[NodeId]) -> Timestamp {
        // If the cluster has been running, its clock continues. A joining host has only its wall clock, and a wrong
        // one would end all grace periods and drop all answers at once. So has one that has not applied the last view yet.
        let current = |node| round.hellos().get(node).is_some_and(|hello| hello.progress.term == state.term());
        let goes_on = |node| staying.contains(node) && current(node);
        let trusted = |node| staying.is_empty() || goes_on(node) || mutant::is(Mutant::JoinersSetTheClock);
        let mut clocks = self.votes.iter().filter(|(node, _)| trusted(node)).map(|(_, time)| *time);
        // Only wall clocks know for how long all daemons were down. With the earliest one, no wait ends too soon.
        let was_down = staying.is_empty() && state.protocol().has(Rule::EarliestClockAfterOutage);
        let clock = if was_down { clocks.min() } else { clocks.next() };
        clock.unwrap_or(state.time())
    }
}
