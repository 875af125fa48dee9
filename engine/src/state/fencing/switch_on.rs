//! Switching a fenced host on again: the second half of a power cycle.
//!
//! As soon as the host is off, its services start on other hosts, and no service waits for the rest. One member
//! switches the host on again; if it fails or dies, the next member continues. So a host does not stay off only
//! because the member that fenced it died. This ends when the devices confirm it, the host is a member again, or an
//! administrator decides otherwise (maintenance, other fence devices). After [`SWITCH_ON_ATTEMPTS`] failures Belay
//! raises an alarm, and an administrator must look.
//!
//! What must never happen here: Belay switches on a host that it did not switch off. It uses only devices of the
//! method that fenced the host, as the fencing member named them, and only while the host is proven down.
//! Only an administrator can ask for more (`switch_on_request.rs`).

use super::victim::{Attempt, SwitchOn, SwitchOnStage};
use super::{Context, Fencing, faults};
use crate::state::journal::node_event;

use belay_config::model::Device;

use belay_proto::history::{EventId, EventName};
use belay_proto::{NodeId, Rule, Span, Timestamp};
use std::collections::BTreeMap;

/// The number of attempts to switch a fenced host on, by all members together.
pub const SWITCH_ON_ATTEMPTS: u32 = 5;

/// The pause after a failed attempt. No service waits for it, and a power switch may need a moment.
const AGAIN_AFTER: Span = Span::seconds(10);

impl Fencing {
    /// A host was fenced by devices that must switch it on again.
    pub(in crate::state) fn order_switch_on(
        &mut self,
        context: &mut Context,
        node: NodeId,
        by: NodeId,
        (method, uses): (&str, &[u32]),
        cause: EventId,
    ) {
        // A host that is only cut off from its storage still runs. It opens its storage itself, after a restart.
        let opens = |place: &u32| {
            let node = context.host(node);
            let method = node.and_then(|node| node.methods.iter().find(|known| known.name == method));
            let device =
                method.and_then(|method| method.devices.get(*place as usize)).map(|device| &device.fence_device);
            node.zip(device).is_some_and(|(node, device)| node.opens_with(device))
        };
        let uses: Vec<u32> = uses.iter().copied().filter(|place| !opens(place)).collect();
        if uses.is_empty() {
            return;
        }
        let task = SwitchOn {
            method: method.to_owned(),
            uses,
            asked: self.is_asked_for(node),
            next: by,
            tries: 0,
            stage: SwitchOnStage::Waits { not_before: context.time },
            last_failure: None,
            cause: Some(cause),
        };
        let known = devices(context, node, &task).is_some();
        self.switch_ons.insert(node, task);
        if !known {
            let because = "its configuration has no such fence method any more, or two of that name";
            self.cancel_switch_on(context, node, because);
        }
    }

    /// The hosts that must be switched on again, or were.
    pub(crate) fn switch_ons(&self) -> &BTreeMap<NodeId, SwitchOn> {
        &self.switch_ons
    }

    /// A member begins an attempt.
    pub(in crate::state) fn begin_switching_on(
        &mut self,
        context: &mut Context,
        node: NodeId,
        by: NodeId,
        cause: Option<EventId>,
    ) {
        let number = self.next_attempt(node);
        let Some(task) = self.switch_ons.get_mut(&node) else { return };
        let (fencer, name) = (context.node_name(by), context.node_name(node));
        let text = match task.tries {
            0 => format!("{fencer} switches {name} on again"),
            tries => format!("{fencer} switches {name} on again (attempt {} of {SWITCH_ON_ATTEMPTS})", tries + 1),
        };
        task.cause = Some(context.note(node_event(EventName::SwitchingOn, node, text), cause));
        task.tries += 1;
        task.next = NodeId(by.0.saturating_add(1));
        let (decided, since) = (context.index, context.time);
        task.stage = SwitchOnStage::Tried(Attempt { number, by, decided, since, reset_at: None, head_start: None });
    }

    /// An attempt ended.
    pub(in crate::state) fn switching_on_ended(
        &mut self,
        context: &mut Context,
        from: NodeId,
        node: NodeId,
        number: u32,
        failure: Option<&str>,
    ) {
        let Some(task) = self.switch_ons.get_mut(&node) else { return };
        if task.attempt().is_none_or(|attempt| attempt.number != number || attempt.by != from) {
            return;
        }
        let (name, by, last) = (context.node_name(node), context.node_name(from), task.tries >= SWITCH_ON_ATTEMPTS);
        let is_apart = context.has(Rule::AgentOutputIsApart);
        let (stage, happened, text) = match failure {
            None => {
                let text = format!("{by} has switched {name} on again; it takes VMs once its belayd is back");
                (SwitchOnStage::Done { by: from }, EventName::SwitchedOn, text)
            }
            Some(reason) => {
                let then = if last { String::new() } else { format!(", trying again in {AGAIN_AFTER}") };
                let reason = if is_apart { String::new() } else { format!(": {reason}") };
                let text = format!("{by} could not switch {name} on again{then}{reason}");
                (SwitchOnStage::Waits { not_before: context.time + AGAIN_AFTER }, EventName::SwitchOnFailed, text)
            }
        };
        let event = context.note(node_event(happened, node, text), task.cause);
        if let Some(output) = failure
            && is_apart
        {
            faults::note_output(context, node, output, event);
        }
        task.cause = Some(event);
        task.stage = stage;
        task.last_failure = failure.map(str::to_owned);
        if failure.is_some() && last {
            self.give_up_switching_on(context, node);
        }
    }

