//! Restarts libvirt on a host where it has been unresponsive for half of `hypervisor_timeout`, and identifies the VMs
//! that are blocked by it.
//!
//! The restart is the first step of the escalation, because running guests survive it. If it does not help,
//! `member_fencing` decides whether to fence the host.

use super::Plan;
use crate::abilities::Abilities;
use crate::life::Phase;
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, Decision, HostOrder};
use crate::state::membership::record::{NodeRecord, Readiness, ReadyFor};
use crate::state::services::IndexKey;
use crate::state::services::record::{ExtraCopy, ServiceRecord};
use belay_proto::{NodeId, NodeMode, ReplayRule, ServiceName, Span, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    let due: Vec<_> = restarts(draft.overview()).filter(|(_, at)| *at <= draft.time()).collect();
    for (id, _) in due {
        draft.decide(Decision::Host(id, HostOrder::RestartHypervisor), Cause::Root);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    restarts(state.overview()).map(|(_, at)| at).filter(|at| *at > state.time()).min()
}

fn restarts(overview: Overview<'_>) -> impl Iterator<Item = (NodeId, Timestamp)> {
    silent(overview).filter_map(move |(id, node)| Some((id, restart_at(overview, id, node)?)))
}

pub(super) fn timeout(overview: Overview<'_>) -> Option<Span> {
    overview.context.cluster().map(|config| config.fence_daemon.hypervisor_timeout).filter(|timeout| !timeout.is_zero())
}

/// When the host should restart libvirt. `None` if it should not.
///
/// libvirt is restarted at most once per outage, and not while an administrator may be working on it: when its unit is
/// inactive, the cluster is disarmed, or the host is in maintenance and no VM is waiting. The restart also waits for
/// the timeouts of the host's migrations, because libvirt may only be busy with one, and a restart would abort it.
pub(crate) fn restart_at(overview: Overview<'_>, host: NodeId, node: &NodeRecord) -> Option<Timestamp> {
    let Overview { context, services, .. } = overview;
    let is_left_alone = node.mode.current == NodeMode::Maintenance && waiting(overview, host, node).next().is_none();
    let is_stopped = node.health.report.libvirt_unit.is_some();
    if node.hypervisor.restarted_at().is_some() || is_stopped || context.disarmed.is_some() || is_left_alone {
        return None;
    }
    let migrations = services.with(IndexKey::Migrates).filter(|(_, record)| record.phase.may_run_on(host));
    let ends = migrations.filter_map(|(name, record)| record.work_due(context.policy(name)?));
    ends.chain([node.hypervisor.unresponsive_since()? + Span(timeout(overview)?.0 / 2)]).max()
}

/// The members whose libvirt is unresponsive.
pub(super) fn silent(overview: Overview<'_>) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
    overview.membership.iter().filter(|(_, node)| node.in_view() && node.hypervisor.unresponsive_since().is_some())
}

/// The VMs that are blocked by the unresponsive libvirt of this host.
pub(crate) fn waiting<'a>(
    overview: Overview<'a>,
    host: NodeId,
    node: &'a NodeRecord,
) -> impl Iterator<Item = (&'a ServiceName, &'a ServiceRecord)> {
    let services = overview.services;
    let holds_all = matches!(node.readiness(ReadyFor::All), Readiness::Unverified { .. });
    let held = holds_all.then(|| services.with(IndexKey::NeedsHost)).into_iter().flatten();
    let all = services.on(host).chain(services.with(IndexKey::InDoubt)).chain(held);
    all.filter(move |(name, record)| waits(overview, (host, node), name, record))
}

/// Whether a VM should be running, but cannot start or get rid of a second copy until libvirt on this host responds.
pub(super) fn waits(
    overview: Overview<'_>,
    (host, node): (NodeId, &NodeRecord),
    name: &ServiceName,
    record: &ServiceRecord,
) -> bool {
    if record.frozen || record.is_unknown() || !Abilities::of(name).needs_hypervisor {
        return false;
    }
    let is_asked =
        record.unanswered.contains(&host) || record.suspects.contains(&host) || record.extra_copies.contains_key(&host);
    let has_process = overview.may_have_process(node, name);
    let has_copy = record.extra_copies.get(&host).is_some_and(|copy| *copy != ExtraCopy::BeingStopped);
    let works_there = has_copy && node.running.contains(name) && overview.context.has(ReplayRule::FencingIsWeighed);
    match record.phase {
        // The VM is not down. Its guest runs on that host, and Belay merely cannot adopt it until libvirt responds.
        Phase::Stopped { .. } | Phase::Locating { then: None, .. } if works_there => false,
        Phase::Stopped { .. } => {
            record.needs_host() && (is_asked || matches!(node.readiness(ReadyFor::All), Readiness::Unverified { .. }))
        }
        Phase::Locating { then: None, .. } => is_asked,
        // A second copy on that host is writing to the VM's disks, and cannot be destroyed without libvirt.
        Phase::Started { .. } if record.extra_copies.get(&host) == Some(&ExtraCopy::BeingStopped) => true,
        // If the QEMU process is gone, the host either missed its exit or cannot report where the VM went.
        Phase::Started { .. } | Phase::Migrating { .. } => record.phase.may_run_on(host) && !has_process,
        // If the owner has a QEMU process, the start may have succeeded, so the VM does not count as down.
        Phase::Starting { owner } => {
            if owner == host {
                !has_process
            } else {
                is_asked
            }
        }
        _ => {
            // If libvirt's unit is merely inactive, a guest that still has its process can be shut down cleanly once an
            // administrator has started or repaired libvirt. That is no reason to kill it by fencing.
            let is_stopped = node.health.report.libvirt_unit.is_some();
            let may_be_killed =
                !has_process || !is_stopped && overview.context.policy(name).is_some_and(|policy| !policy.no_kill);
            record.phase.is_in_transition_on(host) && may_be_killed
        }
    }
}
