//! The witness's veto: a host that still writes its heartbeat to the storage is not off (invariant S2).
//!
//! A host that was cut off and has now really been fenced looks, at first, just like one whose fence device has
//! switched another machine: both have written until a moment ago. So a claim that the host is off is held back, and
//! ends in one of two ways:
//!
//! * The heartbeat stops, or cannot be read any more. The claim is then applied as if it had just arrived.
//! * A member sees the heartbeat advance after the claim's deadline. The claim is then discarded, and its source is no
//!   longer trusted, so that a later pause of the heartbeat cannot revive it.
//!
//! Neither needs a timer here, because each member reports one or the other within `silent_within` of its last read.
//! The deadline alone discards nothing: a member that is slow to report must not discredit a device that has worked.

use super::MiswiringEvidence;
use super::checks::silent_within;
use crate::reason::{EventDetail, Vetoed};
use crate::state::State;
use crate::state::context::Context;
use crate::state::journal::node_event;
use belay_proto::entry::FenceOutcome;
use belay_proto::history::EventName;
use belay_proto::{Code, NodeId, RequestId, Span, Timestamp};
use serde::{Deserialize, Serialize};

/// A report of a fence device or a watchdog that waits for the victim's heartbeat to stop.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HeldReport {
    from: NodeId,
    attempt: u32,
    outcome: FenceOutcome,
    until: Timestamp,
}

/// A `belay ack-fence` that waits for the same.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct HeldAcknowledgement {
    pub(super) node: NodeId,
    pub(super) by: String,
    pub(super) storage_cut_off: bool,
    pub(super) until: Timestamp,
}

/// When a write refutes an administrator who says now that a host is off. One write may still be on its way.
pub(super) fn acknowledgement_deadline(context: &Context) -> Timestamp {
    context.time + context.cluster().map_or(Span::ZERO, |config| Span(2 * u64::from(config.totem.token_ms)))
}

impl State {
    /// The hosts with a claim that is held back, each with the moment after which a write refutes that claim.
    pub(crate) fn held_claims(&self) -> impl Iterator<Item = (NodeId, Timestamp)> {
        let reports = self.fencing.victims().filter_map(|(node, victim)| Some((node, victim.held.as_ref()?.until)));
        reports.chain(self.fencing.held_acknowledgements.values().map(|held| (held.node, held.until)))
    }

    /// Holds back or drops a report that a host is off, if the witness does not let it count now. Returns whether it
    /// did.
    pub(super) fn veto_report(&mut self, from: NodeId, node: NodeId, attempt: u32, outcome: &FenceOutcome) -> bool {
        let Self { context, membership, fencing, .. } = self;
        let tried = fencing.attempts(node);
        let Some(victim) = fencing.victims.get_mut(&node).filter(|it| (it.first_attempt..=tried).contains(&attempt))
        else {
            return false;
        };
        // Members repeat their reports, so one may arrive after it was refuted, and must not be held back again.
        // `Fencing::confirmed` rejects the report of such a method, and that of a watchdog is rejected here.
        match outcome {
            FenceOutcome::Confirmed { method, .. } | FenceOutcome::FoundOff { method }
                if victim.methods_survived.contains(method) =>
            {
                return false;
            }
            FenceOutcome::WatchdogFired if membership.get(node).is_some_and(|it| it.past_fencing.watchdog_failed) => {
                fencing.failed(context, from, node, attempt, "its watchdog has not reset it", &[]);
                return true;
            }
            _ => {}
        }
        if membership.is_in_ring(node) || !context.witness_objects(membership, node) {
            return false;
        }
        let until = context.time + context.cluster().map_or(Span::ZERO, silent_within);
        victim.held.get_or_insert_with(|| HeldReport { from, attempt, outcome: outcome.clone(), until });
        true
    }

    /// Applies or discards the claims that were held back, as far as the readings allow.
    pub(in crate::state) fn review_vetoes(&mut self) {
        let reports = self.fencing.victims().filter_map(|(node, victim)| Some((node, victim.held.clone()?)));
        for (node, held) in Vec::from_iter(reports) {
            let is_refuted = self.context.witnesses.wrote_after(node, held.until);
            if !is_refuted && self.context.witness_objects(&self.membership, node) {
                continue;
            }
            self.fencing.victims.entry(node).and_modify(|victim| victim.held = None);
            if is_refuted {
                self.discard_report(node, &held);
            } else {
                self.apply_fence_outcome(held.from, node, held.attempt, &held.outcome);
            }
        }
        for (id, held) in self.fencing.held_acknowledgements.clone() {
            if self.context.witnesses.wrote_after(held.node, held.until) {
                self.fencing.held_acknowledgements.remove(&id);
                self.refuse_acknowledgement(&id, &held);
            } else if !self.context.witness_objects(&self.membership, held.node) {
                self.fencing.held_acknowledgements.remove(&id);
                self.acknowledge(&id, &held.by, held.node, held.storage_cut_off);
            }
        }
    }

    fn discard_report(&mut self, node: NodeId, held: &HeldReport) {
        let Self { context, membership, fencing, .. } = self;
        let Some(victim) = fencing.victims.get_mut(&node) else { return };
        let (claim, reason) = match &held.outcome {
            FenceOutcome::Confirmed { method, .. } | FenceOutcome::FoundOff { method } => {
                victim.methods_survived.insert(method.clone());
                fencing.wrong_devices.add(context, node, method, MiswiringEvidence::Answered);
                (Vetoed::Method(method.clone()), format!("method {method}: the host kept writing to the storage"))
            }
            _ => {
                membership.note_watchdog_failed(node, true);
                (Vetoed::Watchdog, "its watchdog has not reset it".to_owned())
            }
        };
        let detail = EventDetail::ProofVetoed { host: context.node_name(node), claim };
        victim.cause = Some(context.note(node_event(EventName::ProofVetoed, node, detail), victim.cause));
        fencing.failed(context, held.from, node, held.attempt, &reason, &[]);
    }

    fn refuse_acknowledgement(&mut self, id: &RequestId, held: &HeldAcknowledgement) {
        let name = self.context.node_name(held.node);
        let detail = EventDetail::ProofVetoed { host: name.clone(), claim: Vetoed::Administrator(held.by.clone()) };
        self.context.note(node_event(EventName::ProofVetoed, held.node, detail), self.membership.last_event(held.node));
        let reason = format!(
            "{name} still writes its heartbeat to the shared storage, so it is running and its VMs may be too. Repair \
             its network, or power it off and repeat this command"
        );
        self.answer(id, Code::Invalid, reason);
    }
}

belay_proto::since! {
    struct HeldReport { V0_4: from, attempt, outcome, until; }
    struct HeldAcknowledgement { V0_4: node, by, storage_cut_off, until; }
}
