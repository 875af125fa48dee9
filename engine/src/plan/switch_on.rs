//! Powers fenced hosts on again: schedules the attempts, reassigns an attempt whose member has left, and cancels the
//! task if the host has returned or is in maintenance.

use super::Plan;
use crate::mutant::{self, Mutant};
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, Decision, HostOrder};
use crate::state::fencing::SWITCH_ON_ATTEMPTS;
use crate::state::fencing::victim::{SwitchOn, SwitchOnStage};
use crate::state::membership::record::NodeState;
use belay_proto::{NodeId, NodeMode, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    let step = |(node, task): (&NodeId, &SwitchOn)| Some((*node, next_step(draft, *node, task)?, task.cause));
    for (node, order, cause) in draft.fencing().switch_ons().iter().filter_map(step).collect::<Vec<_>>() {
        draft.decide(Decision::Host(node, order), Cause::from(cause));
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let moments = state.fencing().switch_ons().values().filter_map(|task| match task.stage {
        SwitchOnStage::Waits { not_before } if not_before > state.time() => Some(not_before),
        _ => None,
    });
    if state.disarmed().is_some() { None } else { moments.min() }
}

fn next_step(state: &State, node: NodeId, task: &SwitchOn) -> Option<HostOrder> {
    let record = state.node(node)?;
    let was_shut_down = record.node_state == NodeState::Left { stopped: true } && task.asked;
    if !matches!(record.node_state, NodeState::Down(_)) && !was_shut_down {
        return Some(HostOrder::EndSwitchOn);
    }
    if record.mode.current == NodeMode::Maintenance && !task.asked {
        // An administrator may be working on the host.
        return state.is_being_switched_on(node).then_some(HostOrder::LeaveOff { because: "it is in maintenance" });
    }
    let members = state.overview().membership.online();
    let is_due = match &task.stage {
        SwitchOnStage::Waits { not_before } => *not_before <= state.time(),
        SwitchOnStage::Tried(attempt) => !members.contains(&attempt.by) && !mutant::is(Mutant::SwitchOnDiesWithFencer),
        SwitchOnStage::Done { .. } | SwitchOnStage::GivenUp => false,
    };
    if !is_due || state.disarmed().is_some() {
        return None;
    }
    if task.tries >= SWITCH_ON_ATTEMPTS {
        return Some(HostOrder::GiveUpSwitchOn);
    }
    // Rotate through the members, because the previous one may be unable to reach the device.
    let by = *members.iter().find(|id| **id >= task.next).or(members.first())?;
    Some(HostOrder::SwitchOn { by })
}
