//! Derives the work of one host from the state.

use super::{
    Assigned, AssignedResourceGroup, Assignments, CheckOrder, Migrations, ResourceGroups, ServiceList, ServiceWork,
    Work, WorkKind,
};
use super::{addresses, fencing, vms};
use crate::life::{Phase, Task};
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::state::State;
use crate::state::services::IndexKey;
use crate::state::services::record::{ExtraCopy, ServiceRecord};
use belay_config::model::Service;
use belay_proto::{Index, NodeId, OwnershipEpoch, ServiceName, Span};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The longest time that a guest gets to shut down in a hand-over.
const HAND_OVER_STOP_TIMEOUT: Span = Span::seconds(30);

impl State {
    /// Everything that a host's drivers need: the work whose deciding entry is committed, and the state that lets them
    /// tell whether an observation is news to the cluster.
    ///
    /// Work is withheld until a majority has stored the entry that decided it. Otherwise this host could start a VM and
    /// then crash, and the surviving members might never learn of the start.
    #[must_use]
    pub fn assignments(&self, me: NodeId, committed: Index) -> Assignments {
        let mut assignments = Assignments::default();
        self.assign(me, committed, &mut assignments);
        assignments
    }

    /// Updates a host's assignments incrementally, and returns whether anything changed. An entry usually changes one
    /// service out of thousands, and the others are not visited.
    pub fn assign(&self, me: NodeId, committed: Index, assignments: &mut Assignments) -> bool {
        let Overview { membership, services, .. } = self.overview();
        let node = membership.get(me);
        let flags = (
            // After a split brain, the host may have reported new VM sizes only in the history that was discarded, so
            // it has to report them again.
            node.is_some_and(|node| node.facts.is_some() && !node.diverged),
            inventory_wanted(self, me),
            self.definitions().is_committed(committed),
        );
        let since = assignments.as_of.services.replace(services.told());
        let mut changed = assign_services(self, me, since, &mut assignments.services);
        changed |= assign_work(self, me, committed, assignments);
        let resource_groups = ResourceGroups::of(self, me, committed);
        changed |= resource_groups != assignments.resource_groups;
        assignments.resource_groups = resource_groups;
        let migrations = Migrations::of(self.overview(), me);
        changed |= migrations != assignments.migrations;
        assignments.migrations = migrations;
        if let Some(config) = self.overview().context.cluster().filter(|config| config.name != assignments.cluster) {
            assignments.cluster.clone_from(&config.name);
            changed = true;
        }
        changed |= std::mem::take(&mut assignments.hands_over);
        changed |= assign_unmanaged(self, me, assignments);
        changed |= addresses::assign(self.overview(), committed, assignments);
        changed |= order_check(self, me, &mut assignments.check);
        changed |= fencing::order_devices(self.fencing(), self.overview(), me, &mut assignments.devices);
        let known = (assignments.facts_known, assignments.inventory_wanted, assignments.definitions_settled);
        (assignments.facts_known, assignments.inventory_wanted, assignments.definitions_settled) = flags;
        changed || flags != known
    }

    /// See [`crate::node::Node::inconsistency`].
    pub(crate) fn inconsistency(&self, me: NodeId, assigned: Option<(&Assignments, Index)>) -> Option<&'static str> {
        let Overview { context, services, .. } = self.overview();
        if !services.index_is_right(context) {
            return Some("the index of services is wrong");
        }
        let (assigned, committed) = assigned?;
        if *assigned.work != work_of(self, me, committed) {
            return Some("a change of work went untold");
        }
        assign_all_services(self, me, &mut assigned.services.clone()).then_some("a change of a service went untold")
    }

    /// The stops that are due on a host that has been shutting down without quorum for the time `passed`.
    ///
    /// Dependants are stopped first, until a service's own deadline has passed. The list is empty once all services are
    /// in `ended`.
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

    /// The stops that are due on a host that is handing over, if these services are left. Dependants come first.
    ///
    /// A hand-over replaces fencing, which would give guests no time at all, and ignores `no_kill`.
    pub(crate) fn stops_for_hand_over(&self, me: NodeId, left: &BTreeSet<ServiceName>) -> Vec<Work> {
        let needed = self.overview().context.needed_by(left.iter());
        let stop = |name: &ServiceName| {
            let record = self.service(name)?;
            let mut work = subject_of_work(self, me, name, record)?;
            let policy = &mut work.service.policy;
            (policy.stop_timeout, policy.no_kill) = (policy.stop_timeout.min(HAND_OVER_STOP_TIMEOUT), false);
            Some(Work { decided: record.decided, what: WorkKind::Stop(work) })
        };
        left.iter().filter(|name| !needed.contains(name)).filter_map(stop).collect()
    }
}

