//! Affinity and anti-affinity rules: which services must or should run on the same host, and which on different hosts.
//!
//! A required rule is a hard constraint. A preferred rule only affects the ranking of hosts. Services that must run
//! together form a group, and the first of them to be placed prefers a host with capacity for all waiting members.

use super::choice::Obstacle;
use super::domain::permits;
use super::input::{Input, PlacementRequest};
use crate::mutant::{self, Mutant};
use belay_config::model::Affinity;
use belay_proto::{NodeId, ServiceName, Size};

impl Input {
    fn affinity(&self, rule: usize) -> Option<&Affinity> {
        self.config.placement.affinities.get(rule)
    }

    /// The required rule that a service would break on a host.
    pub(super) fn broken_rule(&self, wanted: &PlacementRequest<'_>, node: NodeId) -> Option<Obstacle> {
        if mutant::is(Mutant::AffinityIgnored) {
            return None;
        }
        let its_rules = self.rules.of_service(wanted.name);
        if !wanted.group_comes
            && let Some(group) = its_rules.group
            && let Some((other, _)) = self.of_group(group).find(|(other, _)| *other != node)
        {
            return Some(Obstacle::Together(other));
        }
        let apart = |rule: &usize| self.affinity(*rule).is_some_and(|rule| rule.required && !rule.together);
        let mut required = its_rules.rules.iter().copied().filter(apart);
        required.find(|rule| self.of_rule(*rule).any(|(other, _)| other == node)).map(Obstacle::Apart)
    }

    /// How many other services would be on the wrong host according to a preferred rule, if this service ran on `node`.
    pub(super) fn broken_preferences(&self, name: &ServiceName, node: NodeId) -> u32 {
        let broken = |number: &usize| {
            let rule = self.affinity(*number)?;
            let wrong = |other: &NodeId| (*other == node) != rule.together;
            Some(self.of_rule(*number).filter(|(other, _)| wrong(other)).map(|(_, count)| count).sum::<u32>())
        };
        self.rules.of_service(name).rules.iter().filter_map(broken).sum()
    }

    /// Whether placing a service on `node` would split its affinity group, because the host lacks capacity for all of
    /// them or is not allowed for one of them.
    #[must_use]
    pub fn splits(&self, wanted: &PlacementRequest<'_>, companions: &[PlacementRequest<'_>], node: NodeId) -> bool {
        if companions.is_empty() {
            return false;
        }
        let all = || companions.iter().chain([wanted]);
        let memory = all().fold(0u64, |sum, service| sum.saturating_add(service.size.memory_mib));
        let vcpus = all().fold(0u64, |sum, service| sum.saturating_add(service.size.vcpus.into()));
        let host = self.host(node);
        host.memory_free().is_some_and(|free| memory > free)
            || host.vcpus_free().is_some_and(|free| vcpus > free)
            || host.pool_obstacle(all().map(|service| service.size).fold(Size::default(), Size::plus), true).is_some()
            || all().any(|service| {
                !permits(&self.config, service.policy, node)
                    || self.lacks_unit(service.policy, node)
                    || self.lacks_cpu(service, node)
                    || self.broken_rule(service, node).is_some()
            })
    }
}
