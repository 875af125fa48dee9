//! The records of all services.
//!
//! Only this module can modify a record, which lets it keep the [`index`] up to date. The other parts of the state call
//! the methods of [`Services`] and [`ManagedService`], most of which are named after the event that they handle.
//!
//! Some terms are used throughout:
//!
//! * The *owner* is the host that runs a service, or has been told to start or stop it.
//! * The *epoch* is a per-service counter that increases with each decision. Hosts quote it in their reports, so that a
//!   report about an earlier decision can be ignored (invariant S9).
//! * To *ask* a host is to have it probe whether the service is running there (`WorkKind::Probe`).
//! * An *extra copy* has been seen on a host other than the owner. A *suspect* is a host that may have one.

mod by_hand;
mod cluster;
mod configured;
mod disk_claims;
pub(crate) mod disk_locks;
mod ending;
mod extra_copies;
mod foreign_jobs;
pub mod guest;
pub(crate) mod guest_cpu;
pub(crate) mod guest_pause;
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
mod roll_back;
pub mod stop_retry;
pub mod stored_reasons;
#[cfg(test)]
mod tests;
mod undelivered_stop;
mod vm_facts;
pub(crate) mod wait;

use super::context::Context;
use super::guard::ChangeTracker;
use super::membership::Membership;
use super::requests::Requests;
use crate::placement::Input;
use belay_proto::entry::EntryPayload;
use belay_proto::{NodeId, OwnershipEpoch, ServiceName};
use index::Index;
use managed::ManagedService;
use mark::IndexKeys;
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
    /// Records are large, so they are behind an `Arc`. That makes it cheap to take one out of the map for a change, and
    /// lets a what-if simulation share those that it does not modify.
    records: BTreeMap<ServiceName, Arc<ServiceRecord>>,
    /// The highest epoch of any removed service. A service that is added again continues from here, so that late
    /// reports from before its removal have no effect (invariant S9).
    retired: OwnershipEpoch,
    #[serde(skip_serializing_if = "Networks::is_empty")]
    networks: Networks,
    #[serde(skip)]
    index: Index,
    /// The configuration and protocol for which the index was built.
    #[serde(skip)]
    indexed_for: Arc<Context>,
    /// The service that is currently being changed, with the keys under which the index still lists it.
    #[serde(skip)]
    taken_out: Option<(ServiceName, IndexKeys)>,
    #[serde(skip)]
    changes: Changes,
    /// A bounded log of the services whose `HostView` has changed, oldest first. It lets a host refresh only those.
    /// `told_before` counts the items that have been dropped from it.
    #[serde(skip)]
    told: VecDeque<ServiceName>,
    #[serde(skip)]
    told_before: u64,
    /// For each host, a count of the changes to services that have work there.
    #[serde(skip)]
    work_changes: BTreeMap<NodeId, u64>,
    /// A count of the entries that may have changed the work of any host.
    #[serde(skip)]
    other_changes: u64,
    /// The previous versions of the records that the current entry has changed, for the guards.
    #[serde(skip)]
    pub(super) watch: ChangeTracker,
}

/// What the current entry has changed so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    pub(crate) services: BTreeSet<ServiceName>,
    /// Whether capacity has been freed on any host.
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

