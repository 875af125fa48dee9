//! What commands show of the state.

use super::State;
use super::context::Context;
use super::guard::Tripped;
use super::membership::LONG_MISSING;
use super::membership::record::{NodeRecord, Standing};
use super::services::record::{ExtraCopy, ServiceRecord};
use crate::life::{Failure, Phase, moved_away};
use crate::overview::size_of;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::control::{Copy, CopyFate, MemberStatus, ServiceStatus, WhyReply};
use belay_proto::entry::Departure;
use belay_proto::{NodeId, ServiceName, Span};
use std::collections::BTreeMap;

/// A service that should run and is down for this long is an alarm.
const LONG_DOWN: Span = Span::seconds(600);

impl State {
    /// All members, ascending by id.
    #[must_use]
    pub fn member_statuses(&self, me: NodeId) -> Vec<MemberStatus> {
        let mut used_mib: BTreeMap<NodeId, u64> = BTreeMap::new();
        for (_, record, service) in self.overview().configured_services() {
            if let Some(owner) = record.phase.owner() {
                let size = size_of(service.map(|service| &service.policy), record);
                let used = used_mib.entry(owner).or_default();
                *used = used.saturating_add(size.memory_mib);
            }
        }
        let used = |id| used_mib.get(&id).copied().unwrap_or_default();
        self.membership.iter().map(|(id, record)| self.member_status(id, record, me, used(id))).collect()
    }

    fn member_status(&self, id: NodeId, record: &NodeRecord, me: NodeId, used_mib: u64) -> MemberStatus {
        MemberStatus {
            id,
            name: self.context.node_name(id),
            online: record.in_view(),
            local: id == me,
            configured: self.context.cluster().is_some_and(|config| config.nodes.contains_key(&id)),
            state: record.standing.shown(),
            mode: record.mode,
            since: Some(self.date(record.since)),
            detail: self.member_detail(id, record),
            fenced: record.fenced.map(|at| self.date(at)),
            unprotected: self.unprotected(id, record),
            memory_mib: self.capacity(id).0,
            used_mib,
        }
    }

    fn member_detail(&self, id: NodeId, record: &NodeRecord) -> String {
        if let Some(words) = self.fencing.words(&self.context, id) {
            return words;
        }
        if let Some(refused) = &record.refused {
            return format!("a decision about it was refused by Belay itself: {}", refused.words());
        }
        if let Some(detail) = self.overview().mode_detail(id) {
            return detail;
        }
        if !record.left_behind.is_empty() {
            let names: Vec<&str> = record.left_behind.iter().map(ServiceName::as_str).collect();
            return format!("left running there when taken out of the configuration: {}", names.join(", "));
        }
        match &record.standing {
            Standing::Online if record.unresponsive.is_some() => {
                "its hypervisor does not answer, so it gets no VMs".into()
            }
            Standing::Online if !record.storage.is_open() => {
                self.membership.storage_words(&self.context, id).unwrap_or_default()
            }
            Standing::Online if !record.ready => "its hypervisor has not answered yet".into(),
            Standing::Down(proof) => proof.words().into(),
            Standing::Leaving { how: Departure::Keep } => "leaving, its VMs keep running".into(),
            Standing::Leaving { how: Departure::RingStops } => "corosync stops there, its VMs keep running".into(),
            Standing::Leaving { .. } => self.overview().leaving_words(id),
            Standing::Left { stopped: true } => "left, no VM runs there".into(),
            Standing::Left { stopped: false } => "left, its VMs running without supervision".into(),
            Standing::Unknown | Standing::Online | Standing::Lost { .. } => String::new(),
        }
    }

    /// All services, in byte order of their names.
    #[must_use]
    pub fn service_statuses(&self) -> Vec<ServiceStatus> {
        self.services.iter().map(|(name, record)| self.service_status(name, record)).collect()
    }

    /// How a service got into its state, and what keeps it from each host.
    #[must_use]
    pub fn why(&self, name: &ServiceName) -> Option<WhyReply> {
        let name = &self.called(name);
        let record = self.services.get(name)?;
        let hosts = self.overview().obstacles(name);
        Some(WhyReply { service: self.service_status(name, record), chain: record.chain.clone(), hosts })
    }

