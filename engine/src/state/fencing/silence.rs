//! The one check for signs of life that every proof of fencing has to pass (invariant S2).
//!
//! The constructors of [`FencedProof`](super::proof::FencedProof) require a [`Silence`], and only [`Silence::of`] makes one. So a new
//! kind of proof cannot forget the check, and a new sign of life vetoes all proofs at once. Ping is I/O, so the daemon that runs the
//! fence agent or receives the administrator's request tries that before it proposes the entry.

use crate::mutant::{self, Mutant};
use crate::state::context::Context;
use crate::state::membership::Membership;
use belay_proto::{NodeId, Rule};

/// What a proof says about a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::state) enum Claim {
    /// It has no power, or was reset.
    Off,
    /// It may be running, but cannot write to the storage. Being in the ring does not contradict that.
    CutOff,
}

/// Nothing that the cluster knows contradicts a claim about a host.
#[derive(Clone, Copy, Debug)]
pub(in crate::state) struct Silence(());

impl Silence {
    /// `None` if the host shows a sign of life that contradicts the claim.
    pub(in crate::state) fn of(context: &Context, membership: &Membership, node: NodeId, claim: Claim) -> Option<Self> {
        let answers =
            claim == Claim::Off && membership.is_in_ring(node) && !mutant::is(Mutant::RingMemberIsConfirmedOff);
        (!answers || !context.has(Rule::ProofsYieldToSignsOfLife)).then_some(Self(()))
    }
}
