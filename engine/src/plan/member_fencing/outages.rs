//! The benefit of fencing a live member: which services are down because of a fault there, and whether each of them
//! could run again on another host.

use super::cluster::{NoGain, majority_has, no_fencing_pending, survivors};
use crate::life::{AfterStop, Failure, MigrationStage, Phase};
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::placement::{Input, PlacementRequest};
use crate::plan::unresponsive_libvirt;
use crate::state::State;
use crate::state::membership::record::NodeRecord;
use crate::state::resource_groups::leaves_addresses;
use crate::state::services::IndexKey;
use crate::state::services::record::{ExtraCopy, ServiceRecord};
use belay_proto::{NodeId, ServiceName, Span, Timestamp};
use std::collections::BTreeSet;

/// After a host was fenced because a service failed to stop, no other host is fenced for that service for this long.
const ONCE_WITHIN: Span = Span::seconds(3600);
/// After another host has gone down or a VM has died, those services get this much time to restart before an evacuation
/// competes with them for free memory.
const FAILOVER_FIRST: Span = Span::seconds(5);

/// A fault that can keep a service down on a live member: hung storage, an unresponsive libvirt, or a failed stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Storage,
    Libvirt,
    FailedStop,
}

/// A service that should run, and is down or runs twice because of a fault on one host.
pub(crate) struct Outage<'a> {
    pub(crate) service: &'a ServiceName,
    pub(super) record: &'a ServiceRecord,
    pub(crate) fault: Fault,
    /// The service has `self_fence`: the administrator ranks it above any guests that cannot leave the host.
    pub(crate) has_self_fence: bool,
}

/// The finding that fencing would recover a service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gain {
    /// The earliest time to act, which is normally when the fault has lasted for its timeout.
    pub(crate) not_before: Timestamp,
    /// A host that could run the service.
    pub(super) other_host: NodeId,
}

impl Outage<'_> {
    /// When the rate limit `ONCE_WITHIN` expires, if a host has been fenced for this service before.
    pub(super) fn rate_limit_ends(&self) -> Option<Timestamp> {
        Some(self.record.resource_group.last_caused_fencing? + ONCE_WITHIN)
    }
}

/// The outages on a member, each with the verdict on whether fencing would resolve it.
pub(super) fn judged(state: &State, host: NodeId) -> Vec<(Outage<'_>, Result<Gain, NoGain>)> {
    let Some(node) = state.node(host).filter(|node| node.in_view()) else { return Vec::new() };
    let outages = outages(state.overview(), host, node);
    if outages.is_empty() {
        return Vec::new();
    }
    let rest = WithoutHost::new(state, host, node);
    let gain = |outage: &Outage<'_>| rest.as_ref().map_err(|why| *why)?.gain(outage);
    outages.into_iter().map(|outage| (gain(&outage), outage)).map(|(gain, outage)| (outage, gain)).collect()
}

fn outages<'a>(overview: Overview<'a>, host: NodeId, node: &'a NodeRecord) -> Vec<Outage<'a>> {
    let Overview { context, services, .. } = overview;
    let outage = |fault| {
        move |(service, record): (&'a ServiceName, &'a ServiceRecord)| {
            let vm = context.cluster().and_then(|config| config.services.get(service)?.kind.vm());
            let has_self_fence = vm.is_some_and(|vm| vm.self_fence)
                || context.tree(service).is_some_and(|tree| tree.resources.iter().any(|it| it.self_fence));
            Outage { service, record, fault, has_self_fence }
        }
    };
    let should_run =
        |it: &ServiceRecord| it.phase == Phase::Started { owner: host } || it.phase.is_in_transition_on(host);
    let stalled = services.on(host).filter(|(name, it)| should_run(it) && node.hanging_storage.stalls(name, it));
    let waiting = node
        .hypervisor
        .unresponsive_since()
        .into_iter()
        .flat_map(|_| unresponsive_libvirt::waiting(overview, host, node));
    // A VM in mid-migration is not down: it runs on one of the two hosts, and the source cancels a migration that makes
    // no progress.
    let waiting = waiting.filter(|(_, it)| !matches!(it.phase, Phase::Migrating { stage: MigrationStage::Moving, .. }));
    let stuck =
        services.with(IndexKey::NotStopped).filter(|(name, it)| name.is_resource_group() && it.phase.is_stuck_on(host));
    let all = stalled.map(outage(Fault::Storage)).chain(waiting.map(outage(Fault::Libvirt)));
    all.chain(stuck.map(outage(Fault::FailedStop))).filter(|outage| !outage.record.frozen).collect()
}

