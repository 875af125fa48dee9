//! The single check for signs of life that a proof of fencing must pass (invariant S2).
//!
//! Except for a new boot id and a hand-over, every constructor of [`FencedProof`](super::proof::FencedProof) requires a
//! [`NoSignOfLife`], and only [`NoSignOfLife::of`] can create one. A new kind of proof therefore cannot skip the check,
//! and a new sign of life applies to all kinds at once. Ping needs I/O, so it is not checked here: the daemon that runs
//! the fence agent or receives the administrator's request does that before it proposes the entry.

use crate::mutant::{self, Mutant};
use crate::state::context::Context;
use crate::state::membership::Membership;
use belay_proto::{NodeId, ReplayRule};

/// What a proof claims about a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::state) enum Claim {
    /// It has no power, or was reset.
    Off,
    /// It may be running, but cannot write to any shared storage. Being in the ring does not contradict that.
    CutOff,
    /// A fence device has closed its access to the disks of its VMs. It may be running, and still reach a witness.
    FabricFenced,
}

/// A token showing that nothing the cluster knows contradicts a claim about a host.
#[derive(Clone, Copy, Debug)]
pub(in crate::state) struct NoSignOfLife(());

impl NoSignOfLife {
    /// `None` if the host shows a sign of life that contradicts the claim.
    pub(in crate::state) fn of(context: &Context, membership: &Membership, node: NodeId, claim: Claim) -> Option<Self> {
        let answers =
            claim == Claim::Off && membership.is_in_ring(node) && !mutant::is(Mutant::RingMemberIsConfirmedOff);
        let may_write = claim != Claim::FabricFenced && context.witness_objects(membership, node);
        (!may_write && (!answers || !context.has(ReplayRule::ProofsYieldToSignsOfLife))).then_some(Self(()))
    }
}
