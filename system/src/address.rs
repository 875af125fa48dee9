//! Resolves host names, lists this host's addresses, and checks that other hosts could reach the configured one.
//!
//! The usual trap is that Debian maps a host's own name to the loopback address 127.0.1.1.

use crate::in_time;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::time::Duration;

/// The timeout for resolving a name. Without it, a name server that is down delays the answer by up to half a minute.
const WITHIN: Duration = Duration::from_secs(4);

/// All addresses of a name; none if it cannot be resolved.
#[must_use]
pub fn addresses(name: &str) -> Vec<IpAddr> {
    (name, 0).to_socket_addrs().into_iter().flatten().map(|found| found.ip()).collect()
}

/// Whether this host has the address, as far as the kernel tells.
#[must_use]
pub fn is_own(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// Every address of this host with the name of its interface, in the kernel's order.
pub fn on_interfaces() -> impl Iterator<Item = (String, IpAddr)> {
    nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
        Some((interface.interface_name, v4.or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))?))
    })
}

/// Whether an address is valid only on one link.
#[must_use]
pub fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// The addresses of this host's interfaces. Link-local ones are left out, since the tap device of each guest has one.
#[must_use]
pub fn of_this_host() -> BTreeSet<IpAddr> {
    on_interfaces().map(|(_, address)| address).filter(|address| !is_link_local(*address)).collect()
}

/// Checks an address or name of this host, as corosync would resolve it.
///
/// # Errors
/// When it cannot be resolved, or only this host can reach it. The text says what to do.
pub fn reachable(address: &str) -> Result<(), String> {
    let found = (address, 0).to_socket_addrs().map_err(|error| format!("{address} cannot be resolved: {error}"))?;
    match found.map(|found| found.ip()).find(IpAddr::is_loopback) {
        None => Ok(()),
        Some(loopback) => Err(format!(
            "{address} is {loopback} on this host, which no other host can reach: correct /etc/hosts, or write the address into \
             cluster.conf: <clusternode address=\"…\">"
        )),
    }
}

/// [`reachable`] with a time limit.
///
/// # Errors
/// Also when the name server does not answer in time.
pub fn reachable_in_time(name: &str) -> Result<(), String> {
    let late = || format!("{name} cannot be resolved within {} s: check the name server", WITHIN.as_secs());
    let asked = name.to_owned();
    in_time(WITHIN, move || reachable(&asked)).unwrap_or_else(|| Err(late()))
}

/// [`addresses`] with a time limit.
#[must_use]
pub fn addresses_in_time(name: &str) -> Vec<IpAddr> {
    let asked = name.to_owned();
    in_time(WITHIN, move || addresses(&asked)).unwrap_or_default()
}
