//! Ends joint consensus: proposes `VotesStored` when a change of votes is committed (see `state/voter_set.rs`).
//!
//! The state does not know the commit index, so it needs an entry to learn that.

use crate::node::{Replica, Step};
use belay_proto::entry::EntryPayload;
use belay_proto::{Index, Term};

#[derive(Debug, Default)]
pub(crate) struct Votes {
    /// The term in which this host last sent `VotesStored`, and the change that it named.
    told: Option<(Term, Index)>,
}

impl Votes {
    /// Sends `VotesStored` once per term, because the entry may be lost when a term closes.
    pub(crate) fn tell_stored(&mut self, replica: &Replica, step: &mut Step) {
        let Some(changed) = replica.state().votes_changed() else { return };
        let told = Some((replica.state().term(), changed));
        // A host that still has `two_node` goes on without a claim, so the witness does not keep it from a split brain.
        let is_known_to_both = replica.won().is_none() && replica.term_is_committed();
        if replica.state().overview().context.leaves_two_node && !is_known_to_both {
            return;
        }
        if replica.term_is_open() && replica.is_committed(changed) && self.told != told {
            self.told = told;
            replica.send(step, EntryPayload::VotesStored { changed });
        }
    }
}
