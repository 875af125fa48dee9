//! No host could read its store, so the cluster began again with `cluster.conf`.
//!
//! A service may have been disabled. So Belay adopts those that run, and starts none of the others until an administrator
//! enables it.

use super::State;
use super::journal::event;
use super::services::record::ServiceRecord;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::entry::What;
use belay_proto::history::EventName;
use belay_proto::{Index, Protocol, Span, Timestamp};
use serde::{Deserialize, Serialize};

/// The files of the hosts may differ. All of them arrive within this time after the first.
const FILES_ARRIVE: Span = Span::seconds(10);
/// How long the alarm stays if no service waits.
const SHOWN: Span = Span::seconds(24 * 3600);

/// Why such a service waits.
pub(super) const UNKNOWN: &str = "its state was lost, and it may have been disabled: check that its definition \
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

    /// Holds back the services that the files of the hosts bring.
    pub(super) fn review_loss(&mut self, what: &What) {
        // Members with an older protocol would start the services, and all must decide the same.
        self.loss = self.loss.filter(|_| self.context.follows(Protocol::ELECTORATE));
        let is_new_file = matches!(what, What::Config { .. }) && self.context.configured == self.context.index;
        let Some(loss) = self.loss.as_mut().filter(|_| is_new_file) else { return };
        if loss.since.is_none() {
            self.context.note(event(EventName::StateLost, loss_alarm_text()), None);
        }
        if self.context.time < *loss.since.get_or_insert(self.context.time) + FILES_ARRIVE {
            self.services.state_was_lost();
        }
    }

    pub(crate) fn loss_alarms(&self) -> Vec<Alarm> {
        let Some(since) = self.loss.and_then(|loss| loss.since) else { return Vec::new() };
        let unknown = self.services.iter().filter(|(_, record)| record.is_unknown());
        let alarm = |name| AlarmKind::ServiceStateLost.alarm(format!("{name} is not started: {UNKNOWN}")).of([name]);
        let mut alarms: Vec<Alarm> = unknown.map(|(name, _)| alarm(name)).collect();
        if !alarms.is_empty() || self.context.time < since + SHOWN {
            alarms.insert(0, AlarmKind::StateLost.alarm(loss_alarm_text()));
        }
        alarms
    }
}

fn loss_alarm_text() -> &'static str {
    "no host could read its store, so the cluster began again with cluster.conf. Lost: which services were disabled, stopped or \
     frozen, maintenance and standby, the lock, disarming, the stored definitions, present disk files, TPM states and UEFI variables of VMs, and the \
     history. Set again what you need"
}

belay_proto::since! {
    struct Loss { ELECTORATE: since; }
}
