//! A stop that never reached libvirt, because libvirt went away just before the cluster learnt of that.
//!
//! The guest is then still working. If it counted as failed, it would count as down too, and its host could be fenced for it (L5).
//! So the stop is withdrawn, unless the guest has crashed or its host is about to go down anyway.

use super::managed::ManagedService;
use super::record::ServiceRecord;
use crate::life::{Event, Phase};
use crate::state::journal::Cause;
use belay_proto::{Code, NodeId, Rule};

impl ServiceRecord {
    pub(super) fn could_work(&self) -> bool {
        matches!(self.phase, Phase::Started { .. }) && self.hang().is_none()
    }
}

impl ManagedService<'_> {
    /// Called after a decision that may have ordered a stop.
    pub(super) fn note_optional_stop(&mut self, is_optional: bool) {
        let is_stopping = matches!(self.record.phase, Phase::Stopping { .. }) && !self.name.is_tree();
        self.record.stop_is_optional |= is_optional && is_stopping && self.context.has(Rule::StopsNeedLibvirt);
    }

    pub(super) fn stop_not_delivered(&mut self, owner: NodeId, reason: &str) {
        if self.record.stop_is_optional
            && !self.membership.seems_not_to_run(owner, self.name)
            && self.happens(&Event::StopNotDelivered { reason }, Cause::Before)
        {
            // Others were placed while it counted as leaving.
            self.record.misplaced = true;
            self.answer(Code::Failure, format!("it keeps running, because libvirt could not be reached: {reason}"));
        } else {
            self.stop_failed(owner, reason);
        }
    }
}