    pub(in crate::state) fn give_up_switching_on(&mut self, context: &mut Context, node: NodeId) {
        let Some(task) = self.switch_ons.get_mut(&node) else { return };
        task.stage = SwitchOnStage::GivenUp;
        let text = format!(
            "{} is fenced and stays off: {SWITCH_ON_ATTEMPTS} attempts to switch it on again failed; switch it on by hand",
            context.node_name(node)
        );
        context.note(node_event(EventName::SwitchOnGivenUp, node, text), task.cause);
    }

    /// Cancels the work: the host stays off.
    pub(in crate::state) fn cancel_switch_on(&mut self, context: &mut Context, node: NodeId, because: &str) {
        if let Some(task) = self.switch_ons.remove(&node) {
            let name = context.node_name(node);
            let text = format!("{name} is fenced and stays off: {because}; switch it on by hand");
            context.note(node_event(EventName::HostStaysOff, node, text), task.cause);
        }
    }

    /// The host is a member again, or may be running: either way it must not be switched on.
    pub(in crate::state) fn end_for_returned_host(&mut self, context: &mut Context, node: NodeId, in_view: bool) {
        let Some(task) = self.switch_ons.remove(&node) else { return };
        // A host boots with one power supply, and an administrator may not notice that the other is off.
        if task.uses.len() < 2 || !in_view || matches!(task.stage, SwitchOnStage::Done { .. }) {
            return;
        }
        let said = task.last_failure.map(|reason| format!(": {reason}")).unwrap_or_default();
        let text = format!(
            "{} is back before all devices of method {} had switched it on: check that each of its power supplies has \
             power{said}",
            context.node_name(node),
            task.method
        );
        context.note(node_event(EventName::PartlySwitchedOn, node, text), task.cause);
    }

    /// The devices of each host that must be switched on, before a new configuration is in force.
    pub(in crate::state) fn pending_switch_ons(&self, context: &Context) -> BTreeMap<NodeId, Vec<Device>> {
        let pending = self.switch_ons.iter().filter(|(_, task)| !matches!(task.stage, SwitchOnStage::Done { .. }));
        pending.filter_map(|(node, task)| Some((*node, devices(context, *node, task)?))).collect()
    }

    /// After a new configuration: an administrator who changed the fence devices of a host switches it on by hand.
    /// With the same devices Belay tries again, since their agents may have a corrected password.
    pub(in crate::state) fn review_switch_ons(
        &mut self,
        context: &mut Context,
        pending: &BTreeMap<NodeId, Vec<Device>>,
    ) {
        for (node, uses) in pending {
            let Some(task) = self.switch_ons.get_mut(node) else { continue };
            if devices(context, *node, task).as_ref() != Some(uses) {
                self.cancel_switch_on(context, *node, "its fence devices were changed meanwhile");
            } else if task.stage == SwitchOnStage::GivenUp {
                task.tries = 0;
                task.stage = SwitchOnStage::Waits { not_before: context.time };
            }
        }
    }

    /// While the cluster is disarmed, no member switches a host on. The work continues afterwards.
    pub(super) fn hold_switching_on(&mut self, time: Timestamp) {
        for task in self.switch_ons.values_mut().filter(|task| matches!(task.stage, SwitchOnStage::Tried(_))) {
            task.stage = SwitchOnStage::Waits { not_before: time };
        }
    }

    /// Whether Belay is about to switch on a host that is off.
    pub(in crate::state) fn is_being_switched_on(&self, node: NodeId) -> bool {
        let stage = self.switch_ons.get(&node).map(|task| &task.stage);
        matches!(stage, Some(SwitchOnStage::Waits { .. } | SwitchOnStage::Tried(_)))
    }

    /// The attempt to switch a host on that is under way.
    pub(in crate::state) fn switch_on_attempt(&self, node: NodeId) -> Option<&Attempt> {
        self.switch_ons.get(&node)?.attempt()
    }

    /// A few words for the status of a host that is off.
    pub(crate) fn switch_on_words(&self, context: &Context, node: NodeId) -> Option<String> {
        let task = self.switch_ons.get(&node)?;
        let failed = task.last_failure.as_ref().map(|_| format!(" (failed {})", faults::times(task.tries)));
        let failed = failed.unwrap_or_default();
        Some(match &task.stage {
            SwitchOnStage::Waits { .. } => format!("to be switched on again{failed}"),
            SwitchOnStage::Tried(attempt) => {
                format!("being switched on again by {}", context.node_name(attempt.by))
            }
            SwitchOnStage::Done { by } => {
                format!("switched on again by {}, not back yet", context.node_name(*by))
            }
            SwitchOnStage::GivenUp => format!("switch it on by hand{failed}"),
        })
    }
}

/// The devices that switch a host on again. `None` if the configuration lacks them.
pub(crate) fn devices(context: &Context, node: NodeId, task: &SwitchOn) -> Option<Vec<Device>> {
    let mut named = context.host(node)?.methods.iter().filter(|method| method.name == task.method);
    // Two methods of the same name are ambiguous, and some devices must not be switched on.
    let (method, None) = (named.next()?, named.next()) else { return None };
    task.uses.iter().map(|place| method.devices.get(*place as usize).cloned()).collect()
}
