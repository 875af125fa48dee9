//! What this host's store has, what it lacks, and whether it works.
//!
//! If the disk is full, the daemon marks the store as incomplete. Then this host may acknowledge entries that it has only in
//! memory: if its daemon dies, the next one knows that it has lost its state, and does not vote with an old one.
//!
//! A disk that hangs takes no mark. Only one of two hosts goes on without it: their states count as old after each restart.

use crate::mutant::{self, Mutant};
use crate::node::{Action, HEARTBEAT_MS, History, Now, Step};
use crate::state::State;
use belay_proto::{Index, Term};

/// How often the store is written at least.
const PROBE_MS: u64 = 5000;

/// After so many heartbeats without the end of a write, the disk hangs. A daemon that was held up itself has missed its
/// heartbeats too.
const HANGS_AFTER_BEATS: u64 = 30;

#[derive(Debug)]
pub(super) struct Disk {
    history: History,
    /// The last entry of that history in the store.
    stored: Index,
    /// The state was taken over and is not in the store yet.
    unsaved: bool,
    /// The highest term that this host promised to help open, and the one in the store.
    promised: Term,
    promise_stored: Term,
    /// Why the store cannot be written.
    trouble: Option<String>,
    /// While the store is marked as incomplete: the last entry that this host has acknowledged from memory.
    in_memory: Option<Index>,
    /// When the store is written again although there is nothing new.
    probe_due_ms: u64,
    /// The number of heartbeats since a write has ended or failed.
    beats_without_write: u64,
    /// The trouble is a write that does not end, so the store has no mark.
    hangs: bool,
}

impl Disk {
    pub(super) fn new(now: Now, stored: Index, promised: Term) -> Self {
        Self {
            history: History::default(),
            stored,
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

    pub(super) fn history(&self) -> History {
        self.history
    }

    /// The store has written all entries up to `index`. The state has those up to `applied`.
    pub(super) fn persisted(&mut self, history: History, index: Index, applied: Index) {
        // An acknowledgement for a replaced history does not count for the new one.
        let is_present = history == self.history || mutant::is(Mutant::LateAckOfOtherHistory);
        if is_present && index <= applied {
            self.stored = self.stored.max(index);
        }
    }

    /// The last entry that this host acknowledges, and the last one on its disk if that may be another.
    pub(super) fn acknowledgement(&self, applied: Index) -> (Index, Option<Index>) {
        match self.in_memory {
            Some(_) => (applied, Some(self.stored)),
            None if mutant::is(Mutant::AckBeforeDisk) => (applied, None),
            None => (self.stored, None),
        }
    }

    /// A peer's state replaced this host's. The new history is not on this host's disk yet.
    pub(super) fn taken_over(&mut self) {
        self.history.0 += 1;
        (self.stored, self.unsaved) = (Index(0), true);
    }

    /// Stores the state that this host took over. Until the view is quorate, the store keeps this host's own history: a
    /// daemon that starts from it reports that history, and not one in which it has never been quorate.
    pub(super) fn save_taken_over(&mut self, step: &mut Step, state: &State) {
        if std::mem::take(&mut self.unsaved) {
            let (index, term, json) = (state.index(), state.term(), state.snapshot());
            let events = state.remembered().cloned().collect();
            step.push(Action::PersistSnapshot { history: self.history, index, term, json, events });
        }
    }

    pub(super) fn promised(&self) -> Term {
        self.promised
    }

    /// Promises to open no term up to this one again. The promise counts once it is on disk. A member that forgot it
    /// could help to open another term with the same number.
    pub(super) fn promise(&mut self, step: &mut Step, term: Term) {
        if term > self.promised {
            self.promised = term;
            step.push(Action::Promise(term));
        }
    }

    /// The store had this promise when the daemon started.
    pub(super) fn promise_found(&mut self, term: Term) {
        self.promised = self.promised.max(term);
        self.promise_stored = self.promised;
    }

    pub(super) fn promise_persisted(&mut self, term: Term) {
        self.promise_stored = self.promise_stored.max(term);
    }

    /// Whether a crash cannot undo the promise of this term. A marked store protects a promise as well as the disk does.
    pub(super) fn keeps_promise(&self, term: Term) -> bool {
        term <= if self.in_memory.is_some() { self.promised } else { self.promise_stored }
    }

    /// Writes the promise again, which changes nothing. So a disk that is full is found before a write matters.
    pub(super) fn probe(&mut self, step: &mut Step) {
        if step.now.mono_ms >= self.probe_due_ms {
            self.probe_due_ms = step.now.mono_ms + PROBE_MS;
            step.push(Action::Promise(self.promised));
        }
    }

    /// Counts a heartbeat. Returns the trouble if the disk hangs, and that is new.
    pub(super) fn begins_to_hang(&mut self) -> Option<String> {
        self.beats_without_write += 1;
        if self.beats_without_write < HANGS_AFTER_BEATS || self.trouble.is_some() {
            return None;
        }
        self.hangs = true;
        self.trouble = Some(format!("no write has ended for {} s", HANGS_AFTER_BEATS * HEARTBEAT_MS / 1000));
        self.trouble.clone()
    }

    /// Acknowledges from memory while the disk hangs. Returns whether that is new.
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

    /// The trouble, unless this host acknowledges from memory.
    pub(super) fn blocked_by(&self) -> Option<&str> {
        if self.in_memory.is_some() { None } else { self.trouble() }
    }

    /// A write has failed. The first one asks for the mark.
    pub(super) fn failed(&mut self, step: &mut Step, reason: String) {
        let is_first = self.trouble.replace(reason).is_none() && self.in_memory.is_none();
        if std::mem::take(&mut self.hangs) || is_first {
            step.push(Action::MarkIncomplete(true));
        }
    }

    /// The mark is on disk. Returns whether it stays: the store may have worked again meanwhile.
    pub(super) fn marked(&mut self, step: &mut Step) -> bool {
        if self.trouble.is_some() {
            self.in_memory = Some(Index(0));
        } else {
            step.push(Action::MarkIncomplete(false));
        }
        self.trouble.is_some()
    }

    /// Notes that this host acknowledges these entries from memory. Returns whether it does, and has not done so before.
    pub(super) fn advance_in_memory(&mut self, applied: Index) -> bool {
        let advances = self.in_memory.is_some_and(|last| last < applied);
        if advances {
            self.in_memory = Some(applied);
        }
        advances
    }

    /// A write has succeeded. If the store lacks nothing any more, its mark is removed. Returns whether a trouble has ended.
    pub(super) fn wrote(&mut self, step: &mut Step, applied: Index) -> bool {
        (self.beats_without_write, self.hangs) = (0, false);
        let whole = self.stored == applied && self.promise_stored == self.promised;
        if whole && self.in_memory.take().is_some() {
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
        disk.taken_over();
        assert_ne!(disk.history(), before);
        assert_eq!(disk.acknowledgement(Index(12)), (Index(0), None));
    }
}
