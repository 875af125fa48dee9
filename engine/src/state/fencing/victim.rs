//! Records of a host that must be fenced, and of a fenced host that must be switched on again.

use belay_proto::fence_fault::MethodFault;
use belay_proto::history::EventId;
use belay_proto::{Index, NodeId, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How long an attempt usually takes at most. An agent may hang although its device has switched the host off.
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
    /// The same without the output of the agents. Empty if no agent ran, or if the member did not say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<MethodFault>,
    /// The host has no fence method. It must return, or an administrator must confirm that it is off.
    pub no_method: bool,
    /// The event that made it a victim.
    pub cause: Option<EventId>,
    /// The methods after which it still answered. They prove nothing, even if it falls silent later.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub outlived: BTreeSet<String>,
    /// It has answered after "off". A second member, which may not reach it, must not believe the devices then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub answered: bool,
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
    /// When the host's own watchdog must have reset it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset_at: Option<Timestamp>,
    /// How long the victim has to fence this member first, because it is to survive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub head_start: Option<Span>,
}

impl Attempt {
    /// When it has taken so long that another member asks the devices whether the host is off.
    pub(crate) fn is_slow_at(&self) -> Timestamp {
        self.since + SLOW_AFTER
    }
}

impl Victim {
    /// A host that was lost now, because of this event. It may be fenced at once.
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
            outlived: BTreeSet::new(),
            answered: false,
        }
    }

    /// The position of an attempt since this loss, from 1.
    pub(crate) fn nth(&self, number: u32) -> u32 {
        number.saturating_sub(self.first_attempt).saturating_add(1)
    }

    /// When the next decision about it is due, if that is in the future.
    pub(crate) fn wake_at(&self, now: Timestamp) -> Option<Timestamp> {
        let at = self.attempt.as_ref().map_or(self.not_before, Attempt::is_slow_at);
        (!self.no_method && at > now).then_some(at)
    }
}

/// A fenced host that must be switched on again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SwitchOn {
    /// The method that fenced it.
    pub(crate) method: String,
    /// The positions of the devices in that method.
    pub(crate) uses: Vec<u32>,
    /// An administrator asked to fence it or to switch it on, and expects it back also while it is in maintenance.
    #[serde(default)]
    pub(crate) asked: bool,
    /// The member that tries next, or the first one after it. It begins with the member that fenced the host, which
    /// can reach the devices.
    pub(crate) next: NodeId,
    /// The number of attempts.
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
    struct Victim { FIRST: since, not_before, first_attempt, attempt, failures, last_failure, no_method, cause; POWER: outlived, answered; V0_3: faults; }
    struct Attempt { FIRST: number, by, decided, since, reset_at, head_start; }
    struct SwitchOn { FIRST: method, uses, asked, next, tries, stage, last_failure, cause; }
    enum SwitchOnStage { FIRST: Waits { not_before }, Tried(attempt), Done { by }, GivenUp; }
}
