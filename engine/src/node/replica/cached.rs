//! The state, together with a cache of values that are expensive to derive from it.

use crate::state::State;
use belay_proto::Timestamp;
use belay_proto::entry::Entry;
use belay_proto::history::HistoryEvent;
use belay_proto::migration::BalanceMove;
use belay_proto::ring::Progress;
use std::cell::OnceCell;
use std::ops::Deref;

/// Only [`CachedState::apply`] changes the state, so the cache cannot be out of date.
#[derive(Debug)]
pub(super) struct CachedState {
    state: State,
    cache: Cache,
}

#[derive(Debug, Default)]
struct Cache {
    /// Hashing serializes the whole state, and a flapping network causes many rounds with the same state.
    progress: Option<Progress>,
    uses_watchdogs: OnceCell<bool>,
    /// Needed in every step, and most steps handle an acknowledgement, which does not change the state.
    next_tick: OnceCell<Option<Timestamp>>,
    /// Part of the status, which any user may request as often as they like.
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
        *self.cache.progress.get_or_insert_with(|| self.state.progress())
    }

    pub(super) fn uses_watchdogs(&self) -> bool {
        *self.cache.uses_watchdogs.get_or_init(|| self.state.uses_watchdogs())
    }

    pub(super) fn balance_hint(&self) -> Option<BalanceMove> {
        self.cache.balance.get_or_init(|| self.state.balance_hint()).clone()
    }

    pub(super) fn next_tick(&self) -> Option<Timestamp> {
        *self.cache.next_tick.get_or_init(|| self.state.next_deadline())
    }
}
