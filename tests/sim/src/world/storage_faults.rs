//! The storage of a host's VMs hangs, or gives errors. The agent reports both in the same way.

use crate::chaos::lasting::Broken;
use crate::sim::{DaemonEvent, Sim};
use crate::world::vm_executor::VmExecutorEvent;
use belay_driver::vm::NoticeKind;
use belay_proto::NodeId;
use belay_proto::agent::AgentEvent;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StorageFault {
    Hangs,
    /// Guests get errors, and QEMU pauses some of them. No VM starts or arrives.
    Errors,
}

impl Sim {
    pub(crate) fn storage_fault(&self, host: NodeId) -> Option<StorageFault> {
        self.hosts.get(&host)?.hypervisor.storage_fault
    }

    /// Whether the storage of a host has failed for good.
    pub(crate) fn lacks_storage(&self, host: NodeId) -> bool {
        self.broken.get(&host).copied().and_then(Broken::storage_fault).is_some()
    }

    pub(crate) fn cannot_open_disks(&self, host: NodeId) -> bool {
        self.lacks_storage(host) || self.storage_fault(host) == Some(StorageFault::Errors)
    }

    /// A fault of the storage begins, or ends with `None`. One that lasts stays.
    pub(crate) fn set_storage_fault(&mut self, host: NodeId, fault: Option<StorageFault>) {
        let fault = self.broken.get(&host).copied().and_then(Broken::storage_fault).or(fault);
        let Some(h) = self.hosts.get_mut(&host).filter(|h| h.hypervisor.storage_fault != fault) else { return };
        h.hypervisor.storage_fault = fault;
        self.facts.storage_has_hung = true;
        self.trace.fault(self.now, &format!("the fault of the storage of node{host} is {fault:?}"));
        self.report_storage(host);
        match fault {
            Some(StorageFault::Errors) => self.guests_get_errors(host),
            Some(StorageFault::Hangs) => {}
            None => self.errors_end(host),
        }
    }

    /// A domain has come or gone.
    pub(crate) fn review_storage(&mut self, host: NodeId) {
        if self.storage_fault(host).is_some() {
            self.report_storage(host);
        }
    }

    /// The agent says which domains have no storage.
    pub(crate) fn report_storage(&mut self, host: NodeId) {
        let Some(hypervisor) = self.hosts.get(&host).map(|h| &h.hypervisor) else { return };
        let all = hypervisor.domains.keys().map(|name| (name.clone(), "/vms".to_owned()));
        let domains = if hypervisor.storage_fault.is_some() { all.collect() } else { BTreeMap::new() };
        if let Some(agent) = self.agent_listens(host) {
            let what = NoticeKind::Event(AgentEvent::StorageHangs { domains });
            self.daemon_after(host, 0, DaemonEvent::VmExecutor(Box::new(VmExecutorEvent::Said { agent, what })));
        }
    }
}
