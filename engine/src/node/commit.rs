//! Which entries a majority has on disk. No host acts on an entry and no request is answered before (design S5),
//! because only then does one member of every later quorate view know the entry.
//!
//! A member whose disk is full may have entries in memory instead, as long as another member has them on disk.

use super::{Action, History, Node, Now};
use crate::mutant::{self, Mutant};
use crate::state::Electorate;
use belay_proto::entry::What;
use belay_proto::history::Severity;
use belay_proto::ring::{RingMessage, RoundId};
use belay_proto::{Index, NodeId};
use std::collections::BTreeMap;

/// Which members have which entries on disk.
#[derive(Debug, Default)]
pub(super) struct Commit {
    pub(super) history: History,
    /// The last entry on this host's disk.
    mine: Index,
    /// The last entry on the disk of each member of the round.
    members: BTreeMap<NodeId, Index>,
    /// The last entry that any of them has on disk. The others may have later ones in memory.
    on_disk: Index,
    /// The last entry that a majority has on disk.
    pub(super) committed: Index,
}

impl Commit {
    pub(super) fn new(persisted: Index) -> Self {
        Self { mine: persisted, ..Self::default() }
    }

    /// Whether a member has acknowledged an entry in this round.
    pub(super) fn has_acknowledged(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|index| *index > Index(0))
    }

    pub(super) fn new_round(&mut self, members: &[NodeId]) {
        self.members = members.iter().map(|id| (*id, Index(0))).collect();
        self.on_disk = Index(0);
    }

    /// A peer's state replaced this host's. The new history is not on this host's disk yet.
    pub(super) fn taken_over(&mut self) {
        self.history.0 += 1;
        self.mine = Index(0);
        self.committed = Index(0);
    }

    /// Computes the last entry that majorities of all `electorates` have, or all members before there are any. Entries older than the present term count only
    /// together with the term's view. Before a majority has that view, a member may return with another term that is
    /// more advanced.
    fn count(&mut self, electorates: &[Electorate], opened: Index) {
        let stored = electorates.iter().map(|electorate| electorate.stored(&self.members)).min();
        let index = stored.or_else(|| self.members.values().copied().min()).unwrap_or_default().min(self.on_disk);
        if index >= opened || mutant::is(Mutant::FormerTermCounts) {
            self.committed = self.committed.max(index);
        }
    }
}

impl Node {
    /// The store has written all entries up to this one.
    pub(super) fn persisted(&mut self, now: Now, history: History, index: Index) {
        // An acknowledgement for a replaced history does not count for the new one.
        let this = history == self.commit.history || mutant::is(Mutant::LateAckOfOtherHistory);
        if this && index <= self.state.index() {
            self.commit.mine = self.commit.mine.max(index);
        }
        self.store_works(now);
        self.acknowledge();
    }

    /// The store has written something. If nothing is missing there any more, its mark is removed.
    pub(super) fn store_works(&mut self, now: Now) {
        let whole = self.commit.mine == self.state.index() && self.promised_on_disk == self.promised;
        if whole && self.in_memory.take().is_some() {
            self.actions.push(Action::MarkIncomplete(false));
        }
        if self.disk_trouble.take().is_some() {
            self.log(Severity::Notice, "the store can be written again");
            self.report(now, What::Store { trouble: None });
        }
    }

    pub(super) fn persist_failed(&mut self, now: Now, reason: String) {
        if self.disk_trouble.as_ref() != Some(&reason) {
            let text = format!("the store cannot be written; new entries are kept in memory until it can: {reason}");
            self.log(Severity::Critical, text);
            self.report(now, What::Store { trouble: Some(reason.clone()) });
        }
        if self.disk_trouble.replace(reason).is_none() && self.in_memory.is_none() {
            self.actions.push(Action::MarkIncomplete(true));
        }
    }

    /// When a host joins, the cluster forgets what it knew of its store.
    pub(super) fn repeat_disk_trouble(&mut self, now: Now) {
        if self.disk_trouble.is_some() {
            self.send(now, What::Store { trouble: self.disk_trouble.clone() });
        }
    }

    /// The store says of itself that entries are missing. So this host may acknowledge entries that it has only in memory:
    /// if its daemon dies, the next one knows that it has lost its state, and does not vote with an old one.
    pub(super) fn marked_incomplete(&mut self, now: Now) {
        if self.disk_trouble.is_none() {
            // The store has worked again meanwhile, and nothing is missing there.
            return self.actions.push(Action::MarkIncomplete(false));
        }
        self.in_memory = Some(Index(0));
        self.propose_quorate(now);
    }

    pub(super) fn acknowledge_from_memory(&mut self) {
        if self.in_memory.is_some_and(|last| last < self.state.index()) && self.sync.joined().is_some() {
            self.in_memory = Some(self.state.index());
            self.acknowledge();
        }
    }

    /// Tells the other members what this host has on disk.
    pub(super) fn acknowledge(&mut self) {
        let Some(id) = self.sync.joined().and_then(|round| round.id) else { return };
        let all = self.in_memory.is_some() || mutant::is(Mutant::AckBeforeDisk);
        let index = if all { self.state.index() } else { self.commit.mine };
        let on_disk = self.in_memory.map(|_| self.commit.mine);
        self.actions.push(Action::Propose(RingMessage::Persisted { round: id, index, on_disk }));
    }

