//! Voter sets and joint consensus: whose votes are needed to open a term and to commit an entry.
//!
//! The replication protocol (`node/replica/mod.rs`) is safe because any majority that opens a term shares a host with
//! any majority that has stored an entry. That holds within one voter set, but not across a change of votes. Example:
//! of five hosts with one vote each, C, D and E are a majority. If A gets three votes, A and B are a majority too (4 of
//! 7), and the two groups have no host in common. So a change takes two steps, as in Raft's joint consensus:
//!
//! 1. The entry that changes the votes keeps the outgoing voter set in `OutgoingVoters`. From then on, a term and a
//!    commit need a majority of the outgoing set and a majority of the new one. A further change adds another set.
//! 2. When the change is committed under that rule, a member proposes `VotesStored`, which drops the outgoing sets.
//!
//! This is safe because hosts that do not know the change still need a majority of the outgoing set to open a term.
//! Before step 2, every committed entry is stored on such a majority. After it, every such majority contains a host
//! that knows the change, whose more advanced state wins the round and demands a majority of the new set.
//!
//! With a tie-breaker, exactly half of the votes can take the place of a majority (`node/replica/claim`). The voter set
//! names the witness, so that adding, replacing or removing it is such a change too.
//!
//! `voter_set/model.rs` checks this exhaustively for small clusters. See also
//! `docs/developers/decisions/018-every-two-majorities-share-a-host.md`.

use super::State;
use crate::mutant::{self, Mutant};
use belay_config::model::Cluster;
use belay_proto::entry::EntryPayload;
use belay_proto::witness::WitnessId;
use belay_proto::{Index, NodeId, ReplayRule};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A voter set: hosts with their votes, and the number of votes that makes a majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoterSet {
    votes: Vec<(NodeId, u32)>,
    quorum: u32,
    /// In a two-node cluster each host is a majority alone, so either may later continue without the other. Both must
    /// therefore store an entry while both are members.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    two_node: bool,
    /// The witness whose vote lets one half go on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    witness: Option<WitnessId>,
}

/// Hosts that are no majority, but may go on if they win the vote of a witness.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Half {
    pub(crate) witness: WitnessId,
    /// Those of the hosts that have a vote, in the order in which they were given.
    pub(crate) voters: Vec<NodeId>,
}

impl Half {
    /// `Some` if these hosts have exactly half of the votes in each voter set of which they are no majority, and there
    /// is such a set. All those sets must name the same witness.
    pub(crate) fn of(voter_sets: &[VoterSet], hosts: &[NodeId]) -> Option<Self> {
        let mut lacking = voter_sets.iter().filter(|voter_set| !voter_set.has_quorum(hosts)).peekable();
        let witness = lacking.peek()?.witness?;
        let voters = hosts.iter().copied().filter(|id| voter_sets.iter().any(|it| it.has_vote(*id))).collect();
        let half = Self { witness, voters };
        lacking.all(|voter_set| voter_set.is_halved_by(&half)).then_some(half)
    }
}

impl VoterSet {
    /// The voter set with all hosts of a configuration, including those that have never joined.
    pub(crate) fn of(config: &Cluster) -> Self {
        let votes = config.nodes.values().map(|node| (node.id, node.votes)).collect();
        Self { votes, quorum: config.quorum(), two_node: config.two_node, witness: None }
    }

    /// The voter set of protocols without [`ReplayRule::AllHostsVote`], in which a host has no vote until it has
    /// joined.
    fn of_joined(config: &Cluster, joined: impl Fn(NodeId) -> bool) -> Self {
        let Self { mut votes, two_node, .. } = Self::of(config);
        let sum = |votes: &[(NodeId, u32)]| votes.iter().map(|(_, votes)| votes).sum::<u32>();
        // `expected_votes` may be higher than the sum of the configured votes. The surplus still raises the quorum.
        let unseen = config.expected_votes().saturating_sub(sum(&votes));
        votes.retain(|(id, _)| joined(*id));
        let quorum = if two_node { 1 } else { (sum(&votes) + unseen) / 2 + 1 };
        Self { votes, quorum, two_node, witness: None }
    }

    /// Whether this host has a vote.
    pub(crate) fn has_vote(&self, node: NodeId) -> bool {
        self.votes.iter().any(|(id, votes)| *id == node && *votes > 0)
    }

    fn votes_of(&self, hosts: &[NodeId]) -> u32 {
        self.votes.iter().filter(|(id, _)| hosts.contains(id)).map(|(_, votes)| votes).sum()
    }

    /// Whether these hosts are a majority.
    pub(crate) fn has_quorum(&self, hosts: &[NodeId]) -> bool {
        self.votes_of(hosts) >= self.quorum
    }

    /// A set with a witness has an even sum of votes, so half of it is one less than the quorum.
    fn is_halved_by(&self, half: &Half) -> bool {
        self.witness == Some(half.witness) && self.votes_of(&half.voters) + 1 == self.quorum
    }

    /// Whether every later majority contains one of `members`. With `two_node`, that takes `all` members of the round.
    pub(crate) fn intersects_every_quorum(&self, members: &[NodeId], all: &[NodeId]) -> bool {
        if self.two_node { all.iter().all(|id| members.contains(id)) } else { self.has_quorum(members) }
    }

