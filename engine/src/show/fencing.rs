//! Alarms about fencing.

use super::serving::serving;
use crate::overview::Overview;
use crate::state::State;
use crate::state::context::Context;
use crate::state::fencing::awaited::{ALARM_AFTER, Awaited};
use crate::state::fencing::methods::unproven;
use crate::state::fencing::protection::is_real_problem;
use crate::state::fencing::switch_on_request::power_methods;
use crate::state::fencing::victim::SwitchOnStage;
use crate::state::fencing::{Fencing, Victim, faults};
use crate::state::membership::ending::DownSince;
use crate::state::membership::record::{NodeRecord, NodeState};
use belay_proto::NodeId;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::kinds::probable_fate;
use belay_proto::serving::Serving;
use belay_proto::text::word;
use belay_proto::witness::Pulse;
use std::collections::BTreeMap;

/// Whether fencing the host has failed, or all attempts to power it on have. The alarm about that failure replaces
/// `host-missing`.
///
/// A host that was only found or confirmed to be off raises both `host-stays-off` and, later, `host-missing`, because
/// existing alerts rely on either name to report a dead host.
pub(super) fn has_failed(fencing: &Fencing, node: NodeId) -> bool {
    is_not_fenced(fencing, node)
        || fencing.switch_ons().get(&node).is_some_and(|task| task.stage == SwitchOnStage::GivenUp)
}

fn is_not_fenced(fencing: &Fencing, node: NodeId) -> bool {
    fencing.victim(node).is_some_and(|victim| victim.no_method || victim.last_failure.is_some())
}

/// The hosts that Belay cannot fence, or does not switch on again.
pub(super) fn victim_alarms(state: &State) -> impl Iterator<Item = Alarm> {
    let of_victims = state.fencing().victims().filter_map(|(node, victim)| not_fenced_alarm(state, node, victim));
    of_victims
        .chain(state.overview().membership.iter().filter_map(|(node, record)| stays_off_alarm(state, node, record)))
}

/// The alarm for a host that could not be fenced. Its text says what is down, why, and what to do, in this order.
fn not_fenced_alarm(state: &State, node: NodeId, victim: &Victim) -> Option<Alarm> {
    let overview = state.overview();
    let Overview { context, membership, services } = overview;
    let name = context.node_name(node);
    let (kind, why) = match &victim.last_failure {
        _ if victim.no_method => (AlarmKind::NoFenceMethod, "it has no fence method".to_owned()),
        None => return None,
        Some(reason) if victim.faults.is_empty() => (AlarmKind::HostNotFenced, format!("fencing fails: {reason}")),
        Some(_) => (AlarmKind::HostNotFenced, faults::describe(context, node, &victim.faults)),
    };
    let writes = context.pulse(membership, node) == Some(Pulse::Writes);
    let (mut down, mut unseen) = (Vec::new(), Vec::new());
    for (service, record) in services.on(node).filter(|(_, record)| record.phase.owner() == Some(node)) {
        match serving(overview, service, record) {
            Serving::Yes | Serving::NotWanted => {}
            Serving::Unknown => unseen.push(service),
            _ => down.push(service),
        }
    }
    let fates = probable_fate(&down, false).into_iter().chain(probable_fate(&unseen, true));
    let fates: String = fates.map(|fate| fate + ". ").collect();
    let daemon =
        if membership.node_state(node) == Some(&NodeState::Lost { host_alive: true }) { "belayd on " } else { "" };
    let in_ring = membership.is_in_ring(node);
    let advice = if in_ring {
        format!("{name} is still in the corosync ring: start or restart belayd on it, or power it off")
    } else if writes {
        format!("Repair its network, or power it off and then run: belay ack-fence {name}")
    } else if let Some(device) = victim.refusals.keys().next() {
        let correct = format!("Correct the login with belay fence-device set {}", word(device));
        format!("{correct}. Or make sure that {name} is off, then run: belay ack-fence {name}")
    } else {
        format!("Make sure that {name} is off, then run: belay ack-fence {name}")
    };
    let pulse = super::witness::describe_pulse(overview, node).map(|pulse| format!("{name} is {pulse}. "));
    let hand_over = super::hand_over::describe(state, node, victim).map(|sentence| sentence + ". ");
    let witness: String = pulse.into_iter().chain(hand_over).collect();
    let text = format!("{fates}{daemon}{name} is lost, and {why}. {witness}{advice}");
    let waiting = services.on(node).filter(|(_, record)| record.waits_for_proof(node)).map(|(name, _)| name);
    let mut alarm = kind.alarm(text).on([name]).of(waiting);
    if in_ring || writes {
        alarm.commands.retain(|command| command.words.get(1).is_none_or(|verb| verb != "ack-fence"));
    }
    Some(alarm)
}

