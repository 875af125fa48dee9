//! Checks that the bridges of a domain exist, and forward its traffic as soon as it has started or migrated.
//!
//! A migrated guest announces its new place to the switches during its first second. If the bridge drops those frames,
//! the guest can stay unreachable even after the forward delay.

use crate::calls::needs::networks;
use belay_config::definition::VmDefinition;
use belay_proto::check::{Finding, FindingKind};
use belay_system::bridge::{DEVICES, SlowBridge};
use std::path::Path;
use virt::connect::Connect;

/// The bridges that the definition names, directly or through a network of libvirt. Another check reports a network that
/// is missing or inactive.
pub(super) fn names(connect: &Connect, definition: &VmDefinition) -> Vec<String> {
    let sources = definition.interfaces.iter().filter_map(|interface| interface.source.as_ref());
    let named = sources.filter(|source| source.kind == "bridge").map(|source| source.name.clone());
    let active =
        |name| connect.lookup_network_by_name(name).ok().filter(|network| network.is_active().unwrap_or(false));
    let of_network = |name| active(name)?.bridge_name().ok();
    named.chain(networks(definition).filter_map(of_network)).collect()
}

pub(super) fn finding(bridge: &str) -> Option<Finding> {
    if !Path::new(DEVICES).join(bridge).exists() {
        return Some(Finding::new(FindingKind::Network, format!("there is no bridge {bridge}")));
    }
    let slow = SlowBridge::named(Path::new(DEVICES), bridge)?;
    Some(Finding::new(FindingKind::ForwardDelay, slow.describe("after each start or migration of the VM")))
}
