//! The input of placement: the hosts, what runs on them, and the service that needs a host.
//!
//! A service of unknown size counts as zero, and a host of unknown size is never full, so that old configurations
//! without sizes keep working.

use super::choice::Obstacle;
use super::loads::{AffinityCounts, AffinityKey};
use super::rules::RuleIndex;
use crate::mutant::{self, Mutant};
use belay_config::Validated;
use belay_config::model::Policy;
use belay_proto::cpu::{Cpu, CpuMismatch};
use belay_proto::health::HealthReport;
use belay_proto::huge_pages::{HugeMemory, Pools};
use belay_proto::{NodeId, ServiceName, Size};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The assumed CPU overcommit ratio for computing a host's load: one CPU counts as this many virtual CPUs.
const USUAL_VCPUS_A_CPU: u64 = 4;

/// Which features of a guest's CPU a host must report in order to receive it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CpuComparison {
    /// Those of the hardware.
    Hardware,
    /// Also those that depend on QEMU's version, as long as members of an earlier release decide that way.
    All,
}

impl CpuComparison {
    pub(crate) fn mismatch<'a>(self, guest: &'a Cpu, host: &Cpu) -> Option<CpuMismatch<'a>> {
        match self {
            Self::Hardware => guest.hardware_mismatch_on(host),
            Self::All => guest.mismatch_on(host),
        }
    }
}

/// The hosts and what runs on them.
#[derive(Clone, Debug, PartialEq)]
pub struct Input {
    pub(super) config: Arc<Validated>,
    pub(super) rules: Arc<RuleIndex>,
    pub(super) hosts: BTreeMap<NodeId, Host>,
    ties: AffinityCounts,
    /// The hosts' health reports, which say which systemd units are active. Empty if no unit requirements apply.
    reports: BTreeMap<NodeId, Arc<HealthReport>>,
    /// The CPUs of the hosts that have reported one.
    cpus: BTreeMap<NodeId, Arc<Cpu>>,
    comparison: CpuComparison,
    /// The size assumed for services of unknown size when hosts are ranked. It is never used for capacity limits.
    pub(super) guess: Size,
}

/// One host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// Why the host takes no services, if that is so.
    pub unavailable: Option<Obstacle>,
    /// Whether it takes resource groups although it is `unavailable`. They do not need its hypervisor.
    pub takes_resource_groups: bool,
    /// Whether its resource agent is dead, so that it takes only VMs.
    pub lacks_resource_agent: bool,
    /// What it runs.
    pub load: HostLoad,
    /// Whether it cannot write its store or may have to be evacuated, so that other hosts are preferred.
    pub in_trouble: bool,
    /// Its memory in MiB; `None` if unknown.
    pub memory_mib: Option<u64>,
    /// Its CPUs; `None` if unknown.
    pub cpus: Option<u32>,
    /// The memory for services, in MiB; `None` for no limit.
    pub memory_limit: Option<u64>,
    /// The virtual CPUs for services; `None` for no limit.
    pub vcpu_limit: Option<u64>,
    /// Its huge pages; `None` if unknown.
    pub pools: Option<Pools>,
    /// Which of its pools exclude the host if they lack room.
    pub pool_limits: super::PoolLimits,
    /// Whether its CPU may have changed, and it has not reported the new one yet.
    pub cpu_is_pending: bool,
}

/// The sum over all services of one host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HostLoad {
    /// The number of services.
    pub services: u32,
    /// The number of exclusive services.
    pub exclusive: u32,
    /// The number of services of unknown size.
    pub without_size: u32,
    /// The memory of all services in MiB.
    pub memory_mib: u64,
    /// Their virtual CPUs.
    pub vcpus: u64,
    /// The part of their memory that must be in huge pages.
    pub huge_pages_mib: HugeMemory,
}

