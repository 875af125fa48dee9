//! The configuration edits that add and remove hosts, including the switch to and from `two_node`.

use super::edits::set;
use belay_config::Cluster;
use belay_config::edit::{Attributes, Edit, Subject};
use belay_config::model::{Method, Node};
use belay_proto::NodeId;
use std::collections::BTreeSet;

/// The edits that add a host. Its node id is the highest one plus 1, unless the settings give one.
pub(crate) fn add_node(cluster: &Cluster, name: String, methods: Vec<Method>, settings: Attributes) -> Vec<Edit> {
    let id = NodeId(cluster.nodes.keys().last().map_or(1, |last| last.0.saturating_add(1)));
    let subject = Subject::Node(name.clone());
    let node = Node { id, name, votes: 1, methods, ..Node::default() };
    let pair = cluster.nodes.len() == 1 && !settings.iter().any(|(name, _)| name == "votes");
    let mut quorum = quorum_edits(cluster, pair);
    // The new host is not a member yet, so the first one would lose its quorum without `two_node`.
    if pair && cluster.witness.vote {
        quorum.push(Edit::Set { subject: Subject::Witness, attribute: "vote".to_owned(), value: None });
    }
    std::iter::once(Edit::AddNode(node)).chain(set(&subject, settings)).chain(quorum).collect()
}

/// The edits that remove a host, together with the fence devices that no other host uses.
pub(crate) fn remove_with_own_devices(cluster: &Cluster, name: &str) -> Vec<Edit> {
    let devices = |node: &Node| -> BTreeSet<String> {
        let devices = node.methods.iter().flat_map(|method| &method.devices).chain(&node.unfence);
        devices.map(|device| device.fence_device.clone()).collect()
    };
    let (its, others): (Vec<_>, Vec<_>) = cluster.nodes.values().partition(|node| node.name.eq_ignore_ascii_case(name));
    let shared: BTreeSet<String> = others.into_iter().flat_map(devices).collect();
    let own = its.into_iter().flat_map(devices).filter(|device| !shared.contains(device));
    own.map(Edit::RemoveFenceDevice).chain(remove_node(cluster, name.to_owned())).collect()
}

/// The edits that remove a host, but leave its fence devices.
pub(crate) fn remove_node(cluster: &Cluster, name: String) -> Vec<Edit> {
    let removed = cluster.node_named(&name).map(|node| node.id);
    let others = cluster.nodes.values().filter(|node| Some(node.id) != removed);
    let pair = removed.is_some() && others.map(|node| node.votes).collect::<Vec<_>>() == [1, 1];
    let quorum = quorum_edits(cluster, pair && cluster.voting_witness().is_none());
    std::iter::once(Edit::RemoveNode(name)).chain(quorum).collect()
}

/// The edits that set `two_node` and `expected_votes` if the cluster becomes a pair, and remove them otherwise.
///
/// They make each host quorate alone, which a two-node cluster needs for failover, but which would allow split brain in
/// a larger one.
fn quorum_edits(cluster: &Cluster, pair: bool) -> Vec<Edit> {
    if !pair && !cluster.two_node && cluster.expected_votes.is_none() {
        return Vec::new();
    }
    let value = pair.then(|| "1".to_owned());
    ["two_node", "expected_votes"]
        .map(|attribute| Edit::Set { subject: Subject::Cman, attribute: attribute.to_owned(), value: value.clone() })
        .into()
}
