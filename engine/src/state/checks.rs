//! What is wrong with the hosts, and whether VMs can run on each, as the hosts found out (`belay doctor`, `belay vm check`).
//!
//! A round of checks begins with each change of the configuration or of a definition, every night, and on request, and again soon while a host
//! lacks something. Each member then checks the VMs that it may run, and reports once. A host that joins does so too.
//!
//! What must never happen here: a wrong check keeps a VM down. A host that seems to lack something for a VM is only the
//! last choice (`placement/choice.rs`).

use super::State;
use super::context::Context;
use super::membership::Membership;
use super::membership::record::NodeRecord;
use super::work::CheckOrder;
use crate::overview::Overview;
use belay_config::corosync;
use belay_config::model::Policy;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::check::{Finding, FindingKind, Found};
use belay_proto::control::{CheckReport, ChecksReply, QuorumDevice, Unprotected};
use belay_proto::{Incarnation, NodeId, ServiceName, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u64 = 24 * 3600 * 1000;
/// When the round of the night begins: 2:00 UTC. The cluster's time has no time zone.
const NIGHT_MS: u64 = 2 * 3600 * 1000;
/// How many VMs an alarm names.
const NAMED: usize = 3;

/// The present round.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checks {
    round: u64,
    begun: Timestamp,
}

/// The last report of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCheck {
    round: u64,
    /// The run of the daemon that made it.
    by: Option<Incarnation>,
    #[serde(deserialize_with = "belay_proto::since::known_items")]
    pub(crate) found: Vec<Found>,
}

/// Whether the problem does no harm before another host fails.
pub(crate) fn threatens_failover(kind: FindingKind) -> bool {
    matches!(kind, FindingKind::Link | FindingKind::QuorumDevice | FindingKind::Name | FindingKind::Watchdog)
}

impl Checks {
    /// Begins a round.
    pub(super) fn begin(&mut self, context: &Context) {
        self.round = self.round.saturating_add(1);
        self.begun = context.time;
    }

    /// When the round of the next night begins. Without a configuration there is nothing to check.
    pub(crate) fn night(&self) -> Option<Timestamp> {
        let nights = |time: u64| time.saturating_sub(NIGHT_MS) / DAY_MS;
        (self.round > 0).then(|| Timestamp((nights(self.begun.0.saturating_add(DAY_MS))) * DAY_MS + NIGHT_MS))
    }

    /// When the present round began.
    pub(crate) fn begun(&self) -> Timestamp {
        self.begun
    }

    /// Whether a host has found in the present round that nothing keeps a VM from it.
    pub(crate) fn has_passed(&self, record: &NodeRecord, name: &ServiceName) -> bool {
        let HostCheck { round, by, found } = &record.check;
        let about = |found: &Found| found.vms.is_empty() || found.vms.iter().any(|vm| vm == name.name());
        let unclear = |found: &Found| found.finding.kind == FindingKind::NotChecked && about(found);
        *round == self.round
            && *by == record.incarnation
            && record.check.lacks(name).is_none()
            && !found.iter().any(unclear)
    }

    /// The round in which this host has to check its VMs.
    fn order(&self, membership: &Membership, node: NodeId) -> Option<u64> {
        // Without its hypervisor it could check no VM. An alarm says so, and it checks when the hypervisor answers again.
        let record = membership.get(node).filter(|record| record.in_view() && record.unresponsive.is_none())?;
        let done = record.check.round >= self.round && record.check.by == record.incarnation;
        (!done).then_some(self.round)
    }
}

impl HostCheck {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// What keeps a VM from the host.
    fn lacks(&self, name: &ServiceName) -> Option<&Finding> {
        let about = |found: &&Found| found.vms.binary_search_by(|vm| vm.as_str().cmp(name.name())).is_ok();
        let mut found = self.found.iter().filter(|found| found.finding.kind.prevents_start());
        found.find(about).filter(|_| name.kind() == ServiceName::VM).map(|found| &found.finding)
    }
}

impl State {
    /// A host has checked its VMs.
    pub(super) fn apply_check(&mut self, from: NodeId, round: u64, found: Option<&Vec<Found>>) {
        // A report may arrive again, after a later one.
        let Some(record) = self.membership.get(from).filter(|record| record.check.round <= round) else { return };
        let mut found = found.cloned().unwrap_or_else(|| record.check.found.clone());
        found.iter_mut().for_each(|found| found.vms.sort());
        self.membership.note_check(from, HostCheck { round, by: record.incarnation, found });
    }

    /// Updates what a host has to check, and returns whether that changed.
    pub(super) fn order_check(&self, me: NodeId, order: &mut Option<CheckOrder>) -> bool {
        let round = self.checks.order(&self.membership, me).filter(|_| self.context.config().is_some());
        if order.as_ref().map(|order| order.round) == round {
            return false;
        }
        *order = round.zip(self.context.config()).map(|(round, config)| {
            let reported = self.membership.get(me).map(|record| record.check.found.clone()).unwrap_or_default();
            let (config, definitions, disks) = (config.clone(), self.definitions.texts(), self.definitions.all_disks());
            CheckOrder { round, node: me, online: self.online().collect(), config, definitions, disks, reported }
        });
        true
    }