    /// What needs an administrator, most urgent first.
    #[must_use]
    pub fn alarms(&self) -> Vec<Alarm> {
        let mut alarms: Vec<Alarm> = self.context.switch_alarms().collect();
        alarms.extend(self.loss_alarms());
        alarms.extend(self.guard_alarms());
        for (name, record) in self.services.iter() {
            for (node, copy) in &record.extra_copies {
                alarms.push(copy_alarm(&self.context, name, record, *node, *copy));
            }
        }
        alarms.extend(self.fencing.alarms(&self.context));
        alarms.extend(self.device_alarms());
        alarms.extend(self.lock_manager_alarms());
        alarms.extend(self.storage_alarms());
        alarms.extend(self.membership.alarms(&self.context));
        alarms.extend(self.corosync_alarms());
        alarms.extend(self.renewal_alarm());
        for (id, record) in self.membership.missing(&self.context).filter(|(id, _)| !self.fencing.has_alarm(*id)) {
            let (name, detail) = (self.context.node_name(id), self.member_detail(id, record));
            let detail = if detail.is_empty() { "start belayd there".to_owned() } else { detail };
            let text = format!("{name} has been missing for more than {LONG_MISSING}: {detail}");
            alarms.push(AlarmKind::HostMissing.alarm(text).on([name]));
        }
        alarms.extend(self.overview().rule_alarms());
        alarms.extend(self.definition_alarms());
        alarms.extend(self.belongings_alarms());
        alarms.extend(self.overview().check_alarms());
        for (name, record) in self.services.iter() {
            let owner = || record.phase.owner().map(|owner| self.context.node_name(owner));
            if let Some((why, words)) = record.standstill().zip(self.overview().standstill_words(name, record)) {
                let text = format!("{name} stands still: {words}");
                alarms.push(why.alarm_kind(record.frozen).alarm(text).on(owner()).of([name]));
            }
            let down = record.down_since.map(|since| self.context.time.since(since)).filter(|down| *down >= LONG_DOWN);
            if let Some(down) = down.filter(|_| !matches!(record.phase, Phase::Failed { .. })) {
                let reason = self.waits_for(name, record).unwrap_or_else(|| record.phase.shown().to_string());
                let place = owner().map(|owner| format!(" on {owner}")).unwrap_or_default();
                let text = format!("{name} has been down for {down}{place}: {reason}");
                alarms.push(AlarmKind::VmDown.alarm(text).on(owner()).of([name]));
            }
            alarms.extend(failure_alarm(&self.context, name, record));
        }
        alarms
    }

    /// Alarms for decisions that a guard took back. They are faults of Belay, and come first.
    fn guard_alarms(&self) -> Vec<Alarm> {
        let services = self.services.iter().filter_map(|(name, record)| {
            let words = record.tripped.as_ref()?.words();
            let text = format!("{name} was frozen by Belay itself, look where it runs and then unfreeze it: {words}");
            Some(AlarmKind::VmFrozenByBelay.alarm(text).of([name]))
        });
        let hosts = self.membership.iter().filter_map(|(id, node)| {
            let (words, name) = (node.refused.as_ref()?.words(), self.context.node_name(id));
            let text = format!("Belay refused a decision of its own about {name}: {words}");
            Some(AlarmKind::DecisionRefused.alarm(text).on([name]))
        });
        services.chain(hosts).collect()
    }

    fn service_status(&self, name: &ServiceName, record: &ServiceRecord) -> ServiceStatus {
        ServiceStatus {
            name: name.clone(),
            state: record.phase.shown(),
            frozen: record.frozen,
            guarded: record.tripped.as_ref().map(Tripped::words),
            partial: false,
            owner: record.phase.owner(),
            last_owner: record.last_owner,
            restarts: u32::try_from(record.restarts.len()).unwrap_or(u32::MAX),
            transition: record.transition.map(|at| self.date(at)),
            epoch: record.epoch,
            paused: record.standstill().is_some(),
            waiting: self.waits_for(name, record),
            copies: copies(record),
        }
    }

