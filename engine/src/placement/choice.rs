//! Chooses a host for one service, by filtering and then ranking.
//!
//! A host is filtered out if it has an `Obstacle`, which is a violated hard constraint. The remaining hosts are
//! compared by these criteria, and a later one only breaks ties of the earlier ones:
//!
//! 1. It is not the host to avoid, such as the one on which the service has just failed.
//! 2. Its last check found everything that the service needs, and its memory pools have room (`pools.rs`).
//! 3. It can take the service's whole affinity group.
//! 4. It is healthier.
//! 5. It can write its store, and is not a candidate for evacuation (`in_trouble`).
//! 6. The service's failover domain prefers it.
//! 7. It violates fewer preferred affinity rules.
//! 8. The current rolling update has already patched it.
//! 9. It has a lower load, which is the share of its memory or CPUs in use.
//! 10. It runs fewer services.
//! 11. It has the lower id, so that the result is deterministic.

use super::domain::{Preference, permits};
use super::input::{Host, Input, PlacementRequest};
use crate::abilities::Abilities;
use crate::mutant::{self, Mutant};
use belay_proto::huge_pages::PageSize;
use belay_proto::{Code, NodeId, NodeMode};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Why a service cannot start on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Its daemon is not in the view, or is leaving it.
    Offline,
    /// Its hypervisor has not reported yet what runs there.
    NotReady,
    /// The service is a resource group, and the host's resource agent is unresponsive.
    NoAgent,
    /// It is cut off from its storage.
    CutOff,
    /// It has just been fenced, and NFS servers may still be told to release its locks.
    NfsPause,
    /// It is in maintenance or standby.
    Mode(NodeMode),
    /// The service's restricted failover domain does not contain it.
    Domain,
    /// A systemd unit that the service requires is not active there.
    Unit,
    /// The service is to migrate, and the host's CPU lacks something that its guest has.
    Cpu,
    /// A failed stop may have left a copy on this other host.
    Suspect(NodeId),
    /// The service is exclusive, and other services run there.
    NotEmpty,
    /// An exclusive service runs there.
    Exclusive,
    /// A service that must run together with this one is on this other host.
    Together(NodeId),
    /// A service that must run apart from this one is there. The number is the rule's position in the configuration.
    Apart(usize),
    /// It has too little memory.
    Memory {
        /// What the service needs, in MiB.
        needs: u64,
        /// What is free, in MiB.
        free: u64,
    },
    /// It has too few free huge pages.
    HugePages {
        /// Their size.
        page: PageSize,
        /// What the service needs, in MiB.
        needs: u64,
        /// What is free, in MiB.
        free: u64,
    },
    /// It has too few virtual CPUs.
    Vcpus {
        /// What the service needs.
        needs: u64,
        /// What is free.
        free: u64,
    },
    /// A start there failed in this round.
    Tried,
}

impl Obstacle {
    /// The code for a request that named this host.
    #[must_use]
    pub fn code(self) -> Code {
        match self {
            Self::Offline => Code::NoNode,
            Self::NotReady | Self::CutOff | Self::NfsPause => Code::Again,
            Self::Mode(_) | Self::Domain | Self::Memory { .. } | Self::HugePages { .. } | Self::Vcpus { .. } => {
                Code::Domain
            }
            Self::Suspect(_) => Code::Fencing,
            Self::NoAgent
            | Self::Unit
            | Self::Cpu
            | Self::NotEmpty
            | Self::Exclusive
            | Self::Together(_)
            | Self::Apart(_) => Code::Depend,
            Self::Tried => Code::Failure,
        }
    }

    /// Whether the host would be eligible, were it not for the other services that are placed in the cluster.
    pub fn is_caused_by_other_services(self) -> bool {
        match self {
            Self::NotEmpty
            | Self::Exclusive
            | Self::Together(_)
            | Self::Apart(_)
            | Self::Memory { .. }
            | Self::HugePages { .. }
            | Self::Vcpus { .. } => true,
            Self::Offline
            | Self::NotReady
            | Self::CutOff
            | Self::NfsPause
            | Self::NoAgent
            | Self::Mode(_)
            | Self::Domain
            | Self::Unit
            | Self::Cpu
            | Self::Suspect(_)
            | Self::Tried => false,
        }
    }
}

/// How badly a host's health problems affect a service. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HealthPenalty {
    /// It had a problem a short time ago.
    Recovers,
    /// It has a problem that is not serious enough to migrate VMs away.
    Avoided,
    /// It has failing hardware, so VMs migrate away from it.
    FailingHardware,
    /// The gateway of one of the service's networks does not answer there.
    NoGateway,
    /// One of the service's networks does not work there at all.
    NoNetwork,
}

