//! Collects what the cluster must know about this host: its name, its addresses, and the device through which it is
//! fenced.

use super::bmc::{self, ipmi};
use super::fence_agent::{self, OwnDevice};
use super::options::{HostArgs, ask};
use crate::shared::config::hosts::add_node;
use crate::shared::console::{Console, Failure};
use crate::shared::names::host_name;
use belay_config::Cluster;
use belay_config::edit::{Attributes, Edit};
use belay_config::model::{Device, FenceDevice, Method};
use belay_system::address::{is_link_local, on_interfaces};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

/// The name of the fence method that `init` and `join` add.
const METHOD: &str = "power";

/// How the cluster reaches and fences a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostFacts {
    pub(crate) name: String,
    pub(crate) address: String,
    #[serde(default)]
    pub(crate) second_address: Option<String>,
    /// The arguments of `fence_ipmilan`.
    pub(crate) bmc: Option<Attributes>,
    /// A device with another agent. It has a field of its own, because a member with an older version would pass the
    /// arguments in `bmc` to `fence_ipmilan`.
    #[serde(default)]
    pub(crate) device: Option<OwnDevice>,
}

impl HostFacts {
    /// Collects the facts from the options, the system and prompts. `towards` is an address of another member, and the
    /// route to it gives the default for this host's address.
    pub(crate) fn ask(arguments: &HostArgs, towards: &str, console: &mut Console) -> Result<Self, Failure> {
        let name = name()?;
        let address = match &arguments.address {
            Some(address) => address.clone(),
            None => ask_address(&name, towards, arguments.yes, console)?,
        };
        ensure_own_address(&address)?;
        let second_address = second_address(&address, arguments, console)?;
        let found = match &arguments.fence_agent {
            Some(agent) => Some(fence_agent::ask(&name, agent, arguments, console)?),
            None => bmc::ask(&name, arguments, console)?,
        };
        let (bmc, device) = match found {
            Some(device) if device.agent == ipmi::AGENT && device.name == bmc::device_name(&name) => {
                (Some(device.arguments), None)
            }
            other => (None, other),
        };
        Ok(Self { name, address, second_address, bmc, device })
    }

    /// The fence device and the method that uses it.
    pub(crate) fn fencing(&self) -> Option<(FenceDevice, Method)> {
        let OwnDevice { name, agent, arguments } = match &self.bmc {
            Some(arguments) => bmc::device(&self.name, ipmi::AGENT, arguments.clone()),
            None => self.device.clone()?,
        };
        let device = Device { fence_device: name.clone(), arguments: Vec::new() };
        let method = Method { name: METHOD.to_owned(), devices: vec![device] };
        Some((FenceDevice { name, agent, arguments }, method))
    }

    /// The devices that this host's own one replaces, if it takes the place of a member.
    pub(crate) fn replaced_devices(&self, cluster: &Cluster) -> Vec<String> {
        let Some((new, _)) = self.fencing() else { return Vec::new() };
        let methods = cluster.node_named(&self.name).into_iter().flat_map(|node| &node.methods);
        let used = Vec::from_iter(methods.filter(|method| method.name == METHOD).flat_map(|method| &method.devices));
        let is_replaced = |name: &String| *name == new.name || used.iter().any(|device| device.fence_device == *name);
        let names = [bmc::device_name(&self.name), fence_agent::device_name(&self.name)];
        names.into_iter().filter(|name| cluster.fence_devices.contains_key(name) && is_replaced(name)).collect()
    }
}

/// The host's name, by which `belayd` finds itself in `cluster.conf`.
pub(crate) fn name() -> Result<String, Failure> {
    let name = host_name();
    let valid = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    if name.is_empty() || !name.chars().all(valid) || name.starts_with("localhost") {
        let text = format!("this host is called '{name}'. Give it a name of its own: hostnamectl hostname node1");
        return Err(Failure::of(text));
    }
    Ok(name)
}

fn ask_address(name: &str, towards: &str, silent: bool, console: &mut Console) -> Result<String, Failure> {
    let found = own_address(towards).map(|address| address.to_string());
    if silent && found.is_none() {
        return Err(Failure::with_status(2, "no address of this host was found; give one with --address"));
    }
    loop {
        let address = ask(&format!("The address of {name} for the other hosts"), found.clone(), silent, console)?;
        if silent || ensure_own_address(&address).is_ok() {
            return Ok(address);
        }
        // Do not echo the answer. If a script is piping in its answers, the next lines are its password and join code.
        console
            .print_error("That is not an IP address of this host that others can reach (see: ip address). Try again.");
    }
}

