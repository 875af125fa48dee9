//! Unfencing of members: who may use the devices, and what requests get as an answer. `membership/storage.rs` has the rest.

use crate::state::State;
use crate::state::journal::node_event;
use belay_proto::history::{EventId, EventName};
use belay_proto::{Code, NodeId, RequestId, Rule};

impl State {
    /// A member reports how it unfenced itself. Returns whether the report was about that.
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

    /// A host that was to be fenced is back.
    pub(in crate::state) fn avert_fencing(&mut self, node: NodeId, event: EventId) {
        super::wrong_devices::note_not_hit(&mut self.fencing, &self.membership, node);
        // A host that has given up counts as lost until its next entry, although it was never away.
        let has_stayed = self.context.has(Rule::AvertedFencingSaysWhy)
            && self.membership.get(node).is_some_and(|it| it.spared_until > Some(self.context.time));
        if self.fencing.cancel(&mut self.context, node, event, !has_stayed) {
            self.membership.doubt_storage(&mut self.context, node);
            self.membership.delay_unfencing(&self.context, node);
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
