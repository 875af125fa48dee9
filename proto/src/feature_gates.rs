//! Feature gates: each is a way of deciding that the last release lacks.
//!
//! All members must draw the same conclusions from an entry, also during a rolling upgrade. So any code that decides
//! differently than the last release checks [`Protocol::has`] first, and keeps the old behaviour in its other branch.
//! Nothing else compares protocols to choose a behaviour.
//!
//! The name of a gate says what the new behaviour is. Its comment describes the **old** behaviour, in the past tense.
//!
//! Once its protocol is released, a gate is deleted with the old behaviour, or becomes a
//! [`ReplayRule`](crate::ReplayRule) if it changes how an entry is applied.

use crate::Protocol;
use crate::protocol::Gate;

/// A behaviour that begins with the protocol of the next release. The description of each says what happened without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeatureGate {
    /// Disks were told apart by their names, so a disk that an edit had renamed missed a snapshot. No host reported
    /// that libvirt had lost track of an image.
    DisksAreTheirImages,
    /// After ten minutes, a VM started although a host that had never reported its VMs might be running it.
    UnheardHostsHoldStarts,
    /// By default, the success of a fence agent that is known to prove nothing was accepted as proof.
    UnprovenAgentsAreRefused,
    /// Only a `cluster.conf` from `belay init` adopted edits, gave a silent host time, reserved memory, released NFS
    /// locks and rode out an outage. A guest that had powered itself off was restarted, an edit of a VM with a file
    /// waited for an administrator, and a VM could be frozen on a host that was shutting down.
    DefaultsAreSafe,
    /// A version of a definition with another layout of its XML made the changes that were set aside outdated.
    LayoutIsNoChange,
    /// The hash that members compare was that of the snapshot, with the wording of events and answers.
    WordingIsNotHashed,
    /// A VM whose QEMU had exited while libvirt hung raised `vm-down` only if its host had seen the exit itself.
    ExitedGuestsAreDown,
    /// Only a majority renewed the lease under which a host feeds its watchdog.
    WitnessesRenewLeases,
    /// A host that wrote its heartbeat was fenced after its corosync had been stopped, and one of two hosts was fenced as
    /// soon as its device answered again after an outage.
    WorkingHostsAreSpared,
}

impl Gate for FeatureGate {
    fn holds_in(self, protocol: Protocol) -> bool {
        protocol.includes(OPENS_WITH)
    }
}

const OPENS_WITH: Protocol = Protocol::V0_6;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_gate_outlives_the_last_protocol_that_runs_without_it() {
        assert!(!crate::Software::this_build().oldest.includes(OPENS_WITH));
    }
}
