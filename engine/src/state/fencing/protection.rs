//! Determines whether a host could be fenced if it failed now, from the members' periodic checks of the fence devices
//! and from when the host was last fenced successfully.

use super::methods::{Objection, Purpose, needs_crash, unproven};
use super::{Context, Membership};
use crate::overview::Overview;
use crate::state::State;
use crate::state::membership::record::NodeRecord;

use belay_config::model::{BmcOnly, Cluster, Device, Method, Node, UnprovenFencing, WatchdogUse};

use belay_proto::entry::{DeviceProblem, FenceOutcome};
use belay_proto::{NodeId, ReplayRule};
use serde::{Deserialize, Serialize};

const BMC_ALONE: &str = "its BMC alone does not cover a loss of power";

/// Why the VMs of a member might not be recovered if it is lost.
#[derive(Clone, Debug)]
pub(crate) struct Gap {
    pub(crate) kind: GapKind,
    /// The explanation for administrators, with what to do about it.
    pub(crate) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GapKind {
    /// The host was never fenced with its present devices.
    Untested,
    /// The host has no proof without its BMC, and may be untested too.
    PowerLoss {
        is_untested: bool,
    },
    WatchdogFailed,
    /// Only a simulation has this: the host has yet to arm the watchdog that it depends on.
    WatchdogNotArmed,
    NoDevice,
    Unproven(UnprovenFencing),
    Unusable(Objection),
    DevicesFail,
}

impl GapKind {
    pub(crate) fn explained(self, text: impl Into<String>) -> Gap {
        Gap { kind: self, text: text.into() }
    }
}

/// The result of a member's latest check of the other hosts' fence devices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeviceReport {
    pub(crate) problems: Vec<DeviceProblem>,
}

impl DeviceReport {
    /// Drops the "off" readings for a host that has rejoined, since they were taken while it was absent. If its device
    /// does belong to another machine, a later check will show that.
    pub(in crate::state) fn host_is_back(&mut self, node: NodeId) {
        self.problems.retain(|problem| problem.node != node || !problem.says_off);
    }
}

impl State {
    /// The most important gap in the protection of a member.
    pub(crate) fn fencing_gap(&self, node: NodeId, record: &NodeRecord) -> Option<Gap> {
        self.gap_including(self.power_loss_risk(node), node, record)
    }

    /// The same without [`Self::power_loss_risk`], for a report that lists that separately.
    #[must_use]
    pub fn other_fencing_gap(&self, node: NodeId) -> Option<String> {
        self.gap_including(None, node, self.node(node)?).map(|gap| gap.text)
    }

    fn gap_including(&self, power_loss_risk: Option<String>, node: NodeId, record: &NodeRecord) -> Option<Gap> {
        let overview = self.overview();
        let config = overview.context.cluster().filter(|config| config.nodes.len() > 1 && record.in_view())?;
        let methods = &config.nodes.get(&node)?.methods;
        let name = overview.context.node_name(node);
        let untested = |kind: GapKind, more: &str| {
            let text = format!("it was never fenced so far with these devices{more}: belay fence test {name}");
            record.is_untested().then(|| kind.explained(text))
        };
        if record.watchdog.timeout.is_some() {
            // The watchdog protects the host. But if it is only the fallback, the devices are tried first, and one with
            // a wrong address would power off another host, so they still need a test.
            let is_second = config.fence_daemon.watchdog == WatchdogUse::Fallback && !methods.is_empty();
            return if is_second { untested(GapKind::Untested, "; to test them, run on another host") } else { None };
        }
        if record.past_fencing.watchdog_failed {
            let text =
                format!("its watchdog has failed to reset it; repair the watchdog, then run: belay node trust {name}");
            return Some(GapKind::WatchdogFailed.explained(text));
        }
        if methods.is_empty() {
            let text =
                "it has no fence device and no watchdog, so Belay cannot fence it; see: belay fence-device add --help";
            return Some(GapKind::NoDevice.explained(text));
        }
        if let Some(risk) = unproven::risk(overview.context, overview.membership, node) {
            return Some(GapKind::Unproven(unproven::setting(overview.context, config)).explained(risk));
        }
        let usable = self.usable_methods(node, Purpose::Protect);
        if usable.is_empty() {
            // `fence_kdump` usually comes before a real method, whose fault is then the one to correct.
            let objections = methods.iter().filter_map(|method| self.objection(node, method, Purpose::Protect));
            let (objection, mut why) = objections.min_by_key(|(objection, _)| *objection == Objection::NeedsCrash)?;
            if objection == Objection::Miswired {
                why = format!(
                    "its fence devices may control another machine; correct them, then run: belay fence test {name}"
                );
            }
            return Some(GapKind::Unusable(objection).explained(why));
        }
        if let Some(problem) = overview.fails_for_all(node, &usable) {
            let (device, reason) = (&problem.device, super::faults::describe_problem(overview.context, problem));
            return Some(
                GapKind::DevicesFail.explained(format!("no other host can fence it: device {device}: {reason}")),
            );
        }
        match power_loss_risk {
            Some(risk) => {
                let kind = GapKind::PowerLoss { is_untested: record.is_untested() };
                untested(kind, &format!(", and {BMC_ALONE}; first run on another host")).or(Some(kind.explained(risk)))
            }
            None => untested(GapKind::Untested, "; to test them, run on another host"),
        }
    }

    /// For a what-if simulation: discards the members' checks of the fence devices, as each new configuration does.
    pub(crate) fn forget_device_checks(&mut self) {
        for node in Vec::from_iter(self.membership.iter().map(|(id, _)| id)) {
            self.membership.note_devices(node, None);
        }
    }

