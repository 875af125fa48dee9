//! Gives up a host whose hypervisor does not answer, if a VM that should run has waited for it for `hypervisor_timeout`.
//!
//! ```text
//!   silent ──► half of the time: the host restarts libvirt (`node/chores/hypervisor.rs`), which has the other half
//!          ──► all of the time ─┬─ other VMs may serve there ──► only the alarms
//!                               └─ its trees leave ─┬─ it is empty ──────────► it gives up, and is fenced
//!                                                   └─ not after a minute ───► it is spared, for five minutes
//! ```
//!
//! Only the end of the host proves that a VM does not run there: libvirt may yet carry out a start that it has accepted.
//!
//! What must never happen here: a VM that serves is killed for one that waits, or hosts are fenced for a trouble that most have.

use super::failed_stops::{LEAVE_WITHIN, evacuation};
use super::{Plan, give_up};
use crate::abilities::Abilities;
use crate::life::Phase;
use crate::mutant::{self, Mutant};
use crate::overview::Overview;
use crate::state::State;
use crate::state::decision::{Cause, Decision, Draft, HostOrder};
use crate::state::membership::record::{Evacuation, NodeRecord, Readiness, ReadyFor};
use crate::state::services::IndexKey;
use crate::state::services::record::{ExtraCopy, ServiceRecord};
use belay_proto::{NodeId, NodeMode, ServiceName, Span, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    let overview = draft.overview();
    let is_due =
        |(id, node): &(NodeId, &NodeRecord)| restart_at(overview, *id, node).is_some_and(|at| at <= draft.time());
    for id in silent(overview).filter(is_due).map(|(id, _)| id).collect::<Vec<_>>() {
        draft.decide(Decision::Host(id, HostOrder::RestartHypervisor), Cause::Root);
    }
    let emptied = evacuation(draft.overview());
    if emptied.as_ref().is_some_and(|(_, evacuation)| !evacuation.is_for_hypervisor()) {
        return;
    }
    let found = overdue(draft).find(|(id, ..)| emptied.as_ref().is_none_or(|(host, _)| host == id));
    let found = found.map(|(id, name, record)| (id, name.clone(), Cause::from(record.last_event())));
    let Some((host, service, cause)) = found else {
        return emptied
            .into_iter()
            .for_each(|(id, _)| draft.decide(Decision::Host(id, HostOrder::Evacuate(None)), Cause::Before));
    };
    let is_tree = |name: &&ServiceName| !Abilities::of(name).needs_hypervisor;
    let tree = draft.overview().services.on(host).map(|(name, _)| name).find(is_tree).cloned();
    let order = match (tree, &emptied) {
        (None, _) if give_up::held_until(draft, host).is_some() => return,
        (None, _) => HostOrder::GiveUpForHypervisor(service),
        (Some(_), None) => HostOrder::Evacuate(Some(Evacuation { service, until: draft.time() + LEAVE_WITHIN })),
        (Some(tree), Some((_, evacuation))) if evacuation.until <= draft.time() => HostOrder::Spare(tree),
        (Some(_), Some(_)) => return,
    };
    if emptied.is_some() {
        draft.decide(Decision::Host(host, HostOrder::Evacuate(None)), cause);
    }
    draft.decide(Decision::Host(host, order), cause);
}

fn due(state: &State) -> Option<Timestamp> {
    let overview = state.overview();
    let restarts = silent(overview).filter_map(|(id, node)| restart_at(overview, id, node));
    let ends = silent(overview).flat_map(|(id, node)| {
        waiting(overview, id, node).filter_map(move |(_, record)| end_of_wait(overview, node, record))
    });
    let held = silent(overview).filter_map(|(id, _)| give_up::held_until(state, id));
    restarts.chain(ends).chain(held).filter(|at| *at > state.time()).min()
}