fn second_address(first: &str, arguments: &HostArgs, console: &mut Console) -> Result<Option<String>, Failure> {
    let checked = |address: String| {
        if address == first {
            return Err(Failure::with_status(
                2,
                "the second link needs a different address from the first; see: ip address",
            ));
        }
        ensure_own_address(&address).map(|()| address)
    };
    if arguments.second_address.is_some() || !arguments.is_attended(console) {
        return arguments.second_address.clone().map(checked).transpose();
    }
    loop {
        let answer =
            ask("Its address in a second network, for a second link", Some("none".to_owned()), false, console)?;
        match (answer != "none").then(|| checked(answer)).transpose() {
            Err(failure) => console.print_error(&failure.to_string()),
            chosen => return chosen,
        }
    }
}

/// The address with which this host reaches another one, or else that of its first network card.
fn own_address(towards: &str) -> Option<IpAddr> {
    // Connecting a UDP socket sends nothing. It only makes the kernel choose a route and a source address.
    let source = |target: IpAddr| {
        let any = if target.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect((target, 9)).and_then(|()| socket.local_addr()).map(|own| own.ip()).ok()
    };
    let of_kernel = std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    let expires = |address: IpAddr| matches!(address, IpAddr::V6(address) if is_temporary(address, &of_kernel));
    let is_usable = |address: &IpAddr| !address.is_loopback() && !is_link_local(*address) && !expires(*address);
    // If there is a choice, IPv4 comes first.
    let preferred = |addresses: Vec<IpAddr>| addresses.into_iter().filter(is_usable).min_by_key(IpAddr::is_ipv6);
    preferred(belay_system::addresses(towards).into_iter().filter_map(source).collect()).or_else(|| {
        let cards = on_interfaces().filter(|(name, _)| !name.starts_with("virbr"));
        preferred(cards.map(|(_, address)| address).collect())
    })
}

/// Whether the kernel's list marks an address as one of the privacy extensions, which expires within days.
fn is_temporary(address: Ipv6Addr, if_inet6: &str) -> bool {
    const TEMPORARY: u32 = 1;
    let line = if_inet6.lines().find(|line| line.starts_with(&format!("{:032x}", address.to_bits())));
    let flags = line.and_then(|line| u32::from_str_radix(line.split_whitespace().nth(4)?, 16).ok());
    flags.is_some_and(|flags| flags & TEMPORARY != 0)
}

fn ensure_own_address(address: &str) -> Result<(), Failure> {
    let parsed = belay_proto::value::ip(address).map_err(|cause| {
        let text = format!("'{address}' is not an IP address: {cause}; list those of this host with: ip address");
        Failure::with_status(2, text)
    })?;
    if UdpSocket::bind((parsed, 0)).is_err() || parsed.is_loopback() {
        let text = format!("{address} is not an address of this host that others can reach; see: ip address");
        return Err(Failure::with_status(2, text));
    }
    Ok(())
}

/// The changes of the configuration that add a host with its fence device.
pub(crate) fn edits(cluster: &Cluster, host: &HostFacts) -> Vec<Edit> {
    let (device, method) = host.fencing().unzip();
    let address = vec![("address".to_owned(), host.address.clone())];
    let node = add_node(cluster, host.name.clone(), method.into_iter().collect(), address);
    let link = host.second_address.clone().map(|address| Edit::AddAltname(host.name.clone(), address));
    device.map(Edit::AddFenceDevice).into_iter().chain(node).chain(link).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_agent(name: String, agent: &str) -> HostFacts {
        let device = Some(OwnDevice { name, agent: agent.to_owned(), arguments: Vec::new() });
        HostFacts { name: "n1".into(), address: "192.0.2.1".into(), second_address: None, bmc: None, device }
    }

    #[test]
    fn an_address_of_the_privacy_extensions_is_recognised() {
        let list = "20010db8000000000000000000000001 02 40 00 80     eth0\n\
                    20010db8000000000000000000000002 02 40 00 01     eth0\n";
        let found = ["2001:db8::1", "2001:db8::2"].map(|address| is_temporary(address.parse().unwrap(), list));
        assert_eq!(found, [false, true]);
    }

    #[test]
    fn new_hardware_replaces_the_device_of_the_old_one_whatever_its_agent() {
        let text = "<cluster name='c' config_version='1'><clusternodes><clusternode name='n1' nodeid='1'><fence>\
                    <method name='power'><device name='bmc-n1'/></method></fence></clusternode></clusternodes>\
                    <fencedevices><fencedevice name='bmc-n1' agent='fence_ipmilan'/></fencedevices></cluster>";
        let replaced = |text: &str, host: &HostFacts| {
            host.replaced_devices(&belay_config::read("cluster.conf", text).cluster.unwrap())
        };
        let (redfish, pdu) = (with_agent("bmc-n1".into(), "fence_redfish"), with_agent("fence-n1".into(), "fence_apc"));
        assert_eq!(replaced(text, &redfish), ["bmc-n1"]);
        assert_eq!(replaced(text, &pdu), ["bmc-n1"]);
        // A method with another name is the administrator's own.
        assert!(replaced(&text.replace("'power'", "'second'"), &pdu).is_empty());
    }
}
