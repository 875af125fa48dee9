//! Fence methods that have shown that they do not switch their host off.
//!
//! Such a method may switch a healthy host off, and its "off" would let VMs run twice. So Belay does not use it again, until
//! it has other outlets, or until a fencing on request shows that it works.

use super::Membership;
use super::{Context, Fencing, Victim};

use belay_config::model::{Cluster, Method};

use belay_proto::{BootId, NodeId, Rule, Span};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A host that boots later than this after its loss was restarted by an administrator, and not by its fence agent.
const REBOOTED_WITHIN: Span = Span::seconds(120);

/// The methods that Belay does not use, by host and name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct WrongDevices {
    methods: BTreeMap<NodeId, BTreeMap<String, Evidence>>,
}

/// Why a method counts as wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Evidence {
    /// Its host answered after "off".
    Answered,
    /// The host `hit` was lost in this boot, instead of `meant`. The method belongs to one of the two.
    LostInstead { meant: NodeId, hit: NodeId, boot: BootId },
}

impl WrongDevices {
    pub(super) fn is_empty(&self) -> bool {
        self.methods.is_empty()
    }

    pub(super) fn add(&mut self, context: &Context, node: NodeId, method: &str, evidence: Evidence) {
        if !context.has(Rule::WrongDevicesAreRemembered) {
            return;
        }
        let methods = self.methods.entry(node).or_default();
        // An answer is certain. A loss may have another cause, and is taken back then.
        if evidence == Evidence::Answered || !methods.contains_key(method) {
            methods.insert(method.to_owned(), evidence);
        }
    }

    /// The wrong methods of a host.
    pub(super) fn of(&self, node: NodeId) -> BTreeSet<String> {
        self.methods.get(&node).into_iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    /// A victim is back with a new boot. If that is soon, its agent could only reboot it, and so it answered again.
    pub(super) fn note_new_boot(&mut self, context: &Context, node: NodeId, victim: &Victim) {
        if context.time < victim.since + REBOOTED_WITHIN {
            self.retain(|id, method, _| id != node || !victim.outlived.contains(method));
        }
    }

    fn retain(&mut self, keep: impl Fn(NodeId, &str, &Evidence) -> bool) {
        self.methods.retain(|node, methods| {
            methods.retain(|method, evidence| keep(*node, method, evidence));
            !methods.is_empty()
        });
    }

    /// Why Belay does not use this method, and what to do.
    pub(super) fn words(&self, context: &Context, node: NodeId, method: &str) -> Option<String> {
        let name = context.node_name(node);
        let why = match self.methods.get(&node)?.get(method)? {
            Evidence::Answered => {
                format!("{name} still answered after it, so it may have switched another machine off")
            }
            Evidence::LostInstead { meant, hit, .. } => format!(
                "{} was lost when {} was to be fenced, so the two may have each other's devices",
                context.node_name(*hit),
                context.node_name(*meant)
            ),
        };
        Some(format!("{why}; correct the cables or cluster.conf, switch all hosts on, then: belay fence test {name}"))
    }
}

impl Fencing {
    /// Why Belay does not use this method now.
    pub(super) fn bars(&self, context: &Context, node: NodeId, method: &str) -> Option<String> {
        if self.tests(node, method) { None } else { self.wrong_devices.words(context, node, method) }
    }

    /// Each wrong method with its host, and why Belay does not use it.
    pub(crate) fn wrong_methods(&self, context: &Context) -> impl Iterator<Item = (NodeId, &str, String)> {
        let wrong = &self.wrong_devices;
        let all =
            wrong.methods.iter().flat_map(|(node, methods)| methods.keys().map(|method| (*node, method.as_str())));
        all.filter_map(|(node, method)| Some((node, method, wrong.words(context, node, method)?)))
    }

    /// Whether Belay would not use this method if its host were lost.
    pub(crate) fn is_wrong(&self, node: NodeId, method: &Method) -> bool {
        self.wrong_devices.methods.get(&node).is_some_and(|methods| methods.contains_key(&method.name))
    }
}

/// `hit` was lost instead of `meant`. The method that did it has not reported yet, so all count as wrong that cut power.
pub(super) fn note_hit(fencing: &mut Fencing, context: &Context, membership: &Membership, meant: NodeId, hit: NodeId) {
    let Some(config) = context.cluster() else { return };
    let Some(boot) = membership.get(hit).and_then(|record| record.boot.clone()) else { return };
    let evidence = Evidence::LostInstead { meant, hit, boot };
    for node in [meant, hit].iter().filter_map(|id| config.nodes.get(id)) {
        for method in node.methods.iter().filter(|method| config.cuts_power(node, method)) {
            fencing.wrong_devices.add(context, node.id, &method.name, evidence.clone());
        }
    }
}

/// A host is back. If it has the boot in which it was lost, no device has switched it off.
pub(super) fn note_not_hit(fencing: &mut Fencing, membership: &Membership, node: NodeId) {
    let now = membership.get(node).and_then(|record| record.boot.as_ref());
    fencing.wrong_devices.retain(|_, _, evidence| {
        !matches!(evidence, Evidence::LostInstead { hit, boot, .. } if *hit == node && Some(boot) == now)
    });
}

/// A method has fenced a host.
pub(super) fn note_method_works(fencing: &mut Fencing, node: NodeId, method: &str) {
    if fencing.tests(node, method) {
        fencing.wrong_devices.retain(|id, name, _| id != node || name != method);
    }
}

/// Before a new configuration is in force: what was seen of a method follows its outlets, and says nothing of others.
pub(super) fn follow_outlets(fencing: &mut Fencing, context: &Context, old: &Cluster, new: &Cluster) {
    for (id, wrong) in std::mem::take(&mut fencing.wrong_devices.methods) {
        let Some((was, node)) = old.nodes.get(&id).zip(new.nodes.get(&id)) else { continue };
        for (former, evidence) in was.methods.iter().filter_map(|method| Some((method, wrong.get(&method.name)?))) {
            let (outlets, cut_power) = (old.outlets_of(was, former), old.cuts_power(was, former));
            let follows = |method: &&Method| {
                new.outlets_of(node, method).is_superset(&outlets)
                    && (!outlets.is_empty() || method == &former)
                    && (!cut_power || new.cuts_power(node, method))
            };
            for method in node.methods.iter().filter(follows) {
                fencing.wrong_devices.add(context, id, &method.name, evidence.clone());
            }
        }
    }
}

belay_proto::since! {
    struct WrongDevices { WIRING: methods; }
    enum Evidence { WIRING: Answered, LostInstead { meant, hit, boot }; }
}
