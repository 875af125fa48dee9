//! Tracks which entries and which promise this host's store has on disk, and whether the store works.
//!
//! Normally a host acknowledges only what is on its disk. There are two exceptions:
//!
//! * If a write fails, as on a full disk, the daemon marks the store as incomplete. Once that mark is on disk, the host
//!   acknowledges entries and keeps promises from memory. That is safe because a daemon that starts from a marked store
//!   knows that it has lost its state, and does not vote as if it remembered everything (see `voter`). The mark is
//!   removed when the store has caught up.
//! * A disk that hangs cannot be marked. Only a host of a two-node cluster continues from memory all the same, because
//!   such a cluster treats a stored state as possibly stale after every restart anyway (`State::distrust_old_state`).

use crate::mutant::{self, Mutant};
use crate::node::{Action, HEARTBEAT_MS, HistoryGeneration, Now, Step};
use crate::state::State;
use belay_proto::witness::vote::Base;
use belay_proto::{Index, Term};
use std::collections::VecDeque;

/// The interval at which the store is written even if there is nothing new.
const PROBE_MS: u64 = 5000;

/// The disk is considered hung after this many heartbeats without a completed write.
///
/// Counting heartbeats instead of seconds avoids a false alarm after the daemon itself was stalled.
const HANGS_AFTER_BEATS: u64 = 30;

#[derive(Debug)]
pub(super) struct Disk {
    history: HistoryGeneration,
    /// The last entry of the current history that is in the store.
    stored: Index,
    /// The last entry in the store, of whichever history.
    base: Base,
    /// The snapshots and `View`s that are on their way to the store, each of which changes the term of `base`.
    unwritten_terms: VecDeque<(HistoryGeneration, Base)>,
    /// A snapshot was installed in memory, and has not been handed to the store yet.
    unsaved: bool,
    /// The highest term that this host has promised. `promise_stored` is the highest one that has reached the disk.
    promised: Term,
    promise_stored: Term,
    /// Why the store cannot be written.
    trouble: Option<String>,
    /// Set while this host works from memory: the last entry that it has acknowledged that way.
    in_memory: Option<Index>,
    /// When the next probe write is due.
    probe_due_ms: u64,
    /// The number of heartbeats since a write last succeeded.
    beats_without_write: u64,
    /// The error in `trouble` is a write that hangs, so the store could not be marked as incomplete.
    hangs: bool,
}

impl Disk {
    /// `promised` is the term of the stored state.
    pub(super) fn new(now: Now, stored: Index, promised: Term) -> Self {
        Self {
            history: HistoryGeneration::default(),
            stored,
            base: Base { term: promised, index: stored },
            unwritten_terms: VecDeque::new(),
            unsaved: false,
            promised,
            promise_stored: promised,
            trouble: None,
            in_memory: None,
            probe_due_ms: now.mono_ms + PROBE_MS,
            beats_without_write: 0,
            hangs: false,
        }
    }

    pub(super) fn history(&self) -> HistoryGeneration {
        self.history
    }

    /// The store has written all entries up to `index`. The state has those up to `applied`.
    pub(super) fn persisted(&mut self, history: HistoryGeneration, index: Index, applied: Index) {
        while let Some(&(_, first)) =
            self.unwritten_terms.front().filter(|(of, it)| (*of, it.index) <= (history, index))
        {
            self.base = first;
            self.unwritten_terms.pop_front();
        }
        self.base.index = self.base.index.max(index);
        // A write that was queued before a snapshot was installed may complete after it. Its index refers to the
        // replaced history, and says nothing about the current one.
        let is_current_history = history == self.history || mutant::is(Mutant::LateAckOfOtherHistory);
        if is_current_history && index <= applied {
            self.stored = self.stored.max(index);
        }
    }

    /// The last entry that this host acknowledges and, if it works from memory, the last one that is really on its
    /// disk.
    pub(super) fn acknowledgement(&self, applied: Index) -> (Index, Option<Index>) {
        match self.in_memory {
            Some(_) => (applied, Some(self.stored)),
            None if mutant::is(Mutant::AckBeforeDisk) => (applied, None),
            None => (self.stored, None),
        }
    }

    /// This host has installed a snapshot. That begins a new history, of which nothing is on disk yet.
    pub(super) fn snapshot_installed(&mut self) {
        self.history.0 += 1;
        (self.stored, self.unsaved) = (Index(0), true);
    }

    /// Writes an installed snapshot to the store, when the term opens.
    ///
    /// Until then the store keeps this host's own history, so that a daemon that restarts reports that history, and not
    /// one in which it has never been quorate.
    pub(super) fn save_installed_snapshot(&mut self, step: &mut Step, state: &State) {
        if std::mem::take(&mut self.unsaved) {
            let (index, term, json) = (state.index(), state.term(), state.snapshot());
            let events = state.recent_events().collect();
            self.term_begins(state);
            step.push(Action::PersistSnapshot { history: self.history, index, term, json, events });
        }
    }

    /// The last entry of this state is on its way to the store, and may have another term than the one before it.
    pub(super) fn term_begins(&mut self, state: &State) {
        self.unwritten_terms.push_back((self.history, Base { term: state.term(), index: state.index() }));
    }

