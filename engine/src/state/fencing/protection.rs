//! Whether fencing would work tonight: what the members found when they asked the fence devices, and when each host was
//! last fenced.

use super::{Context, Fencing, Membership};
use crate::overview::Overview;
use crate::state::State;
use crate::state::membership::record::NodeRecord;

use belay_config::model::{BmcOnly, Cluster, Device, FenceEffect, Method, Node, WatchdogUse};

use belay_proto::entry::{DeviceProblem, FenceOutcome};
use belay_proto::{NodeId, Rule};
use serde::{Deserialize, Serialize};

const BMC_ALONE: &str = "its BMC alone does not cover a loss of power";

/// The last report of a member about the fence devices of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeviceReport {
    pub(crate) problems: Vec<DeviceProblem>,
}

impl DeviceReport {
    /// A host has returned. That it was off before says nothing now, and a later check finds out whether its device belongs to
    /// another machine.
    pub(in crate::state) fn host_is_back(&mut self, node: NodeId) {
        self.problems.retain(|problem| problem.node != node || !problem.says_off);
    }
}

impl State {
    /// Why the VMs of a member might not be recovered if it is lost, and what to do about that.
    pub(crate) fn unprotected(&self, node: NodeId, record: &NodeRecord) -> Option<String> {
        let overview = self.overview();
        let config = overview.context.cluster().filter(|config| config.nodes.len() > 1 && record.in_view())?;
        let methods = &config.nodes.get(&node)?.methods;
        let name = overview.context.node_name(node);
        let untested = |more: &str| {
            let text = format!("it was never fenced so far with these devices{more}: belay fence test {name}");
            record.is_untested().then_some(text)
        };
        if record.watchdog.timeout.is_some() {
            // The devices are tried first, and one with a wrong address would switch another host off.
            let is_second = config.fence_daemon.watchdog == WatchdogUse::Fallback && !methods.is_empty();
            return if is_second { untested("; test that with") } else { None };
        }
        if record.watchdog_failed {
            return Some(format!("its watchdog has failed to reset it; repair that, then: belay node trust {name}"));
        }
        if methods.is_empty() {
            return Some(
                "it has no fence device and no watchdog that could prove it off: see belay fence-device add --help"
                    .to_owned(),
            );
        }
        if let Some(risk) = super::unproven::risk(overview.context, overview.membership, node) {
            return Some(risk);
        }
        if methods.iter().all(|method| needs_crash(overview.context, config, method)) {
            return Some("fence_kdump proves only a crash of its kernel: add a method that cuts its power".to_owned());
        }
        if methods
            .iter()
            .all(|method| needs_crash(overview.context, config, method) || self.fencing.is_wrong(node, method))
        {
            return Some(format!(
                "its fence devices may switch another machine; correct them, then: belay fence test {name}"
            ));
        }
        if let Some(problem) = self.fencing.unusable(overview, node, methods) {
            let (device, reason) = (&problem.device, super::faults::problem_words(overview.context, problem));
            return Some(format!("no member could fence it: device {device}: {reason}"));
        }
        if let Some(mut gaps) =
            methods.iter().map(|method| self.blocklist_gap(node, method)).collect::<Option<Vec<_>>>()
        {
            return gaps.pop();
        }
        match self.power_loss_risk(node) {
            Some(risk) => untested(&format!(", and {BMC_ALONE}; first run")).or(Some(risk)),
            None => untested("; test that with"),
        }
    }

    /// Whether a host was proven down by its fallback. Its first method has failed then, and must not count as tested.
    pub(super) fn is_by_fallback(&self, node: NodeId, outcome: &FenceOutcome) -> bool {
        let Some(first) = self.context.host(node).and_then(|host| host.methods.first()) else { return false };
        if *outcome == FenceOutcome::WatchdogFired {
            return self.context.cluster().is_some_and(|it| it.fence_daemon.watchdog == WatchdogUse::Fallback);
        }
        super::blocklist::method_of(&self.context, node, outcome).is_some_and(|method| method != first)
    }