/// The alarm for a host that counts as down, and that neither Belay nor its watchdog will bring back.
fn stays_off_alarm(state: &State, node: NodeId, record: &NodeRecord) -> Option<Alarm> {
    let context = state.overview().context;
    let name = context.node_name(node);
    let (what, advice) = match (state.fencing().switch_ons().get(&node), &record.node_state) {
        (Some(task), _) if task.stage == SwitchOnStage::GivenUp && (record.is_missed() || task.asked) => (
            "could not be powered on",
            format!("Power it on by hand, or repair its fence device and run: belay switch-on {name}"),
        ),
        (None, NodeState::Down(proof)) if record.is_missed() && proof.is_hand_over() => {
            let risk = quorum_risk(state);
            let text = format!("{name} is cut off and has handed its services over{risk}. Repair its network");
            return Some(AlarmKind::HostHandedOver.alarm(text).on([name]));
        }
        (None, NodeState::Down(proof)) if record.is_missed() && proof.is_blocklisted() => (
            "stays on Ceph's blocklist until it boots",
            "Restore its power, or reset it if it is still running".to_owned(),
        ),
        (None, NodeState::Down(proof)) if record.is_missed() && context.shutdown.is_none() => {
            // A host that was only cut off from its storage is still running, so it needs no power-on.
            let runs = state.overview().membership.is_in_ring(node) || proof.is_cut_off_by_hand();
            let has_switch = !power_methods(state, node).is_empty();
            if runs || !(proof.is_by_hand() || proof.is_by_device() && has_switch) {
                return None;
            }
            (
                "stays off",
                if has_switch {
                    format!("To power it on, run: belay switch-on {name}")
                } else {
                    "Power it on by hand".to_owned()
                },
            )
        }
        _ => return None,
    };
    Some(AlarmKind::HostStaysOff.alarm(format!("{name} {what}{}. {advice}", quorum_risk(state))).on([name]))
}

/// A clause to append to a message about an absent host, if the loss of one more member could cost the quorum.
pub(super) fn quorum_risk(state: &State) -> &'static str {
    let online: Vec<NodeId> = state.online().collect();
    let is_spare = |one: &NodeId| state.could_go_on(&online.iter().copied().filter(|id| id != one).collect::<Vec<_>>());
    if online.iter().all(is_spare) { "" } else { ", and the cluster can lose quorum if one more host fails" }
}

/// What the agents of a host's fence devices printed when members checked them.
pub(super) fn agent_output(Overview { context, membership, .. }: Overview<'_>, node: NodeId) -> Vec<String> {
    let of_members = membership.iter().filter(|(_, record)| record.in_view()).flat_map(|(id, record)| {
        let problems = record.devices.iter().flat_map(|report| &report.problems);
        problems.filter(|problem| problem.node == node && problem.fault.is_some()).map(move |problem| (id, problem))
    });
    // One member for each device is enough.
    let of_devices: BTreeMap<_, _> = of_members.map(|(id, problem)| (&problem.device, (id, &problem.reason))).collect();
    of_devices
        .into_iter()
        .map(|(device, (id, reason))| format!("{} asked {device}: {reason}", context.node_name(id)))
        .collect()
}

/// The fence devices that members cannot use. The alarm stays beside `host-not-fenced`, although that names the devices
/// too: an alert that selects it must not clear while the device is still failing.
pub(super) fn device_alarms(fencing: &Fencing, overview: Overview<'_>) -> impl Iterator<Item = Alarm> {
    let mut members: BTreeMap<(NodeId, &str, String), Vec<String>> = BTreeMap::new();
    for (id, record) in overview.membership.iter().filter(|(_, record)| record.in_view()) {
        let report = record.devices.iter();
        for problem in report.flat_map(|r| r.problems.iter().filter(|problem| is_real_problem(overview, problem))) {
            let reason = faults::describe_problem(overview.context, problem);
            let alike = members.entry((problem.node, &problem.device, reason)).or_default();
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

/// One alarm for each fence method that has been found to be miswired or otherwise wrong.
fn wrong_method_alarms(fencing: &Fencing, context: &Context) -> impl Iterator<Item = Alarm> {
    fencing.wrong_methods(context).map(|(node, method, why)| {
        let name = context.node_name(node);
        AlarmKind::FenceMethodWrong.alarm(format!("Belay does not fence {name} by method {method}: {why}")).on([name])
    })
}

/// Alarms for hosts whose watchdog has failed to reset them.
pub(super) fn watchdog_alarms(Overview { context, membership, .. }: Overview<'_>) -> impl Iterator<Item = Alarm> {
    membership.iter().filter(|(_, record)| record.past_fencing.watchdog_failed).map(|(id, _)| {
        let name = context.node_name(id);
        let text = format!(
            "Belay does not rely on the watchdog of {name}, because it has failed to reset the host. Repair it, then: \
             belay node trust {name}"
        );
        AlarmKind::FenceMethodWrong.alarm(text).on([name])
    })
}

pub(super) fn unproven_alarms(Overview { context, membership, .. }: Overview<'_>) -> impl Iterator<Item = Alarm> {
    membership.iter().filter_map(|(id, _)| {
        let (risk, name) = (unproven::risk(context, membership, id)?, context.node_name(id));
        Some(AlarmKind::FencingUnproven.alarm(format!("{name} is not protected: {risk}")).on([name]))
    })
}

/// Alarms for hosts that are still running but whose lock manager has failed, so that they must be rebooted.
pub(super) fn lock_manager_alarms(fencing: &Fencing, overview: Overview<'_>) -> Vec<Alarm> {
    let waits_long = |a: &&Awaited| {
        a.since + ALARM_AFTER <= overview.context.time
            && overview.membership.fate(a.node, a.failed) == Some(DownSince::Runs)
    };
    let mut nodes: Vec<NodeId> = fencing.awaited().values().filter(waits_long).map(|a| a.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let alarm = |name: String| {
        let text =
            format!("the lock manager (DLM) on {name} has failed, and its locks stay blocked: drain and reboot {name}");
        AlarmKind::LockManagerFailed.alarm(text).on([name])
    };
    nodes.into_iter().map(|node| alarm(overview.context.node_name(node))).collect()
}
