//! Finds the physical network ports that lead to another host, and derives the bandwidth limit and the number of
//! parallel connections for migrations.

use belay_proto::migration::{MigrationLink, PERCENT_BESIDE_COROSYNC};
use belay_system::address::addresses_in_time;
use nix::ifaddrs::getifaddrs;
use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::Path;

const DEVICES: &str = "/sys/class/net";

/// The physical ports below an interface (a bridge, a VLAN, a bond or a port itself), each with its speed in Mbit/s.
/// Ports of unknown speed are left out.
#[derive(Debug, Default)]
pub(crate) struct Uplink(BTreeMap<String, u64>);

impl Uplink {
    /// The uplink to `host`. It is empty if the kernel has no route, or knows no speed.
    pub(crate) fn to(host: &str) -> Self {
        let device = addresses_in_time(host.trim_matches(['[', ']'])).into_iter().find_map(device_to);
        device.map(|device| Self::below(Path::new(DEVICES), &device)).unwrap_or_default()
    }

    fn below(devices: &Path, device: &str) -> Self {
        let folder = devices.join(device);
        let files = fs::read_dir(&folder).into_iter().flatten().flatten();
        let lower: Vec<String> =
            files.filter_map(|file| Some(file.file_name().to_str()?.strip_prefix("lower_")?.to_owned())).collect();
        // Skip the tap devices of guests on a bridge. They report a speed too, but it is meaningless.
        if lower.is_empty() && !folder.join("tun_flags").exists() {
            let speed = fs::read_to_string(folder.join("speed")).ok().and_then(|text| text.trim().parse().ok());
            return Self(speed.filter(|mbit| *mbit > 0).map(|mbit| (device.to_owned(), mbit)).into_iter().collect());
        }
        Self(lower.iter().flat_map(|port| Self::below(devices, port).0).collect())
    }

    /// The speed of the slowest port, because a bond may put all connections on that one.
    fn mbit(&self) -> Option<u64> {
        self.0.values().copied().min()
    }

    /// How many parallel connections are needed to saturate the link. `None` if one is enough, or the speed is unknown.
    pub(crate) fn connections(&self) -> Option<i32> {
        match self.mbit()? {
            ..10_000 => None,
            10_000..40_000 => Some(4),
            40_000.. => Some(8),
        }
    }

    /// The limit for all migrations in MiB/s, if corosync uses one of the ports.
    pub(crate) fn limit_beside(&self, corosync: &Self) -> Option<u64> {
        self.beside(corosync).filter(|link| link.carries_corosync).map(|link| link.share_mib(PERCENT_BESIDE_COROSYNC))
    }

    /// The speed of these ports, and whether corosync uses one of them.
    pub(crate) fn beside(&self, corosync: &Self) -> Option<MigrationLink> {
        let carries_corosync = self.0.keys().any(|port| corosync.0.contains_key(port));
        Some(MigrationLink { mbit: self.mbit()?, carries_corosync })
    }
}

/// The interface that has the source address which the kernel would use for `target`. Connecting a UDP socket only
/// looks up the route, and sends no packet.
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
    // Strip the label of an address, as in `eth0:1`.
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
