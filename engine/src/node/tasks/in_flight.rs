//! Keeps a member of a large ring from repeating an entry that is still in flight.
//!
//! Some entries are sent again and again until the state shows their effect. In a slow ring, all members do so at the
//! same time, and all members store and acknowledge each copy. That makes the ring even slower, so that more members
//! seem unresponsive and more entries follow. Waiting loses nothing: the ring delivers an entry unless the term ends.

use crate::node::{Replica, Step};
use belay_proto::entry::EntryPayload;

/// Up to this many members, the copies are too few to matter.
const SMALL_RING_MAX: usize = 8;

/// The entries that this host has sent with [`InFlight::send`] in this term, and that have not come back yet.
#[derive(Debug, Default)]
pub(crate) struct InFlight(Vec<EntryPayload>);

impl InFlight {
    /// Sends an entry, unless the ring is large and an equal one is in flight.
    pub(super) fn send(&mut self, replica: &Replica, step: &mut Step, what: EntryPayload) {
        if !self.0.contains(&what) {
            self.0.push(what.clone());
        } else if replica.members().len() > SMALL_RING_MAX {
            return;
        }
        replica.send(step, what);
    }

    /// Records that the ring has delivered one of this host's entries.
    pub(super) fn delivered(&mut self, what: &EntryPayload) {
        self.0.retain(|sent| sent != what);
    }

    /// Forgets all entries, because they may have been lost with their term.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
