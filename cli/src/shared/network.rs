//! An IP network, or a single address.

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// Its address has no bits set beyond the prefix, and a single address is printed without one. ufw stores networks in
/// that form, so a rule that is read back equals the one that was added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Network {
    pub(crate) address: IpAddr,
    prefix: u32,
}

fn bits(address: IpAddr) -> u32 {
    if address.is_ipv4() { 32 } else { 128 }
}

impl Network {
    fn new(address: IpAddr, prefix: u32) -> Option<Self> {
        let rest = bits(address).checked_sub(prefix)?;
        let address = match address {
            IpAddr::V4(it) => Ipv4Addr::from_bits(it.to_bits() & u32::MAX.checked_shl(rest).unwrap_or(0)).into(),
            IpAddr::V6(it) => Ipv6Addr::from_bits(it.to_bits() & u128::MAX.checked_shl(rest).unwrap_or(0)).into(),
        };
        Some(Self { address, prefix })
    }

    pub(crate) fn single(address: IpAddr) -> Self {
        Self { address, prefix: bits(address) }
    }

    /// The network of the interface that has this address.
    pub(crate) fn around(own: IpAddr) -> Option<Self> {
        let ip = |it: SockaddrStorage| -> Option<IpAddr> {
            it.as_sockaddr_in().map(|it| it.ip().into()).or_else(|| it.as_sockaddr_in6().map(|it| it.ip().into()))
        };
        let card = getifaddrs().ok()?.find(|card| card.address.and_then(ip) == Some(own))?;
        let prefix = match ip(card.netmask?)? {
            IpAddr::V4(mask) => mask.to_bits().count_ones(),
            IpAddr::V6(mask) => mask.to_bits().count_ones(),
        };
        Self::new(own, prefix)
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        let prefix = self.prefix.min(other.prefix);
        Self::new(self.address, prefix) == Self::new(other.address, prefix)
    }
}

impl FromStr for Network {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let network = match text.split_once('/') {
            Some((address, prefix)) => {
                let parts = address.parse().ok().zip(prefix.parse().ok().filter(|prefix| *prefix > 0));
                parts.and_then(|(address, prefix)| Self::new(address, prefix))
            }
            None => text.parse().ok().map(Self::single),
        };
        network.ok_or("write an IP address such as 192.0.2.14, or a network such as 192.0.2.0/24")
    }
}

impl fmt::Display for Network {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { address, prefix } = *self;
        if prefix == bits(address) { write!(formatter, "{address}") } else { write!(formatter, "{address}/{prefix}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_normalised_and_compared_within_their_family() {
        let network = |text: &str| text.parse::<Network>().unwrap();
        assert_eq!(network("192.0.2.14/24").to_string(), "192.0.2.0/24");
        assert_eq!(network("2001:DB8:0::1/128").to_string(), "2001:db8::1");
        assert!(network("192.0.2.14").overlaps(network("192.0.0.0/16")));
        assert!(!network("192.0.2.14").overlaps(network("192.0.3.0/24")));
        assert!(!network("0.0.0.1/1").overlaps(network("::/1")));
        for wrong in ["node1", "192.0.2.0/33", "192.0.2.0/", "0.0.0.0/0"] {
            assert!(wrong.parse::<Network>().is_err(), "{wrong}");
        }
    }
}
