//! All services, and the sets that say which of them an entry may concern.
//!
//! Most of ten thousand services are idle: they run or stay off, and only entries that name them concern them. The set
//! `needs_review` holds the others, so that an entry costs only as much as there is to do. The map `on` holds the
//! services that may run on each host.
//!
//! Both follow from the records. Members do not exchange, store or compare them, and a snapshot's reader builds them
//! again. Only functions of this module change a record, and they update the sets. If a set lacked a service, Belay
//! would never start it, so debug builds compare the sets with the records after every entry.

mod by_hand;
mod ending;
pub(super) mod extra_copies;
mod host_down;
pub(crate) mod managed;
mod migration;
mod panic;
pub mod record;
mod reports;
mod standstill;
#[cfg(test)]
mod tests;
pub mod trouble;
pub mod wait;

use super::context::Context;
use super::guard::Watch;
use super::membership::Membership;
use super::requests::Requests;
use crate::life::{Phase, Wanted};
use belay_proto::{Index, NodeId, OwnershipEpoch, ServiceName, ServiceState};
use managed::ManagedService;
use record::ServiceRecord;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// All services by name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Stored")]
pub(crate) struct Services {
    records: BTreeMap<ServiceName, ServiceRecord>,
    /// The highest epoch of all removed services. A service that is added again continues after it, so that late
    /// reports about its former life have no effect (design S9).
    retired: OwnershipEpoch,
    #[serde(skip)]
    needs_review: BTreeSet<ServiceName>,
    #[serde(skip)]
    on: BTreeMap<NodeId, BTreeSet<ServiceName>>,
    /// The services for which hosts were told something new last, oldest first ([`Mark::told`]).
    #[serde(skip)]
    told: VecDeque<ServiceName>,
    #[serde(skip)]
    told_before: u64,
    /// The former versions of the records that the present entry changes, for the guards.
    #[serde(skip)]
    pub(super) watch: Watch,
}

/// What a snapshot contains.
#[derive(Deserialize)]
struct Stored {
    records: BTreeMap<ServiceName, ServiceRecord>,
    retired: OwnershipEpoch,
}

/// How many of these changes are kept. More than the number of entries between two calls of `State::assign`.
const TOLD_KEPT: usize = 256;

/// What the sets say of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    needs_review: bool,
    /// The hosts that may run it.
    on: [Option<NodeId>; 2],
    told: Option<Told>,
}

/// What every host is told of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Told {
    epoch: OwnershipEpoch,
    state: ServiceState,
    owner: Option<NodeId>,
    /// The host on which it ran last.
    ran_on: Option<NodeId>,
    /// The only host where libvirt may start it without Belay.
    place: Option<NodeId>,
    frozen: bool,
    /// Whether its guest stands still.
    paused: bool,
}

impl Mark {
    const NONE: Self = Self { needs_review: false, on: [None, None], told: None };

    fn of(record: &ServiceRecord) -> Self {
        let told = Told {
            epoch: record.epoch,
            state: record.phase.shown(),
            owner: record.phase.owner(),
            ran_on: record.ran_on,
            place: record.only_place(),
            frozen: record.frozen,
            paused: record.standstill().is_some(),
        };
        Self { needs_review: record.needs_review(), on: record.phase.hosts(), told: Some(told) }
    }
}

impl ServiceRecord {
    /// Whether an entry that does not name this service, or the passing of time, may require a decision about it. Code
    /// that iterates over `under_review` relies on this: each condition it looks for must be listed here.
    fn needs_review(&self) -> bool {
        self.phase.needs_host()
            || matches!(
                self.phase,
                Phase::Stopped { wanted: Wanted::OnReturn { .. } }
                    | Phase::Starting { .. }
                    | Phase::Seeking { .. }
                    | Phase::Stopping { .. }
                    | Phase::Migrating { .. }
            )
            || !self.queue.is_empty()
            || !self.extra_copies.is_empty()
            || !self.unanswered.is_empty()
            || !self.failback_targets.is_empty()
            || self.has_moves()
    }
}

impl Services {
    pub(crate) fn get(&self, name: &ServiceName) -> Option<&ServiceRecord> {
        self.records.get(name)
    }

