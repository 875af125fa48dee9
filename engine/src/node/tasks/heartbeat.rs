//! The heartbeat timer, and the checks that run with each heartbeat: unresponsive members and the wall clock.

use super::in_flight::InFlight;
use crate::node::{HEARTBEAT_MS, Now, Replica, Step};
use crate::state::membership::record::{NodeRecord, NodeState};
use belay_proto::entry::EntryPayload;

#[derive(Debug)]
pub(crate) struct Heartbeat {
    due_ms: u64,
}

impl Heartbeat {
    pub(super) fn new(now: Now) -> Self {
        Self { due_ms: now.mono_ms }
    }

    /// Returns whether a heartbeat is due and, if so, schedules the next one.
    pub(crate) fn beats(&mut self, now: Now) -> bool {
        let is_due = now.mono_ms >= self.due_ms;
        if is_due {
            self.due_ms = now.mono_ms + HEARTBEAT_MS;
        }
        is_due
    }

    pub(super) fn due_ms(&self) -> u64 {
        self.due_ms
    }
}

/// Proposes `Silent` for each member that is still in the ring, but has sent nothing for `SILENT_AFTER_MS`.
pub(crate) fn report_silent_members(replica: &Replica, step: &mut Step, in_flight: &mut InFlight) {
    let Some(round) = replica.synced_round() else { return };
    // If this host's own messages do not come back either, the ring has failed, not the other members.
    if !replica.term_is_open() || round.is_silent(step.now, replica.me()) {
        return;
    }
    for (&node, hello) in round.hellos() {
        if round.is_silent(step.now, node) && replica.state().node(node).is_some_and(NodeRecord::in_view) {
            in_flight.send(replica, step, EntryPayload::Silent { node, incarnation: hello.incarnation });
        }
    }
}

/// Sends a `Tick` if the state records this member as lost, or if the periodic checks are due.
///
/// Heartbeats are not entries, so the state does not see them. Without an entry, this host would be fenced after its
/// grace period although it is responding again. The periodic checks likewise need an entry to begin.
///
/// This also runs as soon as an entry reports this member as unresponsive. A daemon that was stalled reads that entry
/// late, so its grace period may expire before its next heartbeat.
pub(crate) fn send_sign_of_life(replica: &Replica, step: &mut Step, in_flight: &mut InFlight) {
    let absent = |record: &NodeRecord| matches!(record.node_state, NodeState::Lost { .. });
    let checks = crate::plan::checks::is_due(replica.state(), replica.time(step.now));
    if replica.term_is_open() && (checks || replica.own_record().is_some_and(absent)) {
        in_flight.send(replica, step, EntryPayload::Tick);
    }
}

/// Reports the offset of this host's wall clock if it has changed (see `state/wall_clock.rs`).
pub(crate) fn report_wall_clock(replica: &Replica, step: &mut Step) {
    let ahead = step.now.wall.0.wrapping_sub(replica.time(step.now).0).cast_signed();
    let is_member = replica.term_is_open() && replica.own_record().is_some();
    if is_member && !replica.state().knows_wall_clock(replica.me(), ahead) {
        replica.send(step, EntryPayload::WallClock { ahead });
    }
}
