//! Guards for one service, which compare its record before and after an entry.

use super::{Before, Evidence, Invariant, holders_of};
use crate::life::Phase;
use crate::overview::Overview;
use crate::state::membership::record::NodeState;
use crate::state::services::record::ServiceRecord;
use belay_proto::entry::{EntryPayload, Observation};
use belay_proto::{NodeId, ReplayRule, ServiceName};

/// A violated invariant, and a description of the violation.
type Broken = Option<(Invariant, String)>;

/// Returns the first violation, if there is one.
pub(super) fn judge(
    overview: Overview<'_>,
    name: &ServiceName,
    before: &Before,
    after: &ServiceRecord,
    evidence: &Evidence<'_>,
) -> Broken {
    judge_epoch(before, after)
        .or_else(|| judge_request(name, before, after, evidence))
        .or_else(|| judge_release(overview, name, before, after, evidence))
        .or_else(|| judge_moved_away(name, before, after, evidence))
        .or_else(|| judge_start(overview, name, before, after, evidence))
        .or_else(|| judge_migration(overview, before, after, evidence))
        .or_else(|| judge_restarts(overview, name, after))
}

/// A host may be dropped from the possible holders of a copy only on its own report or with proof (S2). The other
/// checks depend on this, because a service without holders is allowed to start.
fn judge_release(
    overview: Overview<'_>,
    name: &ServiceName,
    before: &Before,
    after: &ServiceRecord,
    evidence: &Evidence<'_>,
) -> Broken {
    let holders_after = holders_of(after);
    let released = before.holders().into_iter().filter(|node| !holders_after.contains(node));
    let held_start = |node: NodeId| {
        // The start was on hold after a two-node split, and the other host has reported that it has the service.
        // Compare the owner and not the phase, because a queued request may have begun in the same entry.
        before.phase == Phase::Starting { owner: node }
            && before.suspects.contains(&evidence.entry.from)
            && after.phase.owner() == Some(evidence.entry.from)
    };
    let node = released
        .into_iter()
        .find(|node| !evidence.frees(overview.context, name, before, *node) && !held_start(*node))?;
    let host_name = overview.context.node_name(node);
    let invariant = match (&before.phase, &after.phase) {
        (Phase::Migrating { .. }, _) => Invariant::S10,
        (Phase::Stopping { owner, .. }, _) if *owner == evidence.entry.from => Invariant::S8,
        (Phase::Started { .. }, Phase::Started { .. }) => Invariant::S1,
        _ => Invariant::S2,
    };
    Some((invariant, format!("there is no proof that {host_name} does not have it")))
}

/// A service does not start while another host may have it, nor on an absent host (S1, S2).
fn judge_start(
    overview: Overview<'_>,
    name: &ServiceName,
    before: &Before,
    after: &ServiceRecord,
    evidence: &Evidence<'_>,
) -> Broken {
    let Phase::Starting { owner } = after.phase else { return None };
    if before.is_same_decision(after) {
        return None;
    }
    if let Some(other) = holders_of(after).into_iter().find(|node| *node != owner) {
        let absent = !overview.membership.is_present(other);
        let invariant = if absent { Invariant::S2 } else { Invariant::S1 };
        let (here, there) = (overview.context.node_name(owner), overview.context.node_name(other));
        return Some((invariant, format!("it is to start on {here}, and {there} may have it")));
    }
    // A paused guest may be resumed on a host that is leaving. It is moved off that host afterwards.
    let goes_on = after.resumes && overview.context.has(ReplayRule::SearchesKeepTheirHost);
    if !(overview.membership.is_online(owner) || goes_on && overview.membership.is_present(owner)) {
        return Some((
            Invariant::S2,
            format!("it is to start on {}, which is absent", overview.context.node_name(owner)),
        ));
    }
    // Whether a host that was asked about the service is lost without having answered. A host that is being fenced on
    // request counts as lost, but can still answer in this entry.
    let silent = |node: &&NodeId| {
        matches!(overview.membership.node_state(**node), Some(NodeState::Lost { .. }))
            && !(overview.context.has(ReplayRule::GuardsTakeProofOfSilentHosts)
                && evidence.frees(overview.context, name, before, **node))
    };
    if !matches!(before.phase, Phase::Stopped { .. }) {
        return None;
    }
    let node = before.unanswered.iter().find(silent)?;
    Some((Invariant::S2, format!("{} has not said whether it has it", overview.context.node_name(*node))))
}

