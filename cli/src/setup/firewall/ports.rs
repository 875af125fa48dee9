//! Derives from the cluster's configuration which ports this host must open, and to which addresses.

use crate::shared::network::Network;
use belay_config::model::{KnownAgent, Node, libvirt_uri};
use belay_config::{Cluster, corosync};
use std::collections::BTreeSet;
use std::net::IpAddr;

const DLM: Ports = Ports::tcp(21064);
const KDUMP: u32 = 7410;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ports {
    pub(super) protocol: &'static str,
    first: u32,
    last: u32,
}

impl Ports {
    pub(super) const fn tcp(port: u32) -> Self {
        Self { protocol: "tcp", first: port, last: port }
    }

    const fn udp(port: u32) -> Self {
        Self { protocol: "udp", first: port, last: port }
    }

    /// The range for the memory of migrating VMs.
    fn of_migrations() -> Self {
        let (first, last) = belay_system::migration_ports::range().into_inner();
        Self { protocol: "tcp", first: first.into(), last: last.into() }
    }

    /// The port, or the range with this separator.
    pub(super) fn text(self, separator: char) -> String {
        if self.first == self.last { self.first.to_string() } else { format!("{}{separator}{}", self.first, self.last) }
    }
}

/// Ports that are open to a source.
pub(super) type Opening = (Network, Ports);

/// The openings for the hosts other than `own`, and the names that `resolve` has found no address for.
pub(super) fn of_cluster(
    cluster: &Cluster,
    own: &str,
    uses_dlm: bool,
    resolve: impl Fn(&str) -> Vec<IpAddr>,
) -> (BTreeSet<Opening>, Vec<String>) {
    let own = cluster.node_named(own).map(|node| node.id);
    let (mut openings, mut unresolved) = (BTreeSet::new(), Vec::new());
    let others = cluster.nodes.values().filter(|node| Some(node.id) != own);
    for (name, ports) in others.flat_map(|node| of_host(cluster, node, uses_dlm)) {
        // Resolving can take seconds, and each name comes up for several ports.
        if unresolved.contains(&name) {
            continue;
        }
        let addresses = Vec::from_iter(resolve(&name).into_iter().filter(|address| !address.is_loopback()));
        if addresses.is_empty() {
            unresolved.push(name);
        }
        openings.extend(addresses.into_iter().map(|address| (Network::single(address), ports)));
    }
    (openings, unresolved)
}

/// The names and addresses from which another host connects, each with the ports that it connects to.
fn of_host(cluster: &Cluster, node: &Node, uses_dlm: bool) -> BTreeSet<(String, Ports)> {
    let (mut needs, address) = (BTreeSet::new(), corosync::address(node));
    let links = [Some(address), node.altname.as_deref()].into_iter().flatten();
    for (port, link) in (corosync::FIRST_PORT..).zip(links) {
        let ports = [Ports::udp(port)].into_iter().chain(uses_dlm.then_some(DLM)).chain(kdump_ports(cluster, node));
        needs.extend(ports.map(|ports| (link.to_owned(), ports)));
    }
    // A host sends from its own address in the network of the target. So the addresses at which it receives migrations
    // are also those from which it sends them.
    let vms = cluster.services.values().filter_map(|service| service.kind.vm());
    let of_vms =
        vms.map(|vm| (&vm.migration_uri, vm.migration_mapping.get(&node.name).map_or(address, String::as_str)));
    for (template, name) in of_vms.chain([(&cluster.migration_uri, address)]).collect::<BTreeSet<_>>() {
        let (name, port) = listener(template.as_deref(), name);
        needs.extend(port.map(|port| (name.clone(), Ports::tcp(port))));
        needs.insert((name, Ports::of_migrations()));
    }
    needs.extend(node.migration_address.clone().map(|address| (address, Ports::of_migrations())));
    needs
}

