//! Running services against the required rules: restricted failover domains, services that must run together, and
//! services that must run apart.
//!
//! Placement keeps these rules, but a new configuration or an administrator with virsh can break them. Belay then
//! migrates the service, or says in an alarm why it cannot.

use super::Overview;
use crate::abilities::Abilities;
use crate::life::Phase;
use crate::placement::{Input, Wanted, best};
use crate::state::services::record::ServiceRecord;
use belay_config::model::{Affinity, Policy};
use belay_proto::{NodeId, ServiceName};
use std::collections::BTreeSet;

impl<'a> Overview<'a> {
    /// The other services that must run on the same host as this one.
    pub(crate) fn group(self, name: &'a ServiceName) -> impl Iterator<Item = (&'a ServiceName, &'a ServiceRecord)> {
        let members = self.context.rules().group_of(name);
        members.filter(move |other| *other != name).filter_map(|other| Some((other, self.services.get(other)?)))
    }

    /// The host to which the others of a group go when this service could not start where they run: one that has room for all of
    /// them, and where it has not failed. The service must not be counted in the input.
    pub(crate) fn place_for_group<'r>(
        self,
        name: &'r ServiceName,
        record: &'r ServiceRecord,
        input: &Input,
        failed_on: &'r BTreeSet<NodeId>,
    ) -> Option<NodeId>
    where
        'a: 'r,
    {
        let others: Vec<_> = self.group(name).filter(|(_, other)| other.phase.owner().is_some()).collect();
        let moves = |(other, record): &(&ServiceName, &ServiceRecord)| {
            let here = matches!(record.phase, Phase::Started { owner } if failed_on.contains(&owner));
            here && !record.frozen && Abilities::of(other).migrates
        };
        if others.is_empty() || !others.iter().all(moves) {
            return None;
        }
        let mut input = input.clone();
        for (other, record) in &others {
            record.remove_from(&mut input, other, self.context.policy(other));
        }
        let wanted = |(other, record): (&'r ServiceName, &'r ServiceRecord)| {
            Some(record.wanted(other, self.context.policy(other)?))
        };
        let companions: Vec<Wanted<'r>> = others.into_iter().filter_map(wanted).collect();
        let first = Wanted { tried: failed_on, ..record.wanted(name, self.context.policy(name)?) };
        let mut weighed = input.weigh(&first, &companions, &self.doubts(name));
        weighed.retain(|host| !input.splits(&first, &companions, host.node));
        best(&weighed)
    }

    /// The required rule that a running service breaks where it is, in words.
    pub(crate) fn broken_by(self, name: &ServiceName, record: &ServiceRecord) -> Option<String> {
        let at = record.destination()?;
        let (config, policy) = (self.context.cluster()?, self.context.policy(name)?);
        if !self.context.allows(policy, at) {
            let domain = policy.domain.as_deref().unwrap_or_default();
            return Some(format!("its restricted failover domain {domain}"));
        }
        let broken = |rule: &&Affinity| {
            let others = rule.vms.iter().filter(|other| *other != name);
            let mut hosts = others.filter_map(|other| self.services.get(other)?.destination());
            hosts.any(|other| (other == at) != rule.together)
        };
        self.context.rules().required(config, name).find(broken).map(|rule| format!("rule {}", rule.name))
    }

    /// What a running service needs on another host, together with the services of its group that follow it there.
    pub(crate) fn wanted_with_group<'r>(
        self,
        name: &'r ServiceName,
        record: &'r ServiceRecord,
        policy: &'r Policy,
        from: NodeId,
    ) -> (Wanted<'r>, Vec<Wanted<'r>>)
    where
        'a: 'r,
    {
        let wanted = record.wanted(name, policy);
        if record.moves.follows.is_some() {
            return (Wanted { group_comes: true, ..wanted }, Vec::new());
        }
        let others: Vec<_> = self.group(name).filter(|(_, other)| other.phase.hosts() != [None, None]).collect();
        let comes = |(other, record): &(&ServiceName, &ServiceRecord)| {
            let runs_here = record.phase == Phase::Started { owner: from } && record.extra_copies.is_empty();
            runs_here && !record.frozen && Abilities::of(other).migrates
        };
        if others.is_empty() || !others.iter().all(comes) {
            return (wanted, Vec::new());
        }
        let companion = |(other, record): (&'r ServiceName, &'r ServiceRecord)| {
            Some(Wanted { group_comes: true, ..record.wanted(other, self.context.policy(other)?) })
        };
        (Wanted { group_comes: true, ..wanted }, others.into_iter().filter_map(companion).collect())
    }
}
