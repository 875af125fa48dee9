//! Capacity questions: whether and where the services of a host could run if they had to leave it.

use super::Overview;
use crate::placement::{Candidate, Input, Obstacle, PlacementRequest, best};
use crate::state::State;
use crate::state::services::Rank;
use belay_proto::check::FindingKind;
use belay_proto::control::QuorumDevice;
use belay_proto::migration::Unmigratable;
use belay_proto::{Code, NodeId, NodeMode, ServiceName};
use std::collections::BTreeSet;

/// How the VMs of a host get to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leaves {
    ByRestart,
    ByMigration,
}

impl<'a> Overview<'a> {
    /// Those of `names` for which no host would be found if host `lost` failed.
    pub(crate) fn stranded(
        self,
        input: &Input,
        lost: NodeId,
        names: &BTreeSet<&'a ServiceName>,
    ) -> Vec<&'a ServiceName> {
        let places = self.place_elsewhere(input, lost, names, Leaves::ByRestart);
        places.into_iter().filter(|(_, place)| place.is_err()).map(|(name, _)| name).collect()
    }

    /// The new host of each of `names` if they all had to leave host `from`, or else the obstacles on the other hosts.
    ///
    /// This repeats the greedy placement of `plan/starts.rs` on a copy of the input, with dependencies placed first. It
    /// is much cheaper than a what-if simulation (`what_if`).
    pub(crate) fn place_elsewhere(
        self,
        input: &Input,
        from: NodeId,
        names: &BTreeSet<&'a ServiceName>,
        how: Leaves,
    ) -> Vec<(&'a ServiceName, Result<NodeId, Vec<Candidate>>)> {
        let wanted = |name: &'a ServiceName| {
            let (record, policy) = (self.services.get(name)?, self.context.policy(name)?);
            let request = match how {
                Leaves::ByRestart => record.placement_request(name, policy),
                Leaves::ByMigration => self.move_request(name, record, policy),
            };
            Some(PlacementRequest { owner: None, ..request })
        };
        let (mut input, mut all) = (input.clone(), Vec::from_iter(names.iter().copied().filter_map(wanted)));
        input.mark_offline(from);
        all.iter().for_each(|it| input.remove(it.name, Some(it.policy), it.size, from));
        all.sort_by_cached_key(|it| {
            let waits_for =
                self.context.chain_from(it.name, |_| true).take_while(|other| names.contains(other)).count();
            (waits_for, Rank::of(self.context, it.name, Some(it.policy)))
        });
        let (mut places, mut stranded) = (Vec::new(), Vec::new());
        for it in &all {
            let is_first =
                self.context.rules().of_service(it.name).group.is_some_and(|group| !input.group_has_host(group));
            let group = self.group(it.name).map(|(other, _)| other).filter(|other| is_first && names.contains(other));
            let companions: Vec<PlacementRequest<'_>> = group.filter_map(wanted).collect();
            let may_start = it.policy.depend.as_ref().is_none_or(|other| !stranded.contains(&other));
            let candidates = input.evaluate_hosts(it, &companions, &self.penalties(it.name));
            let place = if may_start { best(&candidates) } else { None }.ok_or(candidates);
            match place {
                Ok(host) => input.add(it.name, Some(it.policy), it.size, host),
                Err(_) => stranded.push(it.name),
            }
            places.push((it.name, place));
        }
        places
    }

    /// Evaluates the other hosts for a running service. A host that could take the service but not its whole affinity
    /// group is omitted.
    fn other_hosts(self, name: &ServiceName) -> Option<Vec<Candidate>> {
        let (record, policy) = (self.services.get(name)?, self.context.policy(name)?);
        let (from, mut input) = (record.phase.owner()?, self.placement_input()?);
        let (wanted, companions) = self.requests_with_group(name, record, policy, from);
        self.take_out(&mut input, name);
        let mut hosts = input.evaluate_hosts(&wanted, &companions, &self.penalties(name));
        hosts.retain(|host| {
            host.node != from && (host.obstacle.is_some() || !input.splits(&wanted, &companions, host.node))
        });
        Some(hosts)
    }

    /// Why a running service is pinned to its host, meaning that it could not move however much capacity the other
    /// hosts had.
    pub(crate) fn pinned(self, name: &'a ServiceName, input: &Input) -> Option<String> {
        let mut group = self.group(name).filter(|(_, other)| other.phase.owner().is_some());
        self.pinned_itself(name, input).or_else(|| {
            group
                .find(|(other, _)| self.pinned_itself(other, input).is_some())
                .map(|(other, _)| format!("it must run with {other}"))
        })
    }

    fn pinned_itself(self, name: &ServiceName, input: &Input) -> Option<String> {
        let (record, policy) = (self.services.get(name)?, self.context.policy(name)?);
        let of_definition = record.has_host_device.then_some(Unmigratable::HostDevice);
        if let Some(why) = of_definition.or(record.unmigratable.filter(|why| why.is_certain())) {
            return Some(why.describe().to_owned());
        }
        let wanted = PlacementRequest { group_comes: true, ..record.placement_request(name, policy) };
        let lasting = |host: NodeId| match input.obstacle(&wanted, host) {
            _ if !self.context.allows(policy, host) => Some(self.describe_obstacle(name, host, Obstacle::Domain)),
            Some(it @ (Obstacle::Apart(_) | Obstacle::NotEmpty | Obstacle::Exclusive)) => {
                Some(self.describe_obstacle(name, host, it))
            }
            _ => self
                .cpu_mismatch(name, record, host)
                .or_else(|| self.lacks(name, host).map(|it| format!("{}: {}", self.context.node_name(host), it.text))),
        };
        // If there is no other active host at all, the service does not count as pinned. That is a temporary condition,
        // and no reason to stop a VM.
        let others = self
            .membership
            .iter()
            .filter(|(id, node)| node.mode.current == NodeMode::Active && wanted.owner != Some(*id));
        others.map(|(id, _)| lasting(id)).collect::<Option<Vec<_>>>()?.into_iter().next()
    }
}

