//! Whose votes decide: which hosts must have an entry on disk before it counts, and which must agree before a term opens.
//!
//! ```text
//!   the votes change ──► the former and the present hosts decide together ──► majorities of both have the change on disk
//!                                                                         └──► the present hosts decide
//! ```
//!
//! What must never happen here: hosts open a term, and none of them knows an entry that a majority had on disk
//! (`docs/developers/decisions/018-every-two-majorities-share-a-host.md`).

use super::State;
use crate::mutant::{self, Mutant};
use belay_config::model::Cluster;
use belay_proto::entry::What;
use belay_proto::{Index, NodeId, Rule};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Hosts that decide by a majority of their votes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Electorate {
    votes: Vec<(NodeId, u32)>,
    quorum: u32,
    /// One of two hosts is a majority alone, and may lack what the other one has. So both have to store an entry while both
    /// are present.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    two_node: bool,
}

impl Electorate {
    /// All hosts of a configuration, also those that have not joined yet.
    pub(crate) fn of(config: &Cluster) -> Self {
        let votes = config.nodes.values().map(|node| (node.id, node.votes)).collect();
        Self { votes, quorum: config.quorum(), two_node: config.two_node }
    }

    /// Without [`Rule::AllHostsVote`], hosts do not count before they have joined.
    fn of_joined(config: &Cluster, joined: impl Fn(NodeId) -> bool) -> Self {
        let Self { mut votes, two_node, .. } = Self::of(config);
        let sum = |votes: &[(NodeId, u32)]| votes.iter().map(|(_, votes)| votes).sum::<u32>();
        // A higher `expected_votes` counts votes that the file does not show.
        let unseen = config.expected_votes().saturating_sub(sum(&votes));
        votes.retain(|(id, _)| joined(*id));
        let quorum = if two_node { 1 } else { (sum(&votes) + unseen) / 2 + 1 };
        Self { votes, quorum, two_node }
    }

    /// Whether this host has a vote.
    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.votes.iter().any(|(id, votes)| *id == node && *votes > 0)
    }

    /// Whether these hosts are a majority.
    pub(crate) fn decides(&self, hosts: &[NodeId]) -> bool {
        self.votes.iter().filter(|(id, _)| hosts.contains(id)).map(|(_, votes)| votes).sum::<u32>() >= self.quorum
    }

    /// Whether every later majority contains one of these members.
    pub(crate) fn binds(&self, members: &[NodeId], all: &[NodeId]) -> bool {
        if self.two_node { all.iter().all(|id| members.contains(id)) } else { self.decides(members) }
    }

    /// The last entry that enough members have, with the last one that each has.
    pub(crate) fn stored(&self, members: &BTreeMap<NodeId, Index>) -> Index {
        if self.two_node {
            return members.values().copied().min().unwrap_or_default();
        }
        let of = |(id, votes): &(NodeId, u32)| members.get(id).map(|index| (Reverse(*index), *votes));
        let mut reached: Vec<(Reverse<Index>, u32)> = self.votes.iter().filter_map(of).collect();
        reached.sort_unstable();
        let mut sum = 0;
        let last = reached.into_iter().find(|(_, votes)| {
            sum += votes;
            sum >= self.quorum
        });
        last.map(|(Reverse(index), _)| index).unwrap_or_default()
    }
}

/// Those who decided before the last changes of votes. Their majority is still needed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FormerElectorates {
    /// The entry with the last change.
    changed: Index,
    electorates: Vec<Electorate>,
}

impl FormerElectorates {
    pub(super) fn is_empty(&self) -> bool {
        self.electorates.is_empty()
    }
}

impl State {
    /// The hosts that decide, as the configuration in force says. None before there is one.
    fn electorate(&self) -> Option<Electorate> {
        let config = self.context.cluster()?;
        let joined = |id| self.membership.get(id).is_some_and(|record| record.boot.is_some());
        let all = self.context.has(Rule::AllHostsVote);
        Some(if all { Electorate::of(config) } else { Electorate::of_joined(config, joined) })
    }

    /// All whose majorities are needed. None before there is a configuration.
    pub(crate) fn electorates(&self) -> Vec<Electorate> {
        self.electorate().into_iter().chain(self.former_electorates.electorates.iter().cloned()).collect()
    }

    /// Whether these hosts are a majority.
    #[must_use]
    pub fn are_majority(&self, hosts: &[NodeId]) -> bool {
        self.electorates().iter().all(|electorate| electorate.decides(hosts))
    }

    /// Whether the present members are also a majority of all hosts, joined or not.
    pub(super) fn all_votes_suffice(&self) -> bool {
        let members: Vec<NodeId> = self.online().collect();
        self.context.cluster().is_none_or(|config| Electorate::of(config).decides(&members))
    }

    /// Those who decide before an entry that may change that.
    pub(super) fn electorate_before(&self, what: &What) -> Option<Electorate> {
        let may_change = matches!(what, What::View(_) | What::Config { .. } | What::Request { .. });
        may_change.then(|| self.electorate()).flatten()
    }

    /// If others decide now, those who decided before are needed too, until both have the change on disk.
    pub(super) fn keep_former_electorate(&mut self, before: Option<Electorate>) {
        let changed = before.filter(|before| self.electorate().as_ref() != Some(before));
        if self.context.has(Rule::AllHostsVote) && !mutant::is(Mutant::FormerVotesForgotten) {
            let Some(before) = changed else { return };
            self.former_electorates.electorates.push(before);
            self.former_electorates.changed = self.context.index;
        }
    }

    /// The last change of votes, if the former hosts are still needed.
    pub(crate) fn votes_changed(&self) -> Option<Index> {
        (!self.former_electorates.is_empty()).then_some(self.former_electorates.changed)
    }

    /// Majorities of all have the change on disk.
    pub(super) fn apply_votes_stored(&mut self, changed: Index) {
        if self.votes_changed() == Some(changed) {
            self.former_electorates = FormerElectorates::default();
        }
    }
}

belay_proto::since! {
    struct Electorate { ELECTORATE: votes, quorum, two_node; }
    struct FormerElectorates { ELECTORATE: changed, electorates; }
}

#[cfg(test)]
mod model;
