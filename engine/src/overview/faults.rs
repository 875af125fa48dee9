//! Queries about the faults that can keep a service down until its host is fenced (`plan/member_fencing`).

use super::Overview;
use crate::life::Phase;
use crate::state::membership::record::NodeRecord;
use crate::state::services::IndexKey;
use crate::state::services::record::ServiceRecord;
use belay_proto::{NodeId, ReplayRule, ServiceName};

impl Overview<'_> {
    /// Whether a VM may have a QEMU process on a host whose libvirt is unresponsive.
    ///
    /// In that situation the host lists only the processes of its default hypervisor, so a VM with another hypervisor
    /// URI must be assumed to run.
    pub(crate) fn may_have_process(self, node: &NodeRecord, name: &ServiceName) -> bool {
        let service = self.context.cluster().and_then(|config| config.services.get(name));
        node.running.contains(name) || service.is_some_and(|service| service.kind.agent_uri().is_some())
    }

    /// The owner of a running VM, if libvirt there is unresponsive and so could not deliver a stop to the guest.
    pub(crate) fn cannot_reach_guest(self, name: &ServiceName, record: &ServiceRecord) -> Option<NodeId> {
        let Phase::Started { owner } = record.phase else { return None };
        let node = self
            .membership
            .get(owner)
            .filter(|node| node.in_view() && node.hypervisor.unresponsive_since().is_some())?;
        // A hung VM is exempt, because killing its QEMU may be exactly what makes libvirt respond again.
        let may_work = !name.is_resource_group() && self.may_have_process(node, name) && record.hang().is_none();
        (may_work && self.context.has(ReplayRule::StopsNeedLibvirt)).then_some(owner)
    }

    /// Whether a member has hung storage, an unresponsive libvirt, or a resource group that failed to stop.
    pub(crate) fn has_fencing_fault(self, id: NodeId) -> bool {
        let Some(record) = self.membership.get(id).filter(|record| record.in_view()) else { return false };
        record.hanging_storage.hangs()
            || record.hypervisor.unresponsive_since().is_some()
            || self.services.with(IndexKey::NotStopped).any(|(_, it)| it.phase.is_stuck_on(id))
    }

    /// Whether a member has a fault for which Belay may have to evacuate it, so that VMs should not migrate back to it.
    ///
    /// Such a VM would only have to leave again. The memory that it frees elsewhere could even be what makes fencing
    /// worthwhile, and so trigger the next evacuation.
    pub(crate) fn may_be_evacuated(self, id: NodeId) -> bool {
        let mut stuck = self.services.with(IndexKey::NotStopped);
        self.context.has(ReplayRule::FencingIsWeighed)
            && (self
                .membership
                .get(id)
                .is_some_and(|it| it.evacuation.is_some() || !it.hanging_storage.services.is_empty())
                || stuck.any(|(_, it)| it.phase.is_in_transition_on(id)))
    }
}
