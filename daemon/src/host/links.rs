//! Checks corosync's links to the other hosts. While one of two links works, the cluster keeps running, and nothing
//! else shows that the other is broken.

use super::examined::{Host, confirm_after_delay};
use belay_config::corosync;
use belay_proto::agent::OtherHost;
use belay_proto::check::{Finding, FindingKind};
use belay_system::{addresses_in_time, in_parallel, large_packets_lost};

pub(super) fn broken(host: &Host) -> Vec<Finding> {
    confirm_after_delay(|| {
        broken_links(&host.others, &host.output(&["corosync-cmapctl", "-m", "stats"]).unwrap_or_default())
    })
}

/// Finds links that lose full-sized packets, as with an MTU mismatch. Migrations need such packets, and so does
/// corosync unless its configuration limits their size.
pub(super) fn large_packets(host: &Host) -> Vec<Finding> {
    let links = corosync::links(&std::fs::read_to_string("/etc/corosync/corosync.conf").unwrap_or_default());
    in_parallel(&links, |link| {
        let online = host.others.iter().find(|other| other.node == link.node);
        let lost = online.and_then(|_| large_packets_lost(&link.host(), link.ip(&addresses_in_time)?));
        lost.map(|text| Finding::new(FindingKind::Link, text))
    })
}

fn broken_links(others: &[OtherHost], counts: &str) -> Vec<Finding> {
    let down = |line: &str| {
        let (node, link) = line.strip_prefix("stats.knet.node")?.split_once(".link")?;
        let link: u8 = link.strip_suffix(".connected (u8) = 0")?.parse().ok()?;
        let port = corosync::FIRST_PORT + u32::from(link);
        let other = others.iter().find(|other| node.parse() == Ok(other.node.0))?;
        let text = format!(
            "corosync does not reach {} over link {link}: check that network, and UDP port {port} in both \
             firewalls; corosync-cfgtool -s shows all links",
            other.name
        );
        Some(Finding::new(FindingKind::Link, text))
    };
    counts.lines().filter_map(down).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_link_to_a_host_that_is_online_is_found() {
        let other = |node, name: &str| OtherHost {
            node: belay_proto::NodeId(node),
            name: name.to_owned(),
            address: name.to_owned(),
            migration: Vec::new(),
        };
        let counts = "stats.knet.handle.rx_crypt_time_max (u64) = 0\n\
                      stats.knet.node2.link0.connected (u8) = 1\n\
                      stats.knet.node2.link1.connected (u8) = 0\n\
                      stats.knet.node2.link1.down_count (u32) = 0\n\
                      stats.knet.node3.link0.connected (u8) = 0\n";
        let found = broken_links(&[other(2, "node2"), other(4, "node4")], counts);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].text.starts_with("corosync does not reach node2 over link 1"), "{found:?}");
        assert!(found[0].text.contains("UDP port 5406"), "{found:?}");
    }
}
