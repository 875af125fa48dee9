//! All services. Only this module can get a record for writing, and it keeps the [`index`] up to date. The other parts of the state
//! call the methods of [`Services`] and of [`ManagedService`], which are named after what happened.

mod by_hand;
mod cluster;
mod configured;
mod disk_claims;
pub(crate) mod disk_locks;
mod ending;
mod extra_copies;
mod foreign_jobs;
pub mod guest;
mod host_down;
mod index;
#[cfg(test)]
mod index_tests;
pub(crate) mod managed;
mod mark;
mod migration;
mod networks;
pub(super) mod orders;
mod panic;
pub mod record;
mod reports;
mod requests;
pub mod resources;
pub(crate) mod standstill;
pub mod stop_again;
pub mod stored_waits;
mod take_back;
#[cfg(test)]
mod tests;
pub mod trouble;
mod undelivered_stop;
mod vm_facts;
pub mod wait;

use super::context::Context;
use super::guard::Watch;
use super::membership::Membership;
use super::requests::Requests;
use crate::placement::Input;
use belay_proto::entry::What;
use belay_proto::{NodeId, OwnershipEpoch, ServiceName};
use index::Index;
use managed::ManagedService;
use mark::Mark;
pub(crate) use mark::{IndexKey, Rank};
use networks::Networks;
use record::ServiceRecord;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// All services by name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Stored")]
pub(crate) struct Services {
    /// Records are large. Each change takes one out of the map, and a rehearsal changes few in its copy of the state.
    records: BTreeMap<ServiceName, Arc<ServiceRecord>>,
    /// The highest epoch of all removed services. A service that is added again continues after it, so that late
    /// reports about its former life have no effect (invariant S9).
    retired: OwnershipEpoch,
    #[serde(skip_serializing_if = "Networks::is_empty")]
    networks: Networks,
    #[serde(skip)]
    index: Index,
    /// The configuration and the protocol that the index is for.
    #[serde(skip)]
    indexed_for: Arc<Context>,
    /// The service that is being changed, as the index still has it.
    #[serde(skip)]
    taken_out: Option<(ServiceName, Mark)>,
    #[serde(skip)]
    changes: Changes,
    /// The services for which hosts were told something new last, oldest first.
    #[serde(skip)]
    told: VecDeque<ServiceName>,
    #[serde(skip)]
    told_before: u64,
    /// How often a service with work on each host has changed.
    #[serde(skip)]
    work_changes: BTreeMap<NodeId, u64>,
    /// How many entries may have changed what any work consists of.
    #[serde(skip)]
    other_changes: u64,
    /// The former versions of the records that the present entry changes, for the guards.
    #[serde(skip)]
    pub(super) watch: Watch,
}

/// What the present entry has changed so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    pub(crate) services: BTreeSet<ServiceName>,
    /// Whether a host has more room than before.
    pub(crate) frees_room: bool,
}

/// What a snapshot contains.
#[derive(Deserialize)]
struct Stored {
    records: BTreeMap<ServiceName, Arc<ServiceRecord>>,
    retired: OwnershipEpoch,
    #[serde(default)]
    networks: Networks,
}

/// How many of these changes are kept. More than the number of entries between two calls of `State::assign`.
const TOLD_KEPT: usize = 256;

impl Services {
    pub(crate) fn get(&self, name: &ServiceName) -> Option<&ServiceRecord> {
        self.records.get(name).map(AsRef::as_ref)
    }

