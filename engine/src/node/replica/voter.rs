//! Decides whether this host may vote for a term, above all after it has lost its state.
//!
//! A host whose store was damaged has forgotten entries that it acknowledged. Suppose that hosts A and B of three have
//! committed an entry, and A then loses its store. If A voted, A and C could open a term without B, and the entry would
//! be lost. So A takes part in rounds, but does not vote until a majority of other members has opened a term and so
//! given it the state again.
//!
//! The exception is a round with all configured hosts. No absent host can know more then, so A votes at once.
//!
//! One host of a two-node cluster does not vote alone either if the witness shows that it has missed a request.

use crate::mutant::{self, Mutant};
use crate::state::State;
use belay_config::Validated;
use belay_proto::{NodeId, Term};

/// What the witnesses say about the requests that the other host of a pair has accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Missed {
    /// This host may go on alone.
    #[default]
    Nothing,
    /// No read has returned yet.
    Unknown,
    /// That host has accepted one in this term, which this host has not taken part in.
    Request(NodeId, Term),
}

#[derive(Debug, Default)]
pub(super) struct VoteEligibility {
    /// The last valid `cluster.conf` of this host. A member without a state counts votes with it.
    file: Option<Validated>,
    /// Whether this host has lost its state and has not learned it again.
    lost_state: bool,
    /// The daemon has left the ring and is about to exit.
    left: bool,
    /// What keeps this host of a pair from going on alone.
    pub(super) missed: Missed,
    /// An administrator has chosen to lose the requests up to this term.
    pub(super) gives_up: Option<Term>,
}

impl VoteEligibility {
    pub(super) fn file(&self) -> Option<&Validated> {
        self.file.as_ref()
    }

    pub(super) fn set_file(&mut self, file: Option<Validated>) {
        self.file = file;
    }

    pub(super) fn leave(&mut self) {
        self.left = true;
    }

    pub(super) fn lose_state(&mut self) {
        self.lost_state = true;
    }

    pub(super) fn has_lost_state(&self) -> bool {
        self.lost_state
    }

    /// A term has opened, so this host has the cluster's state again. Returns whether it had lost it.
    pub(super) fn regain_state(&mut self) -> bool {
        std::mem::take(&mut self.lost_state)
    }

    pub(super) fn may_vote(&self, state: &State, members: &[NodeId]) -> bool {
        let all_present = |config: &Validated| config.nodes.keys().all(|id| members.contains(id));
        let knows_all = !self.lost_state || mutant::is(Mutant::LostStateVotes);
        let is_current = self.missed == Missed::Nothing || members.len() > 1;
        !self.left && is_current && (knows_all || self.newest_config(state).is_some_and(all_present))
    }

    /// A host that has lost its state may have forgotten what it committed under its last claim.
    pub(super) fn may_claim(&self) -> bool {
        !self.left && !self.lost_state
    }

    /// The newer of the state's configuration and this host's file, to tell which hosts must be present.
    ///
    /// The state may come from a member that is far behind. The file also lets an administrator remove a host that will
    /// never return, although the cluster cannot commit that change yet.
    pub(super) fn newest_config<'a>(&'a self, state: &'a State) -> Option<&'a Validated> {
        state.config().into_iter().chain(&self.file).max_by_key(|config| config.version)
    }
}
