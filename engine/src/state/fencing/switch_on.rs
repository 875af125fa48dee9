//! Powering a fenced host on again: the second half of a power cycle.
//!
//! A host's services start elsewhere as soon as it is off, and none of them waits for the power-on. The task is part of
//! the replicated state, so the host does not stay off just because the member that fenced it has crashed. One member
//! tries at a time, and the next one takes over if it fails or leaves. The task is over when the devices confirm it,
//! the host rejoins, or an administrator intervenes by setting maintenance mode or changing the fence devices. After
//! [`SWITCH_ON_ATTEMPTS`] failures, Belay raises an alarm and leaves the host to the administrator.
//!
//! Belay must never power on a host that it did not power off, unless an administrator asks for that
//! (`switch_on_request.rs`). It therefore uses only the devices that the fencing member named, from the method that
//! fenced the host, and only while the host is proven down.

use super::victim::{Attempt, SwitchOn, SwitchOnStage};
use super::{Context, Fencing, faults};
use crate::state::journal::node_event;

use belay_config::model::Device;

use belay_proto::history::{EventId, EventName};
use belay_proto::{NodeId, ReplayRule, Span, Timestamp};
use std::collections::BTreeMap;

/// The maximum number of attempts to power a fenced host on, by all members together.
pub const SWITCH_ON_ATTEMPTS: u32 = 5;

/// The delay after a failed attempt. It can be generous, since no service is waiting and a power switch may be slow.
const AGAIN_AFTER: Span = Span::seconds(10);

impl Fencing {
    /// Schedules the power-on of a host that `by` has just fenced. `uses` are positions of devices within `method`.
    pub(in crate::state) fn order_switch_on(
        &mut self,
        context: &mut Context,
        node: NodeId,
        by: NodeId,
        (method, uses): (&str, &[u32]),
        cause: EventId,
    ) {
        // Leave out fabric fencing devices. A host that was cut off from its storage is still running, and must not get
        // it back before it has rebooted. It then unfences itself.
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

    /// The power-on task of each host, including finished ones.
    pub(crate) fn switch_ons(&self) -> &BTreeMap<NodeId, SwitchOn> {
        &self.switch_ons
    }

    /// Assigns the next power-on attempt to the member `by`.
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

    /// Applies the outcome of a power-on attempt. Ignores reports about any attempt but the current one.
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
        let is_apart = context.has(ReplayRule::AgentOutputIsApart);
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

    /// Cancels the power-on, so that the host stays off.
    pub(in crate::state) fn cancel_switch_on(&mut self, context: &mut Context, node: NodeId, because: &str) {
        if let Some(task) = self.switch_ons.remove(&node) {
            let name = context.node_name(node);
            let text = format!("{name} is fenced and stays off: {because}; switch it on by hand");
            context.note(node_event(EventName::HostStaysOff, node, text), task.cause);
        }
    }

    /// Drops the power-on task of a host that has rejoined or may be running.
    pub(in crate::state) fn end_for_returned_host(&mut self, context: &mut Context, node: NodeId, in_view: bool) {
        let Some(task) = self.switch_ons.remove(&node) else { return };
        // A host with redundant power supplies boots as soon as one of them has power. Warn if the task did not finish,
        // because nobody might notice that another supply is still off.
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

    /// The devices of each unfinished power-on. Taken before a configuration change, for `review_switch_ons`.
    pub(in crate::state) fn pending_switch_ons(&self, context: &Context) -> BTreeMap<NodeId, Vec<Device>> {
        let pending = self.switch_ons.iter().filter(|(_, task)| !matches!(task.stage, SwitchOnStage::Done { .. }));
        pending.filter_map(|(node, task)| Some((*node, devices(context, *node, task)?))).collect()
    }

    /// Reviews unfinished power-ons after a configuration change.
    ///
    /// If a host's devices have changed, the task is cancelled and the administrator has to power it on. If they are
    /// the same, a task that had run out of attempts starts over, since the change may have corrected a password.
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

    /// Withdraws power-on attempts while the cluster is disarmed. They are retried once it is armed again.
    pub(super) fn hold_switching_on(&mut self, time: Timestamp) {
        for task in self.switch_ons.values_mut().filter(|task| matches!(task.stage, SwitchOnStage::Tried(_))) {
            task.stage = SwitchOnStage::Waits { not_before: time };
        }
    }

    /// Whether an attempt to power this host on is pending or in progress.
    pub(in crate::state) fn is_being_switched_on(&self, node: NodeId) -> bool {
        let stage = self.switch_ons.get(&node).map(|task| &task.stage);
        matches!(stage, Some(SwitchOnStage::Waits { .. } | SwitchOnStage::Tried(_)))
    }

    /// The attempt to power this host on that is in progress, if any.
    pub(in crate::state) fn switch_on_attempt(&self, node: NodeId) -> Option<&Attempt> {
        self.switch_ons.get(&node)?.attempt()
    }

    /// Describes the progress of the power-on, for the status.
    pub(crate) fn describe_switch_on(&self, context: &Context, node: NodeId) -> Option<String> {
        let task = self.switch_ons.get(&node)?;
        let failed = task.last_failure.as_ref().map(|_| format!(" (failed {})", faults::times(task.tries)));
        let failed = failed.unwrap_or_default();
        Some(match &task.stage {
            SwitchOnStage::Waits { .. } => format!("to be powered on again{failed}"),
            SwitchOnStage::Tried(attempt) => {
                format!("being powered on again by {}", context.node_name(attempt.by))
            }
            SwitchOnStage::Done { by } => {
                format!("powered on again by {}, has not rejoined yet", context.node_name(*by))
            }
            SwitchOnStage::GivenUp => format!("power it on by hand{failed}"),
        })
    }
}

/// The devices that a power-on task uses, or `None` if the configuration no longer has them.
pub(crate) fn devices(context: &Context, node: NodeId, task: &SwitchOn) -> Option<Vec<Device>> {
    let mut named = context.host(node)?.methods.iter().filter(|method| method.name == task.method);
    // If two methods share the name, the positions could select devices that must not be switched on.
    let (method, None) = (named.next()?, named.next()) else { return None };
    task.uses.iter().map(|place| method.devices.get(*place as usize).cloned()).collect()
}
