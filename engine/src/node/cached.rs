//! What the node derives from the state and keeps until the state changes.

use super::Node;
use crate::state::State;
use belay_proto::ring::Progress;
use belay_proto::{Timestamp, hash};
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(super) struct Cached {
    /// While the network flaps, many rounds compare the same state, and the winner of each sends it.
    progress: Option<Progress>,
    /// Only a snapshot of one part. A large one would double the memory of each member.
    snapshot: Option<String>,
    uses_watchdogs: Option<bool>,
    /// Acknowledgements are far more frequent than entries.
    wake: Option<Option<Timestamp>>,
}

impl Node {
    pub(super) fn replace_state(&mut self, state: State) {
        (self.state, self.cached) = (state, Cached::default());
    }

    pub(super) fn progress(&mut self) -> Progress {
        *self.cached.progress.get_or_insert_with(|| {
            let (mut hash, mut parts) = (hash::START, 0);
            self.state.snapshot_in_parts(|part| {
                (hash, parts) = (hash::extend(hash, part.as_bytes()), parts + 1);
                self.cached.snapshot = (parts == 1).then_some(part);
            });
            Progress { term: self.state.term(), index: self.state.index(), hash }
        })
    }

    pub(super) fn snapshot_parts(&self) -> VecDeque<String> {
        let mut parts = VecDeque::from_iter(self.cached.snapshot.clone());
        if parts.is_empty() {
            self.state.snapshot_in_parts(|part| parts.push_back(part));
        }
        parts
    }

    pub(super) fn uses_watchdogs(&mut self) -> bool {
        *self.cached.uses_watchdogs.get_or_insert_with(|| self.state.uses_watchdogs())
    }

    /// When the state needs the next tick.
    pub(super) fn wake_of_state(&mut self) -> Option<Timestamp> {
        *self.cached.wake.get_or_insert_with(|| self.state.wake_at_or_due())
    }

    /// What is wrong with the sets and lists that are updated entry by entry. Debug builds assert the same. The simulator
    /// asks instead, because those builds are slow.
    #[must_use]
    pub fn inconsistency(&self) -> Option<&'static str> {
        let committed = self.assigned_for.filter(|(index, _)| *index == self.state.index()).map(|(_, it)| it);
        self.state.inconsistency(self.identity.node, self.assigned.as_ref().zip(committed))
    }
}
