//! The VMs that run on a host, and that Belay does not protect. They take room, and no drain moves them.

use super::Membership;
use super::record::NodeRecord;
use crate::state::context::Context;
use belay_proto::entry::DomainsByUuid;
use belay_proto::text::{clean, several};
use belay_proto::{NodeId, ServiceName, Size, UnmanagedVm};

impl Membership {
    /// A member says which domains it runs that Belay does not protect.
    pub(in crate::state) fn note_unprotected(&mut self, context: &Context, node: NodeId, domains: &DomainsByUuid) {
        if let Some(record) = self.nodes.get_mut(&node).filter(|record| record.in_view()) {
            record.unprotected = domains.clone();
            record.count_unmanaged(context);
        }
    }

    /// The domains of a host have ended with its boot.
    pub(in crate::state) fn forget_unprotected(&mut self, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            (record.unprotected, record.unmanaged_size) = (DomainsByUuid::default(), None);
        }
    }

    /// A new configuration may protect some of them, and these must not count twice.
    pub(in crate::state) fn count_unmanaged(&mut self, context: &Context) {
        self.nodes.values_mut().for_each(|record| record.count_unmanaged(context));
    }
}

impl NodeRecord {
    /// Sorted by name. The host's report can be older than the configuration.
    pub(crate) fn unmanaged_vms(&self, context: &Context) -> Vec<&UnmanagedVm> {
        let is_managed = |vm: &UnmanagedVm| ServiceName::vm(&vm.name).is_ok_and(|name| context.policy(&name).is_some());
        let mut vms: Vec<_> = self.unprotected.values().filter(|vm| !is_managed(vm)).collect();
        vms.sort_by_key(|vm| &vm.name);
        vms
    }

    /// `new1 still runs there, and Belay does not manage it`
    pub(crate) fn unmanaged_words(&self, context: &Context) -> Option<String> {
        let names: Vec<String> = self.unmanaged_vms(context).iter().map(|vm| clean(&vm.name)).collect();
        let (run, them) = if names.len() == 1 { ("runs", "it") } else { ("run", "them") };
        (!names.is_empty()).then(|| format!("{} still {run} there, and Belay does not manage {them}", several(&names)))
    }

    fn count_unmanaged(&mut self, context: &Context) {
        self.unmanaged_size = self.unmanaged_vms(context).iter().filter_map(|vm| vm.size).reduce(Size::plus);
    }
}
