//! Alarms about fencing.

use crate::overview::Overview;
use crate::state::context::Context;
use crate::state::fencing::awaited::{ALARM_AFTER, Awaited};
use crate::state::fencing::protection::counts;
use crate::state::fencing::victim::{SwitchOn, SwitchOnStage};
use crate::state::fencing::{Fencing, Victim};
use crate::state::membership::ending::Fate;
use belay_proto::NodeId;
use belay_proto::alarm::{Alarm, AlarmKind};
use std::collections::BTreeMap;

/// Whether an alarm says what Belay cannot do about a host.
pub(super) fn has_alarm(fencing: &Fencing, node: NodeId) -> bool {
    let failed = |victim: &Victim| victim.no_method || victim.last_failure.is_some();
    fencing.victim(node).is_some_and(failed) || fencing.switch_ons().get(&node).is_some_and(stays_off)
}

/// The hosts that Belay cannot fence, or cannot switch on again.
pub(super) fn victim_alarms(fencing: &Fencing, Overview { context, services, .. }: Overview<'_>) -> Vec<Alarm> {
    let of_victims = fencing.victims().filter_map(|(node, victim)| {
        let name = context.node_name(node);
        let waiting = services.on(node).filter(|(_, record)| record.waits_for_proof(node)).map(|(name, _)| name);
        if victim.no_method {
            let text = format!("{name} cannot be fenced: it has no fence method (belay ack-fence {name})");
            return Some(AlarmKind::NoFenceMethod.alarm(text).on([name]).of(waiting));
        }
        let text = format!(
            "fencing {name} failed {} times, and its services wait: {}; to end it by hand, make sure that {name} is \
             off, then: belay ack-fence {name}",
            victim.failures,
            victim.last_failure.as_ref()?
        );
        Some(AlarmKind::HostNotFenced.alarm(text).on([name]).of(waiting))
    });
    of_victims.chain(switch_on_alarms(fencing, context)).collect()
}

/// Whether all attempts to switch a host on failed.
fn stays_off(task: &SwitchOn) -> bool {
    task.stage == SwitchOnStage::GivenUp
}

/// Alarms for hosts that could not be switched on.
fn switch_on_alarms(fencing: &Fencing, context: &Context) -> impl Iterator<Item = Alarm> {
    fencing.switch_ons().iter().filter(|(_, task)| stays_off(task)).map(|(node, task)| {
        let said = task.last_failure.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        let name = context.node_name(*node);
        let text = format!("{name} was fenced and could not be switched on again, switch it on by hand{said}");
        AlarmKind::HostStaysOff.alarm(text).on([name])
    })
}

/// The fence devices that members cannot use.
pub(super) fn device_alarms(fencing: &Fencing, overview: Overview<'_>) -> impl Iterator<Item = Alarm> {
    let mut members: BTreeMap<(NodeId, &str, &str), Vec<String>> = BTreeMap::new();
    for (id, record) in overview.membership.iter().filter(|(_, record)| record.in_view()) {
        let report = record.devices.iter();
        for problem in report.flat_map(|r| r.problems.iter().filter(|problem| counts(overview, problem))) {
            let alike = members.entry((problem.node, &problem.device, &problem.reason)).or_default();
            alike.push(overview.context.node_name(id));
        }
    }
    wrong_method_alarms(fencing, overview.context).chain(members.into_iter().map(
        |((node, device, reason), members)| {
            let name = overview.context.node_name(node);
            let text = format!("{} could not fence {name} with the device {device}: {reason}", members.join(", "));
            AlarmKind::FenceDeviceFails.alarm(text).on([name])
        },
    ))
}

/// One alarm for each wrong method.
fn wrong_method_alarms(fencing: &Fencing, context: &Context) -> impl Iterator<Item = Alarm> {
    fencing.wrong_methods(context).map(|(node, method, why)| {
        let name = context.node_name(node);
        AlarmKind::FenceMethodWrong.alarm(format!("Belay does not fence {name} by method {method}: {why}")).on([name])
    })
}

/// Alarms for running hosts that must be restarted.
pub(super) fn lock_manager_alarms(fencing: &Fencing, overview: Overview<'_>) -> Vec<Alarm> {
    let waits_long = |a: &&Awaited| {
        a.since + ALARM_AFTER <= overview.context.time && overview.membership.fate(a.node, a.failed) == Some(Fate::Runs)
    };
    let mut nodes: Vec<NodeId> = fencing.awaited().values().filter(waits_long).map(|a| a.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let alarm = |name: String| {
        let text = format!("the lock manager on {name} has failed, and its locks wait: restart {name}");
        AlarmKind::LockManagerFailed.alarm(text).on([name])
    };
    nodes.into_iter().map(|node| alarm(overview.context.node_name(node))).collect()
}