    /// Why nothing would prove that a member is down if it lost power together with its BMC, and what to do about that. `None`
    /// also if the administrator has accepted this. No decision depends on it.
    #[must_use]
    pub fn power_loss_risk(&self, node: NodeId) -> Option<String> {
        let config =
            self.context.cluster().filter(|it| it.nodes.len() > 1 && it.fence_daemon.bmc_only == BmcOnly::Warn)?;
        let (host, record) = config.nodes.get(&node).zip(self.node(node).filter(|record| record.in_view()))?;
        // Belay itself disarms a watchdog for planned work, which is no gap in the set-up.
        let has_watchdog = config.uses_watchdog(node) && (record.watchdog.timeout.is_some() || !record.watchdog.wanted);
        if has_watchdog || !host.methods.iter().any(|method| config.needs_bmc(method)) {
            return None;
        }
        let is_independent = |method: &&Method| {
            !config.needs_bmc(method)
                && !needs_crash(&self.context, config, method)
                && !self.fencing.is_wrong(node, method)
        };
        let gaps = host.methods.iter().filter(is_independent).map(|method| {
            let problem = self.fencing.unusable(self.overview(), node, std::slice::from_ref(method));
            let broken = problem.map(|it| format!("no member can use the fence device {}", it.device));
            broken.or_else(|| self.blocklist_gap(node, method))
        });
        if let Some(gap) = gaps.collect::<Option<Vec<_>>>()?.first() {
            return Some(format!("{BMC_ALONE}, and {gap}"));
        }
        Some(if config.uses_watchdog(node) {
            format!("{BMC_ALONE}, and its watchdog is not armed; belay doctor gives the reason under \"watchdogs\"")
        } else {
            let remedy = if config.nodes.len() < 3 { "a PDU" } else { "the watchdog or a PDU" };
            format!("{BMC_ALONE}; add {remedy}, or accept the risk: see belay fence-device fallback --help")
        })
    }
}

impl Fencing {
    /// The first problem, if no other member could use any method.
    pub(crate) fn unusable<'a>(
        &self,
        overview: Overview<'a>,
        node: NodeId,
        methods: &[Method],
    ) -> Option<&'a DeviceProblem> {
        let config = overview.context.cluster()?;
        let mut first = None;
        for (_, member) in overview.membership.iter().filter(|(id, record)| *id != node && record.in_view()) {
            let report = member.devices.as_ref()?;
            for method in methods
                .iter()
                .filter(|method| !needs_crash(overview.context, config, method) && !self.is_wrong(node, method))
            {
                let problem_of = |device: &str| {
                    report.problems.iter().find(|it| it.node == node && it.device == device && counts(overview, it))
                };
                let problems = || method.devices.iter().map(|used| problem_of(&used.fence_device));
                // The host runs on its other supplies, and the method would switch those off.
                let is_supply =
                    |used: &&Device| overview.context.host(node).is_some_and(|host| config.is_power_switch(host, used));
                let mut supplies = method.devices.iter().filter(is_supply);
                let has_supply = overview.context.has(Rule::SuppliesMayBeOff)
                    && supplies.any(|used| problem_of(&used.fence_device).is_none());
                let is_serious =
                    |it: &&DeviceProblem| !(has_supply && it.says_off) && problems().any(|own| own == Some(*it));
                first = Some(report.problems.iter().find(is_serious)?);
            }
        }
        first
    }
}

/// Whether a method works only for a host whose kernel has crashed.
fn needs_crash(context: &Context, config: &Cluster, method: &Method) -> bool {
    let mut devices = method.devices.iter().filter_map(|used| config.fence_devices.get(&used.fence_device));
    context.has(Rule::DumpsAreNoProtection) && devices.any(|device| device.effect() == FenceEffect::Dumps)
}

/// Before a new configuration is in force: a host with another outlet counts as never fenced.
pub(super) fn forget_outdated_tests(context: &Context, membership: &mut Membership, old: &Cluster, new: &Cluster) {
    if !context.has(Rule::WrongDevicesAreRemembered) {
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

/// A member has asked the fence devices of the others.
pub(in crate::state) fn note_devices_checked(membership: &mut Membership, from: NodeId, problems: &[DeviceProblem]) {
    let report = DeviceReport { problems: problems.to_vec() };
    membership.note_devices(from, Some(report));
}

/// Whether it is a problem that a device says "off", or does not answer. An absent host may be off. A device that cuts hosts off
/// their storage says so of a host that runs, until the host has opened its storage.
pub(crate) fn counts(overview: Overview<'_>, problem: &DeviceProblem) -> bool {
    let config = overview.context.host(problem.node);
    let only_storage = config.is_some_and(|node| node.opens_with(&problem.device));
    !problem.says_off || overview.membership.is_present(problem.node) && !only_storage
}

belay_proto::since! {
    struct DeviceReport { FIRST: problems; }
}