    /// The results of all hosts, for `belay vm check`.
    #[must_use]
    pub fn check_results(&self) -> ChecksReply {
        let overview = self.overview();
        let members = self.membership.iter().map(|(id, _)| id);
        let waiting_for: Vec<NodeId> =
            members.filter(|id| self.checks.order(&self.membership, *id).is_some()).collect();
        let nodes = self.context.cluster().into_iter().flat_map(|config| config.nodes.keys());
        let silent =
            nodes.filter(|id| !waiting_for.contains(id)).filter_map(|id| Some((*id, self.has_not_checked(*id)?)));
        let silent = silent.collect();
        let unprotected = self.services.iter().filter_map(|(name, _)| overview.unprotected(name, &silent)).collect();
        ChecksReply { waiting_for, findings: overview.all_findings(), unprotected }
    }
}

impl State {
    /// Why there is no result of a host in the present round.
    fn has_not_checked(&self, node: NodeId) -> Option<&'static str> {
        match self.membership.get(node) {
            Some(record) if record.check.round >= self.checks.round => None,
            Some(record) if record.in_view() => Some("libvirt there does not answer"),
            _ => Some("it is not in the cluster"),
        }
    }

    /// The quorum device, as the hosts found it when they last checked.
    pub(crate) fn quorum_device(&self) -> Option<QuorumDevice> {
        let host = corosync::quorum_device(self.context.cluster()?)?.to_owned();
        let mut found = self.membership.iter().flat_map(|(_, record)| &record.check.found);
        Some(QuorumDevice { host, votes: found.all(|found| found.finding.kind != FindingKind::QuorumDevice) })
    }
}

