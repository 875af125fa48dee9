//! Applies a log entry: the one place that ties the state, the plans and the guards together.
//!
//! [`State::apply`] is deterministic. Its only input is the next entry of the replicated log, so all members that have
//! applied the same entries hold the same state (invariant S4). Each entry passes through these steps:
//!
//! 1. Its payload updates the parts of the state that it concerns (`state/payload.rs`).
//! 2. The plans read the result and make whatever decisions follow, such as starting a service.
//! 3. The guards check those decisions against the invariants, and roll back any that would violate one.
//! 4. Waiting lock managers are answered. This comes after the guards, so that none of them is given a proof that is
//!    then rolled back.

mod needless_tick;

use crate::plan::{self, Draft};
use crate::show;
use crate::state::State;
use belay_proto::Timestamp;
use belay_proto::entry::Entry;
use belay_proto::history::HistoryEvent;

impl State {
    /// Applies the next entry and returns the resulting events.
    ///
    /// This cannot fail. The payload of an entry that makes no sense in the current state is ignored.
    pub fn apply(&mut self, entry: &Entry) -> Vec<HistoryEvent> {
        let scope = plan::scope::of(self, entry);
        let evidence = self.open_entry(entry);
        plan::decide(&mut Draft::of(self, scope));
        self.guard(&evidence);
        plan::answer(&mut Draft::of(self, scope));
        self.close_and_word()
    }

    /// Raises a state with an outdated protocol to the oldest one that this build runs, and returns the events of that
    /// conversion. The state must have been replayed to the end of its store, under its own rules.
    ///
    /// Its term and index stay the same. So when hosts have raised different tails of one log, the longest still wins.
    /// Nothing is decided here: the plans run with the next entry.
    pub fn raise(&mut self) -> Vec<HistoryEvent> {
        if !self.protocol().is_outdated() {
            return Vec::new();
        }
        self.activate_released_protocol();
        self.close_and_word()
    }

    fn close_and_word(&mut self) -> Vec<HistoryEvent> {
        self.close_entry().into_iter().map(|event| show::event(self.overview().context, event)).collect()
    }

    /// The earliest time at which something is due. The node should propose a `Tick` then, unless another entry arrives
    /// first. The time may be in the past, because the state only advances with entries.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Timestamp> {
        let overview = self.overview();
        plan::next_due(self).into_iter().chain(overview.membership.missing_due(overview.context)).min()
    }
}
