//! Finds a network that all hosts share, and that corosync could use as its second link.

use super::network::Network;
use belay_config::corosync;
use belay_config::edit::Edit;
use belay_engine::state::State;
use belay_system::address;
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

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
        // Another address of the same device, such as one with IPv6 or the label `eth0:1`, would fail with the first one.
        let device = |label: &str| label.split(':').next().map(str::to_owned);
        let first_device = device(&own.iter().find(|(_, address)| first_links.contains(address))?.0);
        let mut others = own.iter().filter(|(label, _)| device(label) != first_device);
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
    fn a_second_link_needs_another_network_with_one_address_for_each_host() {
        let both = ["192.0.2.1 198.51.100.1 192.168.122.1", "192.0.2.2 198.51.100.2 192.168.122.1"];
        assert_eq!(find("198.51.100.0/24", both).unwrap(), "198.51.100.0/24 (a: 198.51.100.1, b: 198.51.100.2)");
        assert_eq!(find("192.0.2.0/24", both), None, "that is the first link");
        assert_eq!(find("192.168.122.0/24", both), None, "that bridge is local to each host");
        assert_eq!(find("198.51.100.0/24", [both[0], "192.0.2.2"]), None);
        assert_eq!(find("198.51.100.0/24", [both[0], "198.51.100.2 198.51.100.9"]), None, "one may be a virtual IP");
    }
}