    /// Whether the proof came from a fallback (the watchdog or Ceph's blocklist). The first method has then failed, and
    /// must not be counted as tested.
    pub(super) fn is_by_fallback(&self, node: NodeId, outcome: &FenceOutcome) -> bool {
        let Some(first) = self.context.host(node).and_then(|host| host.methods.first()) else { return false };
        if *outcome == FenceOutcome::WatchdogFired {
            return self.context.cluster().is_some_and(|it| it.fence_daemon.watchdog == WatchdogUse::Fallback);
        }
        super::blocklist::method_of(&self.context, node, outcome).is_some_and(|method| method != first)
    }

    /// Why a member could not be proven down if it lost power together with its BMC, and what to do about it.
    ///
    /// Also returns `None` if the administrator has accepted the risk. This is only advice: no decision depends on it.
    #[must_use]
    pub fn power_loss_risk(&self, node: NodeId) -> Option<String> {
        let config =
            self.context.cluster().filter(|it| it.nodes.len() > 1 && it.fence_daemon.bmc_only == BmcOnly::Warn)?;
        let (host, record) = config.nodes.get(&node).zip(self.node(node).filter(|record| record.in_view()))?;
        // A watchdog that Belay has itself disarmed for planned work is not a gap in the set-up.
        let has_watchdog = config.uses_watchdog(node) && (record.watchdog.timeout.is_some() || !record.watchdog.wanted);
        if has_watchdog || !host.methods.iter().any(|method| config.needs_bmc(method)) {
            return None;
        }
        let mut gaps = Vec::new();
        for method in host.methods.iter().filter(|method| !config.needs_bmc(method)) {
            let problem = self.overview().fails_for_all(node, &[method]);
            let broken = problem.map(|it| format!("no member can use the fence device {}", it.device));
            match self.objection(node, method, Purpose::Protect) {
                None if broken.is_none() => return None,
                None => gaps.extend(broken),
                Some((Objection::BlocklistGap, gap)) => gaps.push(broken.unwrap_or(gap)),
                Some(_) => {}
            }
        }
        if let Some(gap) = gaps.first() {
            return Some(format!("{BMC_ALONE}, and {gap}"));
        }
        Some(if config.uses_watchdog(node) {
            format!("{BMC_ALONE}, and its watchdog is not armed; belay doctor gives the reason under \"watchdogs\"")
        } else {
            let remedy = if config.nodes.len() < 3 && config.tie_breaker().is_none() {
                "a PDU"
            } else {
                "the watchdog or a PDU"
            };
            format!("{BMC_ALONE}; add {remedy}, or accept the risk: see belay fence-device fallback --help")
        })
    }
}

impl<'a> Overview<'a> {
    /// If the members' checks show that none of them could use any of these methods, returns one of the problems. Returns
    /// `None` while a member has not reported yet.
    pub(crate) fn fails_for_all(self, node: NodeId, methods: &[&Method]) -> Option<&'a DeviceProblem> {
        let config = self.context.cluster()?;
        let mut first = None;
        for (_, member) in self.membership.iter().filter(|(id, record)| *id != node && record.in_view()) {
            let report = member.devices.as_ref()?;
            for method in methods.iter().filter(|method| !needs_crash(self.context, config, method)) {
                let problem_of = |device: &str| {
                    report
                        .problems
                        .iter()
                        .find(|it| it.node == node && it.device == device && is_real_problem(self, it))
                };
                let problems = || method.devices.iter().map(|used| problem_of(&used.fence_device));
                // An outlet that is off is harmless if another outlet of the method is fine: the host is running on
                // that power supply, and the method would switch it off.
                let is_supply =
                    |used: &&Device| self.context.host(node).is_some_and(|host| config.is_power_switch(host, used));
                let mut supplies = method.devices.iter().filter(is_supply);
                let has_supply = self.context.has(ReplayRule::SuppliesMayBeOff)
                    && supplies.any(|used| problem_of(&used.fence_device).is_none());
                let is_serious =
                    |it: &&DeviceProblem| !(has_supply && it.says_off) && problems().any(|own| own == Some(*it));
                first = Some(report.problems.iter().find(is_serious)?);
            }
        }
        first
    }
}

/// Marks a host as untested if a new configuration changes the outlets through which it was last fenced.
pub(super) fn forget_outdated_tests(context: &Context, membership: &mut Membership, old: &Cluster, new: &Cluster) {
    if !context.has(ReplayRule::WrongDevicesAreRemembered) {
        return;
    }
    // The first method is the one that a test tries.
    let first = |config: &Cluster, node: &Node| {
        let method = node.methods.iter().find(|method| !needs_crash(context, config, method))?;
        Some(config.outlets_of(node, method))
    };
    let changed = |node: &&Node| old.nodes.get(&node.id).is_some_and(|was| first(old, was) != first(new, node));
    for node in new.nodes.values().filter(changed).map(|node| node.id).collect::<Vec<_>>() {
        membership.forget_fenced(node);
    }
}

/// Stores the result of a member's check of the other hosts' fence devices.
pub(in crate::state) fn note_devices_checked(membership: &mut Membership, from: NodeId, problems: &[DeviceProblem]) {
    let report = DeviceReport { problems: problems.to_vec() };
    membership.note_devices(from, Some(report));
}

/// Whether a reported problem is a real one. A repeated failure always is, but "off" is expected if the host is
/// absent, and from a fabric fencing device until the host has unfenced itself.
pub(crate) fn is_real_problem(overview: Overview<'_>, problem: &DeviceProblem) -> bool {
    let config = overview.context.host(problem.node);
    let only_storage = config.is_some_and(|node| node.opens_with(&problem.device));
    !problem.is_unconfirmed && (!problem.says_off || overview.membership.is_present(problem.node) && !only_storage)
}

belay_proto::since! {
    struct DeviceReport { FIRST: problems; }
}
