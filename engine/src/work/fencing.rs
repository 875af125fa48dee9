//! The fencing work of a member: fencing other hosts, powering them on again, unfencing itself, and monitoring fence
//! devices.

use super::{DeviceOrder, DeviceTarget, FenceWork, SwitchOnWork, Work, WorkKind};
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::state::State;
use crate::state::context::Context;
use crate::state::fencing::methods::false_off::{missed_within, port, presences};
use crate::state::fencing::{Attempt, Fencing, Victim, blocklist, switch_on_devices, watchdog};
use crate::state::membership::Membership;
use crate::state::membership::record::NodeState;
use belay_config::model::{Cluster, Device, Node};
use belay_proto::NodeId;
use belay_proto::witness::Pulse;
use std::sync::Arc;

/// The fence work of one member.
pub(super) fn work(state: &State, me: NodeId) -> Vec<Work> {
    let (fencing, Overview { context, membership, .. }) = (state.fencing(), state.overview());
    let of_victims = fencing.victims().filter_map(|(node, victim)| {
        let both = mutant::is(Mutant::TwoFencers);
        // If an attempt is slow, a second member helps by polling the devices' status (`only_ask`). It never switches
        // them. A victim that writes its heartbeat is not off, and the queries would only compete for its device.
        let writes = context.pulse(membership, node) == Some(Pulse::Writes);
        let helps = |attempt: &Attempt| {
            let others = || membership.online().into_iter().find(|id| *id != attempt.by);
            attempt.slow_at() <= context.time && others() == Some(me) && !victim.answered && !writes
        };
        let attempt = victim.attempt.as_ref().filter(|attempt| attempt.by == me || both || helps(attempt))?;
        let config = context.cluster()?;
        let only_ask = attempt.by != me && !both;
        let mut methods = config.nodes.get(&node).map(|n| n.methods.clone()).unwrap_or_default();
        methods.sort_by_key(|method| !fencing.is_retested(node, &method.name));
        if only_ask {
            // The helper skips devices that several hosts share, and devices that report "off" too early. Those are
            // left to the member that does the fencing.
            let users = |device: &str| config.nodes.values().filter(|n| n.fence_devices().any(|d| d == device)).count();
            let asked = |device: &Device| users(&device.fence_device) == 1 && !says_off_early(config, device);
            methods.retain(|method| method.devices.iter().all(asked));
            if methods.is_empty() {
                return None;
            }
        }
        let checks = state.fence_checks(node, &methods);
        let may_be_off = is_first_try(membership, victim, attempt)
            && membership.node_state(node) == Some(&NodeState::Lost { host_alive: false });
        let work = FenceWork {
            victim: node,
            victim_name: context.node_name(node),
            attempt: attempt.number,
            only_ask,
            head_start: attempt.head_start,
            watchdog: if only_ask { None } else { membership.get(node).and_then(watchdog::reset_within) },
            may_be_off,
            checks,
            methods,
            devices: blocklist::devices_for(context, membership, node),
        };
        Some(Work { decided: attempt.decided, what: WorkKind::Fence(work) })
    });
    of_victims.chain(switch_on_work(fencing, context, me)).chain(unfence_work(context, membership, me)).collect()
}

/// Whether it is certain that no member has yet told a device to power the victim off.
///
/// Only such an attempt queries the devices before it switches them. A retry begins with "off", so that a device whose
/// `status` never answers can still fence the host. The exception is `FenceChecks::is_behind_outage`.
fn is_first_try(membership: &Membership, victim: &Victim, attempt: &Attempt) -> bool {
    let began = membership.get(attempt.by).map(|by| by.since);
    attempt.number == victim.first_attempt && began.is_some_and(|began| began <= attempt.since)
}

fn says_off_early(config: &Cluster, used: &Device) -> bool {
    config.fence_devices.get(&used.fence_device).is_some_and(|device| device.says_off_early(used))
}

fn switch_on_work(fencing: &Fencing, context: &Context, me: NodeId) -> impl Iterator<Item = Work> {
    fencing.switch_ons().iter().filter_map(move |(node, task)| {
        let attempt = task.attempt().filter(|attempt| attempt.by == me || mutant::is(Mutant::AllSwitchOn))?;
        let work = SwitchOnWork {
            victim: *node,
            victim_name: context.node_name(*node),
            attempt: attempt.number,
            uses: switch_on_devices(context, *node, task)?,
            devices: context.cluster()?.fence_devices.clone(),
        };
        Some(Work { decided: attempt.decided, what: WorkKind::SwitchOn(work) })
    })
}

