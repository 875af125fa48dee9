//! Derives the work of one host from the state.

use super::{Assigned, AssignedBelongings, AssignedDefinition, Assignments, CheckOrder, ServiceWork, Work, WorkKind};
use crate::life::{Phase, Task};
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::state::State;
use crate::state::services::record::{ExtraCopy, ServiceRecord};
use belay_config::model::Service;
use belay_proto::{Index, NodeId, OwnershipEpoch, ServiceName, Span};
use std::collections::{BTreeMap, BTreeSet};

impl State {
    /// Everything that a host's drivers need: its work, as far as `committed` allows, and what tells them whether an
    /// observation is new.
    ///
    /// Work is held back until a majority has the deciding entry on disk. Otherwise this host could do it and die, and
    /// the other members would not know.
    #[must_use]
    pub fn assignments(&self, me: NodeId, committed: Index) -> Assignments {
        let mut assignments = Assignments::default();
        self.assign(me, committed, &mut assignments);
        assignments
    }

    /// Updates a host's assignments, and returns whether anything changed. An entry usually changes one of ten
    /// thousand services, so the rest is only compared.
    pub fn assign(&self, me: NodeId, committed: Index, assignments: &mut Assignments) -> bool {
        let Overview { context, membership, services } = self.overview();
        let node = membership.get(me);
        let rest = (
            // A host from another history may have reported new sizes of its VMs only there.
            node.is_some_and(|node| node.facts.is_some() && !node.diverged),
            node.filter(|node| node.in_view()).map(|_| membership.inquiry()),
            self.definitions().settled(committed),
        );
        let work: Vec<Work> = services
            .under_review()
            .filter(|(_, record)| record.decided <= committed || mutant::is(Mutant::ActBeforeCommit))
            .filter_map(|(name, record)| {
                Some(Work { decided: record.decided, what: service_work(self, me, name, record)? })
            })
            .chain(self.fencing().work(context, membership, me).into_iter().filter(|work| work.decided <= committed))
            .collect();
        let since = assignments.as_of.0.replace(services.told());
        let mut changed = assign_services(self, me, since, &mut assignments.services);
        changed |= order_check(self, me, &mut assignments.check);
        changed |= self.fencing().order_devices(self.overview(), me, &mut assignments.devices);
        let known = (assignments.facts_known, assignments.inventory_wanted, assignments.definitions_settled);
        changed |= rest != known || work != assignments.work;
        (assignments.facts_known, assignments.inventory_wanted, assignments.definitions_settled) = rest;
        assignments.work = work;
        changed
    }

    /// See [`crate::node::Node::inconsistency`].
    pub(crate) fn inconsistency(&self, me: NodeId, assigned: Option<&Assignments>) -> Option<&'static str> {
        let services = self.overview().services;
        if !services.sets_are_right() {
            return Some("a service is in the wrong set");
        }
        assign_all_services(self, me, &mut assigned?.services.clone()).then_some("a change of a service went untold")
    }

    /// The stops whose turn it is on a host that has been shutting down without quorum for so long. None is left when all
    /// services have `ended`.
    pub(crate) fn stops_without_quorum(
        &self,
        me: NodeId,
        passed: Span,
        ended: &BTreeSet<(&ServiceName, OwnershipEpoch)>,
    ) -> Vec<Work> {
        let Overview { context, services, .. } = self.overview();
        let here = services.iter().filter(|(_, record)| record.is_to_stop() && record.phase.may_run_on(me));
        let left: BTreeMap<_, _> = here.filter(|(name, record)| !ended.contains(&(*name, record.epoch))).collect();
        let needed = context.needed_by(left.keys().copied());
        left.into_iter()
            .filter(|(name, _)| !needed.contains(name) || context.time_before_stop(name) <= passed)
            .filter_map(|(name, record)| {
                Some(Work { decided: record.decided, what: WorkKind::Stop(subject_of_work(self, me, name, record)?) })
            })
            .collect()
    }
}

/// Looks only at the services that changed since the last call, if those are known.
fn assign_services(state: &State, me: NodeId, since: Option<u64>, list: &mut BTreeMap<ServiceName, Assigned>) -> bool {
    let Overview { context, services, .. } = state.overview();
    let Some(names) = since.and_then(|since| services.told_since(since)) else {
        return assign_all_services(state, me, list);
    };
    let mut changed = false;
    for name in names {
        let (Some(record), Some(assigned)) = (services.get(name), list.get_mut(name)) else {
            // A service was added or removed.
            return assign_all_services(state, me, list);
        };
        let service = context.cluster().and_then(|config| config.services.get(name));
        changed |= assigned.becomes(me, record, state.definitions().assigned(me, name, record, service));
        changed |= assigned.has(state.belongings().assigned(state.overview(), me, name, record, service));
    }
    debug_assert!(!assign_all_services(state, me, &mut list.clone()), "a change of a service went untold");
    changed
}

