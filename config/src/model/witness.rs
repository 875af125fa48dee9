//! `<witness>`: heartbeats on the shared storage.

use super::Cluster;
use belay_proto::witness::Witness;
use serde::{Deserialize, Serialize};

/// The settings of `witness`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WitnessSettings {
    /// `@use`.
    pub usage: WitnessUse,
    /// `@path` and `@id`.
    pub configured: Option<Witness>,
    /// `@vote`.
    pub vote: bool,
}

impl Cluster {
    /// The block device of the configured witness, which no VM may use. That also holds while the heartbeats are turned
    /// off, because they can be turned on again.
    #[must_use]
    pub fn witness_device(&self) -> Option<&str> {
        self.witness.configured.as_ref().map(|witness| witness.path.as_str()).filter(|path| path.starts_with("/dev/"))
    }

    /// The witness that is configured to vote, whether or not the votes of the hosts can tie.
    #[must_use]
    pub fn voting_witness(&self) -> Option<&Witness> {
        let votes = self.witness.vote && self.witness.usage == WitnessUse::Auto && !self.two_node;
        if votes { self.witness.configured.as_ref() } else { None }
    }

    /// The witness that lets one half of the cluster go on, if the votes can be divided into halves.
    #[must_use]
    pub fn tie_breaker(&self) -> Option<&Witness> {
        let witness = self.voting_witness()?;
        let sum: u32 = self.nodes.values().map(|node| node.votes).sum();
        (sum.is_multiple_of(2) && sum == self.expected_votes()).then_some(witness)
    }

    /// The fewest votes with which hosts can go on: the quorum, or half of the votes with a tie-breaker.
    #[must_use]
    pub fn votes_to_go_on(&self) -> u32 {
        self.quorum() - u32::from(self.tie_breaker().is_some())
    }
}

/// Whether hosts write heartbeats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WitnessUse {
    /// To the configured witness, and beside the disks of VMs.
    #[default]
    Auto,
    /// Nowhere.
    Never,
}
