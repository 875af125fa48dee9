//! Whether a VM or service is actually serving its users, which is more than being in the state `started`. The status
//! passes the answer on to `top`, the console, notifications and metrics.

use crate::life::{AfterStop, Phase, StartWhen};
use crate::overview::Overview;
use crate::reason::VmFault;
use crate::state::membership::record::NodeState;
use crate::state::services::record::ServiceRecord;
use belay_proto::serving::Serving;
use belay_proto::witness::Pulse;
use belay_proto::{NodeId, ServiceName};

pub(crate) fn serving(overview: Overview<'_>, name: &ServiceName, record: &ServiceRecord) -> Serving {
    if !is_wanted(record) {
        return Serving::NotWanted;
    }
    let Some(owner) = record.phase.owner() else { return Serving::Down };
    match overview.membership.node_state(owner) {
        Some(NodeState::Lost { host_alive: false }) => match overview.context.pulse(overview.membership, owner) {
            Some(Pulse::Writes) => Serving::Unknown,
            _ => Serving::HostLost,
        },
        Some(NodeState::Down(_) | NodeState::Left { stopped: true }) => Serving::Down,
        _ if !record.phase.serves() || record.resource_group.recovers => Serving::Down,
        _ => stands_in_the_way(overview, name, record, owner).unwrap_or(Serving::Yes),
    }
}

fn is_wanted(record: &ServiceRecord) -> bool {
    match record.phase {
        Phase::Disabled | Phase::Stopped { wanted: StartWhen::AtNextView } => false,
        Phase::Stopped { .. } => !record.frozen,
        Phase::Stopping { then, .. } | Phase::Locating { then: Some(then), .. } => {
            !matches!(then, AfterStop::Stop | AfterStop::Disable { .. })
        }
        _ => true,
    }
}

/// What keeps a started service from serving its users. Causes are listed before their effects: a guest whose storage
/// hangs also appears hung, but the storage is what gets reported.
fn stands_in_the_way(
    overview: Overview<'_>,
    name: &ServiceName,
    record: &ServiceRecord,
    owner: NodeId,
) -> Option<Serving> {
    let Some(host) = overview.membership.get(owner) else { return Some(Serving::Unknown) };
    let is_unseen = !host.in_view()
        || !name.is_resource_group() && host.hypervisor_error().is_some()
        || matches!(record.fault(), Some(VmFault::Unknown(_) | VmFault::Missing));
    let reasons = [
        (record.guest_pause().is_some(), Serving::Paused),
        (host.hanging_storage.services.contains_key(name), Serving::StorageHangs),
        (host.in_view() && record.hung_qemu().is_some(), Serving::QemuHangs),
        (host.in_view() && record.hang().is_some(), Serving::GuestHangs),
        (host.in_view() && super::health::has_no_network(overview, name, owner), Serving::NoNetwork),
        (is_unseen, Serving::Unknown),
    ];
    reasons.into_iter().find_map(|(holds, reason)| holds.then_some(reason))
}
