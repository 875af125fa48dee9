//! IP addresses and the names of hosts.

use super::ValueError;
use std::net::{IpAddr, Ipv6Addr};

/// Reads an IP address.
///
/// # Errors
/// If the text is a name, or no address.
pub fn ip(text: &str) -> Result<IpAddr, ValueError> {
    host(text)?;
    text.parse().map_err(|_| ValueError::Other("write an address such as 192.0.2.1 or 2001:db8::1"))
}

/// A host as it is written in a URI, or before a port: an IPv6 address gets square brackets, unless it has them.
#[must_use]
pub fn bracketed(host: &str) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host.to_owned() }
}

/// Checks the IP address or the name of a host.
///
/// # Errors
/// If a resolver would refuse the text, or could read another address than people do.
pub fn host(text: &str) -> Result<(), ValueError> {
    let is_name = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    let in_zone = |(address, zone): (&str, &str)| address.parse::<Ipv6Addr>().is_ok() && is_name(zone);
    if text.parse::<IpAddr>().is_ok() || text.split_once('%').is_some_and(in_zone) {
        return Ok(());
    }
    let labels = || text.strip_suffix('.').unwrap_or(text).split('.');
    let is_number = |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_digit());
    let advice = if text.contains("://") {
        "write only the host, not a URL"
    } else if text.contains('/') {
        "write the address without the length of its network"
    } else if text.starts_with('[') {
        "write the address without brackets"
    } else if text.trim() != text {
        "remove the blank before or after it"
    } else if text.matches(':').count() == 1 {
        "write the host without a port"
    } else if text.contains(':') {
        "an IPv6 address has eight groups of hexadecimal digits, or fewer and one ::"
    } else if labels().all(is_number) && labels().any(|label| label.len() > 1 && label.starts_with('0')) {
        "programs read a number with a leading zero as octal, 010 as 8: write the address without such zeros"
    } else if labels().next_back().is_some_and(is_number)
        || labels().take_while(|label| is_number(label)).count() == 3 && labels().count() == 4
    {
        "an IPv4 address has four numbers from 0 to 255, with points between them"
    } else if !is_name(text) || labels().any(str::is_empty) {
        "write a name that all hosts can resolve, or an IP address"
    } else {
        return Ok(());
    };
    Err(ValueError::of(text, advice))
}