impl HostLoad {
    /// This load plus that of the VMs that Belay does not manage.
    pub(crate) fn plus(self, unmanaged: Option<Size>) -> Self {
        let Size { memory_mib, vcpus, huge_pages_mib } = unmanaged.unwrap_or_default();
        Self {
            memory_mib: self.memory_mib.saturating_add(memory_mib),
            vcpus: self.vcpus.saturating_add(vcpus.into()),
            huge_pages_mib: self.huge_pages_mib.plus(huge_pages_mib),
            ..self
        }
    }
}

impl Host {
    /// The host's load in thousandths: the allocated share of its memory or of its CPUs, whichever is higher.
    ///
    /// With 32 of 128 GiB allocated (250) and 32 virtual CPUs on 16 CPUs (500, since one CPU counts as four virtual
    /// CPUs), the load is 500.
    pub(super) fn load_permille(&self, guess: Size) -> u64 {
        let with_guess =
            |known: u64, each: u64| known.saturating_add(each.saturating_mul(self.load.without_size.into()));
        let (memory, vcpus) =
            (with_guess(self.load.memory_mib, guess.memory_mib), with_guess(self.load.vcpus, guess.vcpus.into()));
        let share = |part: u64, whole: u64| part.saturating_mul(1000).checked_div(whole).unwrap_or(0);
        let memory = self.memory_mib.map_or(0, |whole| share(memory, whole));
        let cpus = self.cpus.map_or(0, |cpus| share(vcpus, u64::from(cpus) * USUAL_VCPUS_A_CPU));
        memory.max(cpus)
    }

    /// The free memory in MiB; `None` for no limit.
    #[must_use]
    pub fn memory_free(&self) -> Option<u64> {
        Some(self.memory_limit?.saturating_sub(self.load.memory_mib))
    }

    /// The free virtual CPUs; `None` for no limit.
    #[must_use]
    pub fn vcpus_free(&self) -> Option<u64> {
        Some(self.vcpu_limit?.saturating_sub(self.load.vcpus))
    }
}

/// A service that needs a host.
#[derive(Clone, Copy, Debug)]
pub struct PlacementRequest<'a> {
    /// Its name.
    pub name: &'a ServiceName,
    /// Its policy.
    pub policy: &'a Policy,
    /// Its size.
    pub size: Size,
    /// The host that runs it now.
    pub owner: Option<NodeId>,
    /// The hosts where a failed stop may have left a copy.
    pub suspects: &'a BTreeSet<NodeId>,
    /// The hosts where it could not be started, or migrated to.
    pub tried: &'a BTreeSet<NodeId>,
    /// The host to use only if there is no other.
    pub avoid: Option<NodeId>,
    /// Whether the rest of its affinity group moves with it or is already on the target, so that the group's current
    /// location is no obstacle.
    pub group_comes: bool,
    /// For a live migration, the CPU that the guest keeps. A start has none, because the guest boots with what it finds.
    pub cpu: Option<&'a Cpu>,
    /// Whether the service is running, and is to move.
    pub is_move: bool,
}

impl Input {
    /// Hosts without services.
    #[must_use]
    pub fn new(config: Arc<Validated>, rules: Arc<RuleIndex>, hosts: BTreeMap<NodeId, Host>) -> Self {
        let (reports, cpus, comparison) = (BTreeMap::new(), BTreeMap::new(), CpuComparison::Hardware);
        Self {
            config,
            rules,
            hosts,
            ties: AffinityCounts::default(),
            reports,
            cpus,
            comparison,
            guess: Size::default(),
        }
    }

    /// Adds the hosts' CPUs, which enables their comparison with that of a migrating guest.
    pub(crate) fn with_cpus(self, cpus: BTreeMap<NodeId, Arc<Cpu>>, comparison: CpuComparison) -> Self {
        Self { cpus, comparison, ..self }
    }

    /// Whether a host is known to lack something of the CPU that a migrating guest has.
    pub(crate) fn lacks_cpu(&self, wanted: &PlacementRequest<'_>, node: NodeId) -> bool {
        let cpus = wanted.cpu.zip(self.cpus.get(&node));
        wanted.owner != Some(node) && cpus.is_some_and(|(guest, host)| self.comparison.mismatch(guest, host).is_some())
    }

