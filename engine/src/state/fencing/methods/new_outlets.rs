//! Tracks fence methods whose outlets changed while their host was a member, and that have not reported "on" since.
//!
//! A typo can point a method at a machine that is powered off. `false_off.rs` detects that within about half a minute,
//! but a network partition before then would start the host's VMs a second time. "Already off" is therefore not
//! accepted from a changed method until a member has read "on" from it, which takes a few seconds if the device is
//! correct. Nor is the method switched before that, because the action "off" also succeeds at an outlet that is off
//! already. For a device that cannot report its status, a successful `belay fence` of the running host does instead.
//!
//! A change for a host that is already lost is exempt, because the administrator is correcting the device in order to
//! get exactly that failover.

use super::false_off::{is_about, port};
use crate::state::context::Context;
use crate::state::fencing::Fencing;
use crate::state::membership::Membership;
use belay_config::model::{Cluster, Method};
use belay_proto::entry::DeviceProblem;
use belay_proto::{NodeId, ReplayRule};
use std::collections::BTreeSet;

impl Fencing {
    /// Recomputes the set of unverified methods, just before a new configuration takes effect.
    pub(in crate::state::fencing) fn note_new_outlets(
        &mut self,
        context: &Context,
        membership: &Membership,
        old: &Cluster,
        new: &Cluster,
    ) {
        let before = std::mem::take(&mut self.unverified);
        if !context.has(ReplayRule::NewOutletsAreVerified) {
            return;
        }
        for (was, node) in old.nodes.values().filter_map(|was| Some((was, new.nodes.get(&was.id)?))) {
            for method in node.methods.iter().filter(|method| new.cuts_power(node, method)) {
                let outlets = new.outlets_of(node, method);
                let former = was.methods.iter().find(|former| old.outlets_of(was, former) == outlets);
                // Match methods by their outlets, not their names, so that renaming one does not change its status.
                if former
                    .map_or(membership.is_present(node.id), |former| before.contains(&(node.id, former.name.clone())))
                {
                    self.unverified.insert((node.id, method.name.clone()));
                }
            }
        }
    }

    /// Applies the periodic check in which the member `from` queried the devices of all other hosts. The report lists
    /// only problems, so a power switch that is not listed has reported "on".
    pub(in crate::state) fn verify_outlets(
        &mut self,
        context: &Context,
        from: NodeId,
        problems: &[DeviceProblem],
        version: Option<u64>,
    ) {
        let Some(config) = context.cluster().filter(|config| Some(config.version) == version) else { return };
        for node in config.nodes.values().filter(|node| node.id != from) {
            let says_on =
                |used| config.is_power_switch(node, used) && !problems.iter().any(|it| is_about(it, node, used));
            for method in node.methods.iter().filter(|method| method.devices.iter().any(says_on)) {
                self.unverified.remove(&(node.id, method.name.clone()));
            }
        }
    }

    /// A member that is about to fence a host has read "on" from this device. That verifies the method, so that a later
    /// attempt can accept "already off" from it.
    ///
    /// The report names no port. If the host's methods use different ports of the device, "on" may have come from a
    /// correct fallback method while the new one points at a machine that is off, so the report verifies none of them.
    pub(in crate::state::fencing) fn verify_device(&mut self, context: &Context, node: NodeId, device: &str) {
        let methods = context.host(node).into_iter().flat_map(|host| &host.methods);
        let users: Vec<_> = methods.filter(|method| !ports(method, device).is_empty()).collect();
        if users.iter().all(|method| users.iter().all(|other| ports(method, device) == ports(other, device))) {
            for method in users {
                self.unverified.remove(&(node, method.name.clone()));
            }
        }
    }

    /// A method has switched its host off. The driver does that only after it has read "on", or as a test
    /// (`FenceChecks::is_test`).
    pub(in crate::state::fencing) fn verify_method(&mut self, context: &Context, node: NodeId, method: &str) {
        if context.has(ReplayRule::SlowDevicesAreVerified) {
            self.unverified.remove(&(node, method.to_owned()));
        }
    }

    pub(in crate::state::fencing) fn is_unverified(&self, node: NodeId, method: &Method) -> bool {
        self.unverified.contains(&(node, method.name.clone()))
    }
}

/// The ports of a device that a method uses.
fn ports<'a>(method: &'a Method, device: &str) -> BTreeSet<Vec<&'a (String, String)>> {
    method.devices.iter().filter(|used| used.fence_device == device).map(port).collect()
}