fn assign_all_services(state: &State, me: NodeId, list: &mut BTreeMap<ServiceName, Assigned>) -> bool {
    let mut changed = false;
    let mut known = list.iter_mut();
    let mut alike = true;
    for (name, record, service) in state.overview().configured_services() {
        let Some((_, assigned)) = known.next().filter(|(known, _)| *known == name) else {
            alike = false;
            break;
        };
        changed |= assigned.becomes(me, record, state.definitions().assigned(me, name, record, service));
        changed |= assigned.has(state.belongings().assigned(state.overview(), me, name, record, service));
        let uri = service.and_then(|service| service.kind.agent_uri());
        if assigned.agent_uri.as_ref() != uri {
            assigned.agent_uri = uri.cloned();
            changed = true;
        }
    }
    if alike && known.next().is_none() {
        return changed;
    }
    let assigned = |(name, record, service): (&ServiceName, &ServiceRecord, Option<&Service>)| {
        let mut assigned =
            Assigned::new(name.clone(), record.epoch, record.phase.shown(), record.phase.owner() == Some(me));
        assigned.becomes(me, record, state.definitions().assigned(me, name, record, service));
        assigned.has(state.belongings().assigned(state.overview(), me, name, record, service));
        assigned.agent_uri = service.and_then(|service| service.kind.agent_uri()).cloned();
        (name.clone(), assigned)
    };
    *list = state.overview().configured_services().map(assigned).collect();
    true
}

fn subject_of_work(state: &State, me: NodeId, name: &ServiceName, record: &ServiceRecord) -> Option<ServiceWork> {
    let context = state.overview().context;
    let service = context.cluster()?.services.get(name)?;
    Some(ServiceWork {
        name: name.clone(),
        epoch: record.epoch,
        definition: state.definitions().for_start(name, service),
        service: service.clone(),
        belongings: state.belongings().for_work(context, state.definitions().disks(name), me, name, record),
    })
}

fn service_work(state: &State, me: NodeId, name: &ServiceName, record: &ServiceRecord) -> Option<WorkKind> {
    let context = state.overview().context;
    // Looked up only if there is work, since most services are idle.
    let work = || subject_of_work(state, me, name, record);
    if record.extra_copies.get(&me) == Some(&ExtraCopy::BeingStopped) {
        return Some(WorkKind::StopStray(work()?));
    }
    // For a service that is new to the configuration, the inventory answers this question.
    let asked_for = record.transition.is_some() || record.extra_copies.contains_key(&me);
    if record.unanswered.contains(&me) && asked_for {
        return Some(WorkKind::Look(work()?));
    }
    let owner_is_asked = record.extra_copies.values().any(|copy| *copy == ExtraCopy::AskingOwner);
    if record.phase == (Phase::Started { owner: me }) && owner_is_asked {
        return Some(WorkKind::Look(work()?));
    }
    match record.phase.task(me)? {
        // An old state ordered this start, and another host may have the service.
        Task::Start if record.suspects.iter().any(|id| *id != me) && !mutant::is(Mutant::SuspectsIgnored) => None,
        Task::Start => Some(WorkKind::Start(work()?)),
        Task::Stop => Some(WorkKind::Stop(work()?)),
        Task::Migrate(to) => {
            let (to_name, to_address) = (context.node_name(to), context.node_address(to));
            let encrypted = state.corosync().encrypts_migrations([me, to]);
            Some(WorkKind::Migrate { service: work()?, to, to_name, to_address, encrypted })
        }
        Task::Look => Some(WorkKind::Look(work()?)),
    }
}

/// Updates what a host has to check, and returns whether that changed.
fn order_check(state: &State, me: NodeId, order: &mut Option<CheckOrder>) -> bool {
    let Overview { context, membership, .. } = state.overview();
    let round = state.checks().order(membership, me).filter(|_| context.config().is_some());
    if order.as_ref().map(|order| order.round) == round {
        return false;
    }
    *order = round.zip(context.config()).map(|(round, config)| {
        let reported = membership.get(me).map(|record| record.check.found.clone()).unwrap_or_default();
        let (config, definitions, disks) =
            (config.clone(), state.definitions().texts(), state.definitions().all_disks());
        CheckOrder { round, node: me, online: state.online().collect(), config, definitions, disks, reported }
    });
    true
}

impl Assigned {
    /// Copies what the record says, and returns whether anything changed.
    fn becomes(&mut self, me: NodeId, record: &ServiceRecord, definition: Option<AssignedDefinition>) -> bool {
        let before = (self.epoch, self.state, self.mine, self.place, self.frozen, self.paused);
        (self.epoch, self.state, self.mine) = (record.epoch, record.phase.shown(), record.phase.owner() == Some(me));
        (self.place, self.frozen, self.paused) = (record.only_place(), record.frozen, record.standstill().is_some());
        let now = (self.epoch, self.state, self.mine, self.place, self.frozen, self.paused);
        let changed = before != now || self.definition != definition;
        self.definition = definition;
        changed
    }

    fn has(&mut self, belongings: Option<AssignedBelongings>) -> bool {
        let changed = self.belongings != belongings;
        self.belongings = belongings;
        changed
    }
}
