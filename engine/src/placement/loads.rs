//! Running totals of what the services use on each host. They are updated incrementally, so that a placement never has
//! to iterate over all services.

use super::input::HostLoad;
use super::rules::RuleIndex;
use belay_proto::huge_pages::HugeMemory;
use belay_proto::{NodeId, ServiceName, Size};
use std::collections::BTreeMap;

/// The size to assume for a service if no service has a known size.
const USUAL_SIZE: Size = Size::new(1024, 1);

/// What a service uses on each host on which it is counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Demand {
    pub(crate) size: Size,
    pub(crate) exclusive: bool,
}

/// The sums of all hosts.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Loads {
    hosts: BTreeMap<NodeId, Sums>,
    pub(crate) ties: AffinityCounts,
}

/// The totals of one host. Hosts may report arbitrarily large sizes, so the sums use `i128` instead of saturating. That
/// way a subtraction always undoes the matching addition.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Sums {
    services: i32,
    exclusive: i32,
    without_size: i32,
    memory_mib: i128,
    vcpus: i128,
    /// The fields of `HugeMemory`, in their order.
    huge_pages_mib: [i128; 3],
}

/// How many services of each rule and of each group run on each host.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AffinityCounts(BTreeMap<(AffinityKey, NodeId), u32>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AffinityKey {
    Rule(usize),
    Group(usize),
}

impl Loads {
    /// Adds a service to a host (`times` is 1), or removes it (-1).
    pub(crate) fn count(&mut self, rules: &RuleIndex, name: &ServiceName, demand: Demand, node: NodeId, times: i32) {
        let sums = self.hosts.entry(node).or_default();
        sums.services += times;
        sums.exclusive += times * i32::from(demand.exclusive);
        sums.without_size += times * i32::from(demand.size == Size::default());
        sums.memory_mib += i128::from(times) * i128::from(demand.size.memory_mib);
        sums.vcpus += i128::from(times) * i128::from(demand.size.vcpus);
        let HugeMemory { default_size, two_mib, one_gib } = demand.size.huge_pages_mib;
        for (sum, mib) in sums.huge_pages_mib.iter_mut().zip([default_size, two_mib, one_gib]) {
            *sum += i128::from(times) * i128::from(mib);
        }
        if sums.services == 0 {
            self.hosts.remove(&node);
        }
        self.ties.count(rules, name, node, times);
    }

    pub(crate) fn of_host(&self, node: NodeId) -> HostLoad {
        let sums = self.hosts.get(&node).copied().unwrap_or_default();
        let [default_size, two_mib, one_gib] = sums.huge_pages_mib.map(|sum| sum.try_into().unwrap_or(u64::MAX));
        HostLoad {
            services: sums.services.unsigned_abs(),
            exclusive: sums.exclusive.unsigned_abs(),
            without_size: sums.without_size.unsigned_abs(),
            memory_mib: sums.memory_mib.try_into().unwrap_or(u64::MAX),
            vcpus: sums.vcpus.try_into().unwrap_or(u64::MAX),
            huge_pages_mib: HugeMemory { default_size, two_mib, one_gib },
        }
    }

    /// The mean size of the services whose size is known.
    pub(crate) fn mean_size(&self) -> Size {
        let mean = |of: fn(&Sums) -> i128| {
            let known = self.hosts.values().map(|sums| i128::from(sums.services - sums.without_size)).sum();
            self.hosts.values().map(of).sum::<i128>().checked_div(known)
        };
        let size = |(memory, vcpus): (i128, i128)| Some(Size::new(memory.try_into().ok()?, vcpus.try_into().ok()?));
        mean(|sums| sums.memory_mib).zip(mean(|sums| sums.vcpus)).and_then(size).unwrap_or(USUAL_SIZE)
    }
}

impl AffinityCounts {
    pub(super) fn count(&mut self, rules: &RuleIndex, name: &ServiceName, node: NodeId, times: i32) {
        for tie in ties_of(rules, name) {
            match self.0.get(&(tie, node)).copied().unwrap_or(0).saturating_add_signed(times) {
                0 => self.0.remove(&(tie, node)),
                count => self.0.insert((tie, node), count),
            };
        }
    }

    /// The hosts with services of a rule or a group, each with their number.
    pub(super) fn hosts(&self, tie: AffinityKey) -> impl Iterator<Item = (NodeId, u32)> {
        self.0.range((tie, NodeId(0))..=(tie, NodeId(u32::MAX))).map(|((_, node), count)| (*node, *count))
    }

    /// A copy with only the counts that matter for placing one service and its affinity group.
    pub(crate) fn around(&self, rules: &RuleIndex, name: &ServiceName) -> Self {
        let ties = rules.group_of(name).chain([name]).flat_map(|name| ties_of(rules, name));
        Self(ties.flat_map(|tie| self.hosts(tie).map(move |(node, count)| ((tie, node), count))).collect())
    }
}

fn ties_of<'a>(rules: &'a RuleIndex, name: &ServiceName) -> impl Iterator<Item = AffinityKey> + use<'a> {
    let its = rules.of_service(name);
    its.rules.iter().copied().map(AffinityKey::Rule).chain(its.group.map(AffinityKey::Group))
}