/// See [`Assignments::inventory_wanted`].
pub(crate) fn inventory_wanted(state: &State, me: NodeId) -> Option<u64> {
    let membership = state.overview().membership;
    membership.get(me).filter(|node| node.in_view()).map(|_| membership.inventory_request())
}

/// All work of a host whose deciding entry is at or below the commit index `committed`.
pub(crate) fn work_of(state: &State, me: NodeId, committed: Index) -> Vec<Work> {
    let services = state.overview().services.with(IndexKey::Work(me));
    services
        .filter(|(_, record)| record.decided <= committed || mutant::is(Mutant::ActBeforeCommit))
        .filter_map(|(name, record)| {
            Some(Work { decided: record.decided, what: service_work(state, me, name, record)? })
        })
        .chain(work_on_hosts(state, me, committed))
        .collect()
}

fn work_on_hosts(state: &State, me: NodeId, committed: Index) -> impl Iterator<Item = Work> {
    fencing::work(state, me).into_iter().filter(move |work| work.decided <= committed)
}

/// Updates the list of work, and returns whether it changed.
///
/// The list is rebuilt only if this host's work may have changed. During a cluster shutdown each host has a long list,
/// and most entries concern the work of other hosts.
fn assign_work(state: &State, me: NodeId, committed: Index, assignments: &mut Assignments) -> bool {
    let services = state.overview().services;
    let is_about_hosts =
        |work: &Work| matches!(work.what, WorkKind::Fence(_) | WorkKind::SwitchOn(_) | WorkKind::Unfence(_));
    let has_hosts =
        assignments.work.last().is_some_and(is_about_hosts) || work_on_hosts(state, me, committed).next().is_some();
    if assignments.as_of.work == Some(services.work_changes(me)) && !has_hosts {
        return false;
    }
    // While some work is withheld, remember no position, so that the list is rebuilt when the commit index advances.
    let is_complete = services.with(IndexKey::Work(me)).all(|(_, record)| record.decided <= committed);
    assignments.as_of.work = is_complete.then(|| services.work_changes(me));
    let work = work_of(state, me, committed);
    let changed = work != *assignments.work;
    if changed {
        assignments.work = Arc::new(work);
    }
    changed
}

/// Updates the lists of unmanaged domains. Equal reports usually share one allocation, so they need not be compared
/// item by item.
fn assign_unmanaged(state: &State, me: NodeId, assignments: &mut Assignments) -> bool {
    let membership = state.overview().membership;
    let others = membership.iter().filter(|(id, node)| *id != me && !node.unmanaged.domains.is_empty());
    let elsewhere: Vec<_> = others.map(|(_, node)| node.unmanaged.domains.clone()).collect();
    let own = membership.get(me).map(|node| node.unmanaged.domains.clone()).unwrap_or_default();
    let disks = membership.get(me).map(|node| node.unmanaged.disks.clone());
    let changed = own != assignments.unmanaged_domains
        || elsewhere != assignments.unprotected_elsewhere
        || disks != assignments.unprotected_disks;
    assignments.unprotected_disks = disks;
    (assignments.unmanaged_domains, assignments.unprotected_elsewhere) = (own, elsewhere);
    changed
}

/// Updates the list of services. If the changes since position `since` are still known, only those services are
/// visited.
fn assign_services(state: &State, me: NodeId, since: Option<u64>, list: &mut ServiceList) -> bool {
    let Overview { context, services, .. } = state.overview();
    let Some(names) = since.and_then(|since| services.told_since(since)) else {
        return assign_all_services(state, me, list);
    };
    let mut changed = false;
    for name in names {
        let (Some(record), Some(_)) = (services.get(name), list.get(name)) else {
            // A service was added or removed.
            return assign_all_services(state, me, list) || changed;
        };
        let service = context.cluster().and_then(|config| config.services.get(name));
        changed |= list.insert(assigned(state, me, (name, record, service)));
    }
    debug_assert!(
        !services.is_checked_at(context.index) || !assign_all_services(state, me, &mut list.clone()),
        "a change of a service went untold"
    );
    changed
}

fn assign_all_services(state: &State, me: NodeId, list: &mut ServiceList) -> bool {
    let all = state.overview().configured_services().map(|service| assigned(state, me, service));
    if state.overview().services.keys().eq(list.names()) {
        return all.fold(false, |changed, assigned| list.insert(assigned) | changed);
    }
    *list = all.collect();
    true
}