/// Only a running service is migrated, from the host that runs it, to a present host (S10).
fn judge_migration(overview: Overview<'_>, before: &Before, after: &ServiceRecord, evidence: &Evidence<'_>) -> Broken {
    let Phase::Migrating { from, to, .. } = after.phase else { return None };
    if !is_newly_told(&before.phase, &after.phase) {
        return None;
    }
    let (here, there) = (overview.context.node_name(from), overview.context.node_name(to));
    if from == to || !overview.membership.is_online(to) {
        return Some((Invariant::S10, format!("it is to migrate from {here} to {there}, which cannot take it")));
    }
    // The entry that begins the migration may also report the end of earlier work, or a copy.
    let reported = evidence.entry.from == from;
    let ran = before.phase.may_run_on(from) || before.extra_copies.contains_key(&from) || reported;
    (!ran).then(|| (Invariant::S10, format!("it is to migrate from {here}, where it does not run")))
}

/// The restart window never contains more than `max_restarts` restarts (S6).
fn judge_restarts(overview: Overview<'_>, name: &ServiceName, after: &ServiceRecord) -> Broken {
    let policy = overview.context.cluster()?.policy(name)?;
    let (max, window) = (policy.max_restarts as usize, policy.restart_expire_time);
    if max == 0 || after.restarts.len() <= max {
        return None;
    }
    let recent =
        after.restarts.iter().filter(|at| window.is_zero() || overview.context.time.since(**at) < window).count();
    let newest = after.restarts.last().is_some_and(|at| *at == overview.context.time);
    (newest && recent > max)
        .then(|| (Invariant::S6, format!("this would be restart {recent} within the window, and {max} are allowed")))
}

/// The epoch never decreases, and each new decision has a new one (S9).
fn judge_epoch(before: &Before, after: &ServiceRecord) -> Broken {
    if after.epoch < before.epoch {
        return Some((Invariant::S9, format!("its epoch would fall from {} to {}", before.epoch, after.epoch)));
    }
    (is_newly_told(&before.phase, &after.phase) && after.epoch == before.epoch)
        .then(|| (Invariant::S9, format!("it is told something new in epoch {}, which is used", before.epoch)))
}

/// Whether the new phase gives a host new work.
fn is_newly_told(before: &Phase, after: &Phase) -> bool {
    match (before, after) {
        (Phase::Starting { owner: was }, Phase::Starting { owner })
        | (Phase::Stopping { owner: was, .. }, Phase::Stopping { owner, .. }) => was != owner,
        (Phase::Migrating { from: a, to: b, .. }, Phase::Migrating { from, to, .. }) => (a, b) != (from, to),
        (_, Phase::Starting { .. } | Phase::Stopping { .. } | Phase::Migrating { .. }) => true,
        (
            _,
            Phase::Stopped { .. }
            | Phase::Disabled
            | Phase::Failed { .. }
            | Phase::Started { .. }
            | Phase::EndedFrozen { .. }
            | Phase::Locating { .. },
        ) => false,
    }
}

/// A disabled service stays stopped, and a frozen one untouched, until an administrator asks (S7).
fn judge_request(name: &ServiceName, before: &Before, after: &ServiceRecord, evidence: &Evidence<'_>) -> Broken {
    if before.frozen && !after.frozen && !evidence.is_unfrozen(name) {
        return Some((Invariant::S7, "it would be unfrozen without a request".to_owned()));
    }
    let told = is_newly_told(&before.phase, &after.phase) || before.epoch != after.epoch;
    let at_work = matches!(after.phase, Phase::Starting { .. } | Phase::Stopping { .. } | Phase::Migrating { .. });
    if before.frozen && after.frozen && told && at_work {
        return Some((Invariant::S7, "it is frozen, and something would be done with it".to_owned()));
    }
    let wanted = at_work || after.phase.needs_host();
    // A start in libvirt enables a VM that was stopped there, and a plan may move it in the same entry, for example
    // because its host is being drained. That start is the administrator's request.
    let is_asked = evidence.is_asked(name) || before.queued || before.enabled_on == Some(evidence.entry.from);
    (before.phase == Phase::Disabled && wanted && !is_asked)
        .then(|| (Invariant::S7, "it is disabled, and would be started without a request".to_owned()))
}

/// A service that was migrated away manually must be located before it is started again (S8).
fn judge_moved_away(name: &ServiceName, before: &Before, after: &ServiceRecord, evidence: &Evidence<'_>) -> Broken {
    let EntryPayload::Observation { service, epoch, seen: Observation::Gone { why } } = &evidence.entry.what else {
        return None;
    };
    let ours =
        service == name && *epoch == before.epoch && before.phase == Phase::Started { owner: evidence.entry.from };
    let looked_after = match after.phase {
        Phase::Started { .. } | Phase::EndedFrozen { .. } | Phase::Locating { .. } | Phase::Failed { .. } => true,
        // A known copy on another host was adopted, and a queued request has begun to move or stop it.
        Phase::Migrating { from: owner, .. } | Phase::Stopping { owner, .. } => owner != evidence.entry.from,
        Phase::Starting { .. } | Phase::Stopped { .. } | Phase::Disabled => false,
    };
    (why.may_run_elsewhere() && ours && !looked_after)
        .then(|| (Invariant::S8, "it was migrated away, and the other hosts were not asked for it".to_owned()))
}
