//! Detects a false proof after the fact: a host that was supposedly powered off or reset returns with its old boot id.
//!
//! The same device or watchdog would cause another split brain at the next network partition. Belay therefore stops
//! relying on it, and does not count that fencing as a passed fence test.

use super::wrong_devices::MiswiringEvidence;
use crate::state::State;
use crate::state::journal::node_event;
use belay_proto::entry::{FenceOutcome, Member};
use belay_proto::history::EventName;

impl State {
    /// Checks the proof against a returning member's boot id. Must be called before the member's record is updated.
    pub(in crate::state) fn verify_proof(&mut self, &Member { node, ref boot, .. }: &Member) {
        let Some(record) = self.membership.get(node).filter(|record| record.boot.as_ref() == Some(boot)) else {
            return;
        };
        let cause = record.last_event;
        let proof = match record.past_fencing.switched_off_by.clone() {
            Some(FenceOutcome::Confirmed { method, .. } | FenceOutcome::FoundOff { method }) => {
                self.fencing.wrong_devices.add(&self.context, node, &method, MiswiringEvidence::RanOn);
                format!("method {method} reported it as off: check whether another machine has lost its power")
            }
            Some(FenceOutcome::WatchdogFired) => {
                self.membership.note_watchdog_failed(node, true);
                "its watchdog should have reset it".to_owned()
            }
            _ => return,
        };
        self.membership.forget_fenced(node);
        let text = format!("{} has kept running, although {proof}", self.context.node_name(node));
        self.context.note(node_event(EventName::WrongFenceDevice, node, text), cause);
    }
}
