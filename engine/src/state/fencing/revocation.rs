//! The lease from the witness, and its revocation (invariant S2).
//!
//! A host that has lost only the majority is probably healthy. So it also renews the lease for its watchdog with each read
//! of the witnesses that finds no revocation (`node/tasks/witness/renewals.rs`). The time since its loss then proves
//! nothing, and the members must end the lease first:
//!
//! 1. `plan/revocations.rs` decides the revocation, and records it with the victim.
//! 2. Once that entry is committed, the members put the revocation into their heartbeats
//!    (`node/tasks/witness/revocations.rs`).
//! 3. A member reports when its heartbeat has had it for all of [`reset_within`], from the acknowledgement of the first
//!    write. Every read that began and ended in that time has found it, so the host has been reset.
//! 4. Only then may the attempt to fence the host report that its watchdog has fired.
//!
//! The host reads all witnesses of its [`LeaseSources`], so a revocation on any of them is enough. They are part of the
//! handshake that arms the watchdog, because a lost host would not learn of a new witness, or of a new member's slot.

use super::Victim;
use super::watchdog::reset_within;
use crate::overview::Overview;
use crate::reason::EventDetail;
use crate::state::State;
use crate::state::journal::node_event;
use crate::state::membership::record::{NodeRecord, NodeState};
use belay_proto::history::{EventId, EventName};
use belay_proto::witness::{Pulse, Slots, Stood, WitnessId};
use belay_proto::{FeatureGate, Index, NodeId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Where a host looks for a revocation of its lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseSources {
    pub(crate) witnesses: BTreeSet<WitnessId>,
    pub(crate) slots: Slots,
}

/// The decision to end a victim's lease on the witnesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// The entry that decided it.
    pub asked: Index,
    /// When it will be complete, if a member could write it at once.
    pub(super) expected: Timestamp,
    /// It has stood for so long that the victim must have been reset.
    is_complete: bool,
}

/// What the revocation of a victim's lease means for the attempt that waits for its watchdog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RevocationStage {
    /// The victim has no lease from a witness, so the wait begins with the attempt.
    #[default]
    NotNeeded,
    /// The victim keeps its lease, because it has time to return.
    Postponed,
    /// The members are writing the revocation.
    Ordered,
    /// The watchdog must have reset the victim.
    Complete,
}

impl Victim {
    pub(super) fn revocation_stage(&self, record: &NodeRecord) -> RevocationStage {
        match self.revocation {
            _ if !record.watchdog.reads_witness() => RevocationStage::NotNeeded,
            None => RevocationStage::Postponed,
            Some(Revocation { is_complete: false, .. }) => RevocationStage::Ordered,
            Some(Revocation { is_complete: true, .. }) => RevocationStage::Complete,
        }
    }
}

impl State {
    /// The sources that a member should get with its next arming: the witnesses that it shares with a majority.
    ///
    /// Any other witness would only do harm. The host would lose its lease because it cannot read that one, or no member
    /// could revoke the lease there.
    pub(crate) fn lease_sources(&self, host: NodeId) -> Option<LeaseSources> {
        let context = &self.context;
        if !context.has_witness() || !context.has(FeatureGate::WitnessesRenewLeases) {
            return None;
        }
        let is_usable = |witness: &WitnessId| {
            let writers = self.expected_writers(*witness);
            context.witnesses.shared.contains(witness) && writers.contains(&host) && self.are_majority(&writers)
        };
        let witnesses = BTreeSet::from_iter(context.witness_list().map(|witness| witness.id).filter(is_usable));
        (!witnesses.is_empty()).then(|| LeaseSources { witnesses, slots: context.witnesses.slots.clone() })
    }

    /// The members that should be writing to a witness. One that has just joined counts, or each return of a host would
    /// arm watchdogs twice.
    pub(crate) fn expected_writers(&self, witness: WitnessId) -> Vec<NodeId> {
        let writes = |member: &NodeId| {
            self.context.witnesses.works_for(*member, witness) != Some(false)
                && !self.overview().needs_no_heartbeat(*member)
        };
        self.online().filter(writes).collect()
    }