/// Soft reasons to avoid hosts. They lower a host's rank but never exclude it, because a finding may be wrong and a bad
/// host is better than none.
#[derive(Clone, Debug, Default)]
pub struct Penalties {
    /// The hosts whose checks found that something the service needs is missing.
    pub unfit: BTreeSet<NodeId>,
    /// The hosts that are not healthy.
    pub weak: BTreeMap<NodeId, HealthPenalty>,
    /// The hosts that the current rolling update has yet to drain.
    pub unpatched: BTreeSet<NodeId>,
}

/// The result of evaluating one host for a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The host.
    pub node: NodeId,
    /// Why the service cannot start there.
    pub obstacle: Option<Obstacle>,
    rank: Rank,
}

/// The ranking criteria of the module description, compared lexicographically. The smallest rank is the best.
type Rank = (bool, bool, bool, Option<HealthPenalty>, bool, Reverse<Preference>, u32, bool, u64, u32);

impl Candidate {
    /// Whether this host is eligible and free of known problems, and neither the failover domain nor a preferred rule
    /// favours `other`.
    pub(crate) fn is_as_good_as(&self, other: &Self) -> bool {
        let ((_, unfit, _, weak, in_trouble, domain, broken, ..), (.., its_domain, its_broken, _, _, _)) =
            (self.rank, other.rank);
        self.obstacle.is_none()
            && !unfit
            && weak.is_none()
            && !in_trouble
            && domain <= its_domain
            && broken <= its_broken
    }
}

