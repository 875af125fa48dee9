//! Ticks: entries that only bring the time, when the state has something to decide then.

use crate::node::{Now, Replica, Step};
use belay_proto::entry::What;

/// How long each member waits for the one with the next lower id to propose a tick.
const TICK_STEP_MS: u64 = 300;
/// In a ring with more members, none repeats a tick that is under way. All of them would, and a slow ring would get slower.
const SMALL_RING_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct Ticks {
    due_ms: u64,
    /// Whether the last tick of this host has not come back yet.
    under_way: bool,
}

impl Ticks {
    pub(super) fn new(now: Now) -> Self {
        Self { due_ms: now.mono_ms, under_way: false }
    }

    pub(crate) fn send_if_due(&mut self, replica: &Replica, step: &mut Step) {
        if !replica.quorate() {
            return;
        }
        let Some(at) = replica.next_tick() else { return };
        let (now_ms, time) = (step.now.mono_ms, replica.time(step.now));
        if at > time {
            // The member with the lowest id ticks. The others do so only if it does not.
            let rank = replica.round().map_or(0, |round| round.rank(replica.me()));
            self.due_ms = now_ms.saturating_add(at.since(time).0).saturating_add(rank * TICK_STEP_MS);
        } else if now_ms >= self.due_ms {
            if !self.under_way || replica.members().len() <= SMALL_RING_MAX {
                replica.send(step, What::Tick);
            }
            *self = Self { due_ms: now_ms + TICK_STEP_MS, under_way: true };
        }
    }

    /// This host's tick has come back, or was lost with its term.
    pub(super) fn none_under_way(&mut self) {
        self.under_way = false;
    }

    pub(super) fn due_ms(&self, replica: &Replica) -> Option<u64> {
        (replica.quorate() && replica.next_tick().is_some()).then_some(self.due_ms)
    }
}
