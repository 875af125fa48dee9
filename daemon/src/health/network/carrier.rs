//! Whether the ports under corosync's links have a carrier. The tie-breaker lets a half without one wait.

use super::links::Links;
use belay_proto::health::Uplink;
use belay_system::address;
use std::net::IpAddr;

/// This host's ends of corosync's links.
#[derive(Default)]
pub(super) struct CorosyncLinks {
    names: Vec<String>,
    /// The device that had the address of each link when it was last seen.
    devices: Vec<(Vec<IpAddr>, Option<String>)>,
}

impl CorosyncLinks {
    /// Resolves the names only when they change, because the name server is out of reach when it matters.
    pub(super) fn watch(&mut self, names: &[String]) {
        if self.names != names {
            self.names = names.to_vec();
            self.devices = names.iter().map(|name| (address::addresses_in_time(name), None)).collect();
        }
    }

    /// Whether all links are known to have lost their carrier. `own` has each address of this host with its device.
    ///
    /// NetworkManager and systemd-networkd remove the addresses of a device without a carrier, so the device is remembered.
    pub(super) fn are_down(&mut self, own: &[(String, IpAddr)], links: &Links) -> bool {
        for (addresses, device) in &mut self.devices {
            if let Some((name, _)) = own.iter().find(|(_, address)| addresses.contains(address)) {
                // An IPv4 address may have a label, such as `eth0:1`.
                *device = name.split(':').next().map(str::to_owned);
            }
        }
        let is_down = |device: &str| matches!(links.uplink(device), Uplink::Down { .. });
        !self.devices.is_empty() && self.devices.iter().all(|(_, device)| device.as_deref().is_some_and(is_down))
    }
}
