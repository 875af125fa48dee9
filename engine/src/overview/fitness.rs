//! Whether a service can run on a host, judging by that host's checks and by the starts that have failed there.
//!
//! `belay vm check`, the alarms, placement, the forecasts of drains and all simulations take their verdict from here, so
//! that they cannot contradict each other. The verdict may be wrong, so placement only ranks such a host last.

use super::Overview;
use crate::state::checks::HostCheck;
use belay_proto::check::{Finding, FindingKind, Found};
use belay_proto::{NodeId, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

/// What a finding about a service means for its start, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unfitness {
    /// It cannot start on the host.
    NoStart,
    /// It cannot start there after the loss of its owner, whose locks the storage would keep.
    NoFailover,
    /// The host has not been able to check it this time.
    NotChecked,
    /// One of its needs cannot be checked at all, and the others are met.
    PartlyChecked,
}

impl Unfitness {
    fn of(finding: &Finding) -> Option<Self> {
        match finding.kind {
            kind if kind.prevents_start() => Some(Self::NoStart),
            FindingKind::StorageLock => Some(Self::NoFailover),
            FindingKind::NotChecked => Some(Self::NotChecked),
            FindingKind::Unverifiable => Some(Self::PartlyChecked),
            _ => None,
        }
    }
}

impl HostCheck {
    /// Each finding with each service that it is about, as kind and name.
    pub(crate) fn of_services(&self) -> impl Iterator<Item = (&Finding, (&str, &str))> {
        let checked = self.found.iter().flat_map(|found| {
            let vms = found.vms.iter().map(|name| (ServiceName::VM, name.as_str()));
            let groups = found.services.iter().map(|name| (ServiceName::RESOURCE_GROUP, name.as_str()));
            vms.chain(groups).map(|service| (&found.finding, service))
        });
        checked.chain(self.failed_starts.iter().map(|(vm, failure)| (&failure.finding, (vm.kind(), vm.name()))))
    }

    /// What the checks have found missing for a service.
    pub(crate) fn missing_need(&self, name: &ServiceName) -> Option<&Finding> {
        let mut found = self.found.iter().filter(|found| found.finding.kind.prevents_start());
        found.find(|found| found.names(name)).map(|found| &found.finding)
    }

    fn shared_ports(&self) -> impl Iterator<Item = &Found> {
        self.found.iter().filter(|found| found.finding.kind == FindingKind::SharedPort)
    }
}

/// The finding about a port that a VM shares with another one that `runs` on the host.
fn port_in_use<'a>(
    shared: impl IntoIterator<Item = &'a Found>,
    name: &ServiceName,
    runs: impl Fn(&ServiceName) -> bool,
) -> Option<&'a Finding> {
    let is_rival = |vm: &String| ServiceName::vm(vm).is_ok_and(|vm| vm != *name && runs(&vm));
    shared.into_iter().find(|found| found.names(name) && found.vms.iter().any(is_rival)).map(|found| &found.finding)
}

impl<'a> Overview<'a> {
    /// Why a service cannot start on a host.
    pub(crate) fn lacks(self, name: &ServiceName, node: NodeId) -> Option<&'a Finding> {
        let check = &self.membership.get(node)?.check;
        let failed_start = || Some(&check.failed_starts.get(name)?.finding);
        let port = || port_in_use(check.shared_ports(), name, |other| self.may_run_on(other, node));
        check.missing_need(name).or_else(failed_start).or_else(port)
    }

    pub(crate) fn may_run_on(self, name: &ServiceName, node: NodeId) -> bool {
        self.services.get(name).is_some_and(|record| record.phase.may_run_on(node))
    }

    /// Like [`Self::lacks`], but only what the checks have found. They are repeated, whereas a failed start may be old,
    /// and must not hold back a recovery.
    pub(crate) fn missing_need(self, name: &ServiceName, node: NodeId) -> Option<&'a Finding> {
        self.membership.get(node)?.check.missing_need(name)
    }

    /// The hosts on which a service cannot start.
    pub(crate) fn unfit_hosts(self, name: &ServiceName) -> BTreeSet<NodeId> {
        self.membership.iter().map(|(id, _)| id).filter(|id| self.lacks(name, *id).is_some()).collect()
    }
}

/// The worst finding for each service and host that has any.
///
/// When a share is missing, each of a thousand VMs has its own finding, and a linear search per VM would slow down every
/// status query.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verdicts {
    worst: BTreeMap<ServiceName, BTreeMap<NodeId, (Unfitness, String)>>,
    /// Whether these matter on a host depends on what is running there.
    shared_ports: BTreeMap<NodeId, Vec<Found>>,
}

impl Verdicts {
    pub(crate) fn new(overview: Overview<'_>) -> Self {
        let mut verdicts = Self::default();
        for (host, record) in overview.membership.iter() {
            verdicts.shared_ports.insert(host, record.check.shared_ports().cloned().collect());
            for (finding, (kind, name)) in record.check.of_services() {
                let unfitness = Unfitness::of(finding);
                if unfitness.is_none() && finding.kind != FindingKind::SharedPort {
                    continue;
                }
                let Ok(name) = ServiceName::of_kind(kind, name) else { continue };
                let hosts = verdicts.worst.entry(name).or_default();
                if let Some(unfitness) = unfitness
                    && hosts.get(&host).is_none_or(|(known, _)| unfitness < *known)
                {
                    hosts.insert(host, (unfitness, finding.text.clone()));
                }
            }
        }
        verdicts
    }

    /// The finding of a host about a service, if it is at least as bad as `least`. `runs` says what else is running there.
    pub(crate) fn get(
        &self,
        name: &ServiceName,
        host: NodeId,
        least: Unfitness,
        runs: impl Fn(&ServiceName) -> bool,
    ) -> Option<&str> {
        let worst = self.worst.get(name)?.get(&host).filter(|(unfitness, _)| *unfitness <= least);
        let port = || port_in_use(self.shared_ports.get(&host)?, name, runs);
        worst.map(|(_, text)| text.as_str()).or_else(|| Some(&port()?.text))
    }

    /// The services about which some host has a finding.
    pub(crate) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.worst.keys()
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&ServiceName) -> bool) {
        self.worst.retain(|name, _| keep(name));
    }
}
