//! Prepares the replacement of a hand-written `corosync.conf` with Belay's generated one.
//!
//! A running corosync keeps its addresses, ports and transport, whatever the new file says. A difference would
//! therefore go unnoticed until a host restarts and cannot reach the others. `keeping` carries over what `cluster.conf`
//! can express, and `losses` lists what would still change.

use super::addresses::{Link, Resolver, links, resolve_like_corosync};
use super::difference::CorosyncConf;
use super::{FIRST_PORT, quorum_device, write};
use crate::edit::{Edit, Subject};
use crate::model::{Cluster, KnownAgent, Totem};

const DEVICE: &str = "quorum.device.net.host";

/// Settings in which all hosts must agree, with the value that Belay's file implies.
const FIXED: [(&str, &str); 4] = [
    ("totem.transport", "knet"),
    ("totem.keyfile", "/etc/corosync/authkey"),
    ("totem.key", ""),
    ("quorum.device.net.port", "5403"),
];

/// corosync adds this many milliseconds to the token timeout for each host beyond the second, unless its file says otherwise.
const TOKEN_COEFFICIENT: u32 = 650;

/// The edits that carry the addresses, the quorum device and a longer token timeout of this file over to `cluster.conf`.
/// Values that `cluster.conf` already sets are not overwritten.
#[must_use]
pub fn keeping(cluster: &Cluster, corosync_conf: &str, resolve: Resolver<'_>) -> Vec<Edit> {
    let set = |subject, attribute: &str, value| Edit::Set { subject, attribute: attribute.into(), value: Some(value) };
    let (mut edits, mut readdressed) = (Vec::new(), Vec::new());
    for link in links(corosync_conf) {
        let Some(node) = cluster.nodes.get(&link.node).filter(|node| belongs_to_host(&link, &node.name)) else {
            continue;
        };
        // Belay's file has no `ip_version`. If the name would resolve differently without it, write the IP address.
        let ip = if resolves_to_link(&link.address, &link, resolve) { None } else { link.ip(resolve) };
        let address = ip.map_or_else(|| link.address.clone(), |ip| ip.to_string());
        if link.number == 0 && node.address.is_none() && !resolves_to_link(&node.name, &link, resolve) {
            edits.push(set(Subject::Node(node.name.clone()), "address", address));
            readdressed.push(&node.name);
        } else if link.number == 1 && node.altname.is_none() {
            edits.push(Edit::AddAltname(node.name.clone(), address));
        }
    }
    // `address` is also the default migration target, so setting it would move migrations to corosync's network. Map
    // each such host to its own name, which keeps the network and still matches the host's TLS certificate.
    for (name, vm) in cluster.services.iter().filter_map(|(name, service)| Some((name, service.kind.vm()?))) {
        let new = readdressed.iter().filter(|host| !vm.migration_mapping.contains_key(**host));
        let pairs = vm.migration_mapping.iter().chain(new.map(|host| (*host, *host)));
        let pairs: Vec<String> = pairs.map(|(host, target)| format!("{host}:{target}")).collect();
        if pairs.len() > vm.migration_mapping.len() {
            edits.push(set(Subject::Vm(name.name().to_owned()), "migration_mapping", pairs.join(",")));
        }
    }
    let written = CorosyncConf::read(corosync_conf);
    if let Some(token_ms) = token_ms(&written).filter(|ms| *ms > cluster.totem.token_ms)
        && cluster.totem.token_ms == Totem::default().token_ms
    {
        edits.push(set(Subject::Totem, "token", token_ms.to_string()));
    }
    if let Some(host) = written.get(DEVICE)
        && cluster.two_node
        && cluster.qdevice.is_none()
    {
        edits.push(set(Subject::Qdevice, "host", host.to_owned()));
    }
    edits
}

/// The token timeout that corosync uses, if somebody has chosen one.
fn token_ms(written: &CorosyncConf) -> Option<u32> {
    let number = |setting| written.get(setting)?.parse::<u32>().ok();
    let further_hosts = u32::try_from(written.nodes.len().saturating_sub(2)).ok()?;
    let coefficient = number("totem.token_coefficient").unwrap_or(TOKEN_COEFFICIENT);
    number("totem.token")?.checked_add(coefficient.checked_mul(further_hosts)?)
}

/// What would change for the worse if Belay's file replaced this one, as one sentence each.
#[must_use]
pub fn losses(cluster: &Cluster, corosync_conf: &str, resolve: Resolver<'_>) -> Vec<String> {
    let new = links(&write(cluster, false));
    let lost = |old: &Link| {
        let (host, Link { node, number, address, .. }) = (old.host(), old);
        if !cluster.nodes.contains_key(node) {
            return (*number == 0).then(|| format!("cluster.conf does not have {host} with nodeid {node}"));
        }
        let present = format!("corosync reaches {host} at {address} on link {number}");
        match new.iter().find(|new| (new.node, new.number) == (*node, *number)) {
            Some(new) if resolves_to_link(&new.address, old, resolve) => None,
            Some(new) => Some(format!("{present}, and {} in cluster.conf does not lead there", new.address)),
            None => Some(format!("{present}, and cluster.conf does not have that network")),
        }
    };
    let mut found: Vec<String> = links(corosync_conf).iter().filter_map(lost).collect();
    let written = CorosyncConf::read(corosync_conf);
    if let Some(host) = written.get(DEVICE)
        && quorum_device(cluster).is_none()
    {
        found.push(format!("cluster.conf does not have the quorum device on {host}"));
    }
    // The DLM, the quorum device and `fence_scsi` identify the cluster by its name, so it must not change.
    if let Some(name) = written.get("totem.cluster_name").filter(|name| *name != cluster.name && !written.is_example())
    {
        found.push(format!("corosync calls the cluster {name}, and cluster.conf calls it {}", cluster.name));
    }
    let keys_by_position =
        cluster.fence_devices.values().any(|device| KnownAgent::may_select_by_position(&device.agent));
    if keys_by_position && !links(corosync_conf).is_sorted_by_key(|link| link.node) {
        found.push("Belay sorts the hosts by nodeid, and fence_scsi may take their keys from their order".to_owned());
    }
    let differs = FIXED.iter().filter(|(setting, ours)| written.get(setting).is_some_and(|value| value != *ours));
    let mut settings: Vec<&str> = differs.map(|(setting, _)| *setting).collect();
    for interface in &written.interfaces {
        let number = interface.get("linknumber").or_else(|| interface.get("ringnumber"));
        let port = (FIRST_PORT + number.and_then(|number| number.parse::<u8>().ok()).map_or(0, u32::from)).to_string();
        let ours = [("mcastport", port.as_str()), ("knet_transport", "udp")].into_iter();
        let differs = ours.filter(|(setting, ours)| interface.get(*setting).is_some_and(|value| value != ours));
        settings.extend(differs.map(|(setting, _)| setting));
    }
    found.extend(settings.iter().map(|setting| format!("corosync.conf sets {setting}, which cluster.conf cannot set")));
    found
}

/// Whether the link belongs to the host with this name, ignoring domains. A link without a name always matches.
fn belongs_to_host(link: &Link, name: &str) -> bool {
    let short = |name: &str| name.split('.').next().map(str::to_ascii_lowercase);
    link.name.as_deref().is_none_or(|own| short(own) == short(name))
}

/// Whether this name or address, written in Belay's file, would resolve to the address that the link has now.
fn resolves_to_link(address: &str, link: &Link, resolve: Resolver<'_>) -> bool {
    link.ip(resolve).map_or(address == link.address, |ip| resolve_like_corosync(address, false, resolve) == Some(ip))
}
