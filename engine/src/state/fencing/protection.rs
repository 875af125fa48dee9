//! Whether fencing would work tonight: what the members found when they asked the fence devices, and when each host was
//! last fenced.

use super::{Context, Fencing, Membership};
use crate::overview::Overview;
use crate::state::membership::record::NodeRecord;
use crate::work::{DeviceOrder, DeviceTarget};
use belay_config::model::{Cluster, FenceEffect, Method, Node};
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::entry::DeviceProblem;
use belay_proto::{NodeId, Protocol};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The last report of a member about the fence devices of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct DeviceReport {
    problems: Vec<DeviceProblem>,
}

impl DeviceReport {
    /// A host has returned. That it was off before says nothing now, and a later check finds out whether its device belongs to
    /// another machine.
    pub(in crate::state) fn host_is_back(&mut self, node: NodeId) {
        self.problems.retain(|problem| problem.node != node || !problem.says_off);
    }
}

impl Fencing {
    /// Updates which fence devices a host has to check, and returns whether that changed. Nothing is checked while a host has
    /// to be fenced or opens its storage, because a device may allow one session only.
    pub(crate) fn order_devices(
        &self,
        overview: Overview<'_>,
        me: NodeId,
        order: &mut Option<Arc<DeviceOrder>>,
    ) -> bool {
        let opens = overview.membership.iter().any(|(_, record)| record.storage.is_about_to_open());
        let idle = self.victims.is_empty() && self.switch_ons.is_empty() && !opens;
        let record = overview.membership.get(me).filter(|record| idle && record.in_view());
        let Some((record, config)) = record.zip(overview.context.cluster()) else { return order.take().is_some() };
        let reported = record.devices.as_ref().map(|report| &report.problems);
        if order.as_ref().is_some_and(|order| order.version == config.version && order.reported.as_ref() == reported) {
            return false;
        }
        let place = config.nodes.keys().position(|id| *id == me).and_then(|place| u32::try_from(place).ok());
        *order = Some(Arc::new(DeviceOrder {
            version: config.version,
            place: place.unwrap_or(0),
            targets: targets(config, me),
            reported: reported.cloned(),
        }));
        true
    }

    /// Why the VMs of a member might not be recovered if it is lost, and what to do about that.
    pub(crate) fn unprotected(&self, overview: Overview<'_>, node: NodeId, record: &NodeRecord) -> Option<String> {
        let config = overview.context.cluster().filter(|config| config.nodes.len() > 1 && record.in_view())?;
        let methods = &config.nodes.get(&node)?.methods;
        let name = overview.context.node_name(node);
        if record.watchdog.timeout.is_some() {
            return None;
        }
        if methods.is_empty() {
            return Some(
                "it has no fence device and no watchdog that could prove it off: see belay fence-device add --help"
                    .to_owned(),
            );
        }
        if methods.iter().all(|method| needs_crash(overview.context, config, method)) {
            return Some("fence_kdump proves only a crash of its kernel: add a method that cuts its power".to_owned());
        }
        if methods.iter().all(|method| needs_crash(overview.context, config, method) || self.is_wrong(node, method)) {
            return Some(format!(
                "its fence devices may switch another machine; correct them, then: belay fence test {name}"
            ));
        }
        if let Some(problem) = self.unusable(overview, node, methods) {
            let DeviceProblem { device, reason, .. } = problem;
            return Some(format!("no member could fence it: device {device}: {reason}"));
        }
        record
            .fenced
            .is_none()
            .then(|| format!("it was never fenced so far with these devices; test that with: belay fence test {name}"))
    }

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
                let uses = |problem: &&DeviceProblem| method.devices.iter().any(|d| d.fence_device == problem.device);
                let mut problems =
                    report.problems.iter().filter(|problem| problem.node == node && counts(overview, problem));
                first = Some(problems.find(uses)?);
            }
        }
        first
    }

    /// The fence devices that members cannot use.
    pub(crate) fn device_alarms(&self, overview: Overview<'_>) -> impl Iterator<Item = Alarm> {
        let mut members: BTreeMap<(NodeId, &str, &str), Vec<String>> = BTreeMap::new();
        for (id, record) in overview.membership.iter().filter(|(_, record)| record.in_view()) {
            let report = record.devices.iter();
            for problem in report.flat_map(|r| r.problems.iter().filter(|problem| counts(overview, problem))) {
                let alike = members.entry((problem.node, &problem.device, &problem.reason)).or_default();
                alike.push(overview.context.node_name(id));
            }
        }
        self.wrong_device_alarms(overview).chain(members.into_iter().map(|((node, device, reason), members)| {
            let name = overview.context.node_name(node);
            let text = format!("{} could not fence {name} with the device {device}: {reason}", members.join(", "));
            AlarmKind::FenceDeviceFails.alarm(text).on([name])
        }))
    }
}

/// Whether a method works only for a host whose kernel has crashed.
fn needs_crash(context: &Context, config: &Cluster, method: &Method) -> bool {
    let mut devices = method.devices.iter().filter_map(|used| config.fence_devices.get(&used.fence_device));
    context.follows(Protocol::POWER) && devices.any(|device| device.effect() == FenceEffect::Dumps)
}

/// Before a new configuration is in force: a host with another outlet counts as never fenced.
pub(super) fn forget_outdated_tests(context: &Context, membership: &mut Membership, old: &Cluster, new: &Cluster) {
    if !context.follows(Protocol::WIRING) {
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
fn counts(overview: Overview<'_>, problem: &DeviceProblem) -> bool {
    let config = overview.context.host(problem.node);
    let only_storage = config.is_some_and(|node| node.opens_with(&problem.device));
    !problem.says_off || overview.membership.is_present(problem.node) && !only_storage
}

/// Each fence device of the other hosts once, with the arguments for that host.
fn targets(config: &Cluster, me: NodeId) -> Vec<DeviceTarget> {
    let flaws = config.fence_flaws();
    let mut targets: Vec<DeviceTarget> = Vec::new();
    for Node { id, name, methods, .. } in config.nodes.values().filter(|node| node.id != me) {
        let uses = methods.iter().enumerate().flat_map(|(at, method)| method.devices.iter().map(move |d| (at, d)));
        for (at, device) in uses {
            let Some(fence_device) = config.fence_devices.get(&device.fence_device) else { continue };
            let port = |device: &belay_config::model::Device| {
                let port = |(key, _): &&(String, String)| key != "action" && key != "option";
                device.arguments.iter().filter(port).cloned().collect::<Vec<_>>()
            };
            let same = |target: &DeviceTarget| {
                target.node == *id
                    && target.fence_device.name == fence_device.name
                    && port(&target.device) == port(device)
            };
            if !targets.iter().any(same) {
                let flaw = flaws.iter().find(|flaw| (flaw.node.id, flaw.method, flaw.used) == (*id, Some(at), device));
                let flaw = flaw.map(|flaw| flaw.kind.to_string());
                let (device, fence_device) = (device.clone(), fence_device.clone());
                targets.push(DeviceTarget { node: *id, name: name.clone(), device, fence_device, flaw });
            }
        }
    }
    targets
}

belay_proto::since! {
    struct DeviceReport { FIRST: problems; }
}
