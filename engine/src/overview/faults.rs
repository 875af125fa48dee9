//! The faults of a member that can keep a service down until the member is fenced (`plan/give_up`).

use super::Overview;
use crate::state::services::IndexKey;
use belay_proto::{NodeId, Rule};

impl Overview<'_> {
    /// Whether a member has hanging storage, a silent libvirt, or a stop that has failed.
    pub(crate) fn has_fencing_fault(self, id: NodeId) -> bool {
        let Some(record) = self.membership.get(id).filter(|record| record.in_view()) else { return false };
        record.hanging_storage.hangs()
            || record.silent_since.is_some()
            || self.services.with(IndexKey::NotStopped).any(|(_, it)| it.phase.is_stuck_on(id))
    }

    /// Whether a service is down on a member, so that Belay may have to evacuate it. A VM that returned there would only have to leave
    /// again, and the memory that it frees elsewhere could even be what starts the next evacuation.
    pub(crate) fn may_be_evacuated(self, id: NodeId) -> bool {
        let mut stuck = self.services.with(IndexKey::NotStopped);
        self.context.has(Rule::FencingIsWeighed)
            && (self
                .membership
                .get(id)
                .is_some_and(|it| it.evacuation.is_some() || !it.hanging_storage.services.is_empty())
                || stuck.any(|(_, it)| it.phase.is_on_its_way_at(id)))
    }
}