fn assigned(
    state: &State,
    me: NodeId,
    (name, record, service): (&ServiceName, &ServiceRecord, Option<&Service>),
) -> Assigned {
    Assigned {
        service: name.clone(),
        epoch: record.epoch,
        state: record.phase.shown(),
        mine: record.phase.owner() == Some(me),
        manual_start_host: record.manual_start_host(),
        frozen: record.frozen,
        paused: record.guest_pause().is_some(),
        guest: super::AssignedGuest::of(me, record, service),
        agent_uri: service.and_then(|service| service.kind.agent_uri()).cloned(),
        uuid: record.uuid.clone(),
        size: if record.phase == (Phase::Starting { owner: me }) { record.size } else { None },
        definition: vms::assigned_definition(state, me, name, record, service),
        local_state: vms::assigned_local_state(state.local_state(), me, name, record, service),
        tree: AssignedResourceGroup::of(state.overview().context, me, name, record),
    }
}

fn subject_of_work(state: &State, me: NodeId, name: &ServiceName, record: &ServiceRecord) -> Option<ServiceWork> {
    let context = state.overview().context;
    let service = context.cluster()?.services.get(name)?;
    Some(ServiceWork {
        name: name.clone(),
        epoch: record.epoch,
        definition: vms::definition_for_start(state.definitions(), name, service),
        service: service.clone(),
        local_state: vms::local_state_for_work(
            state.local_state(),
            context,
            state.definitions().disks(name),
            me,
            name,
            record,
        ),
    })
}

fn service_work(state: &State, me: NodeId, name: &ServiceName, record: &ServiceRecord) -> Option<WorkKind> {
    let context = state.overview().context;
    // A closure, so that the lookup happens only if there is work. Most services are idle.
    let work = || subject_of_work(state, me, name, record);
    if record.extra_copies.get(&me) == Some(&ExtraCopy::BeingStopped) {
        return Some(WorkKind::StopStray(work()?));
    }
    // A service that is new to the configuration needs no probe, because the host's inventory says whether it runs
    // here.
    let asked_for = record.transition.is_some() || record.extra_copies.contains_key(&me);
    if record.unanswered.contains(&me) && asked_for {
        return Some(WorkKind::Probe(work()?));
    }
    let owner_is_asked = record.extra_copies.values().any(|copy| *copy == ExtraCopy::AskingOwner);
    if matches!(record.phase, Phase::Starting { owner } | Phase::Started { owner } if owner == me) && owner_is_asked {
        return Some(WorkKind::Probe(work()?));
    }
    if record.phase == (Phase::Started { owner: me }) && record.resource_group.convalesces.is_some() {
        return Some(WorkKind::RestartStoppedResources(work()?));
    }
    if record.retries_stop_on() == Some(me) {
        return Some(WorkKind::Stop(work()?));
    }
    match record.phase.task(me)? {
        // This start was ordered by an outdated state, and another host may be running the service. Withhold it until
        // that host has answered.
        Task::Start if record.suspects.iter().any(|id| *id != me) && !mutant::is(Mutant::SuspectsIgnored) => None,
        Task::Start => Some(WorkKind::Start(work()?)),
        Task::Stop => Some(WorkKind::Stop(work()?)),
        Task::Migrate(to) => {
            let (to_name, to_address) = (context.node_name(to), context.node_address(to));
            let encrypted = state.corosync().encrypts_migrations([me, to]);
            Some(WorkKind::Migrate { service: work()?, to, to_name, to_address, encrypted })
        }
        Task::Probe => Some(WorkKind::Probe(work()?)),
    }
}

/// Updates what a host has to check, and returns whether that changed.
fn order_check(state: &State, me: NodeId, order: &mut Option<Arc<CheckOrder>>) -> bool {
    let Overview { context, membership, .. } = state.overview();
    let round = if context.config().is_some() { state.checks().order(membership, me) } else { None };
    if order.as_ref().map(|order| order.round) == round {
        return false;
    }
    *order = round.zip(context.config()).map(|(round, config)| {
        let reported = membership.get(me).map(|record| record.check.found.clone()).unwrap_or_default();
        let (config, definitions, disks) =
            (config.clone(), state.definitions().texts(), state.definitions().all_disks());
        Arc::new(CheckOrder { round, node: me, online: state.online().collect(), config, definitions, disks, reported })
    });
    true
}
