//! Whether the ports under corosync's links have a carrier. The tie-breaker lets a half without one wait.

use super::links::Links;
use belay_proto::health::Uplink;
use belay_system::address;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// A name server that does not answer holds up the other probes for seconds.
const RESOLVE_AGAIN_AFTER: Duration = Duration::from_secs(600);

/// This host's ends of corosync's links.
#[derive(Default)]
pub(super) struct CorosyncLinks {
    names: Vec<String>,
    resolved: Option<Instant>,
    /// The device that had the address of each link when it was last seen.
    devices: Vec<(Vec<IpAddr>, Option<String>)>,
}

impl CorosyncLinks {
    /// Resolves the names beforehand, because the name server is out of reach when it matters.
    pub(super) fn watch(&mut self, names: &[String]) {
        let is_unresolved = self.devices.iter().any(|(addresses, _)| addresses.is_empty());
        if self.names != names || is_unresolved && self.resolved.is_some_and(|at| at.elapsed() > RESOLVE_AGAIN_AFTER) {
            (self.names, self.resolved) = (names.to_vec(), Some(Instant::now()));
            self.devices = names.iter().map(|name| (address::addresses_in_time(name), None)).collect();
        }
    }

    /// Whether all links are known to have lost their carrier. `own` has each address of this host with its device.
    ///
    /// NetworkManager and systemd-networkd may remove the addresses of a device without a carrier, so the device is remembered.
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
