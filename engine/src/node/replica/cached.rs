//! The state, with what is derived from it and kept until it changes.

use crate::placement::Threshold;
use crate::state::State;
use belay_proto::entry::Entry;
use belay_proto::history::HistoryEvent;
use belay_proto::migration::BalanceMove;
use belay_proto::ring::Progress;
use belay_proto::{Timestamp, hash};
use std::cell::OnceCell;
use std::collections::VecDeque;
use std::ops::Deref;

/// Only [`CachedState::apply`] changes the state, so the cache cannot be out of date.
#[derive(Debug)]
pub(super) struct CachedState {
    state: State,
    cache: Cache,
}

#[derive(Debug, Default)]
struct Cache {
    /// While the network flaps, many rounds compare the same state, and the winner of each sends it.
    progress: Option<Progress>,
    /// Only a snapshot of one part. A large one would double the memory of each member.
    snapshot: Option<String>,
    uses_watchdogs: OnceCell<bool>,
    /// Acknowledgements are far more frequent than entries.
    next_tick: OnceCell<Option<Timestamp>>,
    /// Any user may ask for the status again and again.
    balance: OnceCell<Option<BalanceMove>>,
}

impl Deref for CachedState {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl CachedState {
    pub(super) fn new(state: State) -> Self {
        Self { state, cache: Cache::default() }
    }

    pub(super) fn apply(&mut self, entry: &Entry) -> Vec<HistoryEvent> {
        self.cache = Cache::default();
        self.state.apply(entry)
    }

    pub(super) fn progress(&mut self) -> Progress {
        *self.cache.progress.get_or_insert_with(|| {
            let (mut hash, mut parts) = (hash::START, 0);
            self.state.snapshot_in_parts(|part| {
                (hash, parts) = (hash::extend(hash, part.as_bytes()), parts + 1);
                self.cache.snapshot = (parts == 1).then_some(part);
            });
            Progress { term: self.state.term(), index: self.state.index(), hash }
        })
    }

    pub(super) fn snapshot_parts(&self) -> VecDeque<String> {
        let mut parts = VecDeque::from_iter(self.cache.snapshot.clone());
        if parts.is_empty() {
            self.state.snapshot_in_parts(|part| parts.push_back(part));
        }
        parts
    }

    pub(super) fn uses_watchdogs(&self) -> bool {
        *self.cache.uses_watchdogs.get_or_init(|| self.state.uses_watchdogs())
    }

    pub(super) fn balance_hint(&self) -> Option<BalanceMove> {
        self.cache.balance.get_or_init(|| self.state.next_balance_move(Threshold::UNASKED, &|_| false)).clone()
    }

    pub(super) fn next_tick(&self) -> Option<Timestamp> {
        *self.cache.next_tick.get_or_init(|| self.state.wake_at_or_due())
    }
}
