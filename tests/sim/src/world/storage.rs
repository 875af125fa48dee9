//! Fabric fencing: devices that cut a host off from its storage but leave it running. Their names begin with `switch`.
//!
//! The VMs of such a host keep running, but cannot write. So S1 allows a second copy elsewhere, provided that the old
//! copy is gone before the port is opened again.

use crate::sim::{Daemon, Host, Sim};
use crate::world::hypervisor::Origin;
use belay_driver::fence::{Purpose, Run};
use belay_engine::state::membership::record::NodeRecord;
use belay_proto::NodeId;

/// Whether a run of a fence agent uses such a device.
pub(crate) fn is_about_storage(run: &Run) -> bool {
    match &run.purpose {
        Purpose::Fence { device, .. } | Purpose::Status { device } => device.starts_with("switch"),
        Purpose::Unfence { .. } => true,
        Purpose::Metadata | Purpose::SwitchOn { .. } => false,
    }
}

impl Sim {
    /// A fence device closes the host's port, also while the host is off.
    pub(crate) fn cut_off(&mut self, host: NodeId) {
        self.trace.fault(self.now, &format!("node{host} is cut off from its storage"));
        self.exempt_from_single_copy(host);
        if let Some(h) = self.hosts.get_mut(&host) {
            h.is_fabric_fenced = true;
            h.resources.cut_off();
        }
        self.facts.proven_off(host);
    }

    /// Records the boots of fabric-fenced hosts that this member treats as proven down.
    pub(crate) fn note_fenced_boots(&mut self, host: NodeId) {
        let Some(daemon) = self.hosts.get(&host).and_then(|h| h.daemon.as_ref()) else { return };
        let cut_off = self.hosts.values().filter(|h| h.is_fabric_fenced).filter_map(|h| daemon.node.state().node(h.id));
        let boots = cut_off.filter(|node| node.ended).filter_map(|node| node.boot.as_ref());
        self.facts.fenced_boots.extend(boots.map(ToString::to_string));
    }

    /// Opens the host's port, and checks that no VM or mount is left from before the fencing (S1). It could write to a
    /// disk that another host is using by now.
    pub(crate) fn open_storage(&mut self, host: NodeId) {
        let Some(h) = self.hosts.get_mut(&host) else { return };
        h.is_fabric_fenced = false;
        // Excused: Belay has never used the fencing of this boot as proof, so its domains become ordinary copies again.
        if !self.facts.fenced_boots.contains(&h.boot_id()) {
            let copies = h.hypervisor.domains.values_mut().filter(|copy| copy.origin == Origin::Exempt);
            copies.for_each(|copy| copy.origin = if copy.by_hand { Origin::Other } else { Origin::Belay });
        }
        let left = h.hypervisor.domains.iter().find(|(_, domain)| domain.origin == Origin::Exempt);
        let is_relied_on = self.facts.fenced_boots.contains(&h.boot_id());
        let mut mounts = h.resources.started.iter().filter(|(_, started)| started.is_cut_off && is_relied_on);
        let left = left.map(|(name, _)| name).or(mounts.next().map(|((_, id), _)| id)).cloned();
        h.resources.started.values_mut().for_each(|started| started.is_cut_off = false);
        self.trace.fault(self.now, &format!("node{host} has access to its storage"));
        if let Some(name) = left {
            self.report_violation("S1", format!("node{host} can write again, and {name} has been running there"));
        }
    }

    /// The `Origin` of a VM that starts now. If the host was fabric-fenced during the start, the VM cannot write, and
    /// is exempt from S1.
    ///
    /// Belay must not begin a start there once it knows of the fencing.
    pub(crate) fn origin_on(&mut self, host: NodeId, name: &str, origin: Origin) -> Origin {
        if origin != Origin::Belay || !self.hosts.get(&host).is_some_and(|h| h.is_fabric_fenced) {
            return origin;
        }
        let serves = |daemon: &Daemon| daemon.node.state().node(host).is_some_and(NodeRecord::takes_services);
        let quorate = self.daemon(host).filter(|daemon| daemon.node.quorate());
        if self.shape.conf_text.is_some() && quorate.is_some_and(|daemon| !serves(daemon)) {
            self.report_violation("L1", format!("{name} is started on node{host}, which is cut off from its storage"));
        }
        Origin::Exempt
    }

    /// Describes a host that accepts services although it is fabric-fenced.
    pub(crate) fn serves_without_storage(&self) -> Option<String> {
        let serves = |h: &&Host| {
            // A host without quorum starts nothing, whatever its old state says.
            let state = h.daemon.as_ref().filter(|daemon| daemon.node.quorate()).map(|daemon| daemon.node.state());
            h.is_fabric_fenced && state.and_then(|state| state.node(h.id)).is_some_and(NodeRecord::takes_services)
        };
        let host = self.hosts.values().find(serves)?.id;
        Some(format!("node{host} takes services, and is cut off from its storage"))
    }
}
