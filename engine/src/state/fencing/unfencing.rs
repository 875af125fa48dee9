//! Connects unfencing to requests and to cancelled fencing. The state machine is in `membership/storage.rs`.

use crate::state::State;
use crate::state::journal::node_event;
use belay_proto::history::{EventId, EventName};
use belay_proto::{Code, NodeId, RequestId};

impl State {
    /// Applies the outcome of a member's attempt to unfence itself. Returns `false` if `number` is not such an attempt.
    pub(in crate::state) fn apply_unfenced(&mut self, node: NodeId, number: u32, failure: Option<&str>) -> bool {
        let Some(requests) = self.membership.unfencing_ended(&mut self.context, node, number, failure) else {
            return false;
        };
        let code = if failure.is_none() { Code::Success } else { Code::Failure };
        for id in requests {
            self.answer(&id, code, failure.unwrap_or_default());
        }
        true
    }

    /// Cancels the fencing of a host that has returned without a reboot.
    pub(in crate::state) fn avert_fencing(&mut self, node: NodeId, event: EventId) {
        super::wrong_devices::note_not_hit(&mut self.fencing, &self.membership, node);
        // After a failed attempt to fence a member for a fault, the member counts as lost until its next entry. It was
        // never away, so the event should not say that it is back.
        let has_stayed = self.membership.get(node).is_some_and(|it| it.spared_until > Some(self.context.time));
        let why = if has_stayed { "it stays a member after the failed attempt" } else { "it is back" };
        self.cancel_fencing(node, event, why);
    }

    /// If an attempt had begun, it may have cut the host off from its storage.
    pub(super) fn cancel_fencing(&mut self, node: NodeId, cause: EventId, why: &str) {
        if self.fencing.cancel(&mut self.context, node, cause, why) {
            self.membership.doubt_storage(&mut self.context, node);
            self.membership.delay_unfencing(&self.context, node);
        }
    }

    /// A member has left the view, and the fence agents that it has started may still be running.
    pub(in crate::state) fn outwait_agents_of(&mut self, member: NodeId) {
        for (node, victim) in &self.fencing.victims {
            if victim.attempt.as_ref().is_some_and(|attempt| attempt.by == member) {
                self.membership.outwait_lost_agent(&self.context, *node);
            }
        }
    }

    /// An administrator asks a host to unfence itself (`fence_node -U`).
    pub(in crate::state) fn unfence(&mut self, id: &RequestId, by: &str, node: NodeId) {
        let name = self.context.node_name(node);
        let configured = self.context.host(node);
        match configured.map(|node| node.unfence.is_empty()) {
            None => self.answer(id, Code::NoNode, format!("there is no member {name}")),
            Some(true) => self.answer(id, Code::Domain, format!("{name} has no <unfence> in cluster.conf")),
            Some(false) => match self.membership.ask_to_unfence(&self.context, node, id) {
                Ok(()) => {
                    let text = format!("{by} asked {name} to unfence itself");
                    self.context.note(node_event(EventName::UnfencingRequested, node, text), None);
                }
                Err(reason) => self.answer(id, Code::Invalid, reason),
            },
        }
    }
}
