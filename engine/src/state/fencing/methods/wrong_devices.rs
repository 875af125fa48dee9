//! Remembers fence methods that have been seen not to power off their own host, for example because of swapped cables.
//!
//! Such a method may power off a healthy host, and believing its "off" would let VMs run twice. Belay therefore stops
//! using it until its outlets change in the configuration, or until one of these shows that it works:
//!
//! * It succeeds in a fencing on request, where the ring verifies the result.
//! * Its host returns with a new boot id soon afterwards, so the device had rebooted it.
//! * It reports "off" while every other host that it might be wired to is still in the ring.

use crate::state::context::Context;
use crate::state::fencing::{Fencing, Victim};
use crate::state::membership::Membership;
use belay_config::model::{Cluster, Method};

use belay_proto::{BootId, NodeId, ReplayRule, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A host that returns later than this after its loss is assumed to have been restarted by an administrator, not by the
/// fence agent.
const REBOOTED_WITHIN: Span = Span::seconds(120);

/// The methods that Belay does not use, by host and name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::state::fencing) struct WrongDevices {
    methods: BTreeMap<NodeId, BTreeMap<String, MiswiringEvidence>>,
}

/// The evidence that a method is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state::fencing) enum MiswiringEvidence {
    /// Its host answered after "off".
    Answered,
    /// Its devices said "off" while its host was a member.
    SaidOff,
    /// Its host returned with its old boot id after "off".
    RanOn,
    /// Its host was still in the ring at this time, long after "off". This is not conclusive, because the host may have
    /// rebooted before corosync noticed its absence.
    StayedInRing { at: Timestamp },
    /// The host `hit` was lost during its boot `boot`, while `meant` was being fenced. The method belongs to one of the
    /// two, whose devices may be swapped.
    LostInstead { meant: NodeId, hit: NodeId, boot: BootId },
}

impl WrongDevices {
    pub(in crate::state::fencing) fn is_empty(&self) -> bool {
        self.methods.is_empty()
    }

    pub(in crate::state::fencing) fn add(
        &mut self,
        context: &Context,
        node: NodeId,
        method: &str,
        evidence: MiswiringEvidence,
    ) {
        if !context.has(ReplayRule::WrongDevicesAreRemembered) {
            return;
        }
        let methods = self.methods.entry(node).or_default();
        // Never replace conclusive evidence with weaker evidence, which can be withdrawn later. `LostInstead` is the
        // weakest, because the loss may have had another cause.
        let is_certain = matches!(
            methods.get(method),
            Some(MiswiringEvidence::Answered | MiswiringEvidence::SaidOff | MiswiringEvidence::RanOn)
        );
        if !methods.contains_key(method) || !is_certain && !matches!(evidence, MiswiringEvidence::LostInstead { .. }) {
            methods.insert(method.to_owned(), evidence);
        }
    }

    /// The wrong methods of a host.
    pub(in crate::state::fencing) fn of(&self, node: NodeId) -> BTreeSet<String> {
        self.methods.get(&node).into_iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    /// A victim has returned with a new boot id. If that is soon after its loss, the host responded after "off" because
    /// the agent had rebooted it, so those methods are cleared.
    pub(in crate::state::fencing) fn note_new_boot(&mut self, context: &Context, node: NodeId, victim: &Victim) {
        if context.time < victim.since + REBOOTED_WITHIN {
            self.retain(|id, method, _| id != node || !victim.methods_survived.contains(method));
        }
    }

    /// A host has returned with a new boot id. If it seemed to stay in the ring after a recent fencing on request, it
    /// was in fact rebooting, so those methods are cleared.
    pub(in crate::state::fencing) fn note_boot_after_request(&mut self, context: &Context, node: NodeId) {
        let is_recent = |at: &Timestamp| context.time < *at + REBOOTED_WITHIN;
        self.retain(|id, _, evidence| {
            id != node || !matches!(evidence, MiswiringEvidence::StayedInRing { at } if is_recent(at))
        });
    }

    /// The other hosts that a method may be wired to. Empty unless the only evidence against it is `LostInstead`.
    fn other_owners(&self, node: NodeId, method: &str) -> BTreeSet<NodeId> {
        let hit_instead = |evidence: &MiswiringEvidence| match evidence {
            MiswiringEvidence::LostInstead { meant, hit, .. } if *meant == node => Some(*hit),
            _ => None,
        };
        match self.methods.get(&node).and_then(|methods| methods.get(method)) {
            Some(MiswiringEvidence::LostInstead { meant, .. }) if *meant != node => BTreeSet::from([*meant]),
            Some(MiswiringEvidence::LostInstead { .. }) => {
                self.methods.values().flat_map(BTreeMap::values).filter_map(hit_instead).collect()
            }
            _ => BTreeSet::new(),
        }
    }

    fn retain(&mut self, keep: impl Fn(NodeId, &str, &MiswiringEvidence) -> bool) {
        self.methods.retain(|node, methods| {
            methods.retain(|method, evidence| keep(*node, method, evidence));
            !methods.is_empty()
        });
    }

    /// Why Belay does not use this method, and what to do.
    pub(in crate::state::fencing) fn describe(&self, context: &Context, node: NodeId, method: &str) -> Option<String> {
        let name = context.node_name(node);
        let why = match self.methods.get(&node)?.get(method)? {
            MiswiringEvidence::Answered | MiswiringEvidence::StayedInRing { .. } => {
                format!("{name} still answered after it, so it may have switched another machine off")
            }
            MiswiringEvidence::RanOn => {
                format!("{name} came back without a reboot after it, so it does not cut all power of that host")
            }
            MiswiringEvidence::SaidOff => {
                format!("it said that {name} is off while {name} ran, so it may belong to another machine")
            }
            MiswiringEvidence::LostInstead { meant, hit, .. } => format!(
                "{} was lost when {} was to be fenced, so the two may have each other's devices",
                context.node_name(*hit),
                context.node_name(*meant)
            ),
        };
        Some(format!("{why}; correct the cables or cluster.conf, switch all hosts on, then: belay fence test {name}"))
    }
}

impl Fencing {
    /// Whether "off" from a possibly swapped method must refer to its own host, because all other hosts that it may be
    /// wired to are in the ring.
    ///
    /// `None` if the method is not under that suspicion, or is being retested.
    pub(in crate::state::fencing) fn may_read(
        &self,
        context: &Context,
        membership: &Membership,
        node: NodeId,
        method: &str,
    ) -> Option<bool> {
        let others = self.wrong_devices.other_owners(node, method);
        let applies =
            context.has(ReplayRule::EvidenceClearsDevices) && !others.is_empty() && !self.is_retested(node, method);
        applies.then(|| membership.view().is_some_and(|view| others.iter().all(|other| view.hosts.contains(other))))
    }