    /// What this host has on disk, if it may take part in a claim of this term.
    ///
    /// Nothing in memory counts. A half that cannot store anything would commit nothing, and its claim would only keep
    /// the other half from going on.
    pub(super) fn base_for(&self, term: Term) -> Option<Base> {
        (term <= self.promise_stored && self.in_memory.is_none() && self.trouble.is_none()).then_some(self.base)
    }

    pub(super) fn promised(&self) -> Term {
        self.promised
    }

    /// Promises that later rounds will use a higher term than this one.
    ///
    /// The host must not vote before the promise is on disk. If it forgot the promise in a crash, it could help to open
    /// a second term with the same number.
    pub(super) fn promise(&mut self, step: &mut Step, term: Term) {
        if term > self.promised {
            self.promised = term;
            step.push(Action::Promise(term));
        }
    }

    /// Restores the promise that was in the store when the daemon started.
    pub(super) fn promise_found(&mut self, term: Term) {
        self.promised = self.promised.max(term);
        self.promise_stored = self.promised;
    }

    pub(super) fn promise_persisted(&mut self, term: Term) {
        self.promise_stored = self.promise_stored.max(term);
    }

    /// Whether this host's promise of `term` is durable enough to vote on.
    ///
    /// With a store that is marked as incomplete, a promise in memory is enough: after a crash, the host knows that it
    /// has lost its state.
    pub(super) fn keeps_promise(&self, term: Term) -> bool {
        term <= if self.in_memory.is_some() { self.promised } else { self.promise_stored }
    }

    /// Rewrites the promise as a harmless test write, so that a full disk is noticed before an important write fails.
    pub(super) fn probe(&mut self, step: &mut Step) {
        if step.now.mono_ms >= self.probe_due_ms {
            self.probe_due_ms = step.now.mono_ms + PROBE_MS;
            step.push(Action::Promise(self.promised));
        }
    }

    /// Counts a heartbeat. Returns an error text once, at the moment when the disk is found to hang.
    pub(super) fn detect_hang(&mut self) -> Option<String> {
        self.beats_without_write += 1;
        if self.beats_without_write < HANGS_AFTER_BEATS || self.trouble.is_some() {
            return None;
        }
        self.hangs = true;
        self.trouble = Some(format!("no write has ended for {} s", HANGS_AFTER_BEATS * HEARTBEAT_MS / 1000));
        self.trouble.clone()
    }

    /// Begins to acknowledge from memory if the disk hangs. Returns true only at that transition.
    pub(super) fn go_on_without_mark(&mut self) -> bool {
        let begins = self.hangs && self.in_memory.is_none();
        if begins {
            self.in_memory = Some(Index(0));
        }
        begins
    }

    pub(super) fn trouble(&self) -> Option<&str> {
        self.trouble.as_deref()
    }

    /// The store error, unless this host works around it by acknowledging from memory.
    pub(super) fn blocked_by(&self) -> Option<&str> {
        if self.in_memory.is_some() { None } else { self.trouble() }
    }

    /// Records a failed write. The first failure, also after a hang, asks the store to mark itself as incomplete.
    pub(super) fn failed(&mut self, step: &mut Step, reason: String) {
        let is_first = self.trouble.replace(reason).is_none() && self.in_memory.is_none();
        if std::mem::take(&mut self.hangs) || is_first {
            step.push(Action::MarkIncomplete(true));
        }
    }

    /// The mark is on disk. Returns whether it is still needed, and removes it if the store has recovered meanwhile.
    pub(super) fn marked(&mut self, step: &mut Step) -> bool {
        if self.trouble.is_some() {
            self.in_memory = Some(Index(0));
        } else {
            step.push(Action::MarkIncomplete(false));
        }
        self.trouble.is_some()
    }

    /// Returns whether this host works from memory and has new entries to acknowledge, and records them as
    /// acknowledged.
    pub(super) fn advance_in_memory(&mut self, applied: Index) -> bool {
        let advances = self.in_memory.is_some_and(|last| last < applied);
        if advances {
            self.in_memory = Some(applied);
        }
        advances
    }

    /// Records a successful write, and removes the mark if the store has caught up. Returns whether an error has
    /// cleared.
    pub(super) fn write_succeeded(&mut self, step: &mut Step, applied: Index) -> bool {
        (self.beats_without_write, self.hangs) = (0, false);
        let has_caught_up = self.stored == applied && self.promise_stored == self.promised;
        if has_caught_up && self.in_memory.take().is_some() {
            step.push(Action::MarkIncomplete(false));
        }
        self.trouble.take().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::Timestamp;

    #[test]
    fn taking_over_a_history_resets_what_counts_as_on_disk() {
        let mut disk = Disk::new(Now { mono_ms: 0, wall: Timestamp(0) }, Index(9), Term(1));
        let before = disk.history();
        disk.snapshot_installed();
        assert_ne!(disk.history(), before);
        assert_eq!(disk.acknowledgement(Index(12)), (Index(0), None));
    }
}