/// A model of the cluster as it would be after fencing `host`.
struct WithoutHost<'a> {
    state: &'a State,
    host: NodeId,
    node: &'a NodeRecord,
    members: Vec<NodeId>,
    input: Input,
}

impl<'a> WithoutHost<'a> {
    fn new(state: &'a State, host: NodeId, node: &'a NodeRecord) -> Result<Self, NoGain> {
        let overview @ Overview { context, membership, services } = state.overview();
        let members = survivors(state, host)?;
        if context.locked {
            return Err(NoGain::Locked);
        } else if context.is_shutting_down() {
            return Err(NoGain::ShuttingDown);
        } else if !no_fencing_pending(state)
            || membership.iter().any(|(id, other)| id != host && other.is_being_evacuated())
        {
            return Err(NoGain::AnotherHostIsFenced);
        }
        let mut input = overview.placement_input().ok_or(NoGain::NoOtherHost)?;
        // Remove the services of the fenced host. Otherwise an affinity rule would tie a service to its partners there,
        // and placement would find no other host.
        services.on(host).for_each(|(name, _)| overview.take_out(&mut input, name));
        input.mark_offline(host);
        Ok(Self { state, host, node, members, input })
    }

    fn gain(&self, outage: &Outage<'_>) -> Result<Gain, NoGain> {
        let gain = match outage.fault {
            Fault::Storage => self.gain_for_storage_fault(outage),
            Fault::Libvirt => self.gain_for_libvirt_fault(outage),
            Fault::FailedStop => self.gain_for_failed_stop(outage),
        }?;
        let Overview { membership, services, .. } = self.state.overview();
        let absent = membership.iter().filter(|(_, other)| !other.in_view()).map(|(_, other)| other.since);
        // A VM that has just died holds no memory while other hosts are asked about it, but will take some in a moment.
        let is_about_to_start = |it: &ServiceRecord| !it.unanswered.is_empty() && !it.unanswered.contains(&self.host);
        let waiting = services.with(IndexKey::NeedsHost).filter(|(_, record)| is_about_to_start(record));
        let restarts = absent.chain(waiting.filter_map(|(_, record)| record.transition));
        let not_before = restarts.map(|since| since + FAILOVER_FIRST).fold(gain.not_before, Timestamp::max);
        Ok(Gain { not_before, ..gain })
    }

    /// The surviving hosts that could run the service, given their free memory, the placement rules and their last
    /// checks.
    fn hosts_for(&self, &Outage { service, record, .. }: &Outage<'_>) -> Vec<NodeId> {
        let (overview, none) = (self.state.overview(), &BTreeSet::new());
        let policy = overview.context.policy(service).filter(|policy| overview.dependency_missing(policy).is_none());
        let Some(policy) = policy else { return Vec::new() };
        let wanted =
            PlacementRequest { owner: None, suspects: none, tried: none, ..record.placement_request(service, policy) };
        // If the service is already assigned to another host and only waits for the faulty host to answer, its capacity
        // there is already reserved.
        let has_room = |id: NodeId| record.phase.owner() == Some(id) || self.input.obstacle(&wanted, id).is_none();
        // A stray program of the service on a third host blocks the start. One on the faulty host does not, because
        // fencing kills it.
        let is_held =
            |id: NodeId| record.resource_group.held_by_programs.iter().any(|other| ![id, self.host].contains(other));
        self.members
            .iter()
            .copied()
            .filter(|id| has_room(*id) && !is_held(*id) && overview.missing_need(service, *id).is_none())
            .collect()
    }

