//! Decisions about a host.

use crate::overview::Remaining;
use crate::state::State;
use crate::state::fencing::proof::FencedProof;
use crate::state::journal::node_event;
use crate::state::membership::health::HealthChange;
use crate::state::membership::record::Evacuation;
use belay_proto::history::{EventId, EventName};
use belay_proto::{Code, NodeId, ServiceName, Span};

#[derive(Debug)]
pub(crate) enum HostOrder {
    /// Fence this member because the storage at `place` hangs there, and `other` could run `service`.
    FenceForStorage { place: String, service: ServiceName, other: NodeId },
    /// Fence this member because it could not stop this service.
    FenceForFailedStop(ServiceName),
    /// Fence this member because this VM is waiting for its unresponsive hypervisor.
    FenceForHypervisor(ServiceName),
    /// Restart its unresponsive hypervisor.
    RestartHypervisor,
    /// Postpone fencing it, because this service cannot leave it.
    Spare(ServiceName),
    /// Cancel its fencing, because the other hosts need its vote for quorum.
    CancelFencing,
    /// Move its services away before it is fenced. `None` ends the evacuation.
    Evacuate(Option<Evacuation>),
    /// Do not fence it for now, because these services could not be moved away.
    FailEvacuation { left: String },
    /// Treat it as lost, because nothing proves any more that it is down.
    CountAsLost,
    /// Make this absent host a victim. With `clean_start`, a host that was never seen is assumed to be off instead.
    ScheduleFencing,
    /// Have the member `by` fence it. With a `head_start`, the victim has that long to win the fence race.
    Fence { by: NodeId, head_start: Option<Span> },
    /// It has neither a fence method nor a watchdog.
    CannotFence,
    /// Revoke its lease on the witnesses, or withdraw that revocation.
    RevokeLease { is_wanted: bool },
    /// Ask it to hand its services over, or withdraw that request.
    HandOver { is_wanted: bool },
    /// Treat it as lost again, because its hand-over does not cover what is now waiting for it.
    DoubtHandOver,
    /// Withdraw the attempt: its member has left, and another member is using the same device.
    WaitForDevice,
    /// Accept its devices' earlier "off", now that it has left the ring.
    BelieveOff,
    /// Answer the request to fence it.
    EndFenceRequest(FenceEnd),
    /// Have the member `by` power it on again.
    SwitchOn { by: NodeId },
    /// Stop trying to power it on, because all attempts have failed.
    GiveUpSwitchOn,
    /// Cancel its power-on, and leave it off.
    LeaveOff { because: &'static str },
    /// Drop its power-on, because it has rejoined or may be running.
    EndSwitchOn,
    /// Bring its unfencing up to date with its node state and the configuration.
    UpdateStorage,
    /// Have it unfence itself.
    Unfence,
    /// Let it take services again after its NFS locks were released.
    EndNfsPause,
    /// Record that it has begun or ceased to accept services.
    Available(bool),
    /// Record a change in its health.
    Health(HealthChange),
    /// Record the progress of its drain.
    Drain(DrainState),
    /// Have it arm or disarm its watchdog.
    Watchdog { armed: bool },
}

/// How a request to fence a host ends.
#[derive(Debug)]
pub(crate) enum FenceEnd {
    Down(FencedProof),
    Failed(String),
    /// Its devices say "off", but it stays in the ring.
    StillAnswers,
    /// These hosts were lost instead of it, so its device may be wired to one of them.
    HitOthers(Vec<NodeId>),
    CameBack,
}

#[derive(Debug)]
pub(crate) enum DrainState {
    UnderWay,
    Empty,
    Blocked(Remaining),
}

pub(super) fn apply(state: &mut State, node: NodeId, order: HostOrder, cause: Option<EventId>) {
    let State { context, membership, fencing, requests, services, .. } = state;
    match order {
        HostOrder::FenceForStorage { place, service, other } => {
            let (name, other) = (context.node_name(node), context.node_name(other));
            let text = format!(
                "{name} gives up its VMs, and has to be fenced: {place} does not answer there, and {other} could run {service}"
            );
            let event = context.note(node_event(EventName::HostGivesUp, node, text), cause);
            state.fence_for_fault(node, event);
        }
        HostOrder::FenceForFailedStop(service) => {
            let text =
                format!("{} gives up, and has to be fenced: it could not stop {service}", context.node_name(node));
            let event = context.note(node_event(EventName::HostGivesUp, node, text), cause);
            services.note_caused_fencing(&service, Some(context.time));
            state.fence_for_fault(node, event);
        }
        HostOrder::FenceForHypervisor(service) => {
            let name = context.node_name(node);
            let text = format!(
                "{name} gives up, and has to be fenced: {service} waits for its hypervisor, which does not answer"
            );
            let event = context.note(node_event(EventName::HostGivesUp, node, text), cause);
            state.fence_for_fault(node, event);
        }
        HostOrder::RestartHypervisor => {
            let text =
                format!("{} restarts libvirt, which does not answer; the guests run on", context.node_name(node));
            context.note(node_event(EventName::HypervisorRestarts, node, text), cause);
            membership.restart_hypervisor(context, node);
        }
        HostOrder::Spare(service) => {
            let text = format!("{} does not give up: {service} is still there", context.node_name(node));
            context.note(node_event(EventName::HostStays, node, text), cause);
            membership.spare(context, node);
        }
        HostOrder::CancelFencing => {
            let text = format!("{} does not give up: the other hosts would have no quorum", context.node_name(node));
            context.note(node_event(EventName::HostStays, node, text), cause);
            state.cancel_fault_fencing(node);
        }
        HostOrder::Evacuate(evacuation) => {
            if let Some(evacuation) = &evacuation {
                let (name, time) = (context.node_name(node), evacuation.until.since(context.time));
                let cause_words = evacuation.describe();
                let text = format!("{name} {cause_words}: all else has {time} to leave, before {name} is fenced");
                context.note(node_event(EventName::HostEmptiedForFencing, node, text), cause);
            }
            membership.evacuate(node, evacuation);
        }
        HostOrder::FailEvacuation { left } => {
            let text = format!("{} does not give up, because fencing it would kill {left}", context.node_name(node));
            context.note(node_event(EventName::HostStays, node, text), cause);
            let evacuation = membership.get(node).and_then(|record| record.evacuation.clone());
            membership.evacuate(node, evacuation.map(|it| Evacuation { has_failed: true, ..it }));
        }
        HostOrder::CountAsLost => membership.count_as_lost(context, node),
        HostOrder::ScheduleFencing => state.schedule_fencing(node, false),
        HostOrder::Fence { by, head_start } => {
            if let Some(forged) = fencing.begin_attempt(context, membership, node, (by, head_start), cause) {
                state.release(node, &forged);
            }
        }
        HostOrder::CannotFence => fencing.lacks_methods(context, node, cause),
        HostOrder::RevokeLease { is_wanted } => state.revoke_lease(node, is_wanted, cause),
        HostOrder::HandOver { is_wanted } => state.ask_for_hand_over(node, is_wanted, cause),
        HostOrder::DoubtHandOver => state.doubt_hand_over(node),
        HostOrder::WaitForDevice => fencing.drop_attempt(node),
        HostOrder::BelieveOff => state.believe_off(node),
        HostOrder::EndFenceRequest(end) => state.end_fence_request(node, end, cause),
        HostOrder::SwitchOn { by } => fencing.begin_switching_on(context, node, by, cause),
        HostOrder::GiveUpSwitchOn => fencing.give_up_switching_on(context, node),
        HostOrder::LeaveOff { because } => fencing.cancel_switch_on(context, node, because),
        HostOrder::EndSwitchOn => fencing.end_for_returned_host(context, node, membership.is_present(node)),
        HostOrder::UpdateStorage => {
            for id in membership.update_storage(context, node) {
                let reason = "the host has left; it unfences itself when it returns";
                requests.answer(context, &id, Code::Failure, reason, None);
            }
        }
        HostOrder::Unfence => {
            let has_services = services.on(node).next().is_some();
            membership.begin_unfencing(context, node, (fencing.next_attempt(node), has_services), cause);
        }
        HostOrder::EndNfsPause => membership.set_nfs_restart(node, None),
        HostOrder::Available(available) => {
            context.postpone_balance();
            membership.note_available(node, available);
        }
        HostOrder::Health(change) => membership.change_health(context, node, change),
        HostOrder::Drain(drain) => {
            if let Some((id, code, reason)) = membership.note_drain(context, node, &drain, cause) {
                requests.answer(context, &id, code, reason, None);
            }
        }
        HostOrder::Watchdog { armed } => state.ask_for_watchdog(node, armed),
    }
}