    pub(crate) fn contains_key(&self, name: &ServiceName) -> bool {
        self.records.contains_key(name)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &ServiceName> {
        self.records.keys()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ServiceName, &ServiceRecord)> {
        self.records.iter().map(|(name, record)| (name, &**record))
    }

    /// The names of all services for which this holds. It looks at each, so it is only for rare entries.
    pub(crate) fn names_where(&self, holds: impl Fn(&ServiceRecord) -> bool) -> Vec<ServiceName> {
        self.iter().filter(|(_, record)| holds(record)).map(|(name, _)| name.clone()).collect()
    }

    /// The services with a concern, by name.
    pub(crate) fn with(&self, concern: IndexKey) -> impl Iterator<Item = (&ServiceName, &ServiceRecord)> {
        self.index.concerns.names(concern..=concern).filter_map(|name| Some((name, self.get(name)?)))
    }

    /// Their names.
    pub(crate) fn names_with(&self, concern: IndexKey) -> Vec<ServiceName> {
        self.with(concern).map(|(name, _)| name.clone()).collect()
    }

    /// Their number.
    pub(crate) fn count(&self, concern: IndexKey) -> usize {
        self.index.concerns.keys(concern..=concern).map(|(_, count)| count).sum()
    }

    /// The services that may run on a host, by name.
    pub(crate) fn on(&self, node: NodeId) -> impl Iterator<Item = (&ServiceName, &ServiceRecord)> {
        self.with(IndexKey::On(node))
    }

    pub(crate) fn index(&self) -> &Index {
        &self.index
    }

    /// Removes the service that is being changed from an input that was made from the index.
    pub(crate) fn leave_out_changing(&self, input: &mut Input) {
        let Some((name, mark)) = &self.taken_out else { return };
        let policy = self.indexed_for.policy(name);
        mark.hosts.iter().for_each(|host| input.remove(name, policy, mark.demand.size, *host));
    }

    pub(crate) fn changes(&self) -> &Changes {
        &self.changes
    }

    /// Begins an entry.
    pub(super) fn open(&mut self, what: &What) {
        self.other_changes +=
            u64::from(!matches!(what, What::Outcome { .. } | What::Observation { .. } | What::Facts { .. }));
        self.watch.open();
        self.changes = Changes::default();
    }

    /// Builds the index for a new configuration or protocol.
    pub(super) fn follow(&mut self, context: &Context) {
        self.indexed_for = Arc::new(context.only_rules());
        self.index = self.index_for(context);
    }

    fn index_for(&self, context: &Context) -> Index {
        let mut index = Index::default();
        for (name, record) in self.iter() {
            let mark = Mark::of(context, name, context.policy(name), record);
            index.update(context.rules(), name, &Mark::default(), &mark);
        }
        index
    }

    /// Whether the index agrees with the records.
    pub(crate) fn index_is_right(&self, context: &Context) -> bool {
        self.index == self.index_for(context)
    }

    /// Whether debug builds look at all services after this entry. With thousands, tests would take hours if they always did.
    pub(crate) fn is_checked_at(&self, entry: belay_proto::Index) -> bool {
        entry.0.is_multiple_of(1 + self.records.len() as u64 / 16)
    }

    fn mark(&self, name: &ServiceName) -> Mark {
        let context = &self.indexed_for;
        self.get(name).map(|record| Mark::of(context, name, context.policy(name), record)).unwrap_or_default()
    }

    fn insert(&mut self, name: ServiceName, record: ServiceRecord) {
        let before = self.mark(&name);
        self.records.insert(name.clone(), Arc::new(record));
        self.note_change(&name, &before, &self.mark(&name));
    }

    /// Removes a service for good.
    fn remove(&mut self, name: &ServiceName) -> Option<ServiceRecord> {
        let before = self.mark(name);
        let record = self.records.remove(name)?;
        self.retired = self.retired.max(record.epoch);
        self.networks.forget(name);
        self.note_change(name, &before, &Mark::default());
        Some(Arc::unwrap_or_clone(record))
    }

    /// All services get at least this epoch, also those that are configured later. No guard judges it, because only the
    /// numbers change.
    pub(super) fn count_from(&mut self, epoch: OwnershipEpoch, index: belay_proto::Index) {
        self.retired = self.retired.max(epoch);
        for name in self.names_where(|record| record.epoch < epoch) {
            self.change(&name, |record| (record.epoch, record.decided) = (epoch, index));
        }
    }

    /// Changes one service, together with the other parts of the state that its change uses. The guards compare its record
    /// before and after.
    pub(super) fn change_managed<R>(
        &mut self,
        name: &ServiceName,
        context: &mut Context,
        membership: &mut Membership,
        requests: &mut Requests,
        change: impl FnOnce(&mut ManagedService<'_>) -> R,
    ) -> Option<R> {
        // While the record is out, the index still names the service, but iterators skip it. Updating the index twice is too
        // slow.
        let (name, mut record) = self.records.remove_entry(name)?;
        let rules = Arc::clone(&self.indexed_for);
        let policy = rules.policy(&name);
        self.taken_out = Some((name.clone(), Mark::of(&rules, &name, policy, &record)));
        let before = Watch::before(&record);
        let service = &mut ManagedService {
            name: &name,
            record: Arc::make_mut(&mut record),
            context,
            membership,
            requests,
            others: self,
        };
        let result = change(service);
        self.watch.note(&name, before, &record);
        let mark = self.taken_out.take().map(|(_, mark)| mark).unwrap_or_default();
        self.note_change(&name, &mark, &Mark::of(&rules, &name, policy, &record));
        self.records.insert(name, record);
        Some(result)
    }

    /// Makes the plans look at a service as if the entry had changed it.
    pub(super) fn touch(&mut self, name: &ServiceName) {
        self.change(name, |_| ());
    }

    /// Changes one record in place.
    fn change<R>(&mut self, name: &ServiceName, change: impl FnOnce(&mut ServiceRecord) -> R) -> Option<R> {
        let before = self.mark(name);
        let result = change(Arc::make_mut(self.records.get_mut(name)?));
        self.note_change(name, &before, &self.mark(name));
        Some(result)
    }

    /// Changes the records for which something holds, in place.
    fn change_where(&mut self, holds: impl Fn(&ServiceRecord) -> bool, mut change: impl FnMut(&mut ServiceRecord)) {
        for name in self.names_where(holds) {
            let before = self.get(&name).and_then(Watch::before);
            self.change(&name, &mut change);
            if let Some(record) = self.records.get(&name) {
                self.watch.note(&name, before, record);
            }
        }
    }

    /// Changes all records in place.
    fn change_each(&mut self, change: impl FnMut(&mut ServiceRecord)) {
        self.change_where(|_| true, change);
    }

    fn note_change(&mut self, name: &ServiceName, before: &Mark, after: &Mark) {
        self.changes.services.insert(name.clone());
        for concern in before.concerns.iter().chain(&after.concerns) {
            if let IndexKey::Work(host) = concern {
                *self.work_changes.entry(*host).or_default() += 1;
            }
        }
        if before == after {
            return;
        }
        self.changes.frees_room |= before.frees_room(after);
        self.index.update(self.indexed_for.rules(), name, before, after);
        if before.told != after.told || before.disks != after.disks {
            self.tell(name);
        }
    }

    /// A number that changes whenever a host's work on services may have.
    pub(crate) fn work_changes(&self, host: NodeId) -> u64 {
        self.other_changes + self.work_changes.get(&host).copied().unwrap_or(0)
    }

    /// Every host looks at this service again.
    pub(super) fn tell(&mut self, name: &ServiceName) {
        self.told.push_back(name.clone());
        if self.told.len() > TOLD_KEPT {
            self.told.pop_front();
            self.told_before += 1;
        }
    }

    /// How many times anything changed that hosts are told of a service.
    pub(crate) fn told(&self) -> u64 {
        self.told_before + self.told.len() as u64
    }

    /// The services for which hosts are told something else since then. `None` if that is too long ago.
    pub(crate) fn told_since(&self, since: u64) -> Option<impl Iterator<Item = &ServiceName>> {
        let known = usize::try_from(since.checked_sub(self.told_before)?).ok()?;
        (known <= self.told.len()).then(|| self.told.range(known..))
    }

    /// Makes every host look at all services again.
    pub(crate) fn mark_all_told(&mut self) {
        self.told_before = self.told() + 1;
        self.told.clear();
    }
}

/// The reader of the snapshot knows the configuration, and calls [`Services::follow`].
impl From<Stored> for Services {
    fn from(Stored { records, retired, networks }: Stored) -> Self {
        Self { records, retired, networks, ..Self::default() }
    }
}

/// The rest follows from the records, so it is not compared.
impl PartialEq for Services {
    fn eq(&self, other: &Self) -> bool {
        (&self.records, self.retired, &self.networks) == (&other.records, other.retired, &other.networks)
    }
}

belay_proto::since! {
    struct Services { FIRST: records, retired; V0_3: networks; [skipped: index, indexed_for, taken_out, changes, told, told_before, work_changes, other_changes, watch] }
}
