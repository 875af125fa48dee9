//! Detects fence devices that report "off" while their host is a member.
//!
//! Such a device is connected to a different machine. It would also report "off" if its host were merely partitioned,
//! and the host's VMs would then run twice, so the method is recorded as wrong (`wrong_devices.rs`).
//!
//! A report may arrive late, when a host that really was off has rejoined. Each report therefore names the [`Presence`]
//! (the period of membership and the configuration version) during which the device was queried, and is ignored unless
//! that is still the current one.

use super::wrong_devices::MiswiringEvidence;
use crate::state::context::Context;
use crate::state::fencing::Fencing;
use crate::state::fencing::checks::silent_within;
use crate::state::membership::Membership;
use belay_config::model::{Cluster, Device, Method, Node};
use belay_proto::entry::{DeviceProblem, Presence};
use belay_proto::{NodeId, Span};
use std::collections::BTreeSet;

/// With a quorum device, corosync may need this much longer to form a new ring. This is its default `sync_timeout`.
const QUORUM_DEVICE_DECIDES: Span = Span::seconds(30);

/// The time within which a host that has lost power drops out of the membership.
pub(crate) fn missed_within(config: &Cluster) -> Span {
    Span(silent_within(config).0 + if config.qdevice.is_some() { QUORUM_DEVICE_DECIDES.0 } else { 0 })
}

/// The current `Presence` of each member, ordered by node id.
pub(crate) fn presences(context: &Context, membership: &Membership) -> impl Iterator<Item = (NodeId, Presence)> {
    let version = context.cluster().map(|it| it.version);
    let members = membership.iter().filter(|(_, record)| record.in_view());
    members.filter_map(move |(id, record)| Some((id, Presence { since: record.since, version: version? })))
}

/// The arguments that identify a port of a device, whatever action is applied to it. Members query each port once.
pub(crate) fn port(used: &Device) -> Vec<&(String, String)> {
    used.arguments.iter().filter(|(key, _)| key != "action" && key != "option").collect()
}

/// Evaluates a member's check of the fence devices. A method is wrong only if all of its power switches report "off",
/// because a host with redundant power supplies can run on one of them.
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
            fencing.wrong_devices.add(context, id, &method.name, MiswiringEvidence::SaidOff);
        }
    }
}

/// Whether a reported problem is about this use of a device. Reports number the distinct ports that a host has on a
/// device in the order of the configuration.
pub(in crate::state::fencing) fn is_about(problem: &DeviceProblem, node: &Node, used: &Device) -> bool {
    let uses = node.methods.iter().flat_map(|method| &method.devices).filter(|it| it.fence_device == used.fence_device);
    let earlier: BTreeSet<_> = uses.map(port).take_while(|other| *other != port(used)).collect();
    problem.node == node.id && problem.device == used.fence_device && problem.port == earlier.len().try_into().ok()
}

/// Whether these reports of "off" cover all power switches of a method.
pub(in crate::state::fencing) fn is_off(
    config: &Cluster,
    node: &Node,
    method: &Method,
    off: &[&DeviceProblem],
) -> bool {
    // Reports from earlier releases do not name a port, so they are conclusive only if there is one for every port.
    let are_all_ports_off = |device: &str| {
        let uses = node.methods.iter().flat_map(|method| &method.devices).filter(|used| used.fence_device == device);
        off.iter().filter(|it| it.device == device && it.port.is_none()).count()
            >= uses.map(port).collect::<BTreeSet<_>>().len()
    };
    // An agent that cannot confirm a power-off does not measure the power state either, so its "off" means nothing.
    let measures =
        |used: &Device| config.fence_devices.get(&used.fence_device).is_some_and(|it| !it.known().unconfirmed);
    let mut supplies =
        method.devices.iter().filter(|used| config.is_power_switch(node, used) && measures(used)).peekable();
    supplies.peek().is_some()
        && supplies.all(|used| are_all_ports_off(&used.fence_device) || off.iter().any(|it| is_about(it, node, used)))
}
