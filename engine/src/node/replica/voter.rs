//! Whether this host may help to make a view quorate.
//!
//! A host has lost its state if its store was damaged. It confirmed entries, and maybe only one other member has them too. If
//! it helped to make a view quorate before it knows them again, a view without that other member could decide against them. So
//! it only listens, until enough other members have made a view quorate. If all hosts of the configuration are present, no other
//! host can know more, and this one helps at once.

use crate::mutant::{self, Mutant};
use crate::state::State;
use belay_config::Validated;
use belay_proto::NodeId;

#[derive(Debug, Default)]
pub(super) struct Voter {
    /// The last valid `cluster.conf` of this host. A member without a state counts votes with it.
    file: Option<Validated>,
    /// Whether this host has lost its state and has not learned it again.
    lost_state: bool,
    /// The daemon has left the ring, and ends.
    left: bool,
}

impl Voter {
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

    /// A view is quorate, so its state is the cluster's. Returns whether this host had lost it.
    pub(super) fn regain_state(&mut self) -> bool {
        std::mem::take(&mut self.lost_state)
    }

    pub(super) fn may_vote(&self, state: &State, members: &[NodeId]) -> bool {
        let all_present = |config: &Validated| config.nodes.keys().all(|id| members.contains(id));
        let knows_all = !self.lost_state || mutant::is(Mutant::LostStateVotes);
        !self.left && (knows_all || self.newest_config(state).is_some_and(all_present))
    }

    /// The state may come from a member that has missed a lot. The administrator may have removed a host that will not
    /// return from the file.
    pub(super) fn newest_config<'a>(&'a self, state: &'a State) -> Option<&'a Validated> {
        state.config().into_iter().chain(&self.file).max_by_key(|config| config.version)
    }
}
