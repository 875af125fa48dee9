//! The network ports through which this host reaches another one, and how much of them migrations may use.

use belay_system::address::addresses_in_time;
use nix::ifaddrs::getifaddrs;
use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::Path;

const DEVICES: &str = "/sys/class/net";
/// The share of corosync's only link that migrations may use.
const PERCENT_BESIDE_COROSYNC: u64 = 70;

/// The ports below a bridge, a VLAN or a bond whose speed is known, with that speed in Mbit/s.
#[derive(Debug, Default)]
pub(crate) struct Uplink(BTreeMap<String, u64>);

impl Uplink {
    /// It has no ports if the kernel has no route, or knows no speed.
    pub(crate) fn to(host: &str) -> Self {
        let device = addresses_in_time(host.trim_matches(['[', ']'])).into_iter().find_map(device_to);
        device.map(|device| Self::below(Path::new(DEVICES), &device)).unwrap_or_default()
    }

    fn below(devices: &Path, device: &str) -> Self {
        let folder = devices.join(device);
        let files = fs::read_dir(&folder).into_iter().flatten().flatten();
        let lower: Vec<String> =
            files.filter_map(|file| Some(file.file_name().to_str()?.strip_prefix("lower_")?.to_owned())).collect();
        // The tap device of a guest has a speed too, which means nothing.
        if lower.is_empty() && !folder.join("tun_flags").exists() {
            let speed = fs::read_to_string(folder.join("speed")).ok().and_then(|text| text.trim().parse().ok());
            return Self(speed.filter(|mbit| *mbit > 0).map(|mbit| (device.to_owned(), mbit)).into_iter().collect());
        }
        Self(lower.iter().flat_map(|port| Self::below(devices, port).0).collect())
    }

    /// A bond may put all connections on its slowest port.
    fn mbit(&self) -> Option<u64> {
        self.0.values().copied().min()
    }

    /// How many parallel connections fill the link, if one does not.
    pub(crate) fn connections(&self) -> Option<i32> {
        match self.mbit()? {
            ..10_000 => None,
            10_000..40_000 => Some(4),
            40_000.. => Some(8),
        }
    }

    /// The limit for all migrations in MiB/s, if corosync uses one of the ports.
    pub(crate) fn limit_beside(&self, corosync: &Self) -> Option<u64> {
        let bytes = self.mbit()?.saturating_mul(1_000_000 / 8 / 100 * PERCENT_BESIDE_COROSYNC);
        self.0.keys().any(|port| corosync.0.contains_key(port)).then_some(bytes >> 20)
    }
}

/// The device with the address from which the kernel would send. No packet leaves.
fn device_to(target: IpAddr) -> Option<String> {
    let any: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((target, 9)).ok()?;
    let own = socket.local_addr().ok()?.ip();
    let device = getifaddrs().ok()?.find(|device| {
        device.address.is_some_and(|it| {
            it.as_sockaddr_in().is_some_and(|it| own == it.ip())
                || it.as_sockaddr_in6().is_some_and(|it| own == it.ip())
        })
    })?;
    // An address can have a label: `eth0:1`.
    device.interface_name.split(':').next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_follow_the_real_ports_below_bridges_vlans_and_bonds() {
        let devices = tempfile::tempdir().unwrap();
        let files = "br0/lower_bond0= br0/lower_vnet0= br0/speed=10000 vnet0/tun_flags= vnet0/speed=10 bond0.7/lower_bond0= \
                     bond0/lower_eth0= bond0/lower_eth1= eth0/speed=1000 eth1/speed=-1 eth2/speed=25000 eth3/speed=100000";
        for (path, text) in files.split_whitespace().filter_map(|file| file.split_once('=')) {
            let path = devices.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let of = |device| Uplink::below(devices.path(), device);
        let limits = ["br0", "bond0.7", "eth1", "eth2", "eth3"]
            .map(|it| (of(it).connections(), of(it).limit_beside(&of("br0"))));
        assert_eq!(limits, [(None, Some(83)), (None, Some(83)), (None, None), (Some(4), None), (Some(8), None)]);
    }

    #[test]
    fn the_kernel_names_the_device() {
        assert_eq!(device_to(Ipv4Addr::LOCALHOST.into()).as_deref(), Some("lo"));
    }
}
