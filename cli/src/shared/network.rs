//! An IP network, or a single address.

use ipnet::IpNet;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// Its address has no bits set beyond the prefix, and a single address is printed without one. ufw stores networks in
/// that form, so a rule that is read back equals the one that was added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Network(IpNet);

impl Network {
    pub(crate) fn single(address: IpAddr) -> Self {
        Self(address.into())
    }

    pub(crate) fn address(self) -> IpAddr {
        self.0.addr()
    }

    /// The network of the interface that has this address.
    pub(crate) fn around(own: IpAddr) -> Option<Self> {
        let ip = |it: SockaddrStorage| -> Option<IpAddr> {
            it.as_sockaddr_in().map(|it| it.ip().into()).or_else(|| it.as_sockaddr_in6().map(|it| it.ip().into()))
        };
        let card = getifaddrs().ok()?.find(|card| card.address.and_then(ip) == Some(own))?;
        Some(Self(IpNet::with_netmask(own, ip(card.netmask?)?).ok()?.trunc()))
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.0.contains(&other.0) || other.0.contains(&self.0)
    }
}

impl FromStr for Network {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let network = match text.split_once('/') {
            // `IpNet`'s own parser accepts leading zeros, which other programs read as octal numbers.
            Some((address, prefix)) => {
                let parts = address.parse().ok().zip(prefix.parse().ok().filter(|prefix| *prefix > 0));
                parts.and_then(|(address, prefix)| Some(Self(IpNet::new(address, prefix).ok()?.trunc())))
            }
            None => text.parse().ok().map(Self::single),
        };
        network.ok_or("write an IP address such as 192.0.2.14, or a network such as 192.0.2.0/24")
    }
}

impl fmt::Display for Network {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::single(self.address()) { self.address().fmt(formatter) } else { self.0.fmt(formatter) }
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
        for wrong in ["node1", "192.0.2.0/33", "192.0.2.0/", "192.0.2.010/32", "0.0.0.0/0"] {
            assert!(wrong.parse::<Network>().is_err(), "{wrong}");
        }
    }
}