/// What Belay does next about a hypervisor that does not answer.
#[derive(Debug)]
pub(crate) enum NextStep<'a> {
    Restart,
    /// It fences the host for this VM.
    Fencing(&'a ServiceName),
    /// Nothing, although this VM waits.
    Stuck(&'a ServiceName),
    Nothing,
}

pub(crate) fn next_step<'a>(state: &'a State, id: NodeId, node: &'a NodeRecord) -> NextStep<'a> {
    let overview = state.overview();
    if restart_at(overview, id, node).is_some() {
        return NextStep::Restart;
    }
    if let Some((name, ..)) = worth_the_host(state, id, node).next() {
        return NextStep::Fencing(name);
    }
    waiting(overview, id, node).next().map_or(NextStep::Nothing, |(name, _)| NextStep::Stuck(name))
}

fn timeout(overview: Overview<'_>) -> Option<Span> {
    overview.context.cluster().map(|config| config.fence_daemon.hypervisor_timeout).filter(|timeout| !timeout.is_zero())
}

/// When a host restarts its hypervisor: once for each outage, and not while an administrator may be working there. libvirt may only
/// be busy with a migration, and a restart would end that.
fn restart_at(overview: Overview<'_>, host: NodeId, node: &NodeRecord) -> Option<Timestamp> {
    let Overview { context, services, .. } = overview;
    let is_left_alone = node.mode == NodeMode::Maintenance && waiting(overview, host, node).next().is_none();
    if node.hypervisor_restarted.is_some() || context.disarmed.is_some() || is_left_alone {
        return None;
    }
    let migrations = services.with(IndexKey::Migrates).filter(|(_, record)| record.phase.may_run_on(host));
    let ends = migrations.filter_map(|(name, record)| record.work_due(context.policy(name)?));
    ends.chain([node.silent_since? + Span(timeout(overview)?.0 / 2)]).max()
}

/// When a VM has waited long enough, and the restart has had its time.
fn end_of_wait(overview: Overview<'_>, node: &NodeRecord, record: &ServiceRecord) -> Option<Timestamp> {
    if mutant::is(Mutant::SilenceLastsForEver) {
        return None;
    }
    let timeout = timeout(overview)?;
    let since = node.silent_since.max(record.down_since.or(record.transition))?;
    Some((since + timeout).max(node.hypervisor_restarted? + Span(timeout.0 / 2)))
}

/// The members whose hypervisors do not answer.
fn silent(overview: Overview<'_>) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
    overview.membership.iter().filter(|(_, node)| node.in_view() && node.silent_since.is_some())
}

/// The hosts that may give up, each with a VM that has waited long enough and could run elsewhere.
fn overdue(state: &State) -> impl Iterator<Item = (NodeId, &ServiceName, &ServiceRecord)> {
    silent(state.overview()).filter_map(move |(id, node)| {
        let (name, record, _) = worth_the_host(state, id, node).find(|(.., at)| *at <= state.time())?;
        give_up::is_calm(state).then_some((id, name, record))
    })
}

/// The VMs for which a host may give up, each with the end of its time.
fn worth_the_host<'a>(
    state: &'a State,
    id: NodeId,
    node: &'a NodeRecord,
) -> impl Iterator<Item = (&'a ServiceName, &'a ServiceRecord, Timestamp)> {
    let overview @ Overview { context, .. } = state.overview();
    let is_common = give_up::most_have(state, |other| other.silent_since.is_some());
    let stays = is_common || context.locked || context.goes_down() || may_serve(overview, id, node);
    let rest = if stays { None } else { give_up::survivors(state, id) };
    waiting(overview, id, node).filter_map(move |(name, record)| {
        let at = end_of_wait(overview, node, record)?;
        give_up::one_takes(overview, rest.as_ref()?, name).then_some((name, record, at))
    })
}

/// The VMs that wait for the hypervisor of a host.
fn waiting<'a>(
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

/// Whether a VM should run, and cannot start or be rid of a second copy before the hypervisor of a host answers.
fn waits(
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
    let has_process = may_have_process(overview, node, name);
    match record.phase {
        Phase::Stopped { .. } => {
            record.needs_host() && (is_asked || matches!(node.readiness(ReadyFor::All), Readiness::Unverified { .. }))
        }
        Phase::Seeking { then: None, .. } => is_asked,
        // A second copy writes to its disks, and nothing else can end that.
        Phase::Started { .. } if record.extra_copies.get(&host) == Some(&ExtraCopy::BeingStopped) => true,
        // Its host has missed the end of its process, or cannot say where it went.
        Phase::Started { .. } | Phase::Migrating { .. } => record.phase.may_run_on(host) && !has_process,
        // Its start may have worked.
        Phase::Starting { owner } => {
            if owner == host {
                !has_process
            } else {
                is_asked
            }
        }
        _ => {
            let may_be_killed = !has_process || overview.context.policy(name).is_some_and(|policy| !policy.no_kill);
            record.phase.is_on_its_way_at(host) && may_be_killed
        }
    }
}

/// A host lists only the processes of its default hypervisor while that does not answer.
fn may_have_process(overview: Overview<'_>, node: &NodeRecord, name: &ServiceName) -> bool {
    let service = overview.context.cluster().and_then(|config| config.services.get(name));
    node.running.contains(name) || service.is_some_and(|service| service.kind.agent_uri().is_some())
}

/// Whether the end of a host may kill a VM that does not wait for that. Without libvirt, none can migrate.
fn may_serve(overview: Overview<'_>, host: NodeId, node: &NodeRecord) -> bool {
    let has_copy = |(_, record): &(&ServiceName, &ServiceRecord)| record.extra_copies.contains_key(&host);
    let mut there = overview.services.on(host).chain(overview.services.with(IndexKey::Copies).filter(has_copy));
    let is_bystander = |(name, record): (&ServiceName, &ServiceRecord)| {
        Abilities::of(name).needs_hypervisor
            && may_have_process(overview, node, name)
            && !waits(overview, (host, node), name, record)
    };
    // A VM may have ended since it was removed from the configuration.
    let runs = |name: &ServiceName| !Abilities::of(name).needs_hypervisor || node.running.contains(name);
    !mutant::is(Mutant::SilenceKillsVms)
        && (there.any(is_bystander) || !node.unprotected.is_empty() || node.left_behind.iter().any(runs))
}