    /// The verdict for hung storage. Another host must have been able to read the VM's disks for a whole
    /// `storage_timeout`.
    ///
    /// After an outage of the storage server, the hosts recover one by one, and the slowest must not be fenced just for
    /// being last.
    fn gain_for_storage_fault(&self, outage: &Outage<'_>) -> Result<Gain, NoGain> {
        let Overview { context, membership, .. } = self.state.overview();
        let timeout = context.cluster().map(|config| config.fence_daemon.storage_timeout);
        let timeout = timeout.filter(|timeout| !timeout.is_zero()).ok_or(NoGain::SwitchedOff)?;
        if majority_has(self.state, |other| !other.hanging_storage.services.is_empty()) {
            return Err(NoGain::MostHostsHaveIt);
        }
        let changes = membership.iter().filter_map(|(_, other)| other.hanging_storage.changed);
        // An outage that began before an upgrade has no `changed` timestamp. It did start a round of checks, so use the
        // time of that round.
        let changed = changes.max().unwrap_or(self.state.checks().begun());
        let gains = self.hosts_for(outage).into_iter().filter_map(|other_host| {
            let other = membership.get(other_host)?;
            let readable_since = other.passes_check_since(outage.service, self.node.hanging_storage.round)?;
            Some(Gain { not_before: changed.max(readable_since) + timeout, other_host })
        });
        gains.min_by_key(|gain| gain.not_before).ok_or(NoGain::NoOtherHost)
    }

    /// The verdict for an unresponsive libvirt. The VM must have waited for `hypervisor_timeout`, and the restart of
    /// libvirt must have had half of that time to take effect.
    fn gain_for_libvirt_fault(&self, outage @ &Outage { record, .. }: &Outage<'_>) -> Result<Gain, NoGain> {
        let (overview, node) = (self.state.overview(), self.node);
        let timeout =
            if mutant::is(Mutant::SilenceLastsForEver) { None } else { unresponsive_libvirt::timeout(overview) };
        let timeout = timeout.ok_or(NoGain::SwitchedOff)?;
        if majority_has(self.state, |other| other.hypervisor.unresponsive_since().is_some()) {
            return Err(NoGain::MostHostsHaveIt);
        }
        let since =
            node.hypervisor.unresponsive_since().max(record.down_since.or(record.transition)).unwrap_or_default();
        let restart =
            node.hypervisor.restarted_at().or_else(|| unresponsive_libvirt::restart_at(overview, self.host, node));
        let not_before = (since + timeout).max(restart.unwrap_or_default() + Span(timeout.0 / 2));
        let runs_twice = record.extra_copies.get(&self.host) == Some(&ExtraCopy::BeingStopped);
        let owner = if runs_twice { record.phase.owner() } else { None };
        let other_host = owner.or_else(|| self.hosts_for(outage).first().copied()).ok_or(NoGain::NoOtherHost)?;
        Ok(Gain { not_before, other_host })
    }

    /// The verdict for a resource group whose stop failed and left resources behind. This fault has no timeout.
    fn gain_for_failed_stop(&self, outage @ &Outage { service, record, .. }: &Outage<'_>) -> Result<Gain, NoGain> {
        let (context, host) = (self.state.overview().context, self.host);
        let is_to_start =
            matches!(record.phase, Phase::Failed { why: Failure::NotStopped { then: AfterStop::Start { .. } }, .. });
        let method = context.host(host).and_then(|node| node.methods.first());
        let keeps_address = context.tree(service).is_some_and(|tree| tree.has_address())
            && method.is_some_and(|method| leaves_addresses(context, host, &method.name));
        if !is_to_start || record.resource_group.is_tested || record.resource_group.spared.contains(&host) {
            Err(NoGain::Attended)
        } else if outage.rate_limit_ends().is_some_and(|from| from > context.time) {
            Err(NoGain::HasJustCostAHost)
        } else if keeps_address {
            Err(NoGain::AddressWouldStay)
        } else if !record.suspects.contains(&host) || record.resource_group.unmanaged.keys().any(|other| *other != host)
        {
            Err(NoGain::NoOtherHost)
        } else {
            let other_host = *self.hosts_for(outage).first().ok_or(NoGain::NoOtherHost)?;
            Ok(Gain { not_before: Timestamp::default(), other_host })
        }
    }
}
