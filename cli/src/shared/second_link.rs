//! Finds a network that all hosts share, and that corosync could use as its second link.

use super::network::Network;
use belay_config::corosync;
use belay_config::edit::Edit;
use belay_engine::state::State;
use belay_system::address;
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::path::Path;

/// A network, and the address of each host in it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SecondLink {
    network: Network,
    addresses: Vec<(String, IpAddr)>,
}

impl SecondLink {
    /// `None` if there is no such network, or if some host has a second link already.
    pub(crate) fn find(state: &State) -> Option<Self> {
        let nodes = &state.config()?.nodes;
        if nodes.len() < 2 || nodes.values().any(|node| node.altname.is_some()) {
            return None;
        }
        let own = Vec::from_iter(address::on_interfaces());
        let (mut hosts, mut first_links) = (Vec::new(), Vec::new());
        for node in nodes.values() {
            let first = address::addresses_in_time(corosync::address(node));
            // A host that has just joined may not have reported its addresses yet.
            let is_this_host = own.iter().any(|(_, address)| first.contains(address));
            let addresses =
                if is_this_host { address::of_this_host() } else { (*state.node(node.id)?.addresses).clone() };
            hosts.push((node.name.clone(), addresses));
            first_links.extend(first);
        }
        // A VLAN or another address on the same port would fail with the first link.
        let ports = |label: &str| ports_below(Path::new("/sys/class/net"), label.split(':').next()?);
        let first_ports = ports(&own.iter().find(|(_, address)| first_links.contains(address))?.0)?;
        let mut others = own.iter().filter(|(label, _)| ports(label).is_some_and(|its| its.is_disjoint(&first_ports)));
        others.find_map(|(_, address)| Self::in_network(Network::around(*address)?, &hosts, &first_links))
    }

    /// Each host must have exactly one address in the network, and its own. A host-local bridge such as `virbr0` has the same
    /// address everywhere.
    fn in_network(network: Network, hosts: &[(String, BTreeSet<IpAddr>)], first_links: &[IpAddr]) -> Option<Self> {
        let contains = |address: &&IpAddr| network.overlaps(Network::single(**address));
        let of_host = |(name, all): &(String, BTreeSet<IpAddr>)| match Vec::from_iter(all.iter().filter(contains))[..] {
            [only] if !only.is_loopback() => Some((name.clone(), *only)),
            _ => None,
        };
        let addresses: Vec<_> = hosts.iter().map(of_host).collect::<Option<_>>()?;
        let different = BTreeSet::from_iter(addresses.iter().map(|(_, address)| address)).len();
        (different == hosts.len() && !first_links.iter().any(|it| contains(&it))).then_some(Self { network, addresses })
    }

    pub(crate) fn edits(&self) -> Vec<Edit> {
        self.addresses.iter().map(|(host, address)| Edit::AddAltname(host.clone(), address.to_string())).collect()
    }
}

/// The lowest devices below a bridge, bond or VLAN, or the device itself. `None` if there is no such device.
fn ports_below(devices: &Path, device: &str) -> Option<BTreeSet<String>> {
    let names = std::fs::read_dir(devices.join(device))
        .ok()?
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    let lower = names.filter_map(|name| ports_below(devices, name.strip_prefix("lower_")?));
    let ports: BTreeSet<String> = lower.flatten().collect();
    Some(if ports.is_empty() { [device.to_owned()].into() } else { ports })
}

impl fmt::Display for SecondLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses = Vec::from_iter(self.addresses.iter().map(|(host, address)| format!("{host}: {address}")));
        write!(f, "{} ({})", self.network, addresses.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(network: &str, addresses: [&str; 2]) -> Option<String> {
        let host =
            |(name, all): (&str, &str)| (name.to_owned(), all.split(' ').map(|it| it.parse().unwrap()).collect());
        let hosts = Vec::from_iter(["a", "b"].into_iter().zip(addresses).map(host));
        let first_links = ["192.0.2.1".parse().unwrap(), "192.0.2.2".parse().unwrap()];
        SecondLink::in_network(network.parse().unwrap(), &hosts, &first_links).map(|link| link.to_string())
    }

    #[test]
    fn a_vlan_has_the_ports_of_its_bond() {
        let devices = tempfile::tempdir().unwrap();
        for path in ["bond0.20/lower_bond0", "bond0/lower_eno1", "bond0/lower_eno2", "eno1/upper_bond0", "eno2"] {
            std::fs::create_dir_all(devices.path().join(path)).unwrap();
        }
        assert_eq!(Vec::from_iter(ports_below(devices.path(), "bond0.20").unwrap()), ["eno1", "eno2"]);
        assert_eq!(ports_below(devices.path(), "label"), None);
    }

    #[test]
    fn a_second_link_needs_another_network_with_one_address_for_each_host() {
        let both = ["192.0.2.1 198.51.100.1 192.168.122.1", "192.0.2.2 198.51.100.2 192.168.122.1"];
        assert_eq!(find("198.51.100.0/24", both).unwrap(), "198.51.100.0/24 (a: 198.51.100.1, b: 198.51.100.2)");
        assert_eq!(find("192.0.2.0/24", both), None, "that is the first link");
        assert_eq!(find("192.168.122.0/24", both), None, "that bridge is local to each host");
        assert_eq!(find("198.51.100.0/24", [both[0], "192.0.2.2"]), None);
        assert_eq!(find("198.51.100.0/24", [both[0], "198.51.100.2 198.51.100.9"]), None, "one may be a virtual IP");
    }
}