/// The ports to which the host's crash kernel reports, if `fence_kdump` is among its fence devices.
fn kdump_ports(cluster: &Cluster, node: &Node) -> Vec<Ports> {
    let uses = node.methods.iter().flat_map(|method| &method.devices);
    uses.filter_map(|used| {
        let device = cluster.fence_devices.get(&used.fence_device).filter(|it| KnownAgent::named(&it.agent).listens)?;
        let port = used.arguments.iter().chain(&device.arguments).rfind(|(name, _)| name == "ipport");
        Some(Ports::udp(port.and_then(|(_, port)| port.parse::<u16>().ok()).map_or(KDUMP, u32::from)))
    })
    .collect()
}

/// The host in a migration URI, and the port on which libvirt listens there. SSH has no port here, because who may
/// reach sshd is the administrator's decision.
fn listener(template: Option<&str>, host: &str) -> (String, Option<u32>) {
    // The placeholder stays until the URI is split, because an IPv6 address has colons too.
    let uri = libvirt_uri(template, "%s");
    let (scheme, rest) = uri.split_once("://").unwrap_or_default();
    let authority = rest.split(['/', '?']).next().and_then(|it| it.rsplit('@').next()).unwrap_or_default();
    let (name, port) = authority.split_once(':').unwrap_or((authority, ""));
    let default = match scheme.split_once('+').map_or("tls", |(_, transport)| transport) {
        "tls" => Some(16514),
        "tcp" => Some(16509),
        _ => None,
    };
    let name = if name.contains("%s") { name.trim_matches(['[', ']']).replace("%s", host) } else { host.to_owned() };
    (name, default.map(|default| port.parse::<u16>().map_or(default, u32::from)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(second_host: &str, rm: &str, uses_dlm: bool) -> (String, Vec<String>) {
        let text = format!(
            "<cluster name='c' config_version='1'><clusternodes><clusternode name='n1' nodeid='1' address='192.0.2.1'/>\
             <clusternode name='n2' nodeid='2' {second_host}</clusternode></clusternodes>\
             <fencedevices><fencedevice name='kdump' agent='fence_kdump'/></fencedevices>{rm}</cluster>"
        );
        let cluster = belay_config::read("cluster.conf", &text).cluster.unwrap();
        let (openings, unresolved) = of_cluster(&cluster, "n1", uses_dlm, |name| Vec::from_iter(name.parse().ok()));
        let line = |(from, ports): Opening| format!("{from} {}/{}", ports.text('-'), ports.protocol);
        (Vec::from_iter(openings.into_iter().map(line)).join(", "), unresolved)
    }

    #[test]
    fn only_the_ports_in_use_are_opened_and_only_to_the_other_hosts() {
        let (plain, tls) = ("address='192.0.2.2'>", "<rm migration_uri='qemu+tls://%s/system'/>");
        assert_eq!(opened(plain, tls, false).0, "192.0.2.2 16514/tcp, 192.0.2.2 49152-49215/tcp, 192.0.2.2 5405/udp");
        assert_eq!(opened(plain, "", true).0, "192.0.2.2 21064/tcp, 192.0.2.2 49152-49215/tcp, 192.0.2.2 5405/udp");
        let everything = "address='192.0.2.2' migration_address='203.0.113.2'><altname name='198.51.100.2'/>\
                          <fence><method name='m'><device name='kdump'/></method></fence>";
        let vm = "<rm><vm name='a' migration_uri='qemu+tcp://%s:99/system' migration_mapping='n2:203.0.113.9'/></rm>";
        assert_eq!(
            opened(everything, vm, false).0,
            "192.0.2.2 49152-49215/tcp, 192.0.2.2 5405/udp, 192.0.2.2 7410/udp, 198.51.100.2 5406/udp, \
             198.51.100.2 7410/udp, 203.0.113.2 49152-49215/tcp, 203.0.113.9 99/tcp, 203.0.113.9 49152-49215/tcp"
        );
        assert_eq!(opened(">", tls, false), (String::new(), vec!["n2".to_owned()]));
    }
}