/// The length of the `told` log. It should exceed the number of entries between two calls of `State::assign`.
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

    /// The names of all services that match. This scans every record, so use it only for infrequent entries.
    pub(crate) fn names_where(&self, holds: impl Fn(&ServiceRecord) -> bool) -> Vec<ServiceName> {
        self.iter().filter(|(_, record)| holds(record)).map(|(name, _)| name.clone()).collect()
    }

    /// The services that are indexed under a key, ordered by name.
    pub(crate) fn with(&self, key: IndexKey) -> impl Iterator<Item = (&ServiceName, &ServiceRecord)> {
        self.index.by_key.names(key..=key).filter_map(|name| Some((name, self.get(name)?)))
    }

    /// The names of the services that are indexed under a key.
    pub(crate) fn names_with(&self, key: IndexKey) -> Vec<ServiceName> {
        self.with(key).map(|(name, _)| name.clone()).collect()
    }

    /// The number of services that are indexed under a key.
    pub(crate) fn count(&self, key: IndexKey) -> usize {
        self.index.by_key.keys(key..=key).map(|(_, count)| count).sum()
    }

    /// The services that may run on a host, by name.
    pub(crate) fn on(&self, node: NodeId) -> impl Iterator<Item = (&ServiceName, &ServiceRecord)> {
        self.with(IndexKey::On(node))
    }

    pub(crate) fn index(&self) -> &Index {
        &self.index
    }

    /// Removes the service that is being changed from a placement input built from the index, which still includes it.
    pub(crate) fn leave_out_changing(&self, input: &mut Input) {
        let Some((name, keys)) = &self.taken_out else { return };
        let policy = self.indexed_for.policy(name);
        keys.hosts.iter().for_each(|host| input.remove(name, policy, keys.demand.size, *host));
    }

    pub(crate) fn changes(&self) -> &Changes {
        &self.changes
    }

    /// Resets the change tracking at the start of an entry.
    pub(super) fn open(&mut self, what: &EntryPayload) {
        self.other_changes += u64::from(!matches!(
            what,
            EntryPayload::Outcome { .. } | EntryPayload::Observation { .. } | EntryPayload::Facts { .. }
        ));
        self.watch.open();
        self.changes = Changes::default();
    }

    /// Builds the index for a new configuration or protocol.
    pub(super) fn rebuild_index(&mut self, context: &Context) {
        self.indexed_for = Arc::new(context.config_only());
        self.index = self.index_for(context);
    }

    fn index_for(&self, context: &Context) -> Index {
        let mut index = Index::default();
        for (name, record) in self.iter() {
            let keys = IndexKeys::of(context, name, context.policy(name), record);
            index.update(context.rules(), name, &IndexKeys::default(), &keys);
        }
        index
    }

    /// Whether the index agrees with the records.
    pub(crate) fn index_is_right(&self, context: &Context) -> bool {
        self.index == self.index_for(context)
    }

    /// Whether debug builds verify all services after this entry. Large clusters are checked less often, because tests
    /// with thousands of services would otherwise take hours.
    pub(crate) fn is_checked_at(&self, entry: belay_proto::Index) -> bool {
        entry.0.is_multiple_of(1 + self.records.len() as u64 / 16)
    }

    fn index_keys(&self, name: &ServiceName) -> IndexKeys {
        let context = &self.indexed_for;
        self.get(name).map(|record| IndexKeys::of(context, name, context.policy(name), record)).unwrap_or_default()
    }

    fn insert(&mut self, name: ServiceName, record: ServiceRecord) {
        let before = self.index_keys(&name);
        self.records.insert(name.clone(), Arc::new(record));
        self.note_change(&name, &before, &self.index_keys(&name));
    }

    /// Removes a service for good.
    fn remove(&mut self, name: &ServiceName) -> Option<ServiceRecord> {
        let before = self.index_keys(name);
        let record = self.records.remove(name)?;
        self.retired = self.retired.max(record.epoch);
        self.networks.forget(name);
        self.note_change(name, &before, &IndexKeys::default());
        Some(Arc::unwrap_or_clone(record))
    }

    /// Raises all epochs to at least `epoch`, including those of services that are added later (`state/split.rs`). This
    /// bypasses the guards, because it changes only numbers and makes no decision.
    pub(super) fn skip_numbers_to(&mut self, epoch: OwnershipEpoch, index: belay_proto::Index) {
        self.retired = self.retired.max(epoch);
        for name in self.names_where(|record| record.epoch < epoch) {
            self.change(&name, |record| (record.epoch, record.decided) = (epoch, index));
        }
    }

    /// Runs `change` on one service, with access to the other parts of the state that its transitions need. The
    /// previous version of the record is kept for the guards.
    pub(super) fn change_managed<R>(
        &mut self,
        name: &ServiceName,
        context: &mut Context,
        membership: &mut Membership,
        requests: &mut Requests,
        change: impl FnOnce(&mut ManagedService<'_>) -> R,
    ) -> Option<R> {
        // Take the record out of the map, so that the other services can be borrowed alongside it. The index still
        // lists it meanwhile, and iterators skip it: updating the index twice per change would be too slow.
        let (name, mut record) = self.records.remove_entry(name)?;
        let rules = Arc::clone(&self.indexed_for);
        let policy = rules.policy(&name);
        self.taken_out = Some((name.clone(), IndexKeys::of(&rules, &name, policy, &record)));
        let before = ChangeTracker::before(&record);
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
        let keys = self.taken_out.take().map(|(_, keys)| keys).unwrap_or_default();
        self.note_change(&name, &keys, &IndexKeys::of(&rules, &name, policy, &record));
        self.records.insert(name, record);
        Some(result)
    }

    /// Marks a service as changed, so that the plans reconsider it.
    pub(super) fn touch(&mut self, name: &ServiceName) {
        self.change(name, |_| ());
    }

    /// Changes one record in place.
    fn change<R>(&mut self, name: &ServiceName, change: impl FnOnce(&mut ServiceRecord) -> R) -> Option<R> {
        let before = self.index_keys(name);
        let result = change(Arc::make_mut(self.records.get_mut(name)?));
        self.note_change(name, &before, &self.index_keys(name));
        Some(result)
    }

    /// Changes all matching records in place. Unlike `change`, this keeps their previous versions for the guards.
    fn change_where(&mut self, holds: impl Fn(&ServiceRecord) -> bool, mut change: impl FnMut(&mut ServiceRecord)) {
        for name in self.names_where(holds) {
            let before = self.get(&name).and_then(ChangeTracker::before);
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

    fn note_change(&mut self, name: &ServiceName, before: &IndexKeys, after: &IndexKeys) {
        self.changes.services.insert(name.clone());
        for key in before.keys.iter().chain(&after.keys) {
            if let IndexKey::Work(host) = key {
                *self.work_changes.entry(*host).or_default() += 1;
            }
        }
        if before == after {
            return;
        }
        self.changes.frees_room |= before.frees_room(after);
        self.index.update(self.indexed_for.rules(), name, before, after);
        if before.host_view != after.host_view || before.disks != after.disks {
            self.refresh_on_hosts(name);
        }
    }

    /// A counter that increases whenever a host's work on services may have changed.
    pub(crate) fn work_changes(&self, host: NodeId) -> u64 {
        self.other_changes + self.work_changes.get(&host).copied().unwrap_or(0)
    }

    /// Makes every host refresh what it knows about this service.
    pub(super) fn refresh_on_hosts(&mut self, name: &ServiceName) {
        self.told.push_back(name.clone());
        if self.told.len() > TOLD_KEPT {
            self.told.pop_front();
            self.told_before += 1;
        }
    }

    /// The current position in the `told` log, to pass to `told_since` later.
    pub(crate) fn told(&self) -> u64 {
        self.told_before + self.told.len() as u64
    }

    /// The services that hosts must refresh since position `since`. `None` if the log does not reach back that far, so
    /// that all must be refreshed.
    pub(crate) fn told_since(&self, since: u64) -> Option<impl Iterator<Item = &ServiceName>> {
        let known = usize::try_from(since.checked_sub(self.told_before)?).ok()?;
        (known <= self.told.len()).then(|| self.told.range(known..))
    }

    /// Makes every host refresh all services, by invalidating all earlier positions in the log.
    pub(crate) fn refresh_all_on_hosts(&mut self) {
        self.told_before = self.told() + 1;
        self.told.clear();
    }
}

/// The index needs the configuration, so the code that loads a snapshot must call [`Services::rebuild_index`]
/// afterwards.
impl From<Stored> for Services {
    fn from(Stored { records, retired, networks }: Stored) -> Self {
        Self { records, retired, networks, ..Self::default() }
    }
}

/// Compares only the replicated fields. The others are derived from them, or are local bookkeeping.
impl PartialEq for Services {
    fn eq(&self, other: &Self) -> bool {
        (&self.records, self.retired, &self.networks) == (&other.records, other.retired, &other.networks)
    }
}

belay_proto::since! {
    struct Services { FIRST: records, retired; V0_3: networks; [skipped: index, indexed_for, taken_out, changes, told, told_before, work_changes, other_changes, watch] }
}
