//! Probes a network's gateway with ARP. Unless one is configured, the gateway is taken from the host's routing table.

use super::wire::{BROADCAST, Egress, Mac, PacketSocket, Received, SILENT_ROUNDS};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};

const ARP: u16 = 0x0806;
/// Only this many routes are read, because a router may have a million. The default routes come first.
const ROUTES_MAX: usize = 1000;

struct Route {
    device: String,
    target: Ipv4Addr,
    mask: Ipv4Addr,
    gateway: Ipv4Addr,
}

pub(super) struct Routes(Vec<Route>);

impl Routes {
    pub(super) fn read() -> Self {
        let route = |line: String| {
            let fields: Vec<_> = line.split_whitespace().collect();
            let address = |at: usize| Some(u32::from_str_radix(fields.get(at)?, 16).ok()?.to_ne_bytes().into());
            Some(Route {
                device: (*fields.first()?).to_owned(),
                target: address(1)?,
                gateway: address(2)?,
                mask: address(7)?,
            })
        };
        let lines = File::open("/proc/thread-self/net/route").into_iter().flat_map(|file| BufReader::new(file).lines());
        Self(lines.map_while(Result::ok).take(ROUTES_MAX).filter_map(route).collect())
    }

    /// Chooses the gateway to probe, and the sender address for the ARP request. `device` is the interface on which the
    /// host itself is attached to the network.
    pub(super) fn arp_probe(&self, device: Option<&str>, configured: Option<Ipv4Addr>) -> Option<ArpProbe> {
        let routes = || self.0.iter().filter(|route| Some(route.device.as_str()) == device);
        let widest = routes().filter(|route| !route.gateway.is_unspecified()).min_by_key(|route| route.mask);
        let gateway = configured.or(widest.map(|route| route.gateway))?;
        let best =
            self.0.iter().rev().filter(|route| gateway & route.mask == route.target).max_by_key(|route| route.mask);
        let is_neighbour = best.is_some_and(|it| it.gateway.is_unspecified() && Some(it.device.as_str()) == device);
        // Some routers ignore a request from 0.0.0.0, so use the host's own address if the gateway is directly
        // reachable on this device. The address of another device would put a wrong entry into the router's ARP cache.
        let sender = is_neighbour.then(|| own_address(gateway)).flatten().unwrap_or(Ipv4Addr::UNSPECIFIED);
        // A host that is the gateway itself would get no answer.
        (sender != gateway).then_some(ArpProbe { gateway, sender })
    }
}

/// The source address that the kernel would use for `target`. Connecting a UDP socket sends nothing.
fn own_address(target: Ipv4Addr) -> Option<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((target, 9)).ok()?;
    if let IpAddr::V4(address) = socket.local_addr().ok()?.ip() { Some(address) } else { None }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ArpProbe {
    pub(super) gateway: Ipv4Addr,
    pub(super) sender: Ipv4Addr,
}

impl ArpProbe {
    /// Opens a socket that receives only the gateway's ARP replies to this host.
    pub(super) fn open(self, egress: Egress) -> io::Result<PacketSocket> {
        let [_, _, own @ ..] = egress.mac;
        // Offsets in the ARP packet: 4 has the address lengths (6 and 4) and the operation (2, a reply), 14 the
        // sender's IP address, and 20 the last four bytes of the target's MAC address.
        PacketSocket::open(egress, ARP, &[(4, [6, 4, 0, 2]), (14, self.gateway.octets()), (20, own)])
    }

    pub(super) fn request(self, mac: Mac) -> Vec<u8> {
        // The header means: Ethernet, IPv4, address lengths 6 and 4, and operation 1, a request.
        [&[0, 1, 8, 0, 6, 4, 0, 1][..], &mac, &self.sender.octets(), &[0; 6], &self.gateway.octets()].concat()
    }
}

#[derive(Default)]
pub(super) struct Gateway {
    silent_rounds: u32,
    has_answered: bool,
}

impl Gateway {
    /// Processes the replies, and returns where to send the next request. A broadcast wakes every guest, so it is used
    /// only after a round without a reply.
    pub(super) fn round(&mut self, received: &Received, is_guest: impl Fn(Mac) -> bool) -> Mac {
        let Some((sender, reply)) = received.frames.last() else {
            self.silent_rounds = self.silent_rounds.saturating_add(1);
            return BROADCAST;
        };
        // A gateway that is a VM on this host answers even without an uplink, so its reply proves nothing.
        *self = Self { silent_rounds: 0, has_answered: !is_guest(*sender) };
        // Address the next request to the sender's MAC address in the ARP packet, which is at offset 8.
        *reply.get(8..).and_then(<[u8]>::first_chunk).unwrap_or(sender)
    }

    pub(super) fn answers(&self) -> Option<bool> {
        if self.silent_rounds >= SILENT_ROUNDS { Some(false) } else { self.has_answered.then_some(true) }
    }
}
