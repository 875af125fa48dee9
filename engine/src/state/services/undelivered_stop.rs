//! Handles a stop that never reached libvirt, because libvirt became unavailable just before the cluster learned of it.
//!
//! The guest is then still working. Treating the stop as failed would make the service count as down, and could get its
//! host fenced without any gain (invariant L5). The stop is therefore withdrawn, unless the guest has crashed or its
//! host is about to go down anyway.

use super::managed::ManagedService;
use super::record::ServiceRecord;
use crate::life::{Event, Phase};
use crate::state::journal::Cause;
use belay_proto::{Code, NodeId, ReplayRule};

impl ServiceRecord {
    pub(super) fn could_work(&self) -> bool {
        matches!(self.phase, Phase::Started { .. }) && self.hang().is_none()
    }
}

impl ManagedService<'_> {
    /// Marks a stop that may just have been ordered as one that can be withdrawn if it is not delivered.
    pub(super) fn note_optional_stop(&mut self, is_optional: bool) {
        let is_stopping = matches!(self.record.phase, Phase::Stopping { .. }) && !self.name.is_resource_group();
        self.record.stop_is_optional |= is_optional && is_stopping && self.context.has(ReplayRule::StopsNeedLibvirt);
    }

    pub(super) fn stop_not_delivered(&mut self, owner: NodeId, reason: &str) {
        if self.record.stop_is_optional
            && !self.membership.seems_not_to_run(owner, self.name)
            && self.transition(&Event::StopNotDelivered { reason }, Cause::Before)
        {
            // Other services were placed on the assumption that it was leaving, so check the placement rules again.
            self.record.misplaced = true;
            self.answer(Code::Failure, format!("it keeps running, because libvirt could not be reached: {reason}"));
        } else {
            self.stop_failed(owner, reason);
        }
    }
}
