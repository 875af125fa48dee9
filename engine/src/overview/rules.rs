//! Checks running services against the required rules: restricted failover domains, affinity and anti-affinity.
//!
//! Placement never violates these rules, but a new configuration or a manual migration with virsh can. Belay then
//! migrates the service, or raises an alarm that says why it cannot.

use super::Overview;
use crate::abilities::Abilities;
use crate::life::Phase;
use crate::placement::{Input, PlacementRequest, best};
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

    /// A new host for a whole affinity group, after this service has failed to start where the rest of the group runs.
    ///
    /// The host must have capacity for all members, and must not be in `failed_on`. The caller must have removed the
    /// service from the input.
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
            Some(self.move_request(other, record, self.context.policy(other)?))
        };
        let companions: Vec<PlacementRequest<'r>> = others.into_iter().filter_map(wanted).collect();
        let first = PlacementRequest { tried: failed_on, ..record.placement_request(name, self.context.policy(name)?) };
        let mut candidates = input.evaluate_hosts(&first, &companions, &self.penalties(name));
        candidates.retain(|host| !input.splits(&first, &companions, host.node));
        best(&candidates)
    }

    /// Names the required rule that a running service violates on its host, or on its target if it is migrating.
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

    /// The placement request for moving a running service, and those of the members of its affinity group that would
    /// follow it.
    pub(crate) fn requests_with_group<'r>(
        self,
        name: &'r ServiceName,
        record: &'r ServiceRecord,
        policy: &'r Policy,
        from: NodeId,
    ) -> (PlacementRequest<'r>, Vec<PlacementRequest<'r>>)
    where
        'a: 'r,
    {
        let wanted = self.move_request(name, record, policy);
        if record.moves.follows.is_some() {
            return (PlacementRequest { group_comes: true, ..wanted }, Vec::new());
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
            Some(PlacementRequest {
                group_comes: true,
                ..self.move_request(other, record, self.context.policy(other)?)
            })
        };
        (PlacementRequest { group_comes: true, ..wanted }, others.into_iter().filter_map(companion).collect())
    }
}