impl Input {
    /// Evaluates every host for a service, which the caller must have removed from the input. `companions` are the
    /// members of its affinity group that need the same host.
    #[must_use]
    pub fn evaluate_hosts(
        &self,
        wanted: &PlacementRequest<'_>,
        companions: &[PlacementRequest<'_>],
        penalties: &Penalties,
    ) -> Vec<Candidate> {
        let evaluate = |(node, host): (&NodeId, &super::Host)| {
            let obstacle = self.obstacle(wanted, *node);
            // The rank of a host with an obstacle is never used.
            let splits = obstacle.is_none() && self.splits(wanted, companions, *node);
            let rank = (
                wanted.avoid == Some(*node),
                penalties.unfit.contains(node) || host.full_pool(wanted.size).is_some(),
                splits,
                penalties.weak.get(node).copied(),
                host.in_trouble,
                Reverse(self.preference(wanted.policy, *node, wanted.owner)),
                self.broken_preferences(wanted.name, *node),
                penalties.unpatched.contains(node),
                host.load_permille(self.guess),
                host.load.services,
            );
            Candidate { node: *node, obstacle, rank }
        };
        self.hosts.iter().map(evaluate).collect()
    }

    /// The first obstacle on a host.
    #[must_use]
    pub fn obstacle(&self, wanted: &PlacementRequest<'_>, node: NodeId) -> Option<Obstacle> {
        let of_host = |host: &Host| {
            if host.takes_resource_groups && !Abilities::of(wanted.name).needs_hypervisor {
                None
            } else {
                host.unavailable
            }
        };
        let unavailable = self.hosts.get(&node).map_or(Some(Obstacle::Offline), of_host);
        unavailable.or_else(|| self.obstacle_if_available(wanted, node))
    }

    /// The first obstacle that a host would have if it were online and active.
    pub(crate) fn obstacle_if_available(&self, wanted: &PlacementRequest<'_>, node: NodeId) -> Option<Obstacle> {
        (!self.allows(wanted.policy, node))
            .then_some(Obstacle::Domain)
            .or_else(|| {
                (wanted.name.is_resource_group() && self.host(node).lacks_resource_agent).then_some(Obstacle::NoAgent)
            })
            .or_else(|| {
                if mutant::is(Mutant::SuspectsIgnored) {
                    return None;
                }
                wanted.suspects.iter().find(|id| **id != node).map(|id| Obstacle::Suspect(*id))
            })
            .or_else(|| {
                (wanted.cpu.is_some() && self.host(node).cpu_is_pending && wanted.owner != Some(node))
                    .then_some(Obstacle::NotReady)
            })
            .or_else(|| self.lacks_cpu(wanted, node).then_some(Obstacle::Cpu))
            .or_else(|| wanted.tried.contains(&node).then_some(Obstacle::Tried))
            .or_else(|| self.lacks_unit(wanted.policy, node).then_some(Obstacle::Unit))
            .or_else(|| self.no_room(wanted, node))
    }

    /// Whether the service's failover domain allows a host.
    fn allows(&self, policy: &belay_config::model::Policy, node: NodeId) -> bool {
        self.config.nodes.contains_key(&node)
            && (permits(&self.config, policy, node) || mutant::is(Mutant::DomainIgnored))
    }

    /// The obstacle caused by where other services run: exclusivity, a required affinity rule, or lack of capacity.
    fn no_room(&self, wanted: &PlacementRequest<'_>, node: NodeId) -> Option<Obstacle> {
        let host = self.host(node);
        if wanted.policy.exclusive.is_some() && host.load.services > 0 && !mutant::is(Mutant::ExclusiveIgnored) {
            return Some(Obstacle::NotEmpty);
        }
        if host.load.exclusive > 0 && !mutant::is(Mutant::ExclusiveIgnored) {
            return Some(Obstacle::Exclusive);
        }
        if let Some(obstacle) =
            self.broken_rule(wanted, node).or_else(|| host.pool_obstacle(wanted.size, wanted.is_move))
        {
            return Some(obstacle);
        }
        let (memory, vcpus) = (wanted.size.memory_mib, u64::from(wanted.size.vcpus));
        match (host.memory_free(), host.vcpus_free()) {
            _ if mutant::is(Mutant::CapacityIgnored) => None,
            (Some(free), _) if memory > free => Some(Obstacle::Memory { needs: memory, free }),
            (_, Some(free)) if vcpus > free => Some(Obstacle::Vcpus { needs: vcpus, free }),
            _ => None,
        }
    }
}

/// The best host without an obstacle.
#[must_use]
pub fn best(candidates: &[Candidate]) -> Option<NodeId> {
    let possible = candidates.iter().filter(|host| host.obstacle.is_none());
    possible.min_by_key(|host| (host.rank, host.node)).map(|host| host.node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::RuleIndex;
    use belay_config::model::Policy;
    use belay_proto::{ServiceName, Size};
    use std::sync::Arc;

    const CONF: &str = r#"<cluster name="c" config_version="1"><clusternodes>
        <clusternode name="node1" nodeid="1"/><clusternode name="node2" nodeid="2"/><clusternode name="node3" nodeid="3"/>
        </clusternodes><rm><placement><affinity name="pair" vms="a b" required="1"/></placement>
        <vm name="a" path="/vms"/><vm name="b" path="/vms"/><vm name="c" path="/vms"/></rm></cluster>"#;

    /// Three hosts with this memory in MiB, without services.
    fn hosts(memory: [u64; 3]) -> Input {
        let config = belay_config::read("cluster.conf", CONF).cluster.unwrap();
        let host = |memory| Host { memory_limit: Some(memory), ..Host::default() };
        let hosts = (1..).map(NodeId).zip(memory.map(host)).collect();
        let rules = RuleIndex::of(&config);
        Input::new(Arc::new(config), Arc::new(rules), hosts)
    }

    fn vm(name: &str) -> ServiceName {
        ServiceName::vm(name).unwrap()
    }

    fn wanted<'a>(
        name: &'a ServiceName,
        memory_mib: u64,
        policy: &'a Policy,
        none: &'a BTreeSet<NodeId>,
    ) -> PlacementRequest<'a> {
        let size = Size::new(memory_mib, 1);
        PlacementRequest {
            name,
            policy,
            size,
            owner: None,
            suspects: none,
            tried: none,
            avoid: None,
            group_comes: false,
            cpu: None,
            is_move: false,
        }
    }

    #[test]
    fn a_service_goes_to_the_emptiest_host_with_enough_memory() {
        let (policy, none, c) = (Policy::default(), BTreeSet::new(), vm("c"));
        let mut input = hosts([100, 1000, 1000]);
        input.add(&vm("a"), None, Size::new(10, 1), NodeId(2));
        let candidates = input.evaluate_hosts(&wanted(&c, 500, &policy, &none), &[], &Penalties::default());
        assert_eq!(best(&candidates), Some(NodeId(3)));
        assert_eq!(candidates[0].obstacle, Some(Obstacle::Memory { needs: 500, free: 100 }));
    }

    #[test]
    fn the_first_of_two_that_must_be_together_goes_where_both_fit() {
        let (policy, none, a, b) = (Policy::default(), BTreeSet::new(), vm("a"), vm("b"));
        let input = hosts([100, 100, 200]);
        let (first, second) = (wanted(&a, 80, &policy, &none), wanted(&b, 80, &policy, &none));
        assert_eq!(best(&input.evaluate_hosts(&first, &[], &Penalties::default())), Some(NodeId(1)));
        assert_eq!(best(&input.evaluate_hosts(&first, &[second], &Penalties::default())), Some(NodeId(3)));
    }
}
