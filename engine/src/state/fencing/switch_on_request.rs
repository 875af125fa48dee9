//! `belay switch-on`: powers on a host at an administrator's request. The members take turns as they do after fencing.

use super::methods::Purpose;
use super::victim::{SwitchOn, SwitchOnStage};
use crate::state::State;
use crate::state::journal::node_event;
use crate::state::membership::record::NodeState;
use belay_config::model::{Device, FenceEffect, Method, OffStatus};
use belay_proto::history::EventName;
use belay_proto::{Code, NodeId, RequestId};

impl State {
    pub(in crate::state) fn switch_on_by_request(
        &mut self,
        id: &RequestId,
        (via, by): (NodeId, &str),
        node: NodeId,
        method: Option<&str>,
    ) {
        let name = self.context.node_name(node);
        if let Some((code, reason)) = answer_without_work(self, node) {
            return self.answer(id, code, reason);
        }
        // Prefer the method that powered the host off. If that was a PDU, the BMC may have no power until it is back
        // on.
        let former = self.fencing.switch_ons.get(&node).map(|task| task.method.as_str());
        let usable = power_methods(self, node).into_iter().filter(|(own, _)| method.is_none_or(|named| named == own));
        let Some((method, uses)) = usable.min_by_key(|(own, _)| Some(own.as_str()) != former) else {
            let which = if method.is_some() { "of that name " } else { "" };
            let text = format!(
                "{name} has no fence method {which}that Belay trusts to switch its power: switch it on by hand"
            );
            return self.answer(id, Code::Invalid, text);
        };
        let text = format!("{by} asked to switch {name} on");
        let cause = Some(self.context.note(node_event(EventName::SwitchOnRequested, node, text), None));
        let stage = SwitchOnStage::Waits { not_before: self.context.time };
        let text = format!("{name} is being switched on by method {method}");
        let task = SwitchOn { method, uses, asked: true, next: via, tries: 0, stage, last_failure: None, cause };
        self.fencing.switch_ons.insert(node, task);
        self.answer(id, Code::Success, text);
    }
}

/// The immediate answer, if the host needs no power-on or must not be powered on now.
fn answer_without_work(state: &State, node: NodeId) -> Option<(Code, String)> {
    let name = state.context.node_name(node);
    Some(match state.membership.node_state(node) {
        None => (Code::NoNode, format!("there is no member {name}")),
        Some(NodeState::Online) => (Code::Success, format!("{name} is on already")),
        Some(NodeState::Leaving { .. }) => (Code::Again, format!("{name} is still leaving the cluster")),
        Some(NodeState::Left { stopped: false }) => {
            (Code::Failure, format!("only belayd has stopped on {name}; run there: systemctl start belayd"))
        }
        // Another member may be fencing this host, and an "on" must not race with its "off".
        Some(NodeState::Unknown | NodeState::Lost { .. }) => (
            Code::Fencing,
            format!("{name} is not proven to be off; to cut its power or find it off, run: belay fence {name}"),
        ),
        _ if state.context.disarmed.is_some() => {
            (Code::Failure, "the cluster is disarmed: end that first, with: belay arm".to_owned())
        }
        _ if state.context.shutdown.is_some() => {
            (Code::Failure, "the cluster shuts down: end that first, with: belay shutdown --cancel".to_owned())
        }
        _ if state.fencing.is_being_switched_on(node) => {
            (Code::Success, format!("{name} is being switched on already"))
        }
        _ => return None,
    })
}

/// The methods that can switch a host on, each with the positions of the devices that do it.
pub(crate) fn power_methods(state: &State, node: NodeId) -> Vec<(String, Vec<u32>)> {
    let Some((config, host)) = state.context.cluster().zip(state.context.host(node)) else { return Vec::new() };
    let switches = |used: &Device| {
        let known = config.fence_devices.get(&used.fence_device).map(|device| device.known());
        known.is_some_and(|known| known.effect == FenceEffect::Power && known.off_status != OffStatus::BeforeReset)
            && !host.opens_with(&used.fence_device)
    };
    // The task names its method, so the name must be unique.
    let is_unique = |method: &&Method| host.methods.iter().filter(|other| other.name == method.name).count() == 1;
    let with_uses = |method: &Method| {
        let uses: Vec<u32> = (0..).zip(&method.devices).filter(|(_, used)| switches(used)).map(|(at, _)| at).collect();
        (!uses.is_empty()).then(|| (method.name.clone(), uses))
    };
    state.usable_methods(node, Purpose::SwitchOn).into_iter().filter(is_unique).filter_map(with_uses).collect()
}
