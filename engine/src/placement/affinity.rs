//! Affinity rules: which services run together, and which apart.
//!
//! A required rule is a limit. A preferred rule decides between hosts that are equal otherwise. Services that must run
//! together form a group; the first one goes to a host with room for all of them that wait.

use super::choice::Obstacle;
use super::domain::permits;
use super::input::{Input, Wanted};
use crate::mutant::{self, Mutant};
use belay_config::model::Affinity;
use belay_proto::{NodeId, ServiceName};

impl Input {
    fn affinity(&self, rule: usize) -> Option<&Affinity> {
        self.config.placement.affinities.get(rule)
    }

    /// The required rule that a service would break on a host.
    pub(super) fn broken_rule(&self, wanted: &Wanted<'_>, node: NodeId) -> Option<Obstacle> {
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

    /// How many services would be on the wrong host by a preferred rule if this one ran on `node`.
    pub(super) fn broken_preferences(&self, name: &ServiceName, node: NodeId) -> u32 {
        let broken = |number: &usize| {
            let rule = self.affinity(*number)?;
            let wrong = |other: &NodeId| (*other == node) != rule.together;
            Some(self.of_rule(*number).filter(|(other, _)| wrong(other)).map(|(_, count)| count).sum::<u32>())
        };
        self.rules.of_service(name).rules.iter().filter_map(broken).sum()
    }

    /// Whether a host has room for a service, but not for all services that must run with it.
    #[must_use]
    pub fn splits(&self, wanted: &Wanted<'_>, companions: &[Wanted<'_>], node: NodeId) -> bool {
        if companions.is_empty() {
            return false;
        }
        let all = || companions.iter().chain([wanted]);
        let memory = all().fold(0u64, |sum, service| sum.saturating_add(service.size.memory_mib));
        let vcpus = all().fold(0u64, |sum, service| sum.saturating_add(service.size.vcpus.into()));
        let host = self.host(node);
        host.memory_free().is_some_and(|free| memory > free)
            || host.vcpus_free().is_some_and(|free| vcpus > free)
            || all().any(|service| {
                !permits(&self.config, service.policy, node)
                    || self.lacks_unit(service.policy, node)
                    || self.broken_rule(service, node).is_some()
            })
    }
}
