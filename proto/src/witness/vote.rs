//! The records with which a witness breaks the tie between two halves of a cluster.
//!
//! `engine/src/node/replica/claim` describes the protocol.

use super::{Key, Witness};
use crate::{Index, NodeId, Term};
use serde::{Deserialize, Serialize};

/// How many voters a claim names. Leaving others out is safe, because it only lets fewer halves follow the claim.
pub const VOTERS_MAX: usize = 96;

/// The announcement that a host is about to claim a term. The greater ballot wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// The term.
    pub term: Term,
    /// The host.
    pub node: NodeId,
}

/// The last entry on a host's disk. The greater value is the more advanced state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Base {
    /// The entry's term.
    pub term: Term,
    /// Its index.
    pub index: Index,
}

/// The statement that a half may have gone on alone. The greater claim is the newer one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Claim {
    /// The term, and the host that wrote the claim.
    pub ballot: Ballot,
    /// The hosts of the half, in ascending order.
    pub voters: Vec<NodeId>,
    /// The most advanced state that one of them had on disk.
    pub base: Base,
}

/// What a host writes into its slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Record {
    /// A ballot.
    Ballot(Ballot),
    /// A claim.
    Claim(Claim),
}

/// The result of reading all slots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Records {
    /// The highest ballot.
    pub ballot: Option<Ballot>,
    /// The newest claim.
    pub claim: Option<Claim>,
}

impl Records {
    /// Takes one more record into account.
    pub fn add(&mut self, record: Record) {
        match record {
            Record::Ballot(ballot) => self.ballot = self.ballot.max(Some(ballot)),
            Record::Claim(claim) => self.claim = self.claim.take().max(Some(claim)),
        }
    }

    /// The highest term in any record.
    #[must_use]
    pub fn term(&self) -> Term {
        self.ballot.max(self.claim.as_ref().map(|claim| claim.ballot)).map_or(Term(0), |ballot| ballot.term)
    }

    /// The claim with which an administrator lets these voters go on, whatever their state. It names no base, so their
    /// own next claim may follow it.
    #[must_use]
    pub fn take_over(&self, node: NodeId, voters: Vec<NodeId>) -> Claim {
        Claim { ballot: Ballot { term: Term(self.term().0.saturating_add(1)), node }, voters, base: Base::default() }
    }
}

/// All that a host needs to read the records and to write its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The witness that has the vote.
    pub witness: Witness,
    /// The key of its ballots and claims.
    pub key: Key,
    /// How many slots have ever been used.
    pub slots: u16,
    /// This host's slot.
    pub slot: u16,
}

/// One access to the witness.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// Read both copies of all records. This fails if any is invalid.
    Read,
    /// Write both copies of a record, one after the other. A single write that lands late, as after a crash, then
    /// cannot erase a newer record.
    Write(Record),
}

crate::since! {
    struct Base { V0_4: term, index; }
}
