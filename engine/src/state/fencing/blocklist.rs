//! Fabric fencing through Ceph's blocklist, and the conditions under which it is a valid proof (invariant S2).
//!
//! A blocklisted host keeps running, and loses access only to that Ceph cluster. A proof, however, releases everything
//! that the host may be running. The blocklist is therefore a proof only if all of that writes to this Ceph cluster and
//! nowhere else.
//!
//! The conditions are checked twice. They are checked before the agent runs, because a blocklisted QEMU can never write
//! again even if its host returns, and again when the agent's report arrives, because they may have changed.

use crate::state::State;
use crate::state::context::Context;
use crate::state::membership::Membership;
use crate::state::services::record::ServiceRecord;
use belay_config::definition::CephMonitors;
use belay_config::model::{Definition, FenceDevice, Method};
use belay_proto::entry::FenceOutcome;
use belay_proto::text::clean;
use belay_proto::{NodeId, ReplayRule, ServiceName};
use std::collections::BTreeMap;

/// The addresses of a host to put on the blocklist.
///
/// An address that another host also has, such as that of libvirt's default network, is left out. When a host unfences
/// itself, its agent verifies that Ceph sees it under one of the remaining addresses.
fn addresses(membership: &Membership, node: NodeId) -> Vec<String> {
    let own =
        membership.get(node).into_iter().flat_map(|record| record.addresses.union(&record.storage.ceph_addresses));
    let unique =
        own.filter(|address| membership.iter().all(|(id, other)| id == node || !other.addresses.contains(address)));
    unique.map(ToString::to_string).collect()
}

/// The fence devices to use for a host, with the host's addresses added as a parameter of each blocklist device.
pub(crate) fn devices_for(context: &Context, membership: &Membership, node: NodeId) -> BTreeMap<String, FenceDevice> {
    let mut devices = context.cluster().map(|config| config.fence_devices.clone()).unwrap_or_default();
    for device in devices.values_mut().filter(|device| device.is_blocklist()) {
        device.arguments.push(("addresses".to_owned(), addresses(membership, node).join(",")));
    }
    devices
}

/// The method that reported this success, if it relies on the blocklist.
pub(super) fn method_of<'a>(context: &'a Context, node: NodeId, outcome: &FenceOutcome) -> Option<&'a Method> {
    let (FenceOutcome::Confirmed { method: name, .. } | FenceOutcome::FoundOff { method: name }) = outcome else {
        return None;
    };
    let (config, host) = context.cluster().zip(context.host(node))?;
    let method = host.methods.iter().find(|method| method.name == *name && config.relies_on_blocklist(host, method))?;
    context.has(ReplayRule::BlocklistsFence).then_some(method)
}

impl State {
    /// Why a reported success must be rejected because it relies, or may rely, on the blocklist.
    pub(super) fn blocklist_refusal(&self, node: NodeId, outcome: &FenceOutcome) -> Option<String> {
        let (FenceOutcome::Confirmed { method: name, .. } | FenceOutcome::FoundOff { method: name }) = outcome else {
            return None;
        };
        // If the method has been removed from the configuration, its type is unknown. For a host that has used the
        // blocklist, assume the worst: it must not be mistaken for a power cut.
        let is_removed = self.context.host(node)?.methods.iter().all(|method| method.name != *name);
        let gap = if is_removed && !self.node(node)?.storage.ceph_addresses.is_empty() {
            "it was removed from the configuration while its agent ran".to_owned()
        } else {
            self.blocklist_gap(node, method_of(&self.context, node, outcome)?)?
        };
        Some(clean(&format!("method {name}: {gap}")))
    }

    /// Why this method, which relies on the blocklist, would currently prove nothing about this host. Returns `None` if
    /// it would be a proof, or does not rely on the blocklist.
    pub(super) fn blocklist_gap(&self, node: NodeId, method: &Method) -> Option<String> {
        let (config, host, record) = (self.context.cluster()?, self.context.host(node)?, self.node(node)?);
        if !config.relies_on_blocklist(host, method) {
            return None;
        }
        let is_blocklist = |name: &&String| config.fence_devices.get(*name).is_some_and(FenceDevice::is_blocklist);
        let unfences =
            method.devices.iter().map(|used| &used.fence_device).filter(is_blocklist).all(|it| host.opens_with(it));
        let why = if !self.context.has(ReplayRule::BlocklistsFence) {
            "Belay is older on some hosts".to_owned()
        } else if self.context.two_node() {
            "each of two hosts could blocklist the other".to_owned()
        } else if !unfences || !record.storage.is_open() && !self.membership.is_cut_off(node) {
            "the host has not unfenced itself, which verifies its address".to_owned()
        } else if self.fencing.is_awaited_by_lock_manager(node) {
            "a lock manager waits for the host, whose cluster file system it does not stop".to_owned()
        } else if self.overview().waits_for_renamed(node) {
            "a protected VM runs there under another name".to_owned()
        } else {
            // The state of a what-if simulation has neither the Ceph monitors nor the VM definitions, so it can only
            // judge by disk claims.
            let monitors = (!config.hides_fence_devices()).then(|| CephMonitors::of(config, method));
            self.writer_outside(node, monitors.as_ref())?
        };
        Some(clean(&format!("Ceph's blocklist is no proof, because {why}")))
    }

    /// Describes something on this host that could still write after the host is blocklisted, if there is any.
    fn writer_outside(&self, node: NodeId, monitors: Option<&CephMonitors<'_>>) -> Option<String> {
        let record = self.node(node)?;
        // The status calls this for every member, so use the index for members instead of scanning all services.
        let candidates: Vec<_> =
            if record.in_view() { self.services.on(node).collect() } else { self.services.iter().collect() };
        let mut released = candidates.into_iter().filter(|(_, service)| service.is_released_with(node));
        released.find_map(|(name, service)| self.writes_outside(name, service, node, monitors)).or_else(|| {
            // A proof also lets protected VMs use the disks of the host's unmanaged VMs, so check those as well.
            let path = CephMonitors::claim_outside(monitors, record.unmanaged.disks.iter().map(|(claim, _)| claim))?;
            Some(format!("a VM that Belay does not manage writes to {path}"))
        })
    }

    fn writes_outside(
        &self,
        name: &ServiceName,
        record: &ServiceRecord,
        node: NodeId,
        monitors: Option<&CephMonitors<'_>>,
    ) -> Option<String> {
        let Some(vm) = self.context.cluster()?.services.get(name).and_then(|service| service.kind.vm()) else {
            return Some(format!("{name} is not a VM"));
        };
        let text = self.definitions.text(name);
        if vm.definition != Definition::InCluster || text.is_none() && monitors.is_some() {
            return Some(format!(
                "the cluster does not keep the definition of {name} (remove its setting path or xmlfile)"
            ));
        }
        // Check every definition that the domain may be running with: the active one, the one that it was started with,
        // and one that an administrator has given to libvirt directly.
        let found = self.definitions.get(name).and_then(|it| it.found.get(&node)).map(|found| &found.text);
        let mut texts = text.into_iter().chain(&record.started_with).chain(found);
        match texts.find_map(|text| monitors?.outside(text)) {
            Some(what) => Some(format!("{name} has {what}")),
            None => CephMonitors::claim_outside(monitors, record.claims.iter())
                .map(|path| format!("{name} writes to {path}")),
        }
    }
}
