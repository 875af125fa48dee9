//! Fence devices that say "off" while their host is a member. They belong to another machine, and would say the same of a host
//! that is only cut off.
//!
//! A report can be late, so it names the [`Presence`] in which the device was asked, and counts only while that one lasts.

use super::checks::silent_within;
use super::{Context, Evidence, Fencing, Membership};
use belay_config::model::{Cluster, Device, Method, Node};
use belay_proto::entry::{DeviceProblem, Presence};
use belay_proto::{NodeId, Rule, Span};
use std::collections::BTreeSet;

/// With a quorum device, corosync may need this much longer for a new ring: the default of its `sync_timeout`.
const QUORUM_DEVICE_DECIDES: Span = Span::seconds(30);

/// A host that is off is no member any more after this time.
pub(crate) fn missed_within(config: &Cluster) -> Span {
    Span(silent_within(config).0 + if config.qdevice.is_some() { QUORUM_DEVICE_DECIDES.0 } else { 0 })
}

/// The members, in the order of their numbers.
pub(crate) fn presences(context: &Context, membership: &Membership) -> impl Iterator<Item = (NodeId, Presence)> {
    let version = if context.has(Rule::FalseOffBarsDevices) { context.cluster().map(|it| it.version) } else { None };
    let members = membership.iter().filter(|(_, record)| record.in_view());
    members.filter_map(move |(id, record)| Some((id, Presence { since: record.since, version: version? })))
}

/// What tells two uses of one device apart. The members ask once for each.
pub(crate) fn port(used: &Device) -> Vec<&(String, String)> {
    used.arguments.iter().filter(|(key, _)| key != "action" && key != "option").collect()
}

/// A member has asked the devices. A method is wrong if all of its power switches say "off": a host runs with one supply too.
pub(in crate::state) fn note(
    fencing: &mut Fencing,
    context: &Context,
    membership: &Membership,
    problems: &[DeviceProblem],
) {
    let Some(config) = context.cluster() else { return };
    for (id, presence) in presences(context, membership) {
        let Some(node) = config.nodes.get(&id) else { continue };
        let off: Vec<_> = problems.iter().filter(|it| it.node == id && it.off_during == Some(presence)).collect();
        for method in node.methods.iter().filter(|method| is_off(config, node, method, &off)) {
            fencing.wrong_devices.add(context, id, &method.name, Evidence::SaidOff);
        }
    }
}

/// Whether a problem names the port that a method of this host uses.
pub(super) fn is_about(problem: &DeviceProblem, node: &Node, used: &Device) -> bool {
    let uses = node.methods.iter().flat_map(|method| &method.devices).filter(|it| it.fence_device == used.fence_device);
    let earlier: BTreeSet<_> = uses.map(port).take_while(|other| *other != port(used)).collect();
    problem.node == node.id && problem.device == used.fence_device && problem.port == earlier.len().try_into().ok()
}

fn is_off(config: &Cluster, node: &Node, method: &Method, off: &[&DeviceProblem]) -> bool {
    // The reports of earlier releases name no port.
    let are_all_ports_off = |device: &str| {
        let uses = node.methods.iter().flat_map(|method| &method.devices).filter(|used| used.fence_device == device);
        off.iter().filter(|it| it.device == device && it.port.is_none()).count()
            >= uses.map(port).collect::<BTreeSet<_>>().len()
    };
    // An agent that proves nothing does not measure the power either.
    let measures =
        |used: &Device| config.fence_devices.get(&used.fence_device).is_some_and(|it| !it.known().unconfirmed);
    let mut supplies =
        method.devices.iter().filter(|used| config.is_power_switch(node, used) && measures(used)).peekable();
    supplies.peek().is_some()
        && supplies.all(|used| are_all_ports_off(&used.fence_device) || off.iter().any(|it| is_about(it, node, used)))
}
