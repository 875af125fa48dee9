//! The proof that releases services from a lost host, and every way to obtain one (invariant S2).

use super::hand_over::HandOver;
use super::silence::NoSignOfLife;
use super::victim::Victim;
use crate::mutant::{self, Mutant};
use crate::state::membership::record::NodeState;
use belay_config::model::Cluster;
use belay_proto::BootId;
use belay_proto::entry::FenceOutcome;
use belay_proto::history::EventId;
use belay_proto::witness::hand_over::Progress;
use serde::{Deserialize, Serialize};

/// Proof that a host runs no service. Belay may start the host's services on other hosts only with such a proof.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencedProof {
    how: How,
    event: EventId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum How {
    Confirmed,
    Reset,
    Acknowledged,
    NewBoot,
    CleanStart,
    Removed,
    AcknowledgedCutOff,
    Blocklisted,
    HandedOver,
}

/// Each constructor takes the evidence as arguments, so that a proof cannot be created without it.
impl FencedProof {
    /// The host has joined with a new boot id, so all processes of its previous boot are gone. No `NoSignOfLife` is
    /// needed, because any signs of life come from the new boot.
    pub(in crate::state) fn new_boot(former: Option<&BootId>, now: &BootId, event: EventId) -> Option<Self> {
        former.is_some_and(|former| former != now).then_some(Self { how: How::NewBoot, event })
    }

    /// An attempt since the current loss has succeeded: every device of a method confirmed it, or a member waited until
    /// the host must have self-fenced. `tried` is the highest attempt number so far.
    pub(super) fn confirmed(
        _: NoSignOfLife,
        victim: &Victim,
        tried: u32,
        number: u32,
        outcome: &FenceOutcome,
        is_blocklisted: bool,
        event: EventId,
    ) -> Option<Self> {
        let how = match outcome {
            FenceOutcome::Confirmed { .. } | FenceOutcome::FoundOff { .. } if is_blocklisted => How::Blocklisted,
            FenceOutcome::Confirmed { .. } | FenceOutcome::FoundOff { .. } => How::Confirmed,
            FenceOutcome::WatchdogFired => How::Reset,
            FenceOutcome::Failed { .. } | FenceOutcome::SwitchedOn | FenceOutcome::StaysOff { .. } => return None,
        };
        (victim.first_attempt..=tried).contains(&number).then_some(Self { how, event })
    }

    /// A member's regular check has found a host off that the cluster has never given a VM.
    pub(super) fn found_off(_: NoSignOfLife, event: EventId) -> Self {
        Self { how: How::Confirmed, event }
    }

    /// An administrator confirmed that an absent host is off, or cut off from the storage.
    pub(in crate::state) fn acknowledged(
        _: NoSignOfLife,
        node_state: &NodeState,
        storage_cut_off: bool,
        event: EventId,
    ) -> Option<Self> {
        let absent = matches!(node_state, NodeState::Unknown | NodeState::Lost { .. } | NodeState::Left { .. });
        let how = if storage_cut_off { How::AcknowledgedCutOff } else { How::Acknowledged };
        absent.then_some(Self { how, event })
    }

    /// An administrator has removed a lost host from the configuration. This does not apply to a host that left without
    /// stopping its VMs, because it may keep running them outside the cluster.
    pub(in crate::state) fn removed(_: NoSignOfLife, node_state: &NodeState, event: EventId) -> Option<Self> {
        (*node_state == NodeState::Lost { host_alive: false }).then_some(Self { how: How::Removed, event })
    }

    /// `clean_start` in the configuration says that hosts that were never seen are off.
    pub(in crate::state) fn clean_start(
        _: NoSignOfLife,
        config: &Cluster,
        node_state: &NodeState,
        event: EventId,
    ) -> Option<Self> {
        let unseen = *node_state == NodeState::Unknown && config.fence_daemon.clean_start;
        unseen.then_some(Self { how: How::CleanStart, event })
    }

    /// The host itself has confirmed that it runs no service. Signs of life do not contradict that.
    pub(super) fn handed_over(request: &HandOver, event: EventId) -> Option<Self> {
        (request.progress == Some(Progress::Released)).then_some(Self { how: How::HandedOver, event })
    }

    /// A forged proof, with which a mutant tests the invariant checks. `None` unless that mutant is active.
    pub(in crate::state) fn forged(by: Mutant, event: EventId) -> Option<Self> {
        mutant::is(by).then_some(Self { how: How::Confirmed, event })
    }

    /// Whether the host booted again.
    pub(in crate::state) fn is_new_boot(&self) -> bool {
        self.how == How::NewBoot
    }

    /// Whether an administrator confirmed it.
    pub(crate) fn is_by_hand(&self) -> bool {
        matches!(self.how, How::Acknowledged | How::AcknowledgedCutOff | How::Removed)
    }

    /// Whether an administrator confirmed only that the host cannot reach the storage, so that it may still be running.
    pub(crate) fn is_cut_off_by_hand(&self) -> bool {
        self.how == How::AcknowledgedCutOff
    }

    /// Whether the host has lost only its access to Ceph.
    pub(crate) fn is_blocklisted(&self) -> bool {
        self.how == How::Blocklisted
    }

    /// Whether the host has stopped its services itself, and is still running.
    #[must_use]
    pub fn is_hand_over(&self) -> bool {
        self.how == How::HandedOver
    }

    /// Whether fence devices confirmed it.
    pub(crate) fn is_by_device(&self) -> bool {
        self.how == How::Confirmed
    }

    /// Whether the host's watchdog has reset it, or an administrator has confirmed that it is off.
    pub(super) fn is_reset_or_off(&self) -> bool {
        matches!(self.how, How::Reset | How::Acknowledged)
    }

    /// Whether the proof is only an assumption from the configuration, which no device or administrator has verified.
    pub(crate) fn is_assumed(&self) -> bool {
        matches!(self.how, How::CleanStart | How::Removed)
    }

    /// The event that records the proof.
    pub(crate) fn event(&self) -> EventId {
        self.event
    }

    /// What happened to the host, worded to follow "which", as in "node2, which was fenced".
    pub(in crate::state) fn verb(&self) -> &'static str {
        match self.how {
            How::Confirmed => "was fenced",
            How::Blocklisted => "was put on Ceph's blocklist",
            How::HandedOver => "has handed its services over",
            How::Reset => "was reset by its watchdog",
            How::Acknowledged => "an administrator confirmed is off",
            How::AcknowledgedCutOff => "an administrator confirmed is cut off from the storage",
            How::NewBoot => "was restarted",
            How::CleanStart => "is assumed to be off",
            How::Removed => "was removed from the configuration",
        }
    }

    /// A few words for the status.
    #[must_use]
    pub fn describe(&self) -> &'static str {
        match self.how {
            How::Confirmed => "fenced",
            How::Blocklisted => "fenced by Ceph's blocklist, and may still be running",
            How::HandedOver => "cut off, and has handed its services over",
            How::Reset => "reset by its own watchdog",
            How::Acknowledged => "acknowledged as off by an administrator",
            How::AcknowledgedCutOff => "acknowledged as cut off from the storage by an administrator",
            How::NewBoot => "was restarted",
            How::CleanStart => "assumed to be off when the cluster formed (clean_start)",
            How::Removed => "removed from the configuration",
        }
    }
}

belay_proto::since! {
    struct FencedProof { FIRST: how, event; }
    enum How { FIRST: Confirmed, Reset, Acknowledged, NewBoot, CleanStart, Removed; V0_4: AcknowledgedCutOff, Blocklisted, HandedOver; }
}
