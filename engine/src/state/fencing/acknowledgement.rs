//! Manual fencing (`belay ack-fence`): an administrator confirms that a host is off, or cut off from the storage.
//!
//! The confirmation serves as the proof (invariant S2), so a mistaken one would start the host's VMs a second time. It
//! is therefore checked against the same signs of life as the report of a fence device. The state checks that the host
//! has left the corosync ring, and that its heartbeat on the storage has stopped. Ping needs I/O, so the daemon that
//! receives the request does that beforehand.

use super::proof::FencedProof;
use super::silence::{Claim, NoSignOfLife};
use super::veto::{HeldAcknowledgement, acknowledgement_deadline};
use crate::mutant::{self, Mutant};
use crate::state::journal::node_event;
use crate::state::membership::record::NodeState;
use crate::state::{State, resource_groups};
use belay_proto::history::EventName;
use belay_proto::{Code, FeatureGate, NodeId, RequestId};

impl State {
    /// If the state has evidence that this host is not off, describes it and what the administrator can do instead.
    #[must_use]
    pub fn evidence_against_off(&self, node: NodeId) -> Option<String> {
        let name = self.context.node_name(node);
        if self.membership.is_present(node) {
            return Some(not_waiting(&name));
        }
        (self.membership.is_in_ring(node) && !mutant::is(Mutant::RingMemberIsConfirmedOff)).then(|| {
            format!(
                "{name} is still in the corosync ring, so it is not off and its VMs may be running. Start belayd on {name}, or \
                 switch the host off and repeat this command when corosync has noticed that, which takes some seconds"
            )
        })
    }

    /// The names and addresses at which an answer to ping shows that this host is running.
    #[must_use]
    pub fn addresses_to_ping(&self, node: NodeId) -> Vec<String> {
        let found = self.context.cluster().zip(self.context.host(node));
        found.map(|(config, host)| config.addresses_to_ping(host)).unwrap_or_default()
    }

    /// An administrator confirms that a host is off, or that it cannot reach the storage.
    pub(in crate::state) fn acknowledge(&mut self, id: &RequestId, by: &str, node: NodeId, storage_cut_off: bool) {
        let name = self.context.node_name(node);
        self.doubt_hand_over(node);
        let Some(node_state) = self.membership.node_state(node) else {
            return self.answer(id, Code::NoNode, format!("there is no member {name}"));
        };
        let claim = if storage_cut_off { Claim::CutOff } else { Claim::Off };
        let Some(silence) = NoSignOfLife::of(&self.context, &self.membership, node, claim) else {
            if claim == Claim::Off
                && let Some(reason) = self.evidence_against_off(node)
            {
                return self.answer(id, Code::Invalid, reason);
            }
            // Only the witness objects. The administrator may have pulled the plug a moment ago, so wait for its verdict.
            let until = acknowledgement_deadline(&self.context);
            let held = HeldAcknowledgement { node, by: by.to_owned(), storage_cut_off, until };
            self.fencing.held_acknowledgements.insert(id.clone(), held);
            return;
        };
        // Such a host has stopped only the services that the cluster knew of.
        let has_left_unheard = self.context.has(FeatureGate::UnheardHostsHoldStarts)
            && self.membership.get(node).is_some_and(|record| record.is_unheard() && !record.in_view());
        match node_state {
            NodeState::Online | NodeState::Leaving { .. } | NodeState::Down(_) | NodeState::Left { stopped: true }
                if !has_left_unheard =>
            {
                // A host that was only cut off from its storage counts as down, but may still hold virtual IPs.
                // Confirming that it is now off releases the services that were waiting for those.
                if !storage_cut_off && !self.membership.is_present(node) && resource_groups::confirm_off(self, node, by)
                {
                    return self.answer(id, Code::Success, "");
                }
                self.answer(id, Code::Invalid, not_waiting(&name));
            }
            _ => {
                let cause = self.fencing.victim(node).and_then(|victim| victim.cause);
                let (what, addresses) = if storage_cut_off {
                    ("cut off from the storage", resource_groups::addresses_held_by(self, node))
                } else {
                    ("off", None)
                };
                let text = format!("{by} confirmed that {name} is {what}, so it is not fenced");
                let event = self.context.note(node_event(EventName::ConfirmedOff, node, text), cause);
                if let Some(proof) = FencedProof::acknowledged(silence, node_state, storage_cut_off, event) {
                    self.mark_down(node, &proof);
                    resource_groups::keep_addresses(self, node, addresses);
                }
                self.answer(id, Code::Success, "");
            }
        }
    }
}

fn not_waiting(name: &str) -> String {
    format!("{name} is not waiting to be fenced")
}
