//! Records of a host that must be fenced, and of a fenced host that must be switched on again.

use belay_proto::fence_fault::MethodFault;
use belay_proto::history::EventId;
use belay_proto::{Index, NodeId, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An attempt that takes longer than this is considered slow. An agent may hang even though its device has powered the
/// host off.
const SLOW_AFTER: Span = Span::seconds(5);

/// A host that must be fenced.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Victim {
    /// When it was lost.
    pub since: Timestamp,
    /// When the next attempt may begin.
    pub not_before: Timestamp,
    /// The number of the first attempt since this loss. Reports of lower numbers belong to an earlier loss.
    pub first_attempt: u32,
    /// The attempt under way.
    pub attempt: Option<Attempt>,
    /// The number of failed attempts.
    pub failures: u32,
    /// The error of the last failed attempt.
    pub last_failure: Option<String>,
    /// The causes of that failure, without the agents' output. Empty if no agent ran or the member did not report them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<MethodFault>,
    /// The host has no fence method. It must return, or an administrator must confirm that it is off.
    pub no_method: bool,
    /// The latest event about its fencing, which is the cause of the next one.
    pub cause: Option<EventId>,
    /// The methods after whose "off" the host still responded. They prove nothing, even if it falls silent later.
    #[serde(rename = "outlived", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub methods_survived: BTreeSet<String>,
    /// The host has responded after an "off". No second member is then asked to query the devices, because it might be
    /// unable to reach the host and so would believe them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub answered: bool,
    /// Some member has gone down during its attempt to fence this host. Older protocols have this for `lost_fencers`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fencer_was_lost: bool,
    /// A report that the host is off, which waits for its heartbeat on the storage to stop (see `veto`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<super::veto::HeldReport>,
    /// The request to hand its services over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hand_over: Option<super::hand_over::HandOver>,
    /// The decision to end its lease on the witnesses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revocation: Option<super::revocation::Revocation>,
    /// The host has had power since it was lost: it was still in the ring, or a fence device has reported "on". If it is
    /// found off later, an attempt has probably switched it off without being able to report that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_on: bool,
    /// The members that have gone down during their attempts to fence this host (`methods/lost_fencer.rs`).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost_fencers: BTreeSet<NodeId>,
    /// The devices that have refused the login, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refusals: BTreeMap<String, super::refusals::Refusals>,
}

/// One attempt to fence a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Its number, which is never used again for this host.
    pub number: u32,
    /// The member that carries it out.
    pub by: NodeId,
    /// The entry that decided it.
    pub decided: Index,
    /// When it began.
    #[serde(default)]
    pub since: Timestamp,
    /// When the host's own watchdog must have reset it, unless that depends on a revocation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset_at: Option<Timestamp>,
    /// How long the member waits before it powers the victim off. In a two-node cluster, this lets the preferred
    /// survivor win the fence race.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub head_start: Option<Span>,
}

impl Attempt {
    /// When the attempt counts as slow, so that a second member queries the devices to see whether the host is off.
    pub(crate) fn slow_at(&self) -> Timestamp {
        self.since + SLOW_AFTER
    }
}

impl Victim {
    /// A victim that was lost at `since` because of the event `cause`, and may be fenced immediately.
    pub(crate) fn new(since: Timestamp, first_attempt: u32, cause: EventId) -> Self {
        Self {
            since,
            not_before: since,
            first_attempt,
            attempt: None,
            failures: 0,
            last_failure: None,
            faults: Vec::new(),
            no_method: false,
            cause: Some(cause),
            methods_survived: BTreeSet::new(),
            answered: false,
            fencer_was_lost: false,
            held: None,
            hand_over: None,
            revocation: None,
            was_on: false,
            lost_fencers: BTreeSet::new(),
            refusals: BTreeMap::new(),
        }
    }

    /// Converts an attempt number to its position since the current loss, counting from 1.
    pub(crate) fn nth(&self, number: u32) -> u32 {
        number.saturating_sub(self.first_attempt).saturating_add(1)
    }

    /// When the next decision about it is due, if that is in the future.
    pub(crate) fn wake_at(&self, now: Timestamp) -> Option<Timestamp> {
        let at = self.attempt.as_ref().map_or(self.not_before, Attempt::slow_at);
        (!self.no_method && at > now).then_some(at).into_iter().chain(self.rest_ends(now)).min()
    }
}

/// A fenced host that must be switched on again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SwitchOn {
    /// The method that fenced it.
    pub(crate) method: String,
    /// The positions of the devices in that method.
    pub(crate) uses: Vec<u32>,
    /// An administrator asked for the fencing or the power-on, and expects the host back even if it is in maintenance.
    #[serde(default)]
    pub(crate) asked: bool,
    /// The next attempt goes to this member, or to the first one after it by node id. It starts as the member that
    /// fenced the host, which is known to reach the devices.
    pub(crate) next: NodeId,
    /// The number of attempts so far.
    pub(crate) tries: u32,
    pub(crate) stage: SwitchOnStage,
    pub(crate) last_failure: Option<String>,
    pub(crate) cause: Option<EventId>,
}

/// The progress of switching a host on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum SwitchOnStage {
    /// The next attempt may begin then.
    Waits { not_before: Timestamp },
    /// A member is trying.
    Tried(Attempt),
    /// The devices report that the host is on. It has to boot.
    Done { by: NodeId },
    /// All attempts failed.
    GivenUp,
}

impl SwitchOn {
    /// The attempt under way.
    #[must_use]
    pub fn attempt(&self) -> Option<&Attempt> {
        match &self.stage {
            SwitchOnStage::Tried(attempt) => Some(attempt),
            SwitchOnStage::Waits { .. } | SwitchOnStage::Done { .. } | SwitchOnStage::GivenUp => None,
        }
    }
}

belay_proto::since! {
    struct Victim { FIRST: since, not_before, first_attempt, attempt, failures, last_failure, no_method, cause; POWER: methods_survived, answered; V0_3: faults; V0_4: fencer_was_lost, held, hand_over; V0_5: was_on, lost_fencers; V0_6: refusals, revocation; }
    struct Attempt { FIRST: number, by, decided, since, reset_at, head_start; }
    struct SwitchOn { FIRST: method, uses, asked, next, tries, stage, last_failure, cause; }
    enum SwitchOnStage { FIRST: Waits { not_before }, Tried(attempt), Done { by }, GivenUp; }
}