    /// Each wrong method with its host, and why Belay does not use it.
    pub(crate) fn wrong_methods(&self, context: &Context) -> impl Iterator<Item = (NodeId, &str, String)> {
        let wrong = &self.wrong_devices;
        let all =
            wrong.methods.iter().flat_map(|(node, methods)| methods.keys().map(|method| (*node, method.as_str())));
        all.filter_map(|(node, method)| Some((node, method, wrong.describe(context, node, method)?)))
    }
}

/// `hit` was lost while `meant` was being fenced. The agent has not reported which method it used, so all power methods
/// of both hosts are recorded as wrong.
pub(in crate::state::fencing) fn note_hit(
    fencing: &mut Fencing,
    context: &Context,
    membership: &Membership,
    meant: NodeId,
    hit: NodeId,
) {
    let Some(config) = context.cluster() else { return };
    let Some(boot) = membership.get(hit).and_then(|record| record.boot.clone()) else { return };
    let evidence = MiswiringEvidence::LostInstead { meant, hit, boot };
    for node in [meant, hit].iter().filter_map(|id| config.nodes.get(id)) {
        for method in node.methods.iter().filter(|method| config.cuts_power(node, method)) {
            fencing.wrong_devices.add(context, node.id, &method.name, evidence.clone());
        }
    }
}

/// Updates the evidence when a host returns without a reboot. No device can have powered it off, so a suspicion based
/// on its loss is withdrawn, and `StayedInRing` becomes conclusive.
pub(in crate::state::fencing) fn note_not_hit(fencing: &mut Fencing, membership: &Membership, node: NodeId) {
    let now = membership.get(node).and_then(|record| record.boot.as_ref());
    fencing.wrong_devices.retain(|_, _, evidence| {
        !matches!(evidence, MiswiringEvidence::LostInstead { hit, boot, .. } if *hit == node && Some(boot) == now) });
    for evidence in fencing.wrong_devices.methods.get_mut(&node).into_iter().flat_map(BTreeMap::values_mut) {
        if let MiswiringEvidence::StayedInRing { .. } = evidence {
            *evidence = MiswiringEvidence::Answered;
        }
    }
}

/// Clears a method that reported "off" while the other hosts that it might be wired to were in the ring. Their own
/// methods remain wrong, because one of those could still switch this host as well.
pub(in crate::state::fencing) fn note_found_off(fencing: &mut Fencing, context: &Context, node: NodeId, method: &str) {
    if context.has(ReplayRule::EvidenceClearsDevices) && !fencing.wrong_devices.other_owners(node, method).is_empty() {
        fencing.wrong_devices.retain(|id, name, _| id != node || name != method);
    }
}

/// A method has fenced its host. That clears it if this was a retest.
pub(in crate::state::fencing) fn note_method_works(fencing: &mut Fencing, node: NodeId, method: &str) {
    if fencing.is_retested(node, method) {
        fencing.wrong_devices.retain(|id, name, _| id != node || name != method);
    }
}

/// Carries the evidence over to a new configuration. Evidence belongs to the outlets and not to the method's name, so
/// renaming a method keeps it, and correcting the outlets clears it.
pub(in crate::state::fencing) fn follow_outlets(
    fencing: &mut Fencing,
    context: &Context,
    old: &Cluster,
    new: &Cluster,
) {
    for (id, wrong) in std::mem::take(&mut fencing.wrong_devices.methods) {
        let Some((was, node)) = old.nodes.get(&id).zip(new.nodes.get(&id)) else { continue };
        for (former, evidence) in was.methods.iter().filter_map(|method| Some((method, wrong.get(&method.name)?))) {
            let (outlets, cut_power) = (old.outlets_of(was, former), old.cuts_power(was, former));
            let follows = |method: &&Method| {
                let now = new.outlets_of(node, method);
                // If all outlets falsely reported "off", each of them is suspect, so keeping any one keeps the
                // evidence.
                (now.is_superset(&outlets) || *evidence == MiswiringEvidence::SaidOff && !now.is_disjoint(&outlets))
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
    enum MiswiringEvidence { WIRING: Answered, LostInstead { meant, hit, boot }; V0_3: StayedInRing { at }, SaidOff; V0_4: RanOn; }
}
