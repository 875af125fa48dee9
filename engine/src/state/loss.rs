//! Recovery after total state loss, when no host could read its store and the cluster starts over from `cluster.conf`.
//!
//! The configuration does not say which services were disabled. Belay therefore adopts those that are running, and
//! starts none of the others until an administrator enables them.

use super::State;
use super::journal::event;
use super::services::record::ServiceRecord;

use belay_proto::entry::EntryPayload;
use belay_proto::history::EventName;
use belay_proto::{Index, Protocol, ReplayRule, Span, Timestamp};
use serde::{Deserialize, Serialize};

/// Hosts may have different versions of `cluster.conf`. All of them arrive within this time after the first, and the
/// services that they add are held back too.
const FILES_ARRIVE: Span = Span::seconds(10);

/// Why such a service waits.
pub(crate) const UNKNOWN: &str = "its state was lost, and it may have been disabled: check that its definition \
                                  names its newest disks, then enable or disable it";

/// Records that the state was lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Loss {
    /// When the cluster had a configuration again.
    since: Option<Timestamp>,
}

impl ServiceRecord {
    /// Whether it is held back after a state loss: it has not been found running, enabled, disabled or stopped since.
    pub(crate) fn is_unknown(&self) -> bool {
        self.state_lost && self.transition.is_none()
    }
}

impl State {
    /// The initial state of a host that cannot read its store.
    ///
    /// When members synchronise, its index of 1 wins against a new host, so that the loss is noticed. Its term of 0
    /// loses against any host that has ever been quorate, so a surviving store is always preferred.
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

    /// After a state loss, holds back the services that the hosts' configuration files add.
    pub(super) fn review_loss(&mut self, what: &EntryPayload) {
        // Members with an older protocol would start the services, and all members must decide alike.
        if self.context.protocol != Protocol::default() && !self.context.has(ReplayRule::ServicesWaitAfterLostState) {
            self.loss = None;
        }
        let is_new_file = matches!(what, EntryPayload::Config { .. }) && self.context.configured == self.context.index;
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

/// The message that tells an administrator what was lost.
pub(crate) const STATE_LOST: &str = "no host could read its store, so the cluster began again with cluster.conf. Lost: which services were disabled, stopped or \
     frozen, maintenance and standby, the lock, disarming, the stored definitions, present disk files, TPM states and UEFI variables of VMs, and the \
     history. Set again what you need";

belay_proto::since! {
    struct Loss { ELECTORATE: since; }
}
