//! Checks that no bridge below corosync's addresses has a forward delay.
//!
//! Such a bridge blocks its uplink again after each loss of carrier. An interruption of a moment then lasts longer than
//! corosync's token timeout, and the host is fenced. The libvirt agent checks the bridges of the VMs.

use super::examined::Host;
use belay_config::corosync;
use belay_proto::check::{Finding, FindingKind};
use belay_system::bridge::{DEVICES, SlowBridge};
use belay_system::{addresses_in_time, in_parallel};
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

pub(super) fn findings(_: &Host) -> Vec<Finding> {
    let links = corosync::links(&std::fs::read_to_string("/etc/corosync/corosync.conf").unwrap_or_default());
    // These are the addresses of all hosts, but only this host's are on a device here.
    let addresses: Vec<IpAddr> = in_parallel(&links, |link| link.ip(&addresses_in_time));
    let used = getifaddrs().into_iter().flatten().filter(|device| ip(device).is_some_and(|ip| addresses.contains(&ip)));
    let slow: BTreeSet<SlowBridge> =
        used.flat_map(|device| SlowBridge::at_or_below(Path::new(DEVICES), &device.interface_name)).collect();
    let when = "after each loss of carrier, which interrupts corosync and can get this host fenced";
    slow.iter().map(|bridge| Finding::new(FindingKind::ForwardDelay, bridge.describe(when))).collect()
}

fn ip(device: &InterfaceAddress) -> Option<IpAddr> {
    let address = device.address?;
    address.as_sockaddr_in().map(|v4| v4.ip().into()).or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
}
