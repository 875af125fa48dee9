//! Tracks an outage of a host's hypervisor, from its first missed answer until it answers again.

use crate::state::context::Context;
use belay_proto::{ReplayRule, Timestamp};
use serde::{Deserialize, Serialize};

/// The outage of a hypervisor. All fields are empty while it answers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HypervisorOutage {
    #[serde(rename = "unresponsive", default, skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(rename = "silent_since", default, skip_serializing_if = "Option::is_none")]
    since: Option<Timestamp>,
    #[serde(rename = "hypervisor_restarted", default, skip_serializing_if = "Option::is_none")]
    restarted: Option<Timestamp>,
}

impl HypervisorOutage {
    /// The error that the host has reported.
    pub(super) fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// When the timeouts of this outage began to run. Protocols before 12 do not record that.
    #[must_use]
    pub fn unresponsive_since(&self) -> Option<Timestamp> {
        self.since
    }

    /// When the host was told to restart its hypervisor, which has not answered since.
    #[must_use]
    pub fn restarted_at(&self) -> Option<Timestamp> {
        self.restarted
    }

    /// Records the latest error. Returns whether the outage is new.
    pub(super) fn mark_unresponsive(&mut self, context: &Context, error: &str) -> bool {
        if context.has(ReplayRule::SilenceHasAnEnd) {
            self.since.get_or_insert(context.time);
        }
        self.error.replace(error.to_owned()).is_none()
    }

    pub(in crate::state::membership) fn mark_restarted(&mut self, now: Timestamp) {
        self.restarted = Some(now);
    }

    /// Lets the timeouts of an outage begin again now.
    pub(in crate::state::membership) fn restart_timeouts(&mut self, now: Timestamp) {
        self.since = self.since.and(Some(now));
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

belay_proto::since! {
    struct HypervisorOutage { FIRST: error; V0_3: since, restarted; }
}
