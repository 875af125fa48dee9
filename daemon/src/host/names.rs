//! Checks that the name of each other host resolves here, and not to an address of this host.

use super::examined::Host;
use belay_proto::check::{Finding, FindingKind};
use belay_system::{in_parallel, reachable_in_time};

pub(super) fn findings(host: &Host) -> Vec<Finding> {
    in_parallel(&host.others, |other| {
        reachable_in_time(&other.address).err().map(|text| Finding::new(FindingKind::Name, text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::agent::OtherHost;

    #[test]
    fn a_name_without_an_address_of_another_host_is_found() {
        let other = |address: &str| OtherHost {
            node: belay_proto::NodeId(2),
            name: "node2".to_owned(),
            address: address.to_owned(),
            migration: Vec::new(),
        };
        let others = ["192.0.2.2", "127.0.1.1", "no such host"].map(other).into();
        let found = findings(&Host { others, ..Host::default() });
        let texts: Vec<&str> = found.iter().map(|finding| finding.text.as_str()).collect();
        assert_eq!(texts.len(), 2, "{texts:?}");
        assert!(texts[0].contains("127.0.1.1 on this host, which no other host can reach"), "{texts:?}");
        assert!(texts[1].starts_with("no such host cannot be resolved"), "{texts:?}");
    }
}