    pub(crate) fn contains_key(&self, name: &ServiceName) -> bool {
        self.records.contains_key(name)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &ServiceName> {
        self.records.keys()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ServiceName, &ServiceRecord)> {
        self.records.iter()
    }

    /// The services that an entry may concern without naming them, by name.
    pub(crate) fn under_review(&self) -> impl Iterator<Item = (&ServiceName, &ServiceRecord)> {
        self.needs_review.iter().filter_map(|name| self.records.get_key_value(name))
    }

    /// The names of those for which this holds.
    pub(crate) fn names_under_review(&self, holds: impl Fn(&ServiceRecord) -> bool) -> Vec<ServiceName> {
        self.under_review().filter(|(_, record)| holds(record)).map(|(name, _)| name.clone()).collect()
    }

    /// The services that may run on a host, by name.
    pub(crate) fn on(&self, node: NodeId) -> impl Iterator<Item = (&ServiceName, &ServiceRecord)> {
        self.on.get(&node).into_iter().flatten().filter_map(|name| self.records.get_key_value(name))
    }

    pub(crate) fn insert(&mut self, name: ServiceName, record: ServiceRecord) {
        let before = self.records.get(&name).map_or(Mark::NONE, Mark::of);
        self.update_sets(&name, before, Mark::of(&record));
        self.records.insert(name, record);
    }

    /// Removes a service for good.
    pub(crate) fn remove(&mut self, name: &ServiceName) -> Option<ServiceRecord> {
        let record = self.records.remove(name)?;
        self.retired = self.retired.max(record.epoch);
        self.update_sets(name, Mark::of(&record), Mark::NONE);
        Some(record)
    }

    /// The epoch with which a new service begins.
    pub(super) fn first_epoch(&self) -> OwnershipEpoch {
        self.retired
    }

    /// All services get at least this epoch, also those that are configured later. No guard judges it, because only the
    /// numbers change.
    pub(super) fn count_from(&mut self, epoch: OwnershipEpoch, index: Index) {
        self.retired = self.retired.max(epoch);
        let behind: Vec<ServiceName> =
            self.iter().filter(|(_, record)| record.epoch < epoch).map(|(name, _)| name.clone()).collect();
        for name in behind {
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
        // While the record is out, the sets still name the service, but iterators skip it. Updating the sets twice is too
        // slow.
        let (name, mut record) = self.records.remove_entry(name)?;
        let (mark, before) = (Mark::of(&record), Watch::before(&record));
        let service =
            &mut ManagedService { name: &name, record: &mut record, context, membership, requests, others: self };
        let result = change(service);
        self.watch.note(&name, before, &record);
        self.update_sets(&name, mark, Mark::of(&record));
        self.records.insert(name, record);
        Some(result)
    }

    /// Changes one record in place.
    pub(crate) fn change<R>(&mut self, name: &ServiceName, change: impl FnOnce(&mut ServiceRecord) -> R) -> Option<R> {
        let record = self.records.get_mut(name)?;
        let before = Mark::of(record);
        let result = change(record);
        let after = Mark::of(record);
        self.update_sets(name, before, after);
        Some(result)
    }

    /// Changes all records in place.
    pub(crate) fn change_each(&mut self, mut change: impl FnMut(&mut ServiceRecord)) {
        let mut changed = Vec::new();
        for (name, record) in &mut self.records {
            let (mark, before) = (Mark::of(record), Watch::before(record));
            change(record);
            self.watch.note(name, before, record);
            let after = Mark::of(record);
            if mark != after {
                changed.push((name.clone(), mark, after));
            }
        }
        for (name, before, after) in changed {
            self.update_sets(&name, before, after);
        }
    }

    fn update_sets(&mut self, name: &ServiceName, before: Mark, after: Mark) {
        if before == after {
            return;
        }
        if before.needs_review != after.needs_review {
            if after.needs_review {
                self.needs_review.insert(name.clone());
            } else {
                self.needs_review.remove(name);
            }
        }
        if before.told != after.told || before.on != after.on {
            self.tell(name);
        }
        if before.on == after.on {
            return;
        }
        for node in before.on.into_iter().flatten() {
            if let Some(there) = self.on.get_mut(&node) {
                there.remove(name);
            }
        }
        for node in after.on.into_iter().flatten() {
            self.on.entry(node).or_default().insert(name.clone());
        }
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

    /// Whether the sets agree with the records.
    pub(crate) fn sets_are_right(&self) -> bool {
        let (mut reviewed, mut placed) = (self.needs_review.iter(), 0);
        let are_in_theirs = self.records.iter().all(|(name, record)| {
            let Mark { needs_review, on: [one, other], .. } = Mark::of(record);
            let mut hosts = one.into_iter().chain(other.filter(|_| other != one));
            placed += hosts.clone().count();
            (!needs_review || reviewed.next() == Some(name))
                && hosts.all(|host| self.on.get(&host).is_some_and(|there| there.contains(name)))
        });
        are_in_theirs && reviewed.next().is_none() && self.on.values().map(BTreeSet::len).sum::<usize>() == placed
    }
}

impl From<Stored> for Services {
    fn from(Stored { records, retired }: Stored) -> Self {
        let mut services = Self { retired, ..Self::default() };
        for (name, record) in &records {
            services.update_sets(name, Mark::NONE, Mark::of(record));
        }
        services.records = records;
        services
    }
}

/// The sets follow from the records, so they are not compared.
impl PartialEq for Services {
    fn eq(&self, other: &Self) -> bool {
        (&self.records, self.retired) == (&other.records, other.retired)
    }
}

#[cfg(test)]
mod set_tests {
    use super::*;
    use crate::life::{AfterStop, Failure, MigrationStage, Wanted};
    use proptest::prelude::*;

    const HOSTS: u32 = 3;

    fn names() -> Vec<ServiceName> {
        ["a", "b", "c", "d"].map(|name| ServiceName::vm(name).unwrap()).to_vec()
    }

    fn phase(which: u8, host: u32) -> Phase {
        let (owner, at) = (NodeId(host), NodeId(host));
        match which {
            0 => Phase::Disabled,
            1 => Phase::Stopped { wanted: Wanted::Now },
            2 => Phase::Stopped { wanted: Wanted::AtNextView },
            3 => Phase::Starting { owner },
            4 => Phase::Started { owner },
            5 => Phase::Failed { at, why: Failure::NotStopped { then: AfterStop::Stop } },
            _ => Phase::Migrating { from: owner, to: NodeId(1 + host % HOSTS), stage: MigrationStage::Moving },
        }
    }

    fn disturb(record: &mut ServiceRecord, which: u8, host: u32) {
        match which {
            0..=6 => record.phase = phase(which, host),
            7 => record.home = Some(NodeId(host)),
            8 => record.home = None,
            9 => drop(record.unanswered.insert(NodeId(host))),
            10 => record.unanswered.clear(),
            _ => record.moves.asked = Some(NodeId(host)),
        }
    }

    proptest! {
        #[test]
        fn the_sets_agree_with_the_records_after_any_change(
            changes in proptest::collection::vec((0u8..5, 0usize..4, 0u8..12, 1..=HOSTS), 1..60)
        ) {
            let mut services = Services::default();
            for (how, name, which, host) in changes {
                let name = names()[name].clone();
                match how {
                    0 => services.insert(name, ServiceRecord::new(phase(which, host))),
                    1 => drop(services.remove(&name)),
                    2 => drop(services.change(&name, |record| disturb(record, which, host))),
                    3 => services.change_each(|record| disturb(record, which, host)),
                    _ => {
                        let (mut context, mut membership) = (Context::default(), Membership::default());
                        services.change_managed(
                            &name,
                            &mut context,
                            &mut membership,
                            &mut Requests::default(),
                            |service| {
                                let mut others = service.others.under_review().chain(service.others.on(NodeId(host)));
                                assert!(others.all(|(other, _)| *other != name));
                                disturb(service.record, which, host);
                            },
                        );
                    }
                }
                prop_assert!(services.sets_are_right());
                for host in (1..=HOSTS).map(NodeId) {
                    let there: Vec<_> = services.iter().filter(|(_, r)| r.phase.may_run_on(host)).collect();
                    prop_assert_eq!(services.on(host).collect::<Vec<_>>(), there);
                }
            }
        }
    }

    #[test]
    fn a_set_that_lacks_a_service_is_noticed() {
        let mut services = Services::default();
        services.insert(names().remove(0), ServiceRecord::new(phase(1, 1)));
        assert!(services.sets_are_right());
        services.needs_review.clear();
        assert!(!services.sets_are_right());
    }

    #[test]
    fn the_sets_are_built_again_from_a_snapshot() {
        let mut services = Services::default();
        for (name, which) in names().into_iter().zip([1, 4, 0, 6]) {
            services.insert(name, ServiceRecord::new(phase(which, 1)));
        }
        let text = serde_json::to_string(&services).unwrap();
        let read: Services = serde_json::from_str(&text).unwrap();
        assert_eq!(read, services);
        assert_eq!(read.under_review().collect::<Vec<_>>(), services.under_review().collect::<Vec<_>>());
        assert_eq!(read.on(NodeId(1)).count(), 2);
    }
}

belay_proto::since! {
    struct Services { FIRST: records, retired; [skipped: needs_review, on, told, told_before, watch] }
}