    /// The quorum index: the highest index that hosts with a majority of the votes have acknowledged.
    ///
    /// `members` has each member's last acknowledged index. Example: three hosts with one vote each have acknowledged
    /// 9, 7 and 4. The quorum is 2, so the result is 7. If the first host had three votes, it would be a majority alone
    /// (3 of 5), and the result would be 9. With `two_node`, the result is the lowest index of all members.
    ///
    /// In a term that a half has `won`, an index that all of that half have acknowledged counts too.
    pub(crate) fn quorum_index(&self, members: &BTreeMap<NodeId, Index>, won: Option<&Half>) -> Index {
        if self.two_node {
            return members.values().copied().min().unwrap_or_default();
        }
        let voters = won.filter(|half| self.is_halved_by(half)).into_iter().flat_map(|half| &half.voters);
        let of_half = voters.map(|id| members.get(id).copied().unwrap_or_default()).min();
        let of = |(id, votes): &(NodeId, u32)| members.get(id).map(|index| (Reverse(*index), *votes));
        let mut reached: Vec<(Reverse<Index>, u32)> = self.votes.iter().filter_map(of).collect();
        reached.sort_unstable();
        let mut sum = 0;
        let last = reached.into_iter().find(|(_, votes)| {
            sum += votes;
            sum >= self.quorum
        });
        last.map(|(Reverse(index), _)| index).max(of_half).unwrap_or_default()
    }
}

/// The outgoing voter sets during joint consensus. A majority of each is still needed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OutgoingVoters {
    /// The index of the entry that last changed the votes.
    changed: Index,
    #[serde(rename = "electorates")]
    voter_sets: Vec<VoterSet>,
}

impl OutgoingVoters {
    pub(super) fn is_empty(&self) -> bool {
        self.voter_sets.is_empty()
    }
}

impl State {
    /// The voter set of the active configuration, if there is one.
    pub(super) fn voter_set(&self) -> Option<VoterSet> {
        let config = self.context.cluster()?;
        let joined = |id| self.membership.get(id).is_some_and(|record| record.boot.is_some());
        let all = self.context.has(ReplayRule::AllHostsVote);
        let voter_set = if all { VoterSet::of(config) } else { VoterSet::of_joined(config, joined) };
        Some(VoterSet { witness: self.context.tie_breaker().map(|witness| witness.id), ..voter_set })
    }

    /// All voter sets of which a majority is needed: the current one, then the outgoing ones. Empty without a
    /// configuration.
    pub(crate) fn voter_sets(&self) -> Vec<VoterSet> {
        self.voter_set().into_iter().chain(self.outgoing_voters.voter_sets.iter().cloned()).collect()
    }

    /// Whether these hosts are a majority of every voter set.
    #[must_use]
    pub fn are_majority(&self, hosts: &[NodeId]) -> bool {
        self.voter_sets().iter().all(|voter_set| voter_set.has_quorum(hosts))
    }

    /// Whether these members could go on without the others: as a majority, or as a half whose witness works.
    #[must_use]
    pub fn could_go_on(&self, hosts: &[NodeId]) -> bool {
        self.are_majority(hosts)
            || Half::of(&self.voter_sets(), hosts).is_some_and(|half| self.overview().could_claim(&half.voters))
    }

    /// Whether some voter set has a witness.
    pub(crate) fn has_tie_breaker(&self) -> bool {
        self.context.tie_breaker().is_some() || self.outgoing_voters.voter_sets.iter().any(|it| it.witness.is_some())
    }

    /// Whether the current members would still be a majority if the hosts that have never joined had their votes too.
    pub(super) fn all_votes_suffice(&self) -> bool {
        let members: Vec<NodeId> = self.online().collect();
        self.context.cluster().is_none_or(|config| VoterSet::of(config).has_quorum(&members))
    }

    /// The voter set before an entry is applied, if this kind of entry can change it.
    pub(super) fn voter_set_before(&self, what: &EntryPayload) -> Option<VoterSet> {
        let may_change =
            matches!(what, EntryPayload::View(_) | EntryPayload::Config { .. } | EntryPayload::Request { .. });
        may_change.then(|| self.voter_set()).flatten()
    }

    /// Begins joint consensus if the entry has changed the voter set, by keeping `before` as an outgoing set.
    pub(super) fn keep_outgoing_voters(&mut self, before: Option<VoterSet>) {
        let changed = before.filter(|before| self.voter_set().as_ref() != Some(before));
        if self.context.has(ReplayRule::AllHostsVote) && !mutant::is(Mutant::FormerVotesForgotten) {
            let Some(before) = changed else { return };
            self.outgoing_voters.voter_sets.push(before);
            self.outgoing_voters.changed = self.context.index;
        }
    }

    /// The index of the last change of votes, while joint consensus lasts.
    pub(crate) fn votes_changed(&self) -> Option<Index> {
        (!self.outgoing_voters.is_empty()).then_some(self.outgoing_voters.changed)
    }

    /// Ends joint consensus, unless the votes have changed again since the change that was reported as committed.
    pub(super) fn apply_votes_stored(&mut self, changed: Index) {
        if self.votes_changed() == Some(changed) {
            self.outgoing_voters = OutgoingVoters::default();
            self.context.leaves_two_node = false;
        }
    }
}

belay_proto::since! {
    struct VoterSet { ELECTORATE: votes, quorum, two_node; V0_4: witness; }
    struct OutgoingVoters { ELECTORATE: changed, voter_sets; }
}

#[cfg(test)]
mod model;
