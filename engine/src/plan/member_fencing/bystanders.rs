//! The cost of fencing a live member: the VMs and services that may still be working there and would be killed with it.
//!
//! The estimate is conservative. A guest counts as working unless there is evidence that it is not.

use super::outages::{Fault, Outage};
use crate::life::{Failure, Phase};
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::state::membership::record::NodeRecord;
use crate::state::services::IndexKey;
use crate::state::services::record::{ExtraCopy, ServiceRecord};
use crate::state::services::stored_reasons::MoveWait;
use belay_proto::text::clean;
use belay_proto::{NodeId, ReplayRule, ServiceName, Span, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// How long a starting VM counts as working. If a start takes longer although libvirt responds, it is stuck, most
/// likely on the same storage, and there is no guest to protect.
const STARTS_WITHIN: Span = Span::seconds(30);

/// A VM or service that may be working on the host, and that fencing would kill.
pub(crate) struct Bystander {
    /// The name to display. For an unmanaged VM, this is the name of its libvirt domain.
    pub(crate) name: String,
    /// It is moving to another host, or waiting for a migration slot.
    pub(super) is_leaving: bool,
    /// Belay never moves it, because it is frozen, unmanaged, or a copy that was started by hand.
    pub(crate) is_left_alone: bool,
    /// It cannot migrate, because libvirt on the host is unresponsive.
    pub(super) needs_libvirt: bool,
    /// Whether it prevents the fencing for as long as it is on the host. If not, it only gets the evacuation period to
    /// leave.
    pub(crate) spares_host: bool,
}

/// The bystanders on `host`, assuming that the host would be fenced because of the first of these outages.
pub(super) fn on(overview: Overview<'_>, host: NodeId, outages: &[Outage<'_>]) -> Vec<Bystander> {
    let Overview { context, membership, services } = overview;
    let Some((node, reason)) = membership.get(host).zip(outages.first()) else { return Vec::new() };
    let is_silent = node.hypervisor.unresponsive_since().is_some();
    let has_self_fence = reason.has_self_fence
        || mutant::is(match reason.fault {
            Fault::FailedStop => Mutant::FailedStopKillsVms,
            Fault::Libvirt | Fault::Storage => Mutant::SilenceKillsVms,
        });
    let down: BTreeSet<_> = outages.iter().filter(|it| it.fault != Fault::FailedStop).map(|it| it.service).collect();
    let copies = services
        .with(IndexKey::Copies)
        .filter(|(name, it)| !name.is_resource_group() && it.extra_copies.contains_key(&host));
    let there: BTreeMap<_, _> = services.on(host).chain(copies).collect();
    let working =
        there.into_iter().filter(|(name, it)| !down.contains(name) && may_work(overview, (host, node), name, it));
    let managed = working.map(|(name, record)| {
        let needs_libvirt = is_silent && !name.is_resource_group();
        let is_left_alone = record.frozen || !record.phase.may_run_on(host);
        let stays = is_left_alone || matches!(record.moves.waits, Some(MoveWait::Blocked(_)));
        // A dependant may have its disks on the service whose stop failed. Sparing the host for that dependant would
        // keep both down.
        let depends = reason.fault == Fault::FailedStop
            && !record.frozen
            && context.chain_from(name, |_| true).any(|other| other == reason.service);
        Bystander {
            name: name.to_string(),
            is_leaving: !stays && !needs_libvirt,
            is_left_alone,
            needs_libvirt,
            spares_host: !has_self_fence && !depends,
        }
    });
    let unmanaged = unmanaged(overview, node).into_iter().map(|domain| Bystander {
        name: clean(domain),
        is_leaving: false,
        is_left_alone: true,
        needs_libvirt: is_silent,
        spares_host: !has_self_fence,
    });
    managed.chain(unmanaged).collect()
}

/// Whether a service on the host may still be serving its users, so that fencing would harm it.
fn may_work(
    overview: Overview<'_>,
    (host, node): (NodeId, &NodeRecord),
    name: &ServiceName,
    record: &ServiceRecord,
) -> bool {
    let may_be_killed = overview.context.policy(name).is_some_and(|policy| !policy.no_kill);
    match record.phase {
        // A failed resource group serves no one. It still counts if it is frozen, or if a pending request is about to
        // retry the stop.
        Phase::Failed { .. } if name.is_resource_group() => record.frozen || record.has_requests(),
        _ if name.is_resource_group() => true,
        _ if node.hanging_storage.stalls(name, record) => false,
        _ if node.hypervisor.unresponsive_since().is_some() => overview.may_have_process(node, name),
        _ if !record.phase.may_run_on(host) => record.extra_copies.get(&host) != Some(&ExtraCopy::BeingStopped),
        Phase::Failed { why: Failure::NotStopped { .. }, .. } => {
            record.frozen || record.has_requests() || !may_be_killed
        }
        Phase::Failed { why: Failure::MovedAway, .. } | Phase::EndedFrozen { .. } => false,
        Phase::Starting { .. } => boots_until(record).is_some_and(|until| until > overview.context.time),
        _ => true,
    }
}

/// The time until which a starting VM counts as working. `None` in any other phase.
pub(super) fn boots_until(record: &ServiceRecord) -> Option<Timestamp> {
    matches!(record.phase, Phase::Starting { .. }).then_some(record.transition? + STARTS_WITHIN)
}

/// The unmanaged domains on the host whose disks still respond. This includes VMs that were removed from the
/// configuration and left running.
fn unmanaged<'a>(overview: Overview<'_>, node: &'a NodeRecord) -> BTreeSet<&'a str> {
    // `node.running` is kept up to date only while libvirt is unresponsive. At other times, assume that the VM runs.
    let may_run = |name: &&ServiceName| {
        name.is_resource_group() || node.hypervisor.unresponsive_since().is_none() || node.running.contains(*name)
    };
    let removed = node.left_behind.iter().filter(may_run).map(ServiceName::name);
    // Only libvirt can take a domain off the list of unmanaged ones, so without it, go by the processes too.
    let has_exited = |domain: &&str| {
        overview.context.has(ReplayRule::ExitedGuestsSpareNoHost)
            && ServiceName::vm(domain).is_ok_and(|name| !may_run(&&name))
    };
    let listed = node.unmanaged_vms(overview.context).into_iter().map(|vm| vm.name.as_str());
    let all = listed.filter(|domain| !has_exited(domain)).chain(removed);
    all.filter(|domain| !node.hanging_storage.unmanaged.contains(*domain)).collect()
}
