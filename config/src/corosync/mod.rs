//! Generates `corosync.conf` from `cluster.conf`, and compares an existing file with it.
//!
//! The text depends only on the configuration, the cluster's protocol and whether encryption is on, so that all hosts
//! write the same file, even during a rolling upgrade.

mod addresses;
mod difference;
mod take_over;

use crate::model::{Cluster, Node};
use std::fmt::Write;

pub(crate) use addresses::conflicts;
pub use addresses::{Link, Resolver, links, unusable};
pub use difference::{differences, has_witness_device};
pub use take_over::{keeping, losses};

/// Link 0 uses this UDP port, and each further link the next one.
pub const FIRST_PORT: u32 = 5405;

/// The name of the quorum device through which `belayd` tells corosync that it has won the witness's vote.
pub const DEVICE_MODEL: &str = "belay";

/// libknet checks its links every 200 ms, so with a timeout of only 200 ms, one late check would mark a healthy link as
/// down. libknet 1.27 rejects a still shorter one, and corosync 3.1.8 then fails to start, although `corosync -t` passes.
const SHORTEST_PING_TIMEOUT_MS: u32 = 250;

/// A fixed packet size: the minimum MTU of IPv6, which any network that carries IPv6 supports.
///
/// Without it, libknet probes the path MTU up to that of the network card, and can block the whole ring while those
/// probes are refused.
const PACKET_BYTES: u32 = 1280;

/// The first line of each file that Belay writes. Without it, the file belongs to the administrator.
const MARK: &str = "# Belay writes this file from cluster.conf. To write it by hand, remove this line on all hosts.";

/// Whether Belay wrote this `corosync.conf`.
#[must_use]
pub fn is_ours(text: &str) -> bool {
    text.lines().next() == Some(MARK)
}

/// Whether this `corosync.conf` encrypts the traffic between the hosts.
#[must_use]
pub fn is_encrypted(text: &str) -> bool {
    difference::CorosyncConf::read(text).is_encrypted()
}

/// Whether this `corosync.conf` is a distribution's example file: a single host with a loopback address.
#[must_use]
pub fn is_example(text: &str) -> bool {
    difference::CorosyncConf::read(text).is_example()
}

/// A `corosync.conf` with asterisks in place of the value of `key`, its only secret. Keeps all lines.
#[must_use]
pub fn mask(text: &str) -> String {
    let shown = |line: &str| match line.split_once(':') {
        Some((name, value)) if name.trim_start_matches(|c: char| c == '#' || c.is_whitespace()).trim_end() == "key" => {
            format!("{name}: ***{}", &value[value.trim_end().len()..])
        }
        _ => line.to_owned(),
    };
    text.split_inclusive('\n').map(shown).collect()
}

/// The text of `corosync.conf`, the same on every host.
///
/// A change of this text needs a feature gate, because Belay asks corosync to reload only when all hosts have the same
/// file.
#[must_use]
pub fn write(cluster: &Cluster, encrypted: bool) -> String {
    let (cipher, hash) = if encrypted { ("aes256", "sha256") } else { ("none", "none") };
    let second_link = cluster.has_two_links();
    let links = link_settings(cluster.totem.token_ms, second_link);
    let mut text = format!(
        "{MARK}\n\
         totem {{\n  version: 2\n  cluster_name: {}\n  transport: knet\n  token: {}\n  token_coefficient: 0\n  \
         crypto_cipher: {cipher}\n  crypto_hash: {hash}\n{links}}}\n\
         logging {{\n  to_syslog: yes\n  to_stderr: no\n}}\n\
         quorum {{\n  provider: corosync_votequorum\n",
        cluster.name, cluster.totem.token_ms
    );
    let votes: u32 = cluster.nodes.values().map(|node| node.votes).sum();
    if let Some(host) = quorum_device(cluster) {
        let _ = write!(
            text,
            "  device {{\n    model: net\n    votes: 1\n    net {{\n      host: {host}\n      algorithm: ffsplit\n    }}\n  }}\n"
        );
    } else if cluster.tie_breaker().is_some() {
        // `belayd` is the device. The timeouts say how long its vote outlives it.
        let _ = write!(
            text,
            "  device {{\n    model: {DEVICE_MODEL}\n    votes: 1\n    timeout: 3000\n    sync_timeout: 3000\n  }}\n"
        );
    } else if is_two_node(cluster) {
        text.push_str("  two_node: 1\n");
    } else if cluster.expected_votes() > votes {
        let _ = writeln!(text, "  expected_votes: {}", cluster.expected_votes());
    }
    text.push_str("}\nnodelist {\n");
    for node in cluster.nodes.values() {
        let _ = write!(text, "  node {{\n    name: {}\n    nodeid: {}\n", node.name, node.id);
        let _ = writeln!(text, "    ring0_addr: {}", address(node));
        if let Some(altname) = node.altname.as_ref()
            && second_link
        {
            let _ = writeln!(text, "    ring1_addr: {altname}");
        }
        if node.votes != 1 {
            let _ = writeln!(text, "    quorum_votes: {}", node.votes);
        }
        text.push_str("  }\n");
    }
    text.push_str("}\n");
    text
}

/// The knet settings: the ping interval and timeout of each link, and the packet size.
///
/// By default, corosync marks a link as down after two lost pings, and as up after two answered ones. That is meant for
/// failing over to another link. With a single link it only loses the token, even for an interruption of 0.4 s with a
/// `token` of 1 s, and a busy host may not rejoin in time. So a single link gets a ping timeout as long as `token`.
///
/// Two links get corosync's default values. They are written out because, up to corosync 3.1.10, a reload derives them
/// from the previous token.
fn link_settings(token_ms: u32, second_link: bool) -> String {
    let (interval, timeout) = if second_link { (token_ms / 4, token_ms / 2) } else { (token_ms / 5, token_ms) };
    let link = |number: u8| {
        format!(
            "  interface {{\n    linknumber: {number}\n    knet_ping_interval: {interval}\n    knet_ping_timeout: {}\n  }}\n",
            timeout.max(SHORTEST_PING_TIMEOUT_MS)
        )
    };
    let links: String = (0..=u8::from(second_link)).map(link).collect();
    format!("  knet_mtu: {PACKET_BYTES}\n{links}")
}

/// The host of the quorum device, which breaks the tie in a two-node cluster. It is ignored for any other size.
#[must_use]
pub fn quorum_device(cluster: &Cluster) -> Option<&str> {
    if cluster.nodes.len() == 2 { cluster.qdevice.as_deref() } else { None }
}

/// Corosync rejects `two_node` with another number of hosts, and together with a quorum device.
fn is_two_node(cluster: &Cluster) -> bool {
    cluster.two_node && cluster.nodes.len() == 2 && cluster.qdevice.is_none()
}

/// Where corosync on the other hosts reaches this one.
#[must_use]
pub fn address(node: &Node) -> &str {
    node.address.as_deref().unwrap_or(&node.name)
}
