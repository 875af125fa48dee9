//! Tracks unmanaged VMs: those that run on a host without Belay's protection. They use capacity, and a drain does not
//! move them.

use super::Membership;
use super::record::{NodeRecord, UnmanagedVms};
use crate::state::context::Context;
use belay_proto::disk_claims::{DiskClaims, DomainClaims};
use belay_proto::entry::DomainsByUuid;
use belay_proto::text::{clean, several};
use belay_proto::{NodeId, ReplayRule, ServiceName, Size, UnmanagedVm};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Membership {
    /// Applies a member's list of its unmanaged domains.
    pub(in crate::state) fn note_unmanaged(&mut self, context: &Context, node: NodeId, domains: &DomainsByUuid) {
        if let Some(record) = self.nodes.get_mut(&node).filter(|record| record.in_view()) {
            // A domain that is missing from the new list has exited. Release its disks immediately, without waiting for
            // the separate report about disks, so that a VM that needs one of them can start right away.
            let exited = record.unmanaged_vms(context).into_iter().map(|vm| vm.name.clone());
            let mut exited: BTreeSet<String> = exited.collect();
            for vm in domains.values() {
                exited.remove(&vm.name);
            }
            Arc::make_mut(&mut record.unmanaged.disks).retain(|(_, domain)| !exited.contains(domain));
            // `left_behind` has the services that kept running when they were removed from the configuration. They can
            // prevent the fencing of this host, so forget the VMs that have exited. The list of domains says nothing
            // about resource groups. Older releases keep the VMs too, and all members must compute the same state.
            if context.has(ReplayRule::FencingIsWeighed) {
                record.left_behind.retain(|name| name.is_resource_group() || !exited.contains(name.name()));
            }
            record.unmanaged.domains = domains.clone();
            record.recompute_unmanaged_size(context);
        }
    }

    /// Applies a member's list of the disks that its unmanaged domains use.
    pub(in crate::state) fn note_unmanaged_disks(&mut self, node: NodeId, claims: &DomainClaims) {
        if let Some(record) = self.nodes.get_mut(&node).filter(|record| record.in_view()) {
            record.unmanaged.disks = claims.clone();
        }
    }

    /// A VM that is removed from the configuration keeps running, so its disks stay in use until its host reports
    /// otherwise.
    pub(in crate::state) fn keep_disks(&mut self, node: NodeId, vm: &ServiceName, claims: &DiskClaims) {
        if let Some(record) = self.nodes.get_mut(&node) {
            Arc::make_mut(&mut record.unmanaged.disks)
                .extend(claims.iter().map(|claim| (claim.clone(), vm.name().to_owned())));
        }
    }

    /// Forgets the unmanaged domains of a host that is proven down or has rebooted.
    pub(in crate::state) fn forget_unmanaged(&mut self, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.unmanaged = UnmanagedVms::default();
        }
    }

    /// Recomputes the capacity that unmanaged VMs use. A new configuration may manage some of them, and those must not
    /// be counted twice.
    pub(in crate::state) fn recompute_unmanaged_size(&mut self, context: &Context) {
        self.nodes.values_mut().for_each(|record| record.recompute_unmanaged_size(context));
    }
}

impl NodeRecord {
    /// The host's unmanaged VMs, sorted by name. Its report may predate the configuration, so VMs that have since
    /// become managed are filtered out.
    pub(crate) fn unmanaged_vms(&self, context: &Context) -> Vec<&UnmanagedVm> {
        let is_managed = |vm: &UnmanagedVm| ServiceName::vm(&vm.name).is_ok_and(|name| context.policy(&name).is_some());
        let mut vms: Vec<_> = self.unmanaged.domains.values().filter(|vm| !is_managed(vm)).collect();
        vms.sort_by_key(|vm| &vm.name);
        vms
    }

    /// Describes them, for example `new1 still runs there, and Belay does not manage it`.
    pub(crate) fn describe_unmanaged(&self, context: &Context) -> Option<String> {
        let names: Vec<String> = self.unmanaged_vms(context).iter().map(|vm| clean(&vm.name)).collect();
        let (run, them) = if names.len() == 1 { ("runs", "it") } else { ("run", "them") };
        (!names.is_empty()).then(|| format!("{} still {run} there, and Belay does not manage {them}", several(&names)))
    }

    fn recompute_unmanaged_size(&mut self, context: &Context) {
        self.unmanaged.size = self.unmanaged_vms(context).iter().filter_map(|vm| vm.size).reduce(Size::plus);
    }
}
