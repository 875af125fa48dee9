//! The host's network interfaces and their addresses, including interfaces that are down.

use crate::step::StepResult;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;
use std::net::IpAddr;

#[derive(Default)]
pub(crate) struct Network {
    pub(crate) interfaces: Vec<Interface>,
    /// In the kernel's order: the primary IPv4 address of a network comes before the others.
    pub(crate) addresses: Vec<Assigned>,
}

#[derive(Clone)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) index: u32,
    pub(crate) has_link: bool,
    /// Set only for an Ethernet interface that uses ARP.
    pub(crate) mac: Option<[u8; 6]>,
}

pub(crate) struct Assigned {
    pub(crate) address: IpAddr,
    pub(crate) prefix: u8,
    pub(crate) interface: String,
}

impl Network {
    pub(crate) fn read() -> StepResult<Self> {
        let mut network = Self::default();
        for entry in getifaddrs().map_err(|error| format!("cannot list the addresses of this host: {error}"))? {
            // An address with a label has the name `eth0:1`.
            let name = entry.interface_name.split(':').next().unwrap_or_default().to_owned();
            if let Some(address) = ip(entry.address) {
                let prefix = ip(entry.netmask).and_then(|mask| ipnet::ip_mask_to_prefix(mask).ok()).unwrap_or(0);
                network.addresses.push(Assigned { address, prefix, interface: name });
                continue;
            }
            let link = entry.address.as_ref().and_then(SockaddrStorage::as_link_addr);
            let uses_arp = !entry.flags.contains(InterfaceFlags::IFF_NOARP);
            network.interfaces.push(Interface {
                name,
                index: link.map_or(0, |link| link.ifindex() as u32),
                has_link: entry.flags.contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING),
                mac: link.filter(|link| uses_arp && link.hatype() == libc::ARPHRD_ETHER).and_then(|link| link.addr()),
            });
        }
        Ok(network)
    }

    pub(crate) fn find(&self, address: IpAddr) -> impl Iterator<Item = &Assigned> {
        self.addresses.iter().filter(move |assigned| assigned.address == address)
    }

    pub(crate) fn interface(&self, name: &str) -> Option<&Interface> {
        self.interfaces.iter().find(|interface| interface.name == name)
    }
}

impl Assigned {
    /// Whether `address` is in the same subnet as this one.
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        ipnet::IpNet::new(self.address, self.prefix).is_ok_and(|subnet| subnet.contains(&address))
    }
}

fn ip(address: Option<SockaddrStorage>) -> Option<IpAddr> {
    let address = address?;
    address.as_sockaddr_in().map(|it| it.ip().into()).or_else(|| address.as_sockaddr_in6().map(|it| it.ip().into()))
}
