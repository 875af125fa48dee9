//! Guards: runtime invariant checks on every decision, before any host acts on it. They run in release builds too.
//!
//! The rest of `state` is written to keep the invariants in ARCHITECTURE.md, and the guards assume that it has bugs.
//! After each entry they examine the services and hosts that it changed, using only the record before, the record
//! after, and what the entry itself proves. They do not call the deciding code, because they would then repeat its
//! mistakes.
//!
//! If a decision violates an invariant, it is rolled back before any host sees it, and an alarm is raised. A service is
//! also frozen ([`InvariantViolation`]) until an administrator has checked and unfrozen it. For a host, only the
//! decision to fence it or to count it as down is rolled back.
//!
//! ```text
//!   the entry is applied, and `ChangeTracker` keeps the previous version of each record that changes
//!     ──► evidence.rs  which hosts the entry proves to be down, or not to have a service
//!         service.rs   one service, before and after (S1 S2 S6 S7 S8 S9 S10)
//!         room.rs      new placements, given where all other services are (S13)
//!         hosts.rs     which hosts are fenced, and which count as down (S2 S11)
//!     ──► contain.rs   rolls the decision back
//! ```
//!
//! A false positive is costly, because Belay stops managing the service. Each check must therefore hold under every
//! policy, and the simulator treats any violation that a guard reports as a failure.

mod contain;
mod evidence;
mod hosts;
mod room;
mod service;
pub mod violation;

use super::services::record::{ExtraCopy, ServiceRecord};
use crate::life::{MigrationStage, Phase};
use crate::mutant;
use crate::state::State;
use belay_proto::disk_claims::DiskClaims;
use belay_proto::{NodeId, OwnershipEpoch, ServiceName};
pub(crate) use evidence::Evidence;
pub(super) use room::{PlacedDemand, Tally};
use std::collections::{BTreeMap, BTreeSet};
pub use violation::{Invariant, InvariantViolation};

/// The fields of a record that the guards need, as they were before the entry.
#[derive(Clone, Debug)]
pub(crate) struct Before {
    pub(super) phase: Phase,
    pub(super) epoch: OwnershipEpoch,
    frozen: bool,
    restarts: usize,
    claims: DiskClaims,
    /// Whether a request was queued.
    queued: bool,
    /// The host on which a start in libvirt enables it.
    enabled_on: Option<NodeId>,
    pub(super) extra_copies: BTreeMap<NodeId, ExtraCopy>,
    pub(super) suspects: BTreeSet<NodeId>,
    pub(super) unanswered: BTreeSet<NodeId>,
}

impl Before {
    /// Whether `after` only continues the same decision.
    ///
    /// That usually means the same phase and epoch, but a probe of the owner and a grant of disk claims each take a new
    /// epoch without being a new decision.
    fn is_same_decision(&self, after: &ServiceRecord) -> bool {
        let is_asked = after.extra_copies.values().any(|copy| *copy == ExtraCopy::AskingOwner);
        let is_granted = self.claims != after.claims && !after.claims.is_empty();
        self.phase == after.phase && (self.epoch == after.epoch || is_asked || is_granted)
    }

    /// This is cheap for most records, whose sets of hosts are empty.
    fn of(record: &ServiceRecord) -> Self {
        Self {
            phase: record.phase.clone(),
            epoch: record.epoch,
            frozen: record.frozen,
            restarts: record.restarts.len(),
            claims: record.claims.clone(),
            queued: !record.queue.is_empty(),
            enabled_on: record.enabled_by_start_on(),
            extra_copies: record.extra_copies.clone(),
            suspects: record.suspects.clone(),
            unanswered: record.unanswered.clone(),
        }
    }

    /// Whether any field that the guards check has changed.
    fn differs(&self, record: &ServiceRecord) -> bool {
        self.phase != record.phase
            || self.epoch != record.epoch
            || self.frozen != record.frozen
            || self.restarts != record.restarts.len()
            || self.extra_copies != record.extra_copies
            || self.suspects != record.suspects
            || self.unanswered != record.unanswered
    }

    fn holders(&self) -> BTreeSet<NodeId> {
        holders(&self.phase, &self.extra_copies, &self.suspects)
    }
}

/// The previous versions of the records that the current entry has changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChangeTracker {
    changed: BTreeMap<ServiceName, Before>,
}

impl ChangeTracker {
    /// Begins a new entry.
    pub(super) fn open(&mut self) {
        self.changed.clear();
    }

    /// Copies a record that is about to be changed.
    pub(super) fn before(record: &ServiceRecord) -> Option<Before> {
        (!mutant::unguarded()).then(|| Before::of(record))
    }

    /// Keeps the previous version of a changed record. If it changes repeatedly in one entry, the first version is
    /// kept.
    pub(super) fn note(&mut self, name: &ServiceName, before: Option<Before>, record: &ServiceRecord) {
        if let Some(before) = before.filter(|before| before.differs(record))
            && !self.changed.contains_key(name)
        {
            self.changed.insert(name.clone(), before);
        }
    }
}

/// The hosts that may have a copy, as far as the state knows. `Phase::Failed` contributes none, because the host of a
/// failed stop is among the suspects.
pub(super) fn holders(
    phase: &Phase,
    extra_copies: &BTreeMap<NodeId, ExtraCopy>,
    suspects: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let of_phase = match phase {
        Phase::Starting { owner } | Phase::Started { owner } | Phase::Stopping { owner, .. } => [Some(*owner), None],
        Phase::Migrating { from, to, stage } => {
            let (source, target) = match stage {
                MigrationStage::Moving => (None, None),
                MigrationStage::Probing { source, target } => (*source, *target),
            };
            [(source != Some(false)).then_some(*from), (target != Some(false)).then_some(*to)]
        }
        Phase::Stopped { .. }
        | Phase::Disabled
        | Phase::Failed { .. }
        | Phase::EndedFrozen { .. }
        | Phase::Locating { .. } => [None, None],
    };
    of_phase.into_iter().flatten().chain(extra_copies.keys().copied()).chain(suspects.iter().copied()).collect()
}

fn holders_of(record: &ServiceRecord) -> BTreeSet<NodeId> {
    holders(&record.phase, &record.extra_copies, &record.suspects)
}

impl State {
    /// Checks the decisions of an entry, and rolls back those that violate an invariant.
    pub(crate) fn guard(&mut self, evidence: &Evidence<'_>) {
        if mutant::unguarded() {
            return;
        }
        self.guard_hosts(evidence);
        let changed = std::mem::take(&mut self.services.watch.changed);
        if changed.is_empty() {
            return;
        }
        let mut violations = Vec::new();
        let mut placed = Vec::new();
        for (name, before) in &changed {
            let Some(record) = self.services.get(name) else { continue };
            match service::judge(self.overview(), name, before, record, evidence) {
                Some((invariant, what)) => violations.push((name, before, invariant, what)),
                None => placed.extend(room::placed(name, before, record)),
            }
        }
        for (name, what) in room::without_room(self.overview(), &placed) {
            if let Some((name, before)) = changed.get_key_value(&name) {
                violations.push((name, before, Invariant::S13, what));
            }
        }
        for (name, before, invariant, what) in violations {
            self.contain(name, before, evidence, invariant, what);
        }
    }
}
