//! After a change of votes, an entry needs the former majority too, until the state knows that the change is committed.

use crate::node::{Replica, Step};
use belay_proto::entry::What;
use belay_proto::{Index, Term};

#[derive(Debug, Default)]
pub(crate) struct Votes {
    /// The last change of votes that this host called stored, and the term.
    told: Option<(Term, Index)>,
}

impl Votes {
    /// Tells the cluster once in each term that majorities have the last change of votes on disk.
    pub(crate) fn tell_stored(&mut self, replica: &Replica, step: &mut Step) {
        let Some(changed) = replica.state().votes_changed() else { return };
        let told = Some((replica.state().term(), changed));
        if replica.quorate() && replica.is_committed(changed) && self.told != told {
            self.told = told;
            replica.send(step, What::VotesStored { changed });
        }
    }
}
