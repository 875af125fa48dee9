//! From a lost host to the recovery of its services: who has to be fenced, the reports about that, and the proof.

use super::proof::FencedProof;
use super::silence::{Claim, Silence};
use crate::state::membership::record::Standing;
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use crate::state::{State, trees};
use belay_proto::NodeId;
use belay_proto::entry::{FenceOutcome, View};

impl ServiceRecord {
    /// Whether a proof about this host changes anything for the service.
    pub(super) fn is_released_with(&self, node: NodeId) -> bool {
        self.may_have_copy_on(node)
            || self.unanswered.contains(&node)
            || self.tree.doubts(node)
            || self.tree.held_by_programs.contains(&node)
    }

    /// Whether the service runs on this host, or has left something there.
    pub(in crate::state) fn may_have_copy_on(&self, node: NodeId) -> bool {
        self.phase.may_run_on(node) || self.extra_copies.contains_key(&node) || self.suspects.contains(&node)
    }
}

impl State {
    /// An attempt to fence a host or to switch it on again ended.
    pub(in crate::state) fn apply_fence_outcome(
        &mut self,
        from: NodeId,
        node: NodeId,
        number: u32,
        outcome: &FenceOutcome,
    ) {
        if self.fencing.victim(node).is_some()
            && let Some(reason) = self.blocklist_refusal(node, outcome)
        {
            return self.fencing.failed(&mut self.context, from, node, number, &reason, &[]);
        }
        let says_off = matches!(
            outcome,
            FenceOutcome::Confirmed { .. } | FenceOutcome::FoundOff { .. } | FenceOutcome::WatchdogFired
        );
        if says_off
            && (self.may_be_about_another(from, node, number, outcome)
                || self.waits_for_ring(from, node, number, outcome))
        {
            return;
        }
        let failure = match outcome {
            FenceOutcome::SwitchedOn => Some(None),
            FenceOutcome::StaysOff { reason } => Some(Some(reason.as_str())),
            _ => None,
        };
        if failure.is_some_and(|failure| from == node && self.apply_unfenced(node, number, failure)) {
            return;
        }
        let (is_running, addresses) = match outcome {
            FenceOutcome::Confirmed { method, .. } | FenceOutcome::FoundOff { method } => {
                (trees::leaves_addresses(&self.context, node, method), trees::addresses_left_by(self, node, method))
            }
            _ => (false, None),
        };
        let is_by_fallback = self.is_by_fallback(node, outcome);
        let silence =
            Silence::of(&self.context, &self.membership, node, if is_running { Claim::CutOff } else { Claim::Off });
        let context = &mut self.context;
        match outcome {
            FenceOutcome::FoundOff { .. } | FenceOutcome::WatchdogFired => {
                if let Some(proof) = self.fencing.confirmed(context, from, node, number, outcome, silence) {
                    if let FenceOutcome::FoundOff { method } = outcome {
                        super::wrong_devices::note_found_off(&mut self.fencing, context, node, method);
                    }
                    self.mark_down(node, &proof);
                    self.membership.note_how_fenced(&self.context, node, outcome, is_running);
                    trees::keep_addresses(self, node, addresses);
                    if *outcome == FenceOutcome::WatchdogFired {
                        self.membership.note_fenced(&self.context, node, is_by_fallback);
                    }
                }
            }
            FenceOutcome::Confirmed { method, switch_on } => {
                if let Some(proof) = self.fencing.confirmed(context, from, node, number, outcome, silence) {
                    super::wrong_devices::note_method_works(&mut self.fencing, node, method);
                    self.mark_down(node, &proof);
                    self.membership.note_how_fenced(&self.context, node, outcome, is_running);
                    trees::keep_addresses(self, node, addresses);
                    self.membership.note_fenced(&self.context, node, is_by_fallback);
                    let devices = (method.as_str(), switch_on.as_slice());
                    self.fencing.order_switch_on(&mut self.context, node, from, devices, proof.event());
                } else {
                    self.membership.unfence_again(&self.context, node);
                }
            }
            FenceOutcome::Failed { reason, faults } => self.fencing.failed(context, from, node, number, reason, faults),
            FenceOutcome::SwitchedOn => self.fencing.switching_on_ended(context, from, node, number, None),
            FenceOutcome::StaysOff { reason } => {
                self.fencing.switching_on_ended(context, from, node, number, Some(reason));
            }
        }
    }

    /// Fails an attempt whose "off" may be about another host, because that one has left the ring since the device was read.
    fn may_be_about_another(&mut self, from: NodeId, node: NodeId, number: u32, outcome: &FenceOutcome) -> bool {
        let (FenceOutcome::FoundOff { method } | FenceOutcome::Confirmed { method, .. }) = outcome else {
            return false;
        };
        let is_unclear = self.fencing.may_read(&self.context, &self.membership, node, method) == Some(false);
        if is_unclear {
            let why = self.fencing.bars(&self.context, node, method).unwrap_or_default();
            self.fencing.failed(&mut self.context, from, node, number, &format!("method {method}: {why}"), &[]);
        }
        is_unclear
    }

    /// Makes victims of all absent hosts that are not proven down, if a service waits for that. A new view or configuration
    /// does not leave this to `plan/fencing.rs`, because it knows whether hosts are about to join.
    pub(in crate::state) fn find_victims(&mut self, joins: bool) {
        for node in self.fencing.not_accounted_for(self.overview()) {
            if self.is_waited_for(node) {
                self.account_for(node, joins);
            }
        }
    }

    /// No daemon has held this state, so hours may have passed, and the victims may be booting like the members.
    pub(in crate::state) fn begin_fencing_anew(&mut self, view: &View) {
        let is_absent = |id: &NodeId| !view.members.iter().any(|member| member.node == *id);
        for node in self.fencing.victims.keys().copied().filter(is_absent).collect::<Vec<_>>() {
            self.drop_fence_request(node, "all hosts were down meanwhile; repeat it if it still applies");
            self.membership.lost_again(&mut self.context, node, view.hosts.contains(&node));
            self.fencing.begin_again(&self.context, &self.membership, node);
        }
    }

    /// An absent host becomes a victim, or counts as off.
    pub(in crate::state) fn account_for(&mut self, node: NodeId, joins: bool) {
        if let Some(proof) = self.fencing.add_victim(&mut self.context, &self.membership, node, joins) {
            self.mark_down(node, &proof);
        }
    }

    /// Whether a service cannot continue before this absent host is back or proven down.
    pub(crate) fn is_waited_for(&self, host: NodeId) -> bool {
        let waits = |(_, record): (_, &ServiceRecord)| record.waits_for_proof(host);
        let unseen = self.membership.standing(host) == Some(&Standing::Unknown);
        // With `two_node`, the host may be quorate by itself, and start any service.
        unseen
            || self.context.two_node()
            || self.fencing.is_awaited_by_lock_manager(host)
            || self.services.on(host).any(waits)
            || self.services.with(IndexKey::InDoubt).any(waits)
            || self.overview().waits_for_renamed(host)
    }

    /// An absent host is proven down.
    pub(in crate::state) fn mark_down(&mut self, node: NodeId, proof: &FencedProof) {
        self.fencing.end(node);
        self.membership.mark_down(&self.context, node, proof);
        self.release(node, proof);
    }

    /// Takes all services from a host that is proven to run nothing.
    pub(in crate::state) fn release(&mut self, node: NodeId, proof: &FencedProof) {
        self.membership.forget_unprotected(node);
        for name in self.services.names_where(|record| record.is_released_with(node)) {
            self.change(&name, |service| service.host_down(node, proof));
        }
    }
}
