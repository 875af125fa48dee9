//! The cost of fencing a member: the VMs and services that may still work there. In doubt, something works.

use super::outages::{Fault, Outage};
use crate::life::{Failure, Phase};
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::state::membership::record::NodeRecord;
use crate::state::services::IndexKey;
use crate::state::services::record::{ExtraCopy, ServiceRecord};
use crate::state::services::stored_waits::MoveWait;
use belay_proto::text::clean;
use belay_proto::{NodeId, ServiceName, Span, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// A start that takes longer although libvirt answers is stuck, most likely on the same storage, and has no guest to protect.
const STARTS_WITHIN: Span = Span::seconds(30);

/// A VM or a service that may work on the host.
pub(crate) struct Bystander {
    /// For people, so a VM that Belay does not manage has the name of its domain.
    pub(crate) name: String,
    /// It is on its way to another host, or waits for its turn.
    pub(super) is_leaving: bool,
    /// Belay never moves it, because it is frozen, unmanaged, or a copy that was started by hand.
    pub(crate) is_left_alone: bool,
    /// It cannot migrate, because libvirt does not answer.
    pub(super) needs_libvirt: bool,
    /// The host is not fenced while it is there. Otherwise it only gets the time of the evacuation.
    pub(crate) spares_host: bool,
}

/// The bystanders on a host that would be fenced for the first of these outages.
pub(super) fn on(overview: Overview<'_>, host: NodeId, outages: &[Outage<'_>]) -> Vec<Bystander> {
    let Overview { context, membership, services } = overview;
    let Some((node, reason)) = membership.get(host).zip(outages.first()) else { return Vec::new() };
    let is_silent = node.silent_since.is_some();
    let insists = reason.insists
        || mutant::is(match reason.fault {
            Fault::FailedStop => Mutant::FailedStopKillsVms,
            Fault::Libvirt | Fault::Storage => Mutant::SilenceKillsVms,
        });
    let down: BTreeSet<_> = outages.iter().filter(|it| it.fault != Fault::FailedStop).map(|it| it.service).collect();
    let copies =
        services.with(IndexKey::Copies).filter(|(name, it)| !name.is_tree() && it.extra_copies.contains_key(&host));
    let there: BTreeMap<_, _> = services.on(host).chain(copies).collect();
    let working =
        there.into_iter().filter(|(name, it)| !down.contains(name) && may_work(overview, (host, node), name, it));
    let managed = working.map(|(name, record)| {
        let needs_libvirt = is_silent && !name.is_tree();
        let is_left_alone = record.frozen || !record.phase.may_run_on(host);
        let stays = is_left_alone || matches!(record.moves.waits, Some(MoveWait::Blocked(_)));
        // Its disks may be on the failed service, so sparing the host for it would keep both down.
        let depends = reason.fault == Fault::FailedStop
            && !record.frozen
            && context.chain_from(name, |_| true).any(|other| other == reason.service);
        Bystander {
            name: name.to_string(),
            is_leaving: !stays && !needs_libvirt,
            is_left_alone,
            needs_libvirt,
            spares_host: !insists && !depends,
        }
    });
    let unmanaged = unmanaged(overview, node).into_iter().map(|domain| Bystander {
        name: clean(domain),
        is_leaving: false,
        is_left_alone: true,
        needs_libvirt: is_silent,
        spares_host: !insists,
    });
    managed.chain(unmanaged).collect()
}

fn may_work(
    overview: Overview<'_>,
    (host, node): (NodeId, &NodeRecord),
    name: &ServiceName,
    record: &ServiceRecord,
) -> bool {
    let may_be_killed = overview.context.policy(name).is_some_and(|policy| !policy.no_kill);
    match record.phase {
        // A request that waits is about to stop it again.
        Phase::Failed { .. } if name.is_tree() => record.frozen || record.has_requests(),
        _ if name.is_tree() => true,
        _ if node.hanging_storage.stalls(name, record) => false,
        _ if node.silent_since.is_some() => overview.may_have_process(node, name),
        _ if !record.phase.may_run_on(host) => record.extra_copies.get(&host) != Some(&ExtraCopy::BeingStopped),
        Phase::Failed { why: Failure::NotStopped { .. }, .. } => {
            record.frozen || record.has_requests() || !may_be_killed
        }
        Phase::Failed { why: Failure::MovedAway, .. } | Phase::EndedFrozen { .. } => false,
        Phase::Starting { .. } => boots_until(record).is_some_and(|until| until > overview.context.time),
        _ => true,
    }
}

/// Until when a VM that is starting counts as working.
pub(super) fn boots_until(record: &ServiceRecord) -> Option<Timestamp> {
    matches!(record.phase, Phase::Starting { .. }).then_some(record.transition? + STARTS_WITHIN)
}

/// The domains that Belay does not manage and whose disks work, including VMs that were removed from the configuration.
fn unmanaged<'a>(overview: Overview<'_>, node: &'a NodeRecord) -> BTreeSet<&'a str> {
    // The list of processes is only kept up to date while libvirt is silent.
    let may_run = |name: &&ServiceName| name.is_tree() || node.silent_since.is_none() || node.running.contains(*name);
    let removed = node.left_behind.iter().filter(may_run).map(ServiceName::name);
    let all = node.unmanaged_vms(overview.context).into_iter().map(|vm| vm.name.as_str()).chain(removed);
    all.filter(|domain| !node.hanging_storage.unmanaged.contains(*domain)).collect()
}
