//! Whether full-sized packets reach another host. A switch without jumbo frames drops them silently, and passes small ones.
//!
//! The test is an ICMP echo, which the other host's kernel answers also while corosync and `belayd` hang.

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, getsockopt, socket, sockopt};
use std::net::{IpAddr, UdpSocket};
use std::time::{Duration, Instant};

/// How often a large packet must be lost, each time between two small ones that are answered.
const TRIES: usize = 4;
const ANSWER_WITHIN: Duration = Duration::from_millis(400);
const SMALL: usize = 100;
/// The largest packet of IP.
const LARGEST: usize = 65_535;

/// What to tell the administrator if the host answers small packets, and none as large as the route to it allows. Nothing is
/// known without `CAP_NET_RAW`, or about a host that answers no ping.
#[must_use]
pub fn large_packets_lost(host: &str, address: IpAddr) -> Option<String> {
    // This sends nothing: it only selects the route.
    let route = open(address, SockType::Datagram, SockProtocol::Udp)?;
    let mtu = usize::try_from(getsockopt(&route, sockopt::IpMtu).ok()?).ok()?.clamp(SMALL, LARGEST);
    let icmp = open(address, SockType::Raw, if address.is_ipv4() { SockProtocol::Icmp } else { SockProtocol::IcmpV6 })?;
    let answers = |bytes| echo(&icmp, address, bytes).is_some();
    (answers(SMALL) && (0..TRIES).all(|_| !answers(mtu) && answers(SMALL))).then(|| {
        format!(
            "packets of {mtu} bytes do not reach {host} at {address}, and small ones do: set the same MTU on all hosts and on the \
             switches between them. Begin with the switches, or change all hosts at once: a host that is left behind is fenced"
        )
    })
}

/// The calls of a UDP socket fit a raw one too.
fn open(address: IpAddr, kind: SockType, protocol: SockProtocol) -> Option<UdpSocket> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let opened = UdpSocket::from(socket(family, kind, SockFlag::SOCK_CLOEXEC, protocol).ok()?);
    opened.connect((address, 0)).ok().map(|()| opened)
}

/// Sends a packet of this size, headers included, and waits for an answer of the same size.
fn echo(icmp: &UdpSocket, address: IpAddr, bytes: usize) -> Option<()> {
    // Only with IPv4 the kernel passes the IP header on.
    let (request, reply, header, passed) = if address.is_ipv4() { (8, 0, 20, 20) } else { (128, 129, 40, 0) };
    // Type, code and checksum. All other bytes are zero, so the checksum is the complement of the first two.
    let mut packet = vec![request, 0, !request, 0xff];
    packet.resize(bytes - header, 0);
    icmp.send(&packet).ok()?;
    let (until, mut answer) = (Instant::now() + ANSWER_WITHIN, vec![0; LARGEST]);
    loop {
        icmp.set_read_timeout(Some(until.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))))
            .ok()?;
        if icmp.recv(&mut answer).ok()? == passed + packet.len() && answer.get(passed) == Some(&reply) {
            return Some(());
        }
        until.checked_duration_since(Instant::now())?;
    }
}