impl<'a> Overview<'a> {
    /// What a VM would lack on a host.
    pub(crate) fn lacks(self, name: &ServiceName, node: NodeId) -> Option<&'a Finding> {
        self.membership.get(node)?.check.lacks(name)
    }

    /// The hosts that would lack something for a VM.
    pub(crate) fn unfit_hosts(self, name: &ServiceName) -> BTreeSet<NodeId> {
        let lacks = |record: &NodeRecord| record.check.lacks(name).is_some();
        self.membership.iter().filter(|(_, record)| lacks(record)).map(|(id, _)| id).collect()
    }

    /// Each finding once for all VMs that it concerns on the same hosts.
    fn all_findings(self) -> Vec<CheckReport> {
        let mut hosts: BTreeMap<(&Finding, Option<&String>), Vec<NodeId>> = BTreeMap::new();
        for (id, record) in self.membership.iter() {
            for Found { finding, vms } in &record.check.found {
                let concerned = vms.iter().map(Some).chain(vms.is_empty().then_some(None));
                concerned.for_each(|vm| hosts.entry((finding, vm)).or_default().push(id));
            }
        }
        let mut vms: BTreeMap<(&Finding, Vec<NodeId>), Vec<String>> = BTreeMap::new();
        for ((finding, vm), hosts) in hosts {
            vms.entry((finding, hosts)).or_default().extend(vm.cloned());
        }
        let report = |((finding, hosts), vms): ((&Finding, _), _)| CheckReport { finding: finding.clone(), vms, hosts };
        vms.into_iter().map(report).collect()
    }

    /// Whether a VM has less than two hosts, and why. `silent` are the hosts that could not check it, with the reason.
    fn unprotected(self, name: &ServiceName, silent: &BTreeMap<NodeId, &str>) -> Option<Unprotected> {
        let (policy, config) = (self.context.policy(name)?, self.context.cluster()?);
        let (unfit, allowed) = (self.unfit_hosts(name), self.allowed_hosts(policy));
        let mut usable = allowed.iter().filter(|id| !unfit.contains(id) && !silent.contains_key(id));
        let only = usable.next().copied();
        if usable.next().is_some() {
            return None;
        }
        let mut lacking: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        let why = |id| self.lacks(name, id).map(|finding| finding.text.as_str()).or_else(|| silent.get(&id).copied());
        for (id, text) in allowed.iter().filter_map(|id| Some((*id, why(*id)?))) {
            lacking.entry(text).or_default().push(self.context.node_name(id));
        }
        let mut reasons: Vec<String> =
            lacking.into_iter().map(|(text, hosts)| format!("{}: {text}", hosts.join(", "))).collect();
        if allowed.len() < 2 {
            reasons.push(match &policy.domain {
                Some(domain) if config.nodes.len() > 1 => format!("its failover domain {domain} allows no other host"),
                _ => "the cluster has no other host".to_owned(),
            });
        }
        Some(Unprotected { service: name.clone(), only, reason: reasons.join("; ") })
    }

    fn allowed_hosts(self, policy: &Policy) -> Vec<NodeId> {
        let nodes = self.context.cluster().into_iter().flat_map(|config| config.nodes.keys());
        nodes.filter(|id| self.context.allows(policy, **id)).copied().collect()
    }

    /// Conflicts between definitions, hosts from which VMs cannot migrate or that have other problems, and VMs that have less than two hosts because hosts
    /// lack something. A failover domain with one host is the administrator's decision, and no alarm.
    pub(super) fn check_alarms(self) -> Vec<Alarm> {
        let found = || self.membership.iter().flat_map(|(_, record)| &record.check.found);
        let conflicts = found().filter(|found| found.finding.kind == FindingKind::Conflict);
        let conflicts: BTreeMap<String, _> = conflicts
            .map(|found| (format!("{}: {}", found.vms.join(" and "), found.finding.text), &found.vms))
            .collect();
        let conflicts = conflicts.into_iter().map(|(text, vms)| {
            let vms: Vec<ServiceName> = vms.iter().filter_map(|vm| ServiceName::vm(vm).ok()).collect();
            AlarmKind::VmsConflict.alarm(text).of(&vms)
        });
        let lacking = found().filter(|found| found.finding.kind.prevents_start()).flat_map(|found| &found.vms);
        let lacking: BTreeSet<ServiceName> = lacking.filter_map(|vm| ServiceName::vm(vm).ok()).collect();
        let unprotected: Vec<Unprotected> =
            lacking.iter().filter_map(|name| self.unprotected(name, &BTreeMap::new())).collect();
        let of_volumes = self.membership.iter().flat_map(|(id, record)| {
            let found = record.check.found.iter().filter(|found| found.finding.kind == FindingKind::LockManager);
            found.map(move |found| {
                let host = self.context.node_name(id);
                AlarmKind::LockManagerProblem.alarm(format!("{host}: {}", found.finding.text)).on([host])
            })
        });
        let mut alarms: Vec<Alarm> = conflicts.chain(of_volumes).collect();
        alarms.extend(self.migration_alarm().into_iter().chain(self.hosts_alarm()));
        if unprotected.len() > NAMED {
            let count = unprotected.len();
            let text = format!("{count} VMs can run on one host only, or on none; see why with: belay vm check");
            alarms.push(AlarmKind::ManyVmsUnprotected.alarm(text).of(unprotected.iter().map(|vm| &vm.service)));
        } else {
            alarms.extend(unprotected.into_iter().map(|Unprotected { service, only, reason }| {
                let only = only.map(|only| self.context.node_name(only));
                let place = only.as_ref().map_or("no host".to_owned(), |only| format!("{only} only"));
                AlarmKind::VmUnprotected
                    .alarm(format!("{service} can run on {place} ({reason})"))
                    .on(only)
                    .of([&service])
            }));
        }
        alarms
    }

    /// Hosts with a problem that is not visible before another host fails.
    fn hosts_alarm(self) -> Option<Alarm> {
        let threatened =
            |record: &NodeRecord| record.check.found.iter().any(|found| threatens_failover(found.finding.kind));
        let hosts = self.membership.iter().filter(|(_, record)| record.in_view() && threatened(record));
        let hosts: Vec<String> = hosts.map(|(id, _)| self.context.node_name(id)).collect();
        (!hosts.is_empty()).then(|| {
            let text = format!(
                "a failover could go wrong because of problems on {}; see them with: belay doctor",
                hosts.join(", ")
            );
            AlarmKind::FailoverAtRisk.alarm(text).on(hosts)
        })
    }

    /// A cluster without VMs has nothing to migrate.
    fn migration_alarm(self) -> Option<Alarm> {
        let broken = |record: &NodeRecord| record.check.found.iter().any(|f| f.finding.kind == FindingKind::Migration);
        let hosts = self.membership.iter().filter(|(_, record)| record.in_view() && broken(record));
        let hosts: Vec<String> = hosts.map(|(id, _)| self.context.node_name(id)).collect();
        let alarms = !hosts.is_empty() && self.services.iter().next().is_some();
        alarms.then(|| {
            let text =
                format!("VMs cannot migrate from {} to some other host; see why with: belay doctor", hosts.join(", "));
            AlarmKind::MigrationBroken.alarm(text).on(hosts)
        })
    }
}

belay_proto::since! {
    struct Checks { FIRST: round, begun; }
    struct HostCheck { FIRST: round, by, found; }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_round_begins_in_the_next_night() {
        let due = |begun| Checks { round: 1, begun: Timestamp(begun) }.night().map(|night| night.0);
        assert_eq!(due(0), Some(NIGHT_MS));
        assert_eq!(due(NIGHT_MS - 1), Some(NIGHT_MS));
        assert_eq!(due(NIGHT_MS), Some(NIGHT_MS + DAY_MS));
        assert_eq!(due(NIGHT_MS + DAY_MS - 1), Some(NIGHT_MS + DAY_MS));
        assert_eq!(Checks::default().night(), None);
    }
}
