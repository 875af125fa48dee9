//! Parses a hand-written `corosync.conf`, and compares its hosts, votes and quorum settings with `cluster.conf`.

use super::{DEVICE_MODEL, address, is_two_node, quorum_device};
use crate::model::Cluster;
use belay_proto::NodeId;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A parsed `corosync.conf`. Settings are keyed by their full path, such as `totem.token`.
pub(super) struct CorosyncConf {
    settings: BTreeMap<String, String>,
    pub(super) nodes: Vec<BTreeMap<String, String>>,
    pub(super) interfaces: Vec<BTreeMap<String, String>>,
}

impl CorosyncConf {
    /// Parses leniently: lines that corosync would reject are skipped.
    pub(super) fn read(text: &str) -> Self {
        let mut written = Self { settings: BTreeMap::new(), nodes: Vec::new(), interfaces: Vec::new() };
        let mut sections: Vec<&str> = Vec::new();
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
            if let Some(section) = line.strip_suffix('{') {
                sections.push(section.trim());
                if sections == ["nodelist", "node"] {
                    written.nodes.push(BTreeMap::new());
                } else if sections == ["totem", "interface"] {
                    written.interfaces.push(BTreeMap::new());
                }
            } else if line == "}" {
                sections.pop();
            } else if let Some((name, value)) = line.split_once(':') {
                let (name, value) = (name.trim(), value.trim().to_owned());
                let repeated = match sections[..] {
                    ["nodelist", "node"] => written.nodes.last_mut(),
                    ["totem", "interface"] => written.interfaces.last_mut(),
                    _ => None,
                };
                match repeated {
                    Some(section) => section.insert(name.to_owned(), value),
                    None => written.settings.insert(format!("{}.{name}", sections.join(".")), value),
                };
            }
        }
        written
    }

    pub(super) fn get(&self, setting: &str) -> Option<&str> {
        self.settings.get(setting).map(String::as_str)
    }

    pub(super) fn is_encrypted(&self) -> bool {
        let is_on = |setting: &str| self.get(setting).map(|value| value != "none");
        is_on("totem.crypto_hash").unwrap_or(false)
            || is_on("totem.crypto_cipher").unwrap_or(false)
            || self.get("totem.secauth") == Some("on") && is_on("totem.crypto_hash").is_none()
    }

    fn has_witness_device(&self) -> bool {
        self.get("quorum.device.model") == Some(DEVICE_MODEL)
    }

    pub(super) fn is_example(&self) -> bool {
        let loopback = |node: &BTreeMap<String, String>| {
            let address = node.get("ring0_addr").and_then(|address| address.parse::<IpAddr>().ok());
            address.is_some_and(|address| address.is_loopback())
        };
        self.nodes.len() == 1 && self.nodes.iter().all(loopback)
    }
}

/// Whether a `corosync.conf` has the quorum device through which a witness votes.
#[must_use]
pub fn has_witness_device(corosync_conf: &str) -> bool {
    CorosyncConf::read(corosync_conf).has_witness_device()
}

fn tie_breaker_differences(cluster: &Cluster, written: &CorosyncConf) -> Vec<String> {
    match (cluster.tie_breaker().is_some(), written.has_witness_device()) {
        (false, false) => Vec::new(),
        (false, true) => vec![format!("it has a quorum device of the model {DEVICE_MODEL}, but no witness has a vote")],
        (true, false) => {
            vec![format!("it has no quorum device of the model {DEVICE_MODEL}, which the witness's vote needs")]
        }
        (true, true) => {
            // By default the device has so many votes that the hosts lose quorum when one of them fails.
            let votes = (written.get("quorum.device.votes") != Some("1"))
                .then(|| "its quorum device does not have exactly 1 vote".to_owned());
            // The first waits for the idle device too, and with the others corosync does not start.
            let conflicts = ["wait_for_all", "auto_tie_breaker", "last_man_standing", "allow_downscale"]
                .into_iter()
                .filter(|name| written.get(&format!("quorum.{name}")).is_some_and(|value| value != "0"))
                .map(|name| format!("it has {name}, which does not work with the witness's vote"));
            votes.into_iter().chain(conflicts).collect()
        }
    }
}

/// The differences that can drop a host from the membership or make the cluster lose quorum. Each is a sentence whose
/// subject is `corosync.conf`.
#[must_use]
pub fn differences(cluster: &Cluster, corosync_conf: &str) -> Vec<String> {
    let written = CorosyncConf::read(corosync_conf);
    let mut found = Vec::new();
    if let Some(name) = written.get("totem.cluster_name").filter(|name| *name != cluster.name) {
        found.push(format!("it names the cluster '{name}', not '{}'", cluster.name));
    }
    let two_node = written.get("quorum.two_node").is_some_and(|value| value != "0");
    if two_node != is_two_node(cluster) {
        let word = |on: bool| if on { "has" } else { "does not have" };
        found.push(format!("it {} two_node, and cluster.conf {} it", word(two_node), word(!two_node)));
    }
    let device = written.get("quorum.device.net.host");
    if device != quorum_device(cluster) {
        let word = |host: Option<&str>| host.map_or_else(|| "none".to_owned(), str::to_owned);
        found.push(format!("its quorum device is {}, not {}", word(device), word(quorum_device(cluster))));
    }
    found.extend(tie_breaker_differences(cluster, &written));
    if written.get("quorum.device.timeout").is_some_and(|ms| ms.parse::<u32>().is_ok_and(|ms| ms > 10_000)) {
        found.push("its quorum device has a timeout above 10000, so two separated hosts may both go on".to_owned());
    }
    let mut listed = BTreeMap::new();
    for node in &written.nodes {
        let id = node.get("nodeid").and_then(|id| id.parse().ok()).map(NodeId);
        match id.and_then(|id| Some((id, cluster.nodes.get(&id)?))) {
            Some((id, _)) => drop(listed.insert(id, node)),
            None => {
                let number = node.get("nodeid").map_or("without a nodeid", String::as_str);
                let name = node.get("name").or_else(|| node.get("ring0_addr")).map_or("?", String::as_str);
                found.push(format!("it has a node {number} ({name}), which cluster.conf does not have"));
            }
        }
    }
    for (id, node) in &cluster.nodes {
        let Some(other) = listed.get(id) else {
            found.push(format!("it does not have {} (nodeid {id})", node.name));
            continue;
        };
        if let Some(name) = other.get("name").filter(|name| !name.eq_ignore_ascii_case(&node.name)) {
            found.push(format!("its node {id} is {name}, not {}", node.name));
        }
        // A name may resolve to the address in the other file, so compare only two names or two addresses.
        let both = other.get("ring0_addr").map(|other| (other, address(node)));
        let same_kind = |a: &str, b: &str| a.parse::<IpAddr>().is_ok() == b.parse::<IpAddr>().is_ok();
        if let Some((other, own)) = both.filter(|(other, own)| *other != own && same_kind(other, own)) {
            found.push(format!("it has the address {other} for {}, not {own}", node.name));
        }
        let votes = other.get("quorum_votes").map_or("1", String::as_str);
        if votes != node.votes.to_string() {
            found.push(format!("it gives {} {votes} votes, not {}", node.name, node.votes));
        }
    }
    found
}
