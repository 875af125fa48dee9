//! The address and the credentials of a BMC, which both protocols use.

use belay_config::edit::Attributes;

/// Where a BMC is, and how to log in to it.
pub(super) struct Login<'a> {
    /// Without the brackets of an IPv6 address.
    pub(super) address: &'a str,
    pub(super) port: Option<&'a str>,
    pub(super) user: &'a str,
    pub(super) password: &'a str,
}

impl<'a> Login<'a> {
    pub(super) fn new(endpoint: &'a str, user: &'a str, password: &'a str) -> Self {
        let has_port = |(address, _): &(&str, &str)| !address.contains(':') || address.ends_with(']');
        let (address, port) = endpoint.rsplit_once(':').filter(has_port).unzip();
        let address = address.unwrap_or(endpoint);
        let address = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(address);
        Self { address, port, user, password }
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
            let login = Login::new(endpoint, "", "");
            assert_eq!((login.address, login.port), (address, port));
        }
    }
}