    /// Until when the revocation waits, because the victim may be writing its heartbeat and has time to return. The
    /// victim rides a revocation out like an outage, so that time runs beside its grace period.
    pub(crate) fn revocation_waits_until(&self, node: NodeId) -> Option<Timestamp> {
        let Overview { context, membership, .. } = self.overview();
        if !membership.get(node)?.watchdog.reads_witness() || !context.witness_objects(membership, node) {
            return None;
        }
        let ride_out = context.cluster()?.fence_daemon.ride_out.unwrap_or_default();
        let until = Timestamp(self.fencing.grace_until(context, membership, node)?.0.saturating_sub(ride_out.0));
        (until > context.time).then_some(until)
    }

    /// Whether a victim's lease should be revoked at present.
    pub(crate) fn wants_revocation(&self, node: NodeId, victim: &Victim) -> bool {
        let Overview { context, membership, .. } = self.overview();
        let Some(record) = membership.get(node) else { return false };
        let may_fence = context.disarmed.is_none() && reset_within(record).is_some();
        let waits = || self.revocation_waits_until(node).is_some();
        match victim.revocation_stage(record) {
            RevocationStage::NotNeeded => false,
            RevocationStage::Postponed => may_fence && victim.attempt.is_some() && !waits(),
            // Each new term discards the readings. That alone must not begin the wait for a dead host again.
            RevocationStage::Ordered => {
                may_fence && !(waits() && context.pulse(membership, node) == Some(Pulse::Writes))
            }
            RevocationStage::Complete => true,
        }
    }

    /// Orders the revocation of a victim's lease, or withdraws it.
    pub(in crate::state) fn revoke_lease(&mut self, node: NodeId, is_wanted: bool, cause: Option<EventId>) {
        let Self { context, membership, fencing, .. } = self;
        let Some(victim) = fencing.victims.get_mut(&node) else { return };
        victim.revocation = None;
        if is_wanted && let Some(within) = membership.get(node).and_then(reset_within) {
            let detail = EventDetail::LeaseRevoked { host: context.node_name(node), within };
            context.note(node_event(EventName::LeaseRevoked, node, detail), cause);
            victim.revocation =
                Some(Revocation { asked: context.index, expected: context.time + within, is_complete: false });
        }
    }

    /// The revocations that the members should have in their heartbeats: each host's slot, and the entry from which a
    /// wait may count once it is committed.
    ///
    /// A host that counts as down may only have lost its disks, and must not keep its guests on the network. So its lease
    /// stays revoked until it returns. No proof rests on that, so it needs no entry of its own.
    pub(crate) fn revoked_leases(&self) -> impl Iterator<Item = (NodeId, u16, Index)> {
        self.membership.iter().filter_map(|(node, record)| {
            let slot = *record.watchdog.sources.as_ref()?.slots.get(&node)?;
            let asked = match record.node_state {
                NodeState::Down(_) => record.watchdog.asked,
                _ => self.fencing.victim(node)?.revocation?.asked,
            };
            Some((node, slot, asked))
        })
    }

    /// Whether this report of a member completes a revocation.
    pub(crate) fn completes_revocation(&self, from: NodeId, stood: &Stood) -> bool {
        let revocation = self.fencing.victim(stood.host).and_then(|victim| victim.revocation);
        let Some((revocation, record)) = revocation.zip(self.node(stood.host)) else { return false };
        let is_read = |sources: &LeaseSources| {
            sources.witnesses.contains(&stood.witness)
                && sources.slots.get(&from).is_some_and(|slot| self.context.witnesses.slots.get(&from) == Some(slot))
        };
        revocation.asked == stood.asked
            && !revocation.is_complete
            && record.watchdog.sources.as_ref().is_some_and(is_read)
            && reset_within(record).is_some_and(|within| stood.time >= within)
    }

    pub(in crate::state) fn apply_revocation_report(&mut self, from: NodeId, stood: &Stood) {
        if self.completes_revocation(from, stood)
            && let Some(revocation) = self.fencing.victims.get_mut(&stood.host).and_then(|it| it.revocation.as_mut())
        {
            revocation.is_complete = true;
        }
    }
}

belay_proto::since! {
    struct LeaseSources { V0_6: witnesses, slots; }
    struct Revocation { V0_6: asked, expected, is_complete; }
}