    pub(super) fn peer_persisted(&mut self, from: NodeId, round: RoundId, index: Index, on_disk: Option<Index>) {
        if self.sync.round_id() != Some(round) {
            return;
        }
        if let Some(reached) = self.commit.members.get_mut(&from) {
            *reached = (*reached).max(index);
            self.commit.on_disk = self.commit.on_disk.max(on_disk.unwrap_or(index));
        }
        if !self.quorate && !mutant::is(Mutant::FormerTermCounts) {
            return;
        }
        // Most of these messages are heartbeats, with nothing new.
        if self.commit.committed < self.commit.on_disk {
            self.commit.count(&self.deciding(), self.opened);
        }
        self.proposals.committed(self.commit.committed);
    }

    pub(super) fn deciding(&self) -> Vec<Electorate> {
        if mutant::is(Mutant::HostsVoteForDaemons) { Vec::new() } else { self.state.electorates() }
    }

    /// Whether every later quorate view must contain one of these members.
    pub(super) fn enough(&self, electorates: &[Electorate], nodes: &[NodeId]) -> bool {
        let members = self.sync.members();
        let all = || members.iter().all(|id| nodes.contains(id));
        if electorates.is_empty() {
            all()
        } else {
            electorates.iter().all(|electorate| electorate.binds(nodes, members))
        }
    }

    /// Tells the cluster once in each term that majorities have the last change of votes on disk.
    pub(super) fn tell_votes_stored(&mut self, now: Now) {
        let changed = self.state.votes_changed().filter(|changed| self.quorate && *changed <= self.commit.committed);
        let told = changed.map(|changed| (self.state.term(), changed));
        if let Some(changed) = changed.filter(|_| told != self.votes_told) {
            self.votes_told = told;
            self.send(now, What::VotesStored { changed });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(reached: &[(u32, u64)]) -> Commit {
        let mut commit = Commit::new(Index(0));
        commit.members = reached.iter().map(|(id, index)| (NodeId(*id), Index(*index))).collect();
        commit.on_disk = Index(9);
        commit
    }

    fn electorate(cman: &str, hosts: &[(u32, u32)]) -> Electorate {
        let node = |(id, votes)| format!(r#"<clusternode name="n{id}" nodeid="{id}" votes="{votes}"/>"#);
        let nodes: String = hosts.iter().copied().map(node).collect();
        let text =
            format!(r#"<cluster name="c" config_version="1">{cman}<clusternodes>{nodes}</clusternodes></cluster>"#);
        Electorate::of(&belay_config::read("f", &text).cluster.expect("a configuration"))
    }

    fn three() -> Electorate {
        electorate("", &[(1, 1), (2, 1), (3, 1)])
    }

    #[test]
    fn an_entry_counts_when_members_with_enough_votes_have_it() {
        let mut commit = commit(&[(1, 9), (2, 7), (3, 0)]);
        commit.count(&[three()], Index(5));
        assert_eq!(commit.committed, Index(7));
    }

    #[test]
    fn entries_before_the_term_count_only_together_with_its_view() {
        let mut commit = commit(&[(1, 9), (2, 7), (3, 0)]);
        commit.count(&[three()], Index(8));
        assert_eq!(commit.committed, Index(0));
        commit.members.insert(NodeId(3), Index(8));
        commit.count(&[three()], Index(8));
        assert_eq!(commit.committed, Index(8));
    }

    #[test]
    fn while_votes_change_an_entry_needs_both_majorities() {
        let mut commit = commit(&[(1, 9), (2, 7), (3, 0)]);
        let node1_decides = electorate("", &[(1, 3), (2, 1), (3, 1)]);
        commit.count(&[node1_decides.clone(), three()], Index(1));
        assert_eq!(commit.committed, Index(7));
        commit.count(&[node1_decides], Index(1));
        assert_eq!(commit.committed, Index(9));
    }

    #[test]
    fn taking_over_a_history_resets_what_counts_as_on_disk() {
        let mut commit = Commit::new(Index(9));
        let before = commit.history;
        commit.taken_over();
        assert_ne!(commit.history, before);
        assert_eq!((commit.mine, commit.committed), (Index(0), Index(0)));
    }

    #[test]
    fn with_two_nodes_both_must_have_an_entry_while_both_are_present() {
        let two = electorate(r#"<cman two_node="1" expected_votes="1"/>"#, &[(1, 1), (2, 1)]);
        let mut both = commit(&[(1, 9), (2, 4)]);
        both.count(std::slice::from_ref(&two), Index(1));
        assert_eq!(both.committed, Index(4));
        let mut alone = commit(&[(1, 9)]);
        alone.count(&[two], Index(1));
        assert_eq!(alone.committed, Index(9));
    }

    #[test]
    fn a_member_without_votes_does_not_help() {
        let mut with_guest = commit(&[(1, 9), (2, 0), (9, 9)]);
        with_guest.count(&[three()], Index(1));
        assert_eq!(with_guest.committed, Index(0));
    }
}
