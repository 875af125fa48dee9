//! The heartbeat, and what this host tells the cluster with it.

use crate::node::{HEARTBEAT_MS, Now, Replica, Step};
use crate::state::membership::record::{NodeRecord, Standing};
use belay_proto::Rule;
use belay_proto::entry::What;

#[derive(Debug)]
pub(crate) struct Heartbeat {
    due_ms: u64,
}

impl Heartbeat {
    pub(super) fn new(now: Now) -> Self {
        Self { due_ms: now.mono_ms }
    }

    /// Returns whether a heartbeat is due, and then begins to wait for the next.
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

pub(crate) fn report_silent_members(replica: &Replica, step: &mut Step) {
    let Some(round) = replica.synced_round() else { return };
    // If this host's own messages do not come back either, the ring has failed, not the other members.
    if !replica.quorate() || round.is_silent(step.now, replica.me()) {
        return;
    }
    for (&node, hello) in round.hellos() {
        let is_silent = round.is_silent(step.now, node) && !replica.may_be_unable_to_read(node);
        if is_silent && replica.state().node(node).is_some_and(NodeRecord::in_view) {
            replica.send(step, What::Silent { node, incarnation: hello.incarnation });
        }
    }
}

/// If this member counts as silent, it proposes an entry. Heartbeats do not reach the state, so it would be fenced
/// after its grace period although it answers. The checks of the night need an entry too.
pub(crate) fn send_sign_of_life(replica: &Replica, step: &mut Step) {
    let absent = |record: &NodeRecord| matches!(record.standing, Standing::Lost { .. });
    let checks = crate::plan::checks::is_due(replica.state(), replica.time(step.now));
    if replica.quorate() && (checks || replica.own_record().is_some_and(absent)) {
        replica.send(step, What::Tick);
    }
}

/// An entry says that this member is silent. A daemon that hung reads it late, and its grace may end before its next heartbeat.
pub(super) fn counts_as_silent(replica: &Replica, step: &mut Step) {
    if replica.state().protocol().has(Rule::SilentMembersAnswerAtOnce) {
        send_sign_of_life(replica, step);
    }
}

pub(crate) fn report_wall_clock(replica: &Replica, step: &mut Step) {
    let ahead = step.now.wall.0.wrapping_sub(replica.time(step.now).0).cast_signed();
    let is_member = replica.quorate() && replica.own_record().is_some();
    if is_member && !replica.state().knows_wall_clock(replica.me(), ahead) {
        replica.send(step, What::WallClock { ahead });
    }
}

/// Something that only members with the next protocol understand.
#[cfg(feature = "next-protocol")]
pub(crate) fn greeting(replica: &Replica) -> Option<What> {
    let knows = replica.state().protocol().carries(&What::Greeting);
    (replica.quorate() && knows && !replica.state().has_greeted(replica.me())).then_some(What::Greeting)
}