    /// What a service waits for, or what is wrong with it.
    fn waits_for(&self, name: &ServiceName, record: &ServiceRecord) -> Option<String> {
        let noted = record
            .waiting
            .as_ref()
            .map(|waiting| waiting.words().to_owned())
            .or_else(|| self.overview().standstill_words(name, record));
        let noted = noted.or_else(|| record.trouble.as_ref().map(ToString::to_string));
        noted.or_else(|| waits_to_move(record)).or_else(|| self.waits_for_owner(record))
    }

    /// A service on an absent host waits until that host returns or is proven down.
    fn waits_for_owner(&self, record: &ServiceRecord) -> Option<String> {
        let owner = record.phase.owner()?;
        let node = self.membership.get(owner).filter(|node| !node.in_view())?;
        let name = self.context.node_name(owner);
        match node.standing {
            Standing::Left { .. } if record.phase.rests() => None,
            Standing::Left { .. } => Some(format!("{name} has left: it has to come back, or be proven to be down")),
            _ => Some(match self.fencing.victim_words(&self.context, owner) {
                Some(words) => format!("{name} is lost: it has to come back, or be proven to be down; {words}"),
                None => format!("{name} is lost: it has to come back, or be proven to be down"),
            }),
        }
    }
}

fn copy_alarm(context: &Context, name: &ServiceName, record: &ServiceRecord, node: NodeId, copy: ExtraCopy) -> Alarm {
    let (place, owner) = (context.node_name(node), record.phase.owner().map(|owner| context.node_name(owner)));
    let twice = |more: &str| {
        let text = format!("{name} runs on {place} besides {}{more}", owner.as_deref().unwrap_or("its owner"));
        AlarmKind::VmRunsTwice.alarm(text).on([&place].into_iter().chain(&owner))
    };
    let there = |kind: AlarmKind, words: String| kind.alarm(format!("{name} {words}")).on([&place]);
    let alarm = match (copy, &record.phase) {
        (ExtraCopy::AskingOwner, _) => twice(", which is asked for its own"),
        (ExtraCopy::BeingStopped, _) => twice(&format!("; the copy on {place} is being destroyed")),
        (ExtraCopy::Tolerated, _) if record.frozen => there(
            AlarmKind::FrozenVmHasCopy,
            format!("runs on {place} though it should not, and is frozen: stop it there, or unfreeze it"),
        ),
        (ExtraCopy::Tolerated, Phase::Disabled) => there(
            AlarmKind::DisabledVmRuns,
            format!("is disabled and runs on {place}: stop it there, or enable it to let Belay manage it"),
        ),
        (ExtraCopy::Tolerated, Phase::Stopped { .. }) => {
            there(AlarmKind::StoppedVmRuns, format!("runs on {place}, which is asked whether it still has it"))
        }
        (ExtraCopy::Tolerated, Phase::Failed { .. }) => {
            there(AlarmKind::FailedVmHasCopy, format!("has failed and a copy runs on {place}: stop it there"))
        }
        (ExtraCopy::Tolerated, _) => twice(""),
    };
    alarm.of([name])
}

/// The alarm of a failed service that may still run.
fn failure_alarm(context: &Context, name: &ServiceName, record: &ServiceRecord) -> Option<Alarm> {
    let Phase::Failed { at, why } = &record.phase else { return None };
    let place = context.node_name(*at);
    let alarm = match why {
        Failure::MovedAway => AlarmKind::VmLeftCluster.alarm(format!("{name} {}", moved_away(&place))),
        Failure::NotStopped { .. } => AlarmKind::VmNotStopped
            .alarm(format!("{name} could not be stopped on {place}: look there, then disable it")),
    };
    Some(alarm.on([place]).of([name]))
}

fn waits_to_move(record: &ServiceRecord) -> Option<String> {
    record.moves.waits.as_ref().map(|wait| format!("is to be moved: {}", wait.words()))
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
