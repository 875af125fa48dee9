//! Proposes a `Tick`, an entry that only advances the cluster time, when a timeout in the state is due.
//!
//! The state has no timers, so in an idle cluster nothing would expire without such an entry.

use super::in_flight::InFlight;
use crate::node::{Now, Replica, Step};
use belay_proto::entry::EntryPayload;

/// How much longer each member waits than the one with the next lower id. This is also the interval between retries.
const TICK_STEP_MS: u64 = 300;

#[derive(Debug)]
pub(crate) struct Ticks {
    due_ms: u64,
}

impl Ticks {
    pub(super) fn new(now: Now) -> Self {
        Self { due_ms: now.mono_ms }
    }

    pub(crate) fn send_if_due(&mut self, replica: &Replica, step: &mut Step, in_flight: &mut InFlight) {
        if !replica.term_is_open() {
            return;
        }
        let Some(at) = replica.next_tick() else { return };
        let (now_ms, time) = (step.now.mono_ms, replica.time(step.now));
        if at > time {
            // The deadlines are staggered by rank, so normally only the member with the lowest id sends the tick.
            let rank = replica.round().map_or(0, |round| round.rank(replica.me()));
            self.due_ms = now_ms.saturating_add(at.since(time).0).saturating_add(rank * TICK_STEP_MS);
        } else if now_ms >= self.due_ms {
            in_flight.send(replica, step, EntryPayload::Tick);
            self.due_ms = now_ms + TICK_STEP_MS;
        }
    }

    pub(super) fn due_ms(&self, replica: &Replica) -> Option<u64> {
        (replica.term_is_open() && replica.next_tick().is_some()).then_some(self.due_ms)
    }
}
