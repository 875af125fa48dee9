//! The address and the credentials of a BMC, which both protocols use.

use belay_config::edit::Attributes;

/// Where a BMC is, and how to log in to it.
pub(super) struct Login<'a> {
    /// Without the brackets of an IPv6 address.
    pub(super) address: &'a str,
    pub(super) port: Option<&'a str>,
    /// The address was a URL with a port, which therefore is not that of IPMI.
    pub(super) has_web_port: bool,
    pub(super) user: &'a str,
    pub(super) password: &'a str,
}

impl<'a> Login<'a> {
    /// `endpoint` is an address with an optional port, or the URL of the BMC's web page.
    pub(super) fn new(endpoint: &'a str, user: &'a str, password: &'a str) -> Result<Self, String> {
        let url = endpoint.trim().split_once("://");
        let endpoint = url.map_or(endpoint.trim(), |(_, rest)| rest).split(['/', '#', '?']).next().unwrap_or_default();
        let has_port = |(address, _): &(&str, &str)| !address.contains(':') || address.ends_with(']');
        let (address, port) = endpoint.rsplit_once(':').filter(has_port).unzip();
        let address = address.unwrap_or(endpoint);
        let address = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(address);
        if address.is_empty() || address.contains('@') || port.is_some_and(|port| port.parse::<u16>().is_err()) {
            return Err("give only its address, and a port if that is not the usual one".to_owned());
        }
        // The usual ports of a web page say nothing about the protocol for fencing.
        let port = port.filter(|port| url.is_none() || !["80", "443"].contains(port));
        Ok(Self { address, port, has_web_port: url.is_some() && port.is_some(), user, password })
    }

    /// The arguments for a fence agent, followed by `more`.
    pub(super) fn arguments(&self, more: &[(&str, Option<&str>)]) -> Attributes {
        let own = [
            ("ipaddr", Some(self.address)),
            ("ipport", self.port),
            ("login", Some(self.user)),
            ("passwd", Some(self.password)),
        ];
        own.iter().chain(more).filter_map(|&(name, value)| Some((name.to_owned(), value?.to_owned()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_part_of_an_ipv6_address_is_no_port() {
        for (endpoint, address, port) in [
            ("192.0.2.1", "192.0.2.1", None),
            ("bmc:624", "bmc", Some("624")),
            ("2001:db8::1", "2001:db8::1", None),
            ("[2001:db8::1]", "2001:db8::1", None),
            ("[2001:db8::1]:8443", "2001:db8::1", Some("8443")),
        ] {
            let login = Login::new(endpoint, "", "").unwrap();
            assert_eq!((login.address, login.port), (address, port));
        }
    }

    #[test]
    fn an_address_may_be_copied_from_the_browser() {
        let read = |endpoint| Login::new(endpoint, "", "").map(|it| (it.address, it.port, it.has_web_port)).ok();
        for url in ["https://192.0.2.1", "https://192.0.2.1:443/", "http://192.0.2.1/login.html#a:b"] {
            assert_eq!(read(url), Some(("192.0.2.1", None, false)), "{url}");
        }
        assert_eq!(read("https://[2001:db8::1]:8443/ui"), Some(("2001:db8::1", Some("8443"), true)));
        assert_eq!(["https://", "bmc:ipmi", "https://admin@bmc"].map(read), [None; 3]);
    }
}
