//! Host checks: what is wrong with each host, and which services can run there (`belay doctor`, `belay vm check`).
//!
//! Checks run in numbered rounds. A round begins after each change to the configuration or to a VM definition, every
//! night, on request, at shorter intervals while a host lacks something, and at once if a finding may concern a VM's
//! former disks. Each member then checks the VMs that it may have to run, and reports once. So does a host that joins.
//!
//! A check can be wrong, and must never keep a VM down. A host that seems to lack something for a VM is therefore not
//! excluded, but only ranked last (`placement/choice.rs`).

use super::State;
use super::context::Context;
use super::failed_starts::FailedStart;
use super::membership::Membership;
use super::membership::record::NodeRecord;
use belay_proto::check::{Finding, FindingKind, Found};
use belay_proto::{Incarnation, NodeId, ReplayRule, ServiceName, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u64 = 24 * 3600 * 1000;
/// The time of the nightly round, 02:00 UTC. Cluster time has no time zone.
const NIGHT_MS: u64 = 2 * 3600 * 1000;
/// The present round.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checks {
    round: u64,
    begun: Timestamp,
    /// The number of consecutive rounds that were only retries, which determines the backoff.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    repeats: Option<u32>,
    /// The VMs whose disks have changed since the round began, so that it checks their former images.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    with_new_disks: BTreeSet<ServiceName>,
}

/// The last report of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCheck {
    round: u64,
    /// The daemon incarnation that made it.
    by: Option<Incarnation>,
    #[serde(deserialize_with = "belay_proto::since::known_items")]
    pub(crate) found: Vec<Found>,
    /// When a problem that had kept a VM from this host last cleared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recovered: Option<Timestamp>,
    /// The VMs whose last start here has failed for a cause that the checks have not found.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) failed_starts: BTreeMap<ServiceName, FailedStart>,
}

/// Whether the problem is harmless now, but would matter if another host failed.
pub(crate) fn threatens_failover(kind: FindingKind) -> bool {
    use FindingKind::{Link, Name, QuorumDevice, StorageLock, Watchdog};
    matches!(kind, Link | QuorumDevice | Name | Watchdog | StorageLock)
}

impl Checks {
    /// Begins a round.
    pub(super) fn begin(&mut self, context: &Context) {
        self.round = self.round.saturating_add(1);
        (self.begun, self.repeats) = (context.time, None);
        self.with_new_disks.clear();
    }

    /// Notes that a VM has other images on the same storage. That begins no round, because snapshots are frequent, and
    /// a round that is always superseded would never produce a result.
    pub(super) fn note_new_disks(&mut self, context: &Context, vm: &ServiceName) {
        if context.has(ReplayRule::NewDisksAreChecked) {
            self.with_new_disks.insert(vm.clone());
        }
    }

    /// Whether a finding may concern images that its VM no longer uses.
    pub(crate) fn may_be_outdated(&self, found: &Found) -> bool {
        matches!(found.finding.kind, FindingKind::Storage | FindingKind::NotChecked)
            && self.with_new_disks.iter().any(|vm| found.names(vm))
    }

    /// Turns a report's new findings about the storage of VMs with new disks into "not checked". A former image may have
    /// been merged and deleted, which is no reason for an alarm.
    fn discount_former_disks(&self, report: &mut Vec<Found>, last_report: &[Found]) {
        let mut unchecked = BTreeSet::new();
        report.retain_mut(|found| {
            if found.finding.kind != FindingKind::Storage || !self.may_be_outdated(found) {
                return true;
            }
            let is_known =
                |vm: &ServiceName| last_report.iter().any(|old| old.finding == found.finding && old.names(vm));
            let is_doubtful = |vm: ServiceName| self.with_new_disks.contains(&vm) && !is_known(&vm);
            unchecked.extend(found.vms.extract_if(.., |vm| ServiceName::vm(vm).is_ok_and(is_doubtful)));
            !found.is_of_host()
        });
        if !unchecked.is_empty() {
            let finding = Finding::new(FindingKind::NotChecked, "its disks changed during the check");
            report.push(Found::new(finding, unchecked.into_iter().collect()));
        }
    }

    /// Begins a round although nothing has changed.
    pub(super) fn repeat(&mut self, context: &Context) {
        let repeats = self.repeats().saturating_add(1);
        self.begin(context);
        self.repeats = context.has(ReplayRule::ChecksBackOff).then_some(repeats);
    }

    /// Resets the backoff, because there is a new problem to examine.
    pub(super) fn hurry(&mut self) {
        self.repeats = None;
    }

    pub(crate) fn repeats(&self) -> u32 {
        self.repeats.unwrap_or(0)
    }

    /// When the next nightly round begins. `None` before the first configuration, when there is nothing to check.
    pub(crate) fn night(&self) -> Option<Timestamp> {
        let nights = |time: u64| time.saturating_sub(NIGHT_MS) / DAY_MS;
        (self.round > 0).then(|| Timestamp((nights(self.begun.0.saturating_add(DAY_MS))) * DAY_MS + NIGHT_MS))
    }

    /// When the present round began.
    pub(crate) fn begun(&self) -> Timestamp {
        self.begun
    }