/// The work of a member that unfences itself.
fn unfence_work(context: &Context, membership: &Membership, me: NodeId) -> Option<Work> {
    let first = || membership.iter().find(|(_, record)| record.storage.is_tried()).map(|(id, _)| id);
    let me = if mutant::is(Mutant::OthersUnfence) { first()? } else { me };
    let attempt = membership.get(me).filter(|record| record.in_view())?.storage.attempt()?;
    let config = context.cluster()?;
    let work = SwitchOnWork {
        victim: me,
        victim_name: context.node_name(me),
        attempt: attempt.number,
        uses: config.nodes.get(&me)?.unfence.clone(),
        devices: blocklist::devices_for(context, membership, me),
    };
    Some(Work { decided: attempt.decided, what: WorkKind::Unfence(work) })
}

/// Updates which fence devices a host has to monitor, and returns whether that changed.
///
/// Monitoring is suspended while any host is being fenced, powered on or unfenced, because a device may allow only one
/// session at a time.
pub(super) fn order_devices(
    fencing: &Fencing,
    overview: Overview<'_>,
    me: NodeId,
    order: &mut Option<Arc<DeviceOrder>>,
) -> bool {
    let opens = overview.membership.iter().any(|(_, record)| record.storage.is_about_to_open());
    let idle = fencing.victims().next().is_none() && fencing.switch_ons().is_empty() && !opens;
    let record = overview.membership.get(me).filter(|record| idle && record.in_view());
    let Some((record, config)) = record.zip(overview.context.cluster()) else { return order.take().is_some() };
    let reported = record.devices.as_ref().map(|report| &report.problems);
    let members = || presences(overview.context, overview.membership);
    let others = || {
        let others = overview.membership.iter().filter(|(id, record)| *id != me && record.in_view());
        others.map(|(id, record)| (id, record.devices.as_ref().map_or(&[][..], |report| &report.problems)))
    };
    let is_current = |order: &DeviceOrder| {
        order.version == config.version
            && order.reported.as_ref() == reported
            && overview.unheard_absentees().eq(order.awaited.iter().copied())
            && members().eq(order.members.iter().map(|(id, presence)| (*id, *presence)))
            && others().count() == order.others.len()
            && others().all(|(id, problems)| order.others.get(&id).is_some_and(|known| known == problems))
    };
    if order.as_deref().is_some_and(is_current) {
        return false;
    }
    let place = config.nodes.keys().position(|id| *id == me).and_then(|place| u32::try_from(place).ok());
    *order = Some(Arc::new(DeviceOrder {
        version: config.version,
        place: place.unwrap_or(0),
        targets: targets(config, me),
        members: members().collect(),
        missed_within: missed_within(config),
        reported: reported.cloned(),
        host: me,
        awaited: overview.unheard_absentees().collect(),
        others: others().map(|(id, problems)| (id, problems.to_vec())).collect(),
    }));
    true
}

/// Each fence device of the other hosts once, with the arguments for that host.
fn targets(config: &Cluster, me: NodeId) -> Vec<DeviceTarget> {
    let flaws = config.fence_flaws();
    let mut targets: Vec<DeviceTarget> = Vec::new();
    for node @ Node { id, name, methods, .. } in config.nodes.values().filter(|node| node.id != me) {
        let uses = methods.iter().enumerate().flat_map(|(at, method)| method.devices.iter().map(move |d| (at, d)));
        for (at, device) in uses {
            let Some(fence_device) = config.fence_devices.get(&device.fence_device) else { continue };
            let same = |target: &DeviceTarget| {
                target.node == *id
                    && target.fence_device.name == fence_device.name
                    && port(&target.device) == port(device)
            };
            if !targets.iter().any(same) {
                let flaw = flaws.iter().find(|flaw| (flaw.node.id, flaw.method, flaw.used) == (*id, Some(at), device));
                let flaw = flaw.map(|flaw| flaw.kind.to_string());
                let addresses =
                    if config.is_power_switch(node, device) { config.addresses_to_ping(node) } else { Vec::new() };
                let (device, fence_device) = (device.clone(), fence_device.clone());
                targets.push(DeviceTarget { node: *id, name: name.clone(), device, fence_device, flaw, addresses });
            }
        }
    }
    targets
}
