//! What the node derives from the state and keeps until the state changes.

use super::Node;
use crate::state::State;
use belay_proto::ring::Progress;

#[derive(Debug, Default)]
pub(super) struct Cached {
    /// While the network flaps, many rounds compare the same state, and the winner of each sends it.
    snapshot: Option<(String, Progress)>,
    uses_watchdogs: Option<bool>,
}

impl Node {
    pub(super) fn replace_state(&mut self, state: State) {
        (self.state, self.cached) = (state, Cached::default());
    }

    pub(super) fn snapshot(&mut self) -> &(String, Progress) {
        self.cached.snapshot.get_or_insert_with(|| self.state.snapshot_with_progress())
    }

    pub(super) fn uses_watchdogs(&mut self) -> bool {
        *self.cached.uses_watchdogs.get_or_insert_with(|| self.state.uses_watchdogs())
    }

    /// What is wrong with the sets and lists that are updated entry by entry. Debug builds assert the same. The simulator
    /// asks instead, because those builds are slow.
    #[must_use]
    pub fn inconsistency(&self) -> Option<&'static str> {
        let current = self.assigned_for.is_some_and(|(index, _)| index == self.state.index());
        self.state.inconsistency(self.identity.node, self.assigned.as_ref().filter(|_| current))
    }
}
