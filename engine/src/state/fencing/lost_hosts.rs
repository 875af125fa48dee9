//! The path from a lost host to the recovery of its services: deciding whether the host must be fenced, applying the
//! outcome of each attempt, and releasing its services once there is proof.

use super::proof::FencedProof;
use super::silence::{Claim, NoSignOfLife};
use crate::state::membership::record::NodeState;
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use crate::state::{State, resource_groups};
use belay_proto::NodeId;
use belay_proto::entry::{FenceOutcome, View};

impl ServiceRecord {
    /// Whether proving this host down would change anything for the service.
    pub(crate) fn is_released_with(&self, node: NodeId) -> bool {
        self.may_have_copy_on(node)
            || self.unanswered.contains(&node)
            || self.resource_group.doubts(node)
            || self.resource_group.held_by_programs.contains(&node)
    }

    /// Whether the service may be running on this host, as its owner's copy, an extra copy or the remains of a failed
    /// stop.
    pub(crate) fn may_have_copy_on(&self, node: NodeId) -> bool {
        self.phase.may_run_on(node) || self.extra_copies.contains_key(&node) || self.suspects.contains(&node)
    }
}

impl State {
    /// Applies the outcome of an attempt to fence a host, to power it on again, or to unfence it.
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
            && (self.reject_ambiguous_off(from, node, number, outcome)
                || self.fencing.hold_back_off_report(&self.context, &self.membership, from, node, number, outcome))
        {
            return;
        }
        let failure = match outcome {
            FenceOutcome::SwitchedOn => Some(None),
            FenceOutcome::StaysOff { reason } => Some(Some(reason.as_str())),
            _ => None,
        };
        // Unfencing reports the same outcomes as a power-on, but is carried out by the host itself.
        if failure.is_some_and(|failure| from == node && self.apply_unfenced(node, number, failure)) {
            return;
        }
        // Fabric fencing leaves the host running. It may then stay in the ring, and keeps its virtual IPs.
        let (is_running, addresses) = match outcome {
            FenceOutcome::Confirmed { method, .. } | FenceOutcome::FoundOff { method } => (
                resource_groups::leaves_addresses(&self.context, node, method),
                resource_groups::addresses_left_by(self, node, method),
            ),
            _ => (false, None),
        };
        if says_off && !is_running && self.veto_report(from, node, number, outcome) {
            return;
        }
        let is_by_fallback = self.is_by_fallback(node, outcome);
        let silence = NoSignOfLife::of(
            &self.context,
            &self.membership,
            node,
            if is_running { Claim::FabricFenced } else { Claim::Off },
        );
        let context = &mut self.context;
        match outcome {
            FenceOutcome::FoundOff { .. } | FenceOutcome::WatchdogFired => {
                if let Some(proof) = self.fencing.confirmed(context, from, node, number, outcome, silence) {
                    if let FenceOutcome::FoundOff { method } = outcome {
                        super::wrong_devices::note_found_off(&mut self.fencing, context, node, method);
                    }
                    self.mark_down(node, &proof);
                    self.membership.note_how_fenced(&self.context, node, outcome, is_running);
                    resource_groups::keep_addresses(self, node, addresses);
                    if *outcome == FenceOutcome::WatchdogFired {
                        self.membership.note_fenced(&self.context, node, is_by_fallback);
                    }
                }
            }
            FenceOutcome::Confirmed { method, switch_on } => {
                if let Some(proof) = self.fencing.confirmed(context, from, node, number, outcome, silence) {
                    super::wrong_devices::note_method_works(&mut self.fencing, node, method);
                    self.fencing.verify_method(context, node, method);
                    self.mark_down(node, &proof);
                    self.membership.note_how_fenced(&self.context, node, outcome, is_running);
                    resource_groups::keep_addresses(self, node, addresses);
                    self.membership.note_fenced(&self.context, node, is_by_fallback);
                    let devices = (method.as_str(), switch_on.as_slice());
                    self.fencing.order_switch_on(&mut self.context, node, from, devices, proof.event());
                } else {
                    // The report is not a proof, but the agent has acted. If the host has rejoined in the meantime, its
                    // storage port may have been closed again.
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

    /// Fails an attempt whose "off" is ambiguous, and returns whether it did.
    ///
    /// A method that may be wired to another host can be trusted only while that other host is in the ring. If that
    /// host has left since the device was queried, the "off" may describe it and not the victim.
    fn reject_ambiguous_off(&mut self, from: NodeId, node: NodeId, number: u32, outcome: &FenceOutcome) -> bool {
        let (FenceOutcome::FoundOff { method } | FenceOutcome::Confirmed { method, .. }) = outcome else {
            return false;
        };
        let is_unclear = self.fencing.may_read(&self.context, &self.membership, node, method) == Some(false);
        if is_unclear {
            let why = self.fencing.wrong_devices.describe(&self.context, node, method).unwrap_or_default();
            self.fencing.failed(&mut self.context, from, node, number, &format!("method {method}: {why}"), &[]);
        }
        is_unclear
    }

    /// Makes a victim of every absent host that is not proven down and that something is waiting for.
    ///
    /// `plan/fencing.rs` does the same after every entry. A new view or configuration calls this first, because only
    /// they know whether hosts are about to join (`joins`), which calls for the longer delay.
    pub(in crate::state) fn find_victims(&mut self, joins: bool) {
        for node in self.fencing.not_accounted_for(self.overview()) {
            if self.is_waited_for(node) {
                self.schedule_fencing(node, joins);
            }
        }
    }

    /// Restarts the fencing of all absent victims after every daemon has been down. Hours may have passed since the
    /// state was stored, and the victims may be booting just as the members did.
    pub(in crate::state) fn begin_fencing_anew(&mut self, view: &View) {
        let is_absent = |id: &NodeId| !view.members.iter().any(|member| member.node == *id);
        for node in self.fencing.victims.keys().copied().filter(is_absent).collect::<Vec<_>>() {
            self.drop_fence_request(node, "all hosts were down meanwhile; repeat it if it still applies");
            self.membership.lost_again(&mut self.context, node, view.hosts.contains(&node));
            self.fencing.begin_again(&self.context, &self.membership, node);
        }
    }

    /// Makes an absent host a victim, or marks it as down if `clean_start` allows that.
    pub(in crate::state) fn schedule_fencing(&mut self, node: NodeId, joins: bool) {
        if let Some(proof) = self.fencing.add_victim(&mut self.context, &self.membership, node, joins) {
            self.mark_down(node, &proof);
        }
    }

    /// Whether anything is blocked until this absent host returns or is proven down. If not, Belay leaves it alone.
    pub(crate) fn is_waited_for(&self, host: NodeId) -> bool {
        let waits = |(_, record): (_, &ServiceRecord)| record.waits_for_proof(host);
        let unseen = self.membership.node_state(host) == Some(&NodeState::Unknown);
        let may_run_anything = self.node(host).is_some_and(|record| record.stays_unverified(&self.context));
        // With `two_node`, the lost host may be quorate by itself and could start any service, so it always matters.
        unseen
            || self.context.two_node()
            || self.fencing.is_awaited_by_lock_manager(host)
            || may_run_anything && self.services.count(IndexKey::NeedsHost) > 0
            || self.services.on(host).any(waits)
            || self.services.with(IndexKey::InDoubt).any(waits)
            || self.overview().waits_for_renamed(host)
            || self.overview().holds_first_start(host)
            || self.overview().heartbeat_holds_first_start(host)
    }

    /// Records that an absent host is proven down, and releases its services.
    pub(in crate::state) fn mark_down(&mut self, node: NodeId, proof: &FencedProof) {
        if proof.is_hand_over() {
            self.fencing.expect_late_off(&self.context, &self.membership, node);
        } else {
            self.fencing.late_offs.remove(&node);
        }
        self.review_nfs_locks(node, proof);
        self.fencing.end(node);
        self.membership.mark_down(&self.context, node, proof);
        self.release(node, proof);
    }

    /// Releases all services from a host that is proven to run nothing, so that they can be recovered.
    pub(in crate::state) fn release(&mut self, node: NodeId, proof: &FencedProof) {
        self.membership.forget_unmanaged(node);
        for name in self.services.names_where(|record| record.is_released_with(node)) {
            self.change(&name, |service| service.host_down(node, proof));
        }
    }
}
