//! Decisions about the whole cluster.

use crate::state::State;
use crate::state::journal::event;
use crate::state::patch::PatchChange;
use belay_proto::history::{EventId, EventName};
use belay_proto::{Code, NodeId, RequestId, Timestamp};
use std::collections::BTreeSet;

#[derive(Debug)]
pub(crate) enum ClusterOrder {
    /// The time is over for which it was disarmed.
    Arm,
    /// All members check themselves and their VMs.
    BeginChecks,
    /// The same only because time has passed, so the next pause is longer.
    RepeatChecks,
    /// Belay looks at the load again then.
    BalanceAt(Timestamp),
    /// The run of `belay patch` goes on, or pauses.
    Patch(PatchChange),
    /// These hosts shut down, or have done so. If they go `in_a_row`, no service starts or moves.
    HostsGoDown { hosts: BTreeSet<NodeId>, in_a_row: bool },
    /// Members that joined during a shutdown go with the others.
    ShutDownLateHosts,
    /// The hosts switch themselves off, and the requests for the shutdown get this answer.
    LetHostsGo { code: Code, reason: String },
    /// Services start again.
    EndShutdown { why: &'static str },
    /// A lock manager does not wait for the end of a host any more.
    AnswerLockManager { id: RequestId, code: Code, reason: String },
}

pub(super) fn apply(state: &mut State, order: ClusterOrder, cause: Option<EventId>) {
    let State { context, membership, requests, .. } = state;
    match order {
        ClusterOrder::Arm => state.arm_again("the disarmed time is over: the cluster is armed again"),
        ClusterOrder::BalanceAt(time) => context.balances_at = Some(time),
        ClusterOrder::Patch(change) => state.change_patch(change),
        ClusterOrder::RepeatChecks => state.checks.repeat(context),
        ClusterOrder::BeginChecks => state.checks.begin(context),
        ClusterOrder::HostsGoDown { hosts, in_a_row } => {
            (context.hosts_shut_down, context.hosts_go_in_a_row) = (hosts, in_a_row);
        }
        ClusterOrder::ShutDownLateHosts => {
            let Some(shutdown) = &mut context.shutdown else { return };
            for (id, boot) in membership.boots() {
                shutdown.boots.entry(id).or_insert(boot);
            }
        }
        ClusterOrder::LetHostsGo { code, reason } => {
            let Some(shutdown) = &mut context.shutdown else { return };
            let waiting = std::mem::take(&mut shutdown.requests);
            if shutdown.stopped.is_none() {
                (shutdown.stopped, shutdown.boots) = (Some(context.index), membership.boots());
                context.note(event(EventName::HostsPowerOff, reason.clone()), cause);
            }
            waiting.iter().for_each(|id| requests.answer(context, id, code, reason.clone(), None));
        }
        ClusterOrder::EndShutdown { why } => state.end_shutdown(why),
        ClusterOrder::AnswerLockManager { id, code, reason } => {
            state.fencing.stop_awaiting(&id);
            requests.answer(context, &id, code, reason, None);
        }
    }
}
