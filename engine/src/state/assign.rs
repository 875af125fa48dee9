//! Derives the work of one host from the state.

use super::State;
use super::services::record::{ExtraCopy, ServiceRecord};
use super::work::{Assigned, AssignedBelongings, AssignedDefinition, Assignments, ServiceWork, Work, WorkKind};
use crate::life::{Phase, Task};
use crate::mutant::{self, Mutant};
use belay_config::model::Service;
use belay_proto::{Index, NodeId, ServiceName};
use std::collections::BTreeMap;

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
        let node = self.membership.get(me);
        let rest = (
            // A host from another history may have reported new sizes of its VMs only there.
            node.is_some_and(|node| node.facts.is_some() && !node.diverged),
            node.filter(|node| node.in_view()).map(|_| self.membership.inquiry()),
            self.definitions.settled(committed),
        );
        let work: Vec<Work> = self
            .services
            .under_review()
            .filter(|(_, record)| record.decided <= committed || mutant::is(Mutant::ActBeforeCommit))
            .filter_map(|(name, record)| {
                Some(Work { decided: record.decided, what: self.service_work(me, name, record)? })
            })
            .chain(
                self.fencing
                    .work(&self.context, &self.membership, me)
                    .into_iter()
                    .filter(|work| work.decided <= committed),
            )
            .collect();
        let since = assignments.as_of.0.replace(self.services.told());
        let mut changed = self.assign_services(me, since, &mut assignments.services);
        changed |= self.order_check(me, &mut assignments.check);
        changed |= self.order_devices(me, &mut assignments.devices);
        let known = (assignments.facts_known, assignments.inventory_wanted, assignments.definitions_settled);
        changed |= rest != known || work != assignments.work;
        (assignments.facts_known, assignments.inventory_wanted, assignments.definitions_settled) = rest;
        assignments.work = work;
        changed
    }

    /// Looks only at the services that changed since the last call, if those are known.
    fn assign_services(&self, me: NodeId, since: Option<u64>, services: &mut BTreeMap<ServiceName, Assigned>) -> bool {
        let Some(names) = since.and_then(|since| self.services.told_since(since)) else {
            return self.assign_all_services(me, services);
        };
        let mut changed = false;
        for name in names {
            let (Some(record), Some(assigned)) = (self.services.get(name), services.get_mut(name)) else {
                // A service was added or removed.
                return self.assign_all_services(me, services);
            };
            let service = self.context.cluster().and_then(|config| config.services.get(name));
            changed |= assigned.becomes(me, record, self.definitions.assigned(me, name, record, service));
            changed |= assigned.has(self.assigned_belongings(me, name, record, service));
        }
        debug_assert!(!self.assign_all_services(me, &mut services.clone()), "a change of a service went untold");
        changed
    }

    /// See [`crate::node::Node::inconsistency`].
    pub(crate) fn inconsistency(&self, me: NodeId, assigned: Option<&Assignments>) -> Option<&'static str> {
        if !self.services.sets_are_right() {
            return Some("a service is in the wrong set");
        }
        self.assign_all_services(me, &mut assigned?.services.clone()).then_some("a change of a service went untold")
    }

    fn assign_all_services(&self, me: NodeId, services: &mut BTreeMap<ServiceName, Assigned>) -> bool {
        let mut changed = false;
        let mut known = services.iter_mut();
        let mut alike = true;
        for (name, record, service) in self.overview().configured_services() {
            let Some((_, assigned)) = known.next().filter(|(known, _)| *known == name) else {
                alike = false;
                break;
            };
            changed |= assigned.becomes(me, record, self.definitions.assigned(me, name, record, service));
            changed |= assigned.has(self.assigned_belongings(me, name, record, service));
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
            let (epoch, state) = (record.epoch, record.phase.shown());
            let mut assigned = Assigned::new(name.clone(), epoch, state, record.phase.owner() == Some(me));
            assigned.becomes(me, record, self.definitions.assigned(me, name, record, service));
            assigned.has(self.assigned_belongings(me, name, record, service));
            assigned.agent_uri = service.and_then(|service| service.kind.agent_uri()).cloned();
            (name.clone(), assigned)
        };
        *services = self.overview().configured_services().map(assigned).collect();
        true
    }

    pub(super) fn subject_of_work(
        &self,
        me: NodeId,
        name: &ServiceName,
        record: &ServiceRecord,
    ) -> Option<ServiceWork> {
        let service = self.context.cluster()?.services.get(name)?;
        Some(ServiceWork {
            name: name.clone(),
            epoch: record.epoch,
            definition: self.definitions.for_start(name, service),
            service: service.clone(),
            belongings: self.belongings(me, name, record),
        })
    }

    fn service_work(&self, me: NodeId, name: &ServiceName, record: &ServiceRecord) -> Option<WorkKind> {
        // Looked up only if there is work, since most services are idle.
        let work = || self.subject_of_work(me, name, record);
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
                let (to_name, to_address) = (self.context.node_name(to), self.context.node_address(to));
                let encrypted = self.encrypts_migrations([me, to]);
                Some(WorkKind::Migrate { service: work()?, to, to_name, to_address, encrypted })
            }
            Task::Look => Some(WorkKind::Look(work()?)),
        }
    }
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
