//! Requests for maintenance and standby.
//!
//! Belay drains such a host by live migration and places nothing on it until an administrator changes the mode, which
//! persists across restarts. The request is answered when the host is empty or the drain is blocked (`plan/drains.rs`).
//! After maintenance, the host's VMs migrate back, because each service's record names the host as its home. After
//! standby they do not.
//!
//! The mode does not affect fencing, because a host that disappears during maintenance may still be running a VM. An
//! empty host that leaves cleanly is not fenced.

use crate::state::State;
use crate::state::journal::node_event;

use belay_proto::history::EventName;
use belay_proto::kinds::Kinds;
use belay_proto::patch::PatchStep;
use belay_proto::{Code, NodeId, NodeMode, RequestId};

impl State {
    /// An administrator changes the mode of a host.
    pub(super) fn set_mode(&mut self, id: &RequestId, by: &str, node: NodeId, mode: NodeMode, reason: &str) {
        let name = self.context.node_name(node);
        let Some(before) = self.membership.get(node).map(|record| record.mode.current) else {
            return self.answer(id, Code::NoNode, format!("there is no member {name}"));
        };
        let is_updated = self.context.patch_run().is_some_and(|run| {
            run.remaining.first() == Some(&node) && (PatchStep::Before..=PatchStep::After).contains(&run.step)
        });
        if is_updated && mode == NodeMode::Active {
            return self.answer(id, Code::Invalid, "belay patch is at work there; to end the run: belay patch --abort");
        }
        if let Some(former) = self.membership.take_drain_request(node) {
            self.answer(&former, Code::Again, "superseded by a later request");
        }
        let because = if reason.is_empty() { String::new() } else { format!(": {reason}") };
        let text = if mode == before {
            let within = if mode == NodeMode::Active { "" } else { "in " };
            format!("{name} stays {within}{}, as {by} asked{because}", mode.word())
        } else {
            format!("{name} is {} by {by}{because}", mode.verb())
        };
        let cause = self.context.note(node_event(EventName::ModeChanged, node, text), None);
        self.membership.set_mode(&self.context, node, mode, reason, Some(id), cause);
        self.services.mode_changed(node, mode);
        if mode == NodeMode::Active {
            self.answer(id, Code::Success, self.returning_to(node));
        }
    }

    fn returning_to(&self, node: NodeId) -> String {
        let its = self.services.iter().filter(|(_, record)| record.home == Some(node));
        let away = its.filter(|(_, record)| record.phase.owner().is_some_and(|owner| owner != node));
        let kinds = Kinds::of(away.map(|(name, _)| name));
        match kinds.total() {
            0 => String::new(),
            1 => format!("{} returns", kinds.counted()),
            _ => format!("{} return", kinds.counted()),
        }
    }
}
