//! The status of hosts and services, and why a service is in its state.

use super::reasons;
use crate::life::Phase;
use crate::overview::{Overview, size_of};
use crate::state::State;
use crate::state::guard::InvariantViolation;
use crate::state::membership::record::{NodeRecord, NodeState};
use crate::state::services::record::{ExtraCopy, ServiceRecord};
use belay_proto::control::{Copy, CopyFate, MemberStatus, ServiceStatus, WhyReply};
use belay_proto::entry::Departure;
use belay_proto::guest::{Crashes, Screenshot};
use belay_proto::migration::MigrationStatus;
use belay_proto::{NodeId, ServiceName, ServiceState, Timestamp};
use std::collections::BTreeMap;

impl State {
    /// All members, ascending by id.
    #[must_use]
    pub fn member_statuses(&self, me: NodeId) -> Vec<MemberStatus> {
        self.member_statuses_at(me, self.time())
    }

    /// The member statuses as of `now`. The state's own time advances only with entries, so it lags behind while the
    /// cluster waits.
    pub(crate) fn member_statuses_at(&self, me: NodeId, now: Timestamp) -> Vec<MemberStatus> {
        let membership = self.overview().membership;
        let mut used_mib: BTreeMap<NodeId, u64> = BTreeMap::new();
        for (_, record, service) in self.overview().configured_services() {
            if let Some(owner) = record.phase.owner() {
                let size = size_of(service.map(|service| &service.policy), record);
                let used = used_mib.entry(owner).or_default();
                *used = used.saturating_add(size.memory_mib);
            }
        }
        let used = |id| used_mib.get(&id).copied().unwrap_or_default();
        membership.iter().map(|(id, record)| member_status(self, id, record, me, used(id), now)).collect()
    }

    /// All services, in byte order of their names.
    #[must_use]
    pub fn service_statuses(&self) -> Vec<ServiceStatus> {
        let services = self.overview().services;
        services.iter().map(|(name, record)| service_status(self, name, record)).collect()
    }

    /// How a service got into its state, and what keeps it from each host.
    #[must_use]
    pub fn why(&self, name: &ServiceName) -> Option<WhyReply> {
        let services = self.overview().services;
        let name = &self.resolve_name(name);
        let record = services.get(name)?;
        let hosts = self.overview().obstacles(name);
        let screenshot = record.guest.screenshot.clone().map(|it| Screenshot { time: self.date(it.time), ..it });
        Some(WhyReply {
            service: service_status(self, name, record),
            chain: record
                .cause_chain
                .iter()
                .map(|event| super::event(self.overview().context, event.clone()))
                .collect(),
            hosts,
            screenshot,
        })
    }
}

fn member_status(
    state: &State,
    id: NodeId,
    record: &NodeRecord,
    me: NodeId,
    used_mib: u64,
    now: Timestamp,
) -> MemberStatus {
    let context = state.overview().context;
    MemberStatus {
        id,
        name: context.node_name(id),
        online: record.in_view(),
        local: id == me,
        configured: context.host(id).is_some(),
        state: record.node_state.shown(),
        mode: record.mode.current,
        since: Some(state.date(record.since)),
        detail: member_detail(state, id, record, now),
        fenced: record.fenced.map(|at| state.date(at)),
        unprotected: state.fencing_gap(id, record).map(|gap| gap.text),
        agent_output: super::fencing::agent_output(state.overview(), id),
        memory_mib: state.capacity(id).0,
        used_mib: used_mib.saturating_add(record.unmanaged.size.unwrap_or_default().memory_mib),
        unmanaged_vms: record.unmanaged_vms(context).into_iter().cloned().collect(),
        needed_for_quorum: record.in_view() && state.is_needed_for_quorum(id),
        heartbeat: context.pulse(state.overview().membership, id),
    }
}

