//! `belay config history`: the versions that were in force, and what each changed.

use crate::shared::config::history::{PastVersion, print};
use crate::shared::config::versions::Versions;
use crate::shared::console::{Console, Failure};
use belay_config::{Cluster, Validated};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(super) fn run(versions: &Versions, console: &mut Console) -> Result<u8, Failure> {
    // Without a daemon, the history is still worth reading.
    let in_force = versions.in_force().ok();
    let mut before: Option<Validated> = None;
    let mut history = Vec::new();
    for (version, time) in versions.all()? {
        let cluster = belay_config::read("cluster.conf", &versions.text(version)?).cluster;
        let changed = match (&before, &cluster) {
            (Some(before), Some(cluster)) => changes(before, cluster),
            _ => String::new(),
        };
        history.push(PastVersion { version, time, in_force: in_force == Some(version), changed });
        before = cluster;
    }
    print(&history, console)
}

/// The names that the list shows of each kind of change.
const NAMES: usize = 5;

/// What was added, removed and changed, in a few words.
fn changes(old: &Cluster, new: &Cluster) -> String {
    let (old_items, new_items) = (items(old), items(new));
    let added = new_items.keys().filter(|name| !old_items.contains_key(*name)).cloned().collect();
    let removed = old_items.keys().filter(|name| !new_items.contains_key(*name)).cloned().collect();
    let differs = |(name, item): &(&String, &Value)| old_items.get(*name).is_some_and(|old| old != *item);
    let changed = new_items.iter().filter(differs).map(|(name, _)| name.clone()).collect();
    let kinds = [("added", added), ("removed", removed), ("changed", changed)];
    let kinds = kinds.into_iter().filter(|(_, names): &(_, Vec<String>)| !names.is_empty());
    let words = kinds.map(|(verb, names)| {
        let more = names.len().saturating_sub(NAMES);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("{verb} {}{more}", names.iter().take(NAMES).cloned().collect::<Vec<_>>().join(", "))
    });
    words.collect::<Vec<_>>().join("; ")
}

/// Everything that has a name, and the other settings as one item.
fn items(cluster: &Cluster) -> BTreeMap<String, Value> {
    let Cluster { nodes, services, fence_devices, failover_domains, two_node, expected_votes, .. } = cluster;
    let nodes = nodes.values().map(|node| (node.name.clone(), json!(node)));
    let services = services.iter().map(|(name, service)| (name.to_string(), json!(service)));
    let devices = fence_devices.iter().map(|(name, device)| (format!("fence device {name}"), json!(device)));
    let domains = failover_domains.values().map(|domain| (format!("domain {}", domain.name), json!(domain)));
    let others = json!([two_node, expected_votes, cluster.fence_daemon, cluster.placement]);
    let others = [("other settings".to_owned(), others)];
    nodes.chain(services).chain(devices).chain(domains).chain(others).collect()
}
