//! Adds and removes hosts: the changes of the configuration, and what the administrator does on the host itself.

use super::change::{self, Change, Outcome};
use super::corosync;
use super::elements::{NodeCommand, method, set};
use super::versions::Versions;
use crate::belay::doctor::quorum;
use crate::belay::lists;
use crate::console::{Console, Failure};
use belay_config::Cluster;
use belay_config::edit::{self, Attributes, Edit, Subject};
use belay_config::model::{Method, Node};
use belay_proto::NodeId;
use std::collections::BTreeSet;
use std::path::PathBuf;

pub(in crate::belay) fn change_node(
    socket: PathBuf,
    command: NodeCommand,
    console: &mut Console,
) -> Result<u8, Failure> {
    if let NodeCommand::List = command {
        return lists::nodes(&socket, console);
    }
    let changes_quorum = !matches!(command, NodeCommand::Set { .. });
    let versions = Versions::new(socket);
    let (replaces, old) = versions.text_or_in_force(None)?;
    let cluster = belay_config::read("cluster.conf", &old).cluster;
    let cluster = cluster.as_deref().cloned().unwrap_or_default();
    let (edits, approval, steps) = match command {
        NodeCommand::List => return Ok(0),
        NodeCommand::Set { name, settings, approval } => (set(&Subject::Node(name), settings), approval, String::new()),
        NodeCommand::Add { name, settings, fence, approval } => {
            let methods = fence.iter().map(|text| method(text)).collect::<Result<_, _>>()?;
            let steps = corosync::steps_to_add(&name, &versions.socket);
            (add_node(&cluster, name, methods, settings), approval, steps)
        }
        NodeCommand::Remove { name, approval } => {
            let steps = corosync::steps_to_remove(&name);
            let mut edits = remove_own_devices(&cluster, &name);
            edits.extend(remove_node(&cluster, name));
            (edits, approval, steps)
        }
    };
    let text = edit::apply(&old, &edits).map_err(|error| Failure::new(1, format!("belay: {error}")))?;
    let cluster = belay_config::read("cluster.conf", &text).cluster;
    let change = Change::new("cluster.conf".to_owned(), text, replaces);
    let outcome = change::make(&versions, change, approval, console)?;
    if outcome == Outcome::InForce {
        console.print(&steps)?;
        if let Some(cluster) = cluster.filter(|_| changes_quorum) {
            console.print(&format!("{}\n", quorum::sentences(&cluster)))?;
        }
    }
    Ok(outcome.status())
}

/// The changes that add a host. Its id is the next free one, unless the settings have one.
pub(crate) fn add_node(cluster: &Cluster, name: String, methods: Vec<Method>, settings: Attributes) -> Vec<Edit> {
    let id = NodeId(cluster.nodes.keys().last().map_or(1, |last| last.0.saturating_add(1)));
    let subject = Subject::Node(name.clone());
    let node = Node { id, name, votes: 1, methods, ..Node::default() };
    let pair = cluster.nodes.len() == 1 && !settings.iter().any(|(name, _)| name == "votes");
    let quorum = quorum(cluster, pair);
    std::iter::once(Edit::AddNode(node)).chain(set(&subject, settings)).chain(quorum).collect()
}

/// The changes that remove the fence devices that only this host has.
pub(in crate::belay) fn remove_own_devices(cluster: &Cluster, name: &str) -> Vec<Edit> {
    let devices = |node: &Node| -> BTreeSet<String> {
        let devices = node.methods.iter().flat_map(|method| &method.devices).chain(&node.unfence);
        devices.map(|device| device.fence_device.clone()).collect()
    };
    let (its, others): (Vec<_>, Vec<_>) = cluster.nodes.values().partition(|node| node.name.eq_ignore_ascii_case(name));
    let shared: BTreeSet<String> = others.into_iter().flat_map(devices).collect();
    let own = its.into_iter().flat_map(devices).filter(|device| !shared.contains(device));
    own.map(Edit::RemoveFenceDevice).collect()
}

/// The changes that remove a host.
pub(crate) fn remove_node(cluster: &Cluster, name: String) -> Vec<Edit> {
    let removed = cluster.node_named(&name).map(|node| node.id);
    let others = cluster.nodes.values().filter(|node| Some(node.id) != removed);
    let pair = removed.is_some() && others.map(|node| node.votes).collect::<Vec<_>>() == [1, 1];
    let quorum = quorum(cluster, pair);
    std::iter::once(Edit::RemoveNode(name)).chain(quorum).collect()
}

/// Of two hosts, each is quorate alone. In a larger cluster, that would be dangerous.
fn quorum(cluster: &Cluster, pair: bool) -> Vec<Edit> {
    if !pair && !cluster.two_node && cluster.expected_votes.is_none() {
        return Vec::new();
    }
    let value = pair.then(|| "1".to_owned());
    ["two_node", "expected_votes"]
        .map(|attribute| Edit::Set { subject: Subject::Cman, attribute: attribute.to_owned(), value: value.clone() })
        .into()
}