    /// Whether a host has reported in the current round that nothing prevents it from running this service.
    pub(crate) fn has_passed(&self, record: &NodeRecord, name: &ServiceName) -> bool {
        record.check.round == self.round && record.passes_check_since(name, None).is_some()
    }

    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// The round for which this host still has to run its checks, if any.
    pub(crate) fn order(&self, membership: &Membership, node: NodeId) -> Option<u64> {
        // A host cannot check VMs without its hypervisor. That has its own alarm, and the checks run once it is back.
        let record = membership.get(node).filter(|record| record.in_view() && record.hypervisor_error().is_none())?;
        let done = record.check.round >= self.round && record.check.by == record.incarnation;
        (!done).then_some(self.round)
    }

    /// Why a host has no result for the current round.
    pub(crate) fn lacks_result(&self, membership: &Membership, node: NodeId) -> Option<&'static str> {
        match membership.get(node) {
            Some(record) if record.check.round >= self.round => None,
            Some(record) if record.in_view() => Some("libvirt there does not answer"),
            _ => Some("it is not in the cluster"),
        }
    }
}

impl NodeRecord {
    /// Since when this host has been able to run the service, according to its latest check. `None` if that check
    /// failed, was inconclusive, or is older than `first_round` or the running daemon.
    pub(crate) fn passes_check_since(&self, name: &ServiceName, first_round: Option<u64>) -> Option<Timestamp> {
        let HostCheck { round, by, found, recovered, .. } = &self.check;
        let about = |found: &Found| found.is_of_host() || found.names(name);
        let unclear = |found: &Found| found.finding.kind == FindingKind::NotChecked && about(found);
        let is_recent = Some(*round) >= first_round && *by == self.incarnation;
        (is_recent && self.check.missing_need(name).is_none() && !found.iter().any(unclear))
            .then(|| recovered.unwrap_or_default())
    }
}

impl HostCheck {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether it found a problem that matters for placement or failover, and that may clear without any change to the
    /// cluster state, or has not yet looked for the cause of a failed start.
    pub(crate) fn needs_repeating(&self) -> bool {
        let mut kinds = self.found.iter().map(|found| found.finding.kind);
        kinds.any(|kind| kind.prevents_start() || kind == FindingKind::Migration || threatens_failover(kind))
            || self.failed_starts.values().any(|failure| self.round <= failure.round)
    }
}

impl State {
    /// A host has checked its VMs.
    pub(super) fn apply_check(&mut self, from: NodeId, round: u64, found: Option<&Vec<Found>>) {
        // During a two-node split, each host numbers its own rounds. A late report from the discarded history can be
        // ahead of ours, and would make all further reports from that host look stale.
        let is_foreign =
            |round| round > self.checks.round && self.context.has(ReplayRule::ChecksOfOtherHistoriesAreIgnored);
        // A duplicate of an old report may arrive after a newer one.
        let is_news = |last: u64| !is_foreign(round) && (last <= round || is_foreign(last));
        let Some(record) = self.membership.get(from).filter(|record| is_news(record.check.round)) else { return };
        let mut found = found.cloned().unwrap_or_else(|| record.check.found.clone());
        for found in &mut found {
            found.vms.sort();
            found.services.sort();
        }
        self.checks.discount_former_disks(&mut found, &record.check.found);
        let is_gone = |old: &Found| {
            (old.finding.kind.prevents_start() || old.finding.kind == FindingKind::NotChecked) && !found.contains(old)
        };
        let has_recovered = self.context.has(ReplayRule::FencingIsWeighed) && record.check.found.iter().any(is_gone);
        let recovered = if has_recovered { Some(self.context.time) } else { record.check.recovered };
        let mut check = HostCheck { round, by: record.incarnation, found, recovered, ..HostCheck::default() };
        let unexplained = record.check.failed_starts.iter().filter(|(vm, _)| check.missing_need(vm).is_none());
        check.failed_starts = unexplained.map(|(vm, failure)| (vm.clone(), failure.clone())).collect();
        // Reset the backoff for a host that has just started or has a new problem. A long-standing problem on another
        // host must not slow down its checks.
        if check.needs_repeating() && (check.by != record.check.by || !record.check.needs_repeating()) {
            self.checks.hurry();
        }
        self.membership.note_check(from, check);
    }
}

belay_proto::since! {
    struct HostCheck { FIRST: round, by, found; V0_4: recovered; V0_5: failed_starts; }
    struct Checks { FIRST: round, begun; V0_4: repeats; V0_5: with_new_disks; }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_round_begins_in_the_next_night() {
        let due =
            |begun| Checks { round: 1, begun: Timestamp(begun), ..Checks::default() }.night().map(|night| night.0);
        assert_eq!(due(0), Some(NIGHT_MS));
        assert_eq!(due(NIGHT_MS - 1), Some(NIGHT_MS));
        assert_eq!(due(NIGHT_MS), Some(NIGHT_MS + DAY_MS));
        assert_eq!(due(NIGHT_MS + DAY_MS - 1), Some(NIGHT_MS + DAY_MS));
        assert_eq!(Checks::default().night(), None);
    }
}