    /// Sets the affinity counts, for an input whose hosts were created with their loads already filled in.
    pub(crate) fn with_affinity_counts(self, ties: AffinityCounts) -> Self {
        Self { ties, ..self }
    }

    /// Adds the hosts' reports, which enables the check for required systemd units.
    pub(crate) fn with_units(self, reports: BTreeMap<NodeId, Arc<HealthReport>>) -> Self {
        Self { reports, ..self }
    }

    /// Whether a unit that a service requires is not known to be active on a host.
    pub(super) fn lacks_unit(&self, policy: &Policy, node: NodeId) -> bool {
        let lacks = |unit| self.reports.get(&node).is_some_and(|report| report.units.get(unit) != Some(&true));
        policy.requires_units.iter().any(lacks) && !mutant::is(Mutant::UnitsIgnored)
    }

    /// Ranks hosts as if services of unknown size had this size. If they counted as zero, placing them would not raise
    /// a host's load, and the least loaded host would get all of them.
    pub(crate) fn with_assumed_size(self, guess: Size) -> Self {
        Self { guess, ..self }
    }

    /// Counts a service on a host.
    pub fn add(&mut self, name: &ServiceName, policy: Option<&Policy>, size: Size, node: NodeId) {
        if let Some(Host { load, .. }) = self.hosts.get_mut(&node) {
            load.services += 1;
            load.without_size += u32::from(size == Size::default());
            load.exclusive += u32::from(policy.is_some_and(|policy| policy.exclusive.is_some()));
            load.memory_mib = load.memory_mib.saturating_add(size.memory_mib);
            load.vcpus = load.vcpus.saturating_add(size.vcpus.into());
            load.huge_pages_mib = load.huge_pages_mib.plus(size.huge_pages_mib);
        }
        self.ties.count(&self.rules, name, node, 1);
    }

    /// Removes a service from a host.
    pub fn remove(&mut self, name: &ServiceName, policy: Option<&Policy>, size: Size, node: NodeId) {
        if let Some(Host { load, .. }) = self.hosts.get_mut(&node) {
            load.services = load.services.saturating_sub(1);
            load.without_size = load.without_size.saturating_sub((size == Size::default()).into());
            let exclusive = u32::from(policy.is_some_and(|policy| policy.exclusive.is_some()));
            load.exclusive = load.exclusive.saturating_sub(exclusive);
            load.memory_mib = load.memory_mib.saturating_sub(size.memory_mib);
            load.vcpus = load.vcpus.saturating_sub(size.vcpus.into());
            load.huge_pages_mib = load.huge_pages_mib.minus(size.huge_pages_mib);
        }
        self.ties.count(&self.rules, name, node, -1);
    }

    /// Marks a host as offline, to model its loss.
    pub(crate) fn mark_offline(&mut self, node: NodeId) {
        if let Some(host) = self.hosts.get_mut(&node) {
            (host.unavailable, host.takes_resource_groups) = (Some(Obstacle::Offline), false);
        }
    }

    /// One host; an empty one if it is unknown.
    #[must_use]
    pub fn host(&self, node: NodeId) -> Host {
        self.hosts.get(&node).copied().unwrap_or_default()
    }

    /// How many services of a rule each host runs.
    pub(super) fn of_rule(&self, rule: usize) -> impl Iterator<Item = (NodeId, u32)> {
        self.ties.hosts(AffinityKey::Rule(rule))
    }

    /// How many services of a group each host runs.
    pub(super) fn of_group(&self, group: usize) -> impl Iterator<Item = (NodeId, u32)> {
        self.ties.hosts(AffinityKey::Group(group))
    }

    /// Whether any service of a group has a host.
    #[must_use]
    pub fn group_has_host(&self, group: usize) -> bool {
        self.of_group(group).next().is_some()
    }
}
