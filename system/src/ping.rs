//! Ping (ICMP echo) over a raw socket, which needs `CAP_NET_RAW`.
//!
//! A host's kernel answers even while corosync and `belayd` hang, so a reply shows that the host is not off.

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, getsockopt, socket, sockopt};
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

/// The ICMP type, code and precomputed checksum of a request that carries [`ECHOED`]. Padding with zeros does not
/// change the checksum. For IPv6 the kernel computes it.
const REQUEST_V4: [u8; 4] = [8, 0, 0xaf, 0xd4];
const REQUEST_V6: [u8; 4] = [128, 0, 0, 0];
const ECHOED: &[u8] = b"belayd";

/// How often a large packet must be lost, each time between two small ones that are answered.
const TRIES: usize = 4;
const ANSWER_WITHIN: Duration = Duration::from_millis(400);
const SMALL: usize = 100;
/// The maximum size of an IP packet.
const LARGEST: usize = 65_535;

/// How long an address is pinged before it counts as silent. This leaves time to repeat a lost ARP request.
const SILENT_AFTER: Duration = Duration::from_secs(2);
const PING_EVERY: Duration = Duration::from_millis(50);

/// Pings all of these for up to two seconds, and returns the first address that answers.
#[must_use]
pub fn first_to_answer(echoes: &[Echo]) -> Option<IpAddr> {
    let began = Instant::now();
    while began.elapsed() < SILENT_AFTER {
        if let Some(echo) = echoes.iter().find(|echo| echo.exchange()) {
            return Some(echo.address());
        }
        std::thread::sleep(PING_EVERY);
    }
    None
}

/// A raw socket that gets ICMP from one address only.
#[derive(Debug)]
pub struct Echo {
    socket: UdpSocket,
    to: SocketAddr,
}

impl Echo {
    /// Opens a socket to ping `to`. The port is ignored, and an IPv6 address may have a scope.
    ///
    /// # Errors
    /// Without `CAP_NET_RAW`, or without a route.
    pub fn open(to: SocketAddr) -> io::Result<Self> {
        let protocol = if to.is_ipv4() { SockProtocol::Icmp } else { SockProtocol::IcmpV6 };
        Ok(Self { socket: connect(to, SockType::Raw, protocol)?, to })
    }

    /// The address that it pings.
    #[must_use]
    pub fn address(&self) -> IpAddr {
        self.to.ip()
    }

    /// Whether this host would answer itself.
    #[must_use]
    pub fn is_this_host(&self) -> bool {
        self.address().is_loopback() || self.socket.local_addr().is_ok_and(|own| own.ip() == self.address())
    }

    /// Sends a request, and returns whether a reply has come since the last call. It does not wait.
    #[must_use]
    pub fn exchange(&self) -> bool {
        let request = self.request(0);
        // Sending fails while there is no route to the host, which is the same as no reply.
        let _ = self.socket.send(&request);
        self.has_reply(&request)
    }

    /// Sends a packet of this size, headers included, and waits for a reply of the same size.
    fn answers(&self, bytes: usize, within: Duration) -> bool {
        let (request, until) = (self.request(bytes), Instant::now() + within);
        if self.socket.send(&request).is_err() {
            return false;
        }
        while !self.has_reply(&request) {
            let Some(left) = until.checked_duration_since(Instant::now()) else { return false };
            let timeout = PollTimeout::try_from(left + Duration::from_millis(1)).unwrap_or(PollTimeout::MAX);
            let _ = poll(&mut [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)], timeout);
        }
        true
    }

    /// A request that fills a packet of at least this size.
    fn request(&self, bytes: usize) -> Vec<u8> {
        let (start, ip_header) = if self.to.is_ipv4() { (REQUEST_V4, 20) } else { (REQUEST_V6, 40) };
        let mut request = [&start, ECHOED].concat();
        request.resize(bytes.saturating_sub(ip_header).max(request.len()), 0);
        request
    }

    /// Drains the socket, and returns whether any packet was a reply to this request.
    fn has_reply(&self, request: &[u8]) -> bool {
        let (mut buffer, mut answered) = (vec![0; LARGEST], false);
        while let Ok((length, from)) = self.socket.recv_from(&mut buffer) {
            // For IPv4 only, the kernel includes the IP header, whose first byte holds its length in 32-bit words.
            let (header, reply_type) = if self.to.is_ipv4() { (usize::from(buffer[0] & 0xf) * 4, 0) } else { (0, 129) };
            let message = buffer.get(header..length).unwrap_or_default();
            answered |= from.ip() == self.address()
                && message.first() == Some(&reply_type)
                && message.get(4..) == request.get(4..);
        }
        answered
    }
}

/// Opens and connects a socket. It is wrapped in `UdpSocket`, whose methods also work on a raw socket.
fn connect(to: SocketAddr, kind: SockType, protocol: SockProtocol) -> io::Result<UdpSocket> {
    let family = if to.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let opened = UdpSocket::from(socket(family, kind, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, protocol)?);
    opened.connect(to).map(|()| opened)
}

/// Detects an MTU mismatch: returns a message if the host answers small pings, but none as large as the route's MTU.
///
/// A switch without jumbo frames drops such packets silently. The result is also `None` if nothing can be determined,
/// because `CAP_NET_RAW` is missing or the host answers no ping at all.
#[must_use]
pub fn large_packets_lost(host: &str, address: IpAddr) -> Option<String> {
    let to = SocketAddr::new(address, 0);
    // This sends nothing: it only selects the route.
    let route = connect(to, SockType::Datagram, SockProtocol::Udp).ok()?;
    let mtu = usize::try_from(getsockopt(&route, sockopt::IpMtu).ok()?).ok()?.clamp(SMALL, LARGEST);
    let echo = Echo::open(to).ok()?;
    let answers = |bytes| echo.answers(bytes, ANSWER_WITHIN);
    (answers(SMALL) && (0..TRIES).all(|_| !answers(mtu) && answers(SMALL))).then(|| {
        format!(
            "packets of {mtu} bytes do not reach {host} at {address}, and small ones do: set the same MTU on all hosts and on the \
             switches between them. Begin with the switches, or change all hosts at once: a host that is left behind is fenced"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn the_kernel_answers_requests_of_both_families_and_all_sizes() {
        for to in ["127.0.0.1:0", "[::1]:0"] {
            let echo = Echo::open(to.parse().unwrap()).unwrap();
            assert!(echo.is_this_host());
            assert!(
                (0..1000).inspect(|_| std::thread::sleep(Duration::from_millis(25))).any(|_| echo.exchange()),
                "{to}"
            );
            for bytes in [SMALL, 1501, LARGEST] {
                assert!(echo.answers(bytes, Duration::from_secs(60)), "{to}, {bytes} bytes");
            }
            echo.socket.send(&echo.request(SMALL)).unwrap();
            assert!(!echo.has_reply(&echo.request(9000)), "a small reply does not count for a large request");
        }
    }
}
