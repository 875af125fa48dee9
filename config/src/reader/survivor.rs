//! Reads which host of a two-node cluster should win a fence race, or which half the tie-breaker prefers.
//!
//! With `two_node`, both hosts stay quorate in a network partition, and each tries to fence the other. Unless one of
//! them waits, both could be switched off.

use super::findings::Findings;
use super::values::Values;
use super::xml::Xml;
use crate::model::{Cluster, Node, Survivor};

/// `fence_daemon/@survivor`. It depends on the hosts and their fence methods, so it is read after them.
pub(super) fn read(element: Option<Xml<'_>>, cluster: &Cluster, findings: &mut Findings<'_>) -> Survivor {
    let both_quorate = cluster.two_node && cluster.qdevice.is_none() && cluster.nodes.len() == 2;
    let has_tie_breaker = cluster.tie_breaker().is_some();
    let delayed = has_unequal_delays(cluster);
    let Some(value) = element.and_then(|element| Values::of(element, findings).text("survivor")) else {
        return if both_quorate && !delayed || has_tie_breaker { Survivor::Auto } else { Survivor::None };
    };
    let name = value.value.trim();
    let survivor = match (name.to_ascii_lowercase().as_str(), cluster.nodes.values().find(|node| node.name == name)) {
        (_, Some(node)) => Survivor::Node(node.id),
        ("auto", _) => Survivor::Auto,
        ("none", _) => Survivor::None,
        _ => {
            findings
                .warning(value.at.clone(), format!("{value} is not a node: auto is used"))
                .help("write the name of a node, auto for the one that runs more VMs and services, or none");
            Survivor::Auto
        }
    };
    // Only the half that wins the witness's vote fences, so there is no race to warn of.
    if has_tie_breaker {
        return survivor;
    }
    if !both_quorate {
        findings
            .warning(value.at, "survivor is not used: it is for two hosts with two_node and without a qdevice")
            .help("in other clusters, only the hosts with quorum fence others");
        return Survivor::None;
    }
    if survivor == Survivor::None && !delayed {
        findings
            .warning(
                value.at,
                "in a network partition, the two hosts can power each other off at the same time (fence race)",
            )
            .help("remove the attribute survivor, write the name of a node, or use a <qdevice>");
    } else if survivor != Survivor::None && delayed {
        findings
            .warning(value.at, "survivor and the delay of a fence device both decide which host survives")
            .help("remove the delay: it also delays the recovery of VMs");
    }
    survivor
}

/// Whether the first fence methods of the two hosts have different `delay`s, which is how RHCS avoided a fence race.
fn has_unequal_delays(cluster: &Cluster) -> bool {
    let of_node = |node: &Node| {
        let devices = node.methods.first().into_iter().flat_map(|method| &method.devices);
        let arguments = devices.flat_map(|device| {
            let shared = cluster.fence_devices.get(&device.fence_device);
            device.arguments.iter().chain(shared.into_iter().flat_map(|device| &device.arguments))
        });
        let delays = arguments.filter(|(key, _)| key == "delay");
        delays.filter_map(|(_, value)| value.trim().parse::<u32>().ok()).max().unwrap_or(0)
    };
    let mut delays = cluster.nodes.values().map(of_node);
    delays.next() != delays.next()
}
