//! Tracks the commit index: the last entry that a majority has stored.
//!
//! No host acts on an entry, and no request is answered, before it is committed (invariant S5), because only then is
//! the entry certain to survive the next round. See "Commit" in `replica/mod.rs`.
//!
//! A member whose disk is full may acknowledge entries that it has only in memory (see `disk`). The commit index
//! therefore also never passes the last entry that some member reports as on disk.

use crate::mutant::{self, Mutant};
use crate::state::{Half, VoterSet};
use belay_proto::{Index, NodeId};
use std::collections::BTreeMap;

/// The acknowledgements of the current round, and the commit index that follows from them.
#[derive(Debug, Default)]
pub(super) struct Commit {
    /// The last entry that each member of the round has acknowledged.
    acked: BTreeMap<NodeId, Index>,
    /// The last entry that at least one member has on disk. Later ones may have been acknowledged from memory.
    on_disk: Index,
    /// The index of the `View` that opened the current term.
    opened: Index,
    /// The commit index.
    committed: Index,
}

impl Commit {
    pub(super) fn committed(&self) -> Index {
        self.committed
    }

    /// Whether the entry that opened the term is committed.
    pub(super) fn has_term(&self) -> bool {
        self.committed >= self.opened
    }

    /// Whether a member has acknowledged an entry in this round.
    pub(super) fn has_acknowledged(&self, node: NodeId) -> bool {
        self.acked.get(&node).is_some_and(|index| *index > Index(0))
    }

    pub(super) fn new_round(&mut self, members: &[NodeId]) {
        self.acked = members.iter().map(|id| (*id, Index(0))).collect();
        self.on_disk = Index(0);
    }

    pub(super) fn term_opened(&mut self, view: Index) {
        self.opened = view;
    }

    /// This host has installed a snapshot. The old commit index refers to the replaced history, so it is reset.
    pub(super) fn snapshot_installed(&mut self) {
        self.committed = Index(0);
    }

    /// Records that a member has all entries up to `index`, and those up to `on_disk` on its disk.
    pub(super) fn acknowledged(&mut self, from: NodeId, index: Index, on_disk: Index) {
        if let Some(reached) = self.acked.get_mut(&from) {
            *reached = (*reached).max(index);
            self.on_disk = self.on_disk.max(on_disk);
        }
    }

    /// Whether a member has an entry on disk that is not committed.
    pub(super) fn may_advance(&self) -> bool {
        self.committed < self.on_disk
    }

    /// Advances the commit index to the lowest quorum index of the voter sets. Without a voter set, all members must
    /// have the entry.
    ///
    /// Example: three members with one vote each have acknowledged 9, 7 and 0, so the quorum index is 7. If the term's
    /// `View` is entry 5, the commit index becomes 7. If it is entry 8, nothing is committed yet. This is Raft's rule
    /// for entries of earlier terms: until a majority has stored the `View`, an absent host with a state of an
    /// intermediate term could still win a round, and overwrite them.
    pub(super) fn advance_commit_index(&mut self, voter_sets: &[VoterSet], won: Option<&Half>) {
        let stored = voter_sets.iter().map(|voter_set| voter_set.quorum_index(&self.acked, won)).min();
        let index = stored.or_else(|| self.acked.values().copied().min()).unwrap_or_default().min(self.on_disk);
        if index >= self.opened || mutant::is(Mutant::FormerTermCounts) {
            self.committed = self.committed.max(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(reached: &[(u32, u64)]) -> Commit {
        let members = reached.iter().map(|(id, index)| (NodeId(*id), Index(*index))).collect();
        Commit { acked: members, on_disk: Index(9), ..Commit::default() }
    }

    fn voter_set(cman: &str, hosts: &[(u32, u32)]) -> VoterSet {
        let node = |(id, votes)| format!(r#"<clusternode name="n{id}" nodeid="{id}" votes="{votes}"/>"#);
        let nodes: String = hosts.iter().copied().map(node).collect();
        let text =
            format!(r#"<cluster name="c" config_version="1">{cman}<clusternodes>{nodes}</clusternodes></cluster>"#);
        VoterSet::of(&belay_config::read("f", &text).cluster.expect("a configuration"))
    }

    fn three() -> VoterSet {
        voter_set("", &[(1, 1), (2, 1), (3, 1)])
    }

    #[test]
    fn an_entry_counts_when_members_with_enough_votes_have_it() {
        let mut commit = commit(&[(1, 9), (2, 7), (3, 0)]);
        commit.term_opened(Index(5));
        commit.advance_commit_index(&[three()], None);
        assert_eq!(commit.committed, Index(7));
    }

    #[test]
    fn entries_before_the_term_count_only_together_with_its_view() {
        let mut commit = commit(&[(1, 9), (2, 7), (3, 0)]);
        commit.term_opened(Index(8));
        commit.advance_commit_index(&[three()], None);
        assert_eq!(commit.committed, Index(0));
        commit.acked.insert(NodeId(3), Index(8));
        commit.advance_commit_index(&[three()], None);
        assert_eq!(commit.committed, Index(8));
    }

    #[test]
    fn while_votes_change_an_entry_needs_both_majorities() {
        let mut commit = commit(&[(1, 9), (2, 7), (3, 0)]);
        let node1_decides = voter_set("", &[(1, 3), (2, 1), (3, 1)]);
        commit.advance_commit_index(&[node1_decides.clone(), three()], None);
        assert_eq!(commit.committed, Index(7));
        commit.advance_commit_index(&[node1_decides], None);
        assert_eq!(commit.committed, Index(9));
    }

    #[test]
    fn nothing_of_a_history_that_was_taken_over_is_committed() {
        let mut commit = commit(&[(1, 9), (2, 7), (3, 0)]);
        commit.advance_commit_index(&[three()], None);
        assert_eq!(commit.committed, Index(7));
        commit.snapshot_installed();
        assert_eq!(commit.committed, Index(0));
    }

    #[test]
    fn with_two_nodes_both_must_have_an_entry_while_both_are_present() {
        let two = voter_set(r#"<cman two_node="1" expected_votes="1"/>"#, &[(1, 1), (2, 1)]);
        let mut both = commit(&[(1, 9), (2, 4)]);
        both.advance_commit_index(std::slice::from_ref(&two), None);
        assert_eq!(both.committed, Index(4));
        let mut alone = commit(&[(1, 9)]);
        alone.advance_commit_index(&[two], None);
        assert_eq!(alone.committed, Index(9));
    }

    #[test]
    fn a_member_without_votes_does_not_help() {
        let mut with_guest = commit(&[(1, 9), (2, 0), (9, 9)]);
        with_guest.advance_commit_index(&[three()], None);
        assert_eq!(with_guest.committed, Index(0));
    }
}
