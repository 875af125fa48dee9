//! No host could read its store, so the cluster began again with `cluster.conf`.
//!
//! A service may have been disabled. So Belay adopts those that run, and starts none of the others until an administrator
//! enables it.

use super::State;
use super::journal::event;
use super::services::record::ServiceRecord;

use belay_proto::entry::What;
use belay_proto::history::EventName;
use belay_proto::{Index, Protocol, Rule, Span, Timestamp};
use serde::{Deserialize, Serialize};

/// The files of the hosts may differ. All of them arrive within this time after the first.
const FILES_ARRIVE: Span = Span::seconds(10);

/// Why such a service waits.
pub(crate) const UNKNOWN: &str = "its state was lost, and it may have been disabled: check that its definition \
                                  names its newest disks, then enable or disable it";

/// That the state was lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Loss {
    /// When the cluster had a configuration again.
    since: Option<Timestamp>,
}

impl ServiceRecord {
    /// Whether its state was lost, and it was neither found running, enabled, disabled nor stopped since.
    pub(crate) fn is_unknown(&self) -> bool {
        self.state_lost && self.transition.is_none()
    }
}

impl State {
    /// The state of a host that cannot read its store. Its index lets it win against a new host, and its term lets it lose
    /// against every host that was ever quorate.
    #[must_use]
    pub fn after_loss() -> Self {
        let mut state = Self { loss: Some(Loss::default()), ..Self::new() };
        state.context.index = Index(1);
        state
    }

    /// When the cluster had a configuration again, if it had lost its state.
    pub(crate) fn lost_at(&self) -> Option<Timestamp> {
        self.loss?.since
    }

    /// Holds back the services that the files of the hosts bring.
    pub(super) fn review_loss(&mut self, what: &What) {
        // Members with an older protocol would start the services, and all must decide the same.
        if self.context.protocol != Protocol::default() && !self.context.has(Rule::ServicesWaitAfterLostState) {
            self.loss = None;
        }
        let is_new_file = matches!(what, What::Config { .. }) && self.context.configured == self.context.index;
        if !is_new_file {
            return;
        }
        let Some(loss) = &mut self.loss else { return };
        if loss.since.is_none() {
            self.context.note(event(EventName::StateLost, STATE_LOST), None);
        }
        if self.context.time < *loss.since.get_or_insert(self.context.time) + FILES_ARRIVE {
            self.services.state_was_lost();
        }
    }
}

/// What an administrator has to know then.
pub(crate) const STATE_LOST: &str = "no host could read its store, so the cluster began again with cluster.conf. Lost: which services were disabled, stopped or \
     frozen, maintenance and standby, the lock, disarming, the stored definitions, present disk files, TPM states and UEFI variables of VMs, and the \
     history. Set again what you need";

belay_proto::since! {
    struct Loss { ELECTORATE: since; }
}