pub(super) fn member_detail(state: &State, id: NodeId, record: &NodeRecord, now: Timestamp) -> String {
    let Overview { context, membership, .. } = state.overview();
    if let Some(words) = state.fencing().describe_victim(context, membership, id, now) {
        let pulse = super::witness::describe_pulse(state.overview(), id);
        return pulse.map_or(words.clone(), |pulse| format!("{pulse}; {words}"));
    }
    if let Some(words) = state.fencing().describe_switch_on(context, id) {
        let how = if let NodeState::Down(proof) = &record.node_state { proof.describe() } else { "shut down" };
        return format!("{how}, {words}");
    }
    if let Some(refused) = &record.refused {
        return format!("a decision about it was refused by Belay itself: {}", refused.describe());
    }
    if let Some(evacuation) = &record.evacuation {
        let next = if evacuation.has_failed {
            "it is not fenced while something works there"
        } else {
            "all else leaves, and then it is fenced unless something that works has to stay"
        };
        return format!("{}; {next}", evacuation.describe());
    }
    if let Some(detail) = state.overview().mode_detail(id) {
        return detail;
    }
    if !record.left_behind.is_empty() {
        let names: Vec<&str> = record.left_behind.iter().map(ServiceName::as_str).collect();
        return format!("left running there when taken out of the configuration: {}", names.join(", "));
    }
    match &record.node_state {
        NodeState::Online if record.hypervisor_error().is_some() => {
            "its hypervisor does not answer, so it gets no VMs".into()
        }
        NodeState::Online if !record.storage.is_open() => membership.describe_storage(context, id).unwrap_or_default(),
        NodeState::Online if !record.has_reported() => "its hypervisor has not answered yet".into(),
        NodeState::Online if record.nfs_restart.is_some() => {
            "it stays empty until a minute after its fencing, because Belay may have released its NFS locks".into()
        }
        NodeState::Down(proof) => proof.describe().into(),
        NodeState::Leaving { how: Departure::Keep } => "leaving, its VMs keep running".into(),
        NodeState::Leaving { how: Departure::RingStops } => "corosync stops there; its VMs keep running".into(),
        NodeState::Leaving { .. } => state.overview().describe_leaving(id),
        NodeState::Left { stopped: true } if record.is_unheard() => "left before it had reported its VMs".into(),
        NodeState::Left { stopped: true } => "left, no VM runs there".into(),
        NodeState::Left { stopped: false } => "its VMs are running without supervision until its belayd rejoins".into(),
        NodeState::Lost { .. } if state.fencing().is_excused(state.overview(), id) => {
            "its VMs are running without supervision until its corosync and belayd rejoin".into()
        }
        NodeState::Lost { .. } => super::witness::describe_pulse(state.overview(), id).unwrap_or_default().into(),
        NodeState::Unknown | NodeState::Online => String::new(),
    }
}

fn service_status(state: &State, name: &ServiceName, record: &ServiceRecord) -> ServiceStatus {
    ServiceStatus {
        name: name.clone(),
        state: if record.resource_group.recovers { ServiceState::Recoverable } else { record.phase.shown() },
        serving: Some(super::serving::serving(state.overview(), name, record)),
        frozen: record.frozen,
        guarded: record.violation.as_ref().map(InvariantViolation::describe),
        partial: !record.resource_group.stopped.is_empty(),
        owner: record.phase.owner(),
        last_owner: record.last_owner,
        ran_on: record.host_history.ran_on,
        migration: match record.phase {
            Phase::Migrating { to, .. } => Some(MigrationStatus { to, transfer: record.transfer.map(|(it, _)| it) }),
            _ => None,
        },
        home: record.home.filter(|home| record.phase.owner() != Some(*home)),
        restarts: u32::try_from(record.restarts.len()).unwrap_or(u32::MAX),
        crashes: record.guest.crashes.map(|it| Crashes {
            first: state.date(it.first),
            last: state.date(it.last),
            ..it
        }),
        transition: super::disk_locks::since(record).or(record.transition).map(|at| state.date(at)),
        epoch: record.epoch,
        paused: record.guest_pause().is_some(),
        waiting: waits_for(state, name, record),
        copies: copies(record),
    }
}

/// What a service waits for, or what is wrong with it.
pub(super) fn waits_for(state: &State, name: &ServiceName, record: &ServiceRecord) -> Option<String> {
    let noted = super::disk_locks::describe_lock_wait(state.overview(), record);
    let noted = noted.or_else(|| state.describe_wait(record));
    let noted = noted.or_else(|| state.overview().describe_guest_pause(name, record));
    let noted = noted.or_else(|| super::guests::describe(record));
    let noted = noted.or_else(|| record.fault().map(reasons::fault));
    let noted = noted.or_else(|| waits_to_move(state, record)).or_else(|| waits_for_owner(state, record));
    let dependants =
        || record.resource_group.dependants_first.then(|| "is stopped after the services that depend on it".to_owned());
    noted.or_else(dependants).or_else(|| super::resource_groups::describe_partial(name, record))
}

/// A service on an absent host waits until that host returns or is proven down.
fn waits_for_owner(state: &State, record: &ServiceRecord) -> Option<String> {
    let Overview { context, membership, .. } = state.overview();
    let owner = record.phase.owner()?;
    let node = membership.get(owner).filter(|node| !node.in_view())?;
    let name = context.node_name(owner);
    match node.node_state {
        NodeState::Left { .. } if record.phase.is_idle() => None,
        NodeState::Left { .. } => Some(format!("{name} has left: it has to come back, or be proven to be down")),
        _ => Some(format!("{name} is lost: it has to come back, or be proven to be down")),
    }
}

fn waits_to_move(state: &State, record: &ServiceRecord) -> Option<String> {
    record
        .moves
        .waits
        .as_ref()
        .map(|wait| format!("is to be moved: {}", reasons::move_wait(state.overview().context, wait)))
}

fn copies(record: &ServiceRecord) -> Vec<Copy> {
    let fate = |copy: ExtraCopy| match (copy, &record.phase) {
        (ExtraCopy::AskingOwner, _) => CopyFate::AskingOwner,
        (ExtraCopy::BeingStopped, _) => CopyFate::BeingDestroyed,
        (ExtraCopy::Tolerated, Phase::Stopped { .. }) if !record.frozen => CopyFate::BeingAdopted,
        (ExtraCopy::Tolerated, _) => CopyFate::LeftAlone,
    };
    record.extra_copies.iter().map(|(node, copy)| Copy { node: *node, fate: fate(*copy) }).collect()
}