impl State {
    /// The best host to which a VM can migrate.
    ///
    /// # Errors
    /// If it does not run, or no other host can take it.
    pub fn best_target(&self, name: &ServiceName) -> Result<NodeId, (Code, String)> {
        let overview = self.overview();
        let hosts = overview.other_hosts(name).ok_or((Code::Failure, "it does not run".to_owned()))?;
        best(&hosts).ok_or_else(|| {
            let reasons: Vec<String> =
                hosts.iter().filter_map(|it| Some(overview.describe_obstacle(name, it.node, it.obstacle?))).collect();
            let colon = if reasons.is_empty() { "" } else { ": " };
            (Code::Domain, format!("no other host can take it{colon}{}", belay_proto::text::several(&reasons)))
        })
    }

    /// The names of the running services that depend on this one, directly or transitively.
    #[must_use]
    pub fn dependant_names(&self, name: &ServiceName) -> Vec<String> {
        self.overview().running_dependants(name).iter().map(ToString::to_string).collect()
    }

    /// The names of the running VMs that Belay does not manage.
    #[must_use]
    pub fn unmanaged_names(&self) -> Vec<String> {
        let Overview { context, membership, .. } = self.overview();
        membership.iter().flat_map(|(_, node)| node.unmanaged_vms(context)).map(|vm| vm.name.clone()).collect()
    }

    /// The quorum device, as the hosts found it when they last checked.
    pub(crate) fn quorum_device(&self) -> Option<QuorumDevice> {
        let Overview { context, membership, .. } = self.overview();
        let host = belay_config::corosync::quorum_device(context.cluster()?)?.to_owned();
        let mut found = membership.iter().flat_map(|(_, record)| &record.check.found);
        Some(QuorumDevice { host, votes: found.all(|found| found.finding.kind != FindingKind::QuorumDevice) })
    }

    /// Whether the other members would have no quorum without this one.
    pub(crate) fn is_needed_for_quorum(&self, host: NodeId) -> bool {
        let others = self.online().filter(|id| *id != host && self.overview().membership.is_online(*id));
        !self.could_go_on(&others.collect::<Vec<_>>())
    }
}
