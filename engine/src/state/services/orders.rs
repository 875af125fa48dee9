//! Applies the plans' decisions about a service (`ServiceOrder`): updates its record and writes the events.

use crate::abilities::Abilities;
use crate::life::{AfterStop, Event, Phase};
use crate::mutant::{self, Mutant};
use crate::state::journal::Cause;
use belay_proto::migration::BalanceMove;

use crate::reason::StartBlocker;
use crate::reason::{MoveBlocker, WaitReason};
use crate::state::decision::{CancelReason, ServiceOrder, StopReason};
use crate::state::services::extra_copies::{BESIDES_OWNER, CUT_OFF};
use crate::state::services::managed::ManagedService;
use crate::state::services::record::{ExtraCopy, Moves, PlacementAttempts};
use crate::state::services::stored_reasons::MoveWait;
use crate::state::services::wait::CannotStart;
use crate::state::shutdown::GOES_DOWN;
use belay_proto::history::EventName;
use belay_proto::{Code, NodeId, ReplayRule, Span};
use std::collections::BTreeSet;

/// The backoff after the first round in which no member could start a service. It doubles with each round, as does
/// `MOVE_AGAIN_AFTER` for migrations.
const START_AGAIN_AFTER: Span = Span::seconds(10);
const MOVE_AGAIN_AFTER: Span = Span::seconds(30);
const LONGEST_PAUSE: Span = Span::seconds(300);

pub(in crate::state) fn apply(service: &mut ManagedService<'_>, order: ServiceOrder, cause: Cause) {
    let record = &mut *service.record;
    match order {
        ServiceOrder::Start { on } => {
            record.host_history.by_hand_on = None;
            explain_other_host(service, on, cause);
            service.start_on(on, cause);
        }
        ServiceOrder::Queue { on } => {
            record.host_history.by_hand_on = None;
            record.transition_silently(&Event::Queued);
            service.wait(WaitReason::Blocked { blocker: StartBlocker::Turn(on), details: None });
        }
        ServiceOrder::AskFirst { host } => {
            record.host_history.by_hand_on = None;
            record.transition_silently(&Event::Unqueued);
            service.wait(WaitReason::LastHostAsked);
            service.ask_hosts(BTreeSet::from([host]));
        }
        ServiceOrder::Wait(wait) => keep_waiting(service, wait, cause),
        ServiceOrder::StartLater { failed_on, meets_at } => start_later(service, failed_on, meets_at, cause),
        ServiceOrder::SearchAgain => (record.attempts.retry_at, record.attempts.tried) = (None, BTreeSet::new()),
        ServiceOrder::Resume => drop(record.transition_silently(&Event::WaitOver)),
        ServiceOrder::Stop { then, why } => stop(service, then, why, cause),
        ServiceOrder::StopRetry => service.retry_stop(),
        ServiceOrder::RecoverHung => service.recover_hung(),
        ServiceOrder::StayFailed { host, other } => {
            record.resource_group.stays_failed = true;
            let reason = WaitReason::StaysFailed { host, other };
            service.note_wait(EventName::StaysFailed, &reason, cause);
            service.wait(reason);
        }

        ServiceOrder::Move { from, to, returns } => {
            record.home = record.home.or(returns.then_some(from));
            service.begin_move(from, to, cause);
        }
        ServiceOrder::Balance(next) => balance(service, &next, cause),
        ServiceOrder::CancelMove(why) => cancel_move(service, why, cause),
        ServiceOrder::EndMoveAtSource => service.end_move_at_source(),
        ServiceOrder::MoveWaits(waits) => record.moves.waits = waits,
        ServiceOrder::MoveLater { soon } => {
            let moves = &mut record.moves;
            if moves.retry_at.is_none() {
                let rounds = if soon { moves.rounds.min(1) } else { moves.rounds };
                moves.retry_at = Some(service.context.time + backoff(MOVE_AGAIN_AFTER, rounds));
                moves.rounds = moves.rounds.saturating_add(1);
            }
            moves.waits = Some(MoveWait::blocked(service.context, MoveBlocker::Failed(moves.failure.clone())));
        }
        ServiceOrder::MoveAgain => (record.moves.retry_at, record.moves.failed) = (None, BTreeSet::new()),
        ServiceOrder::DropMove(refusal) => {
            record.moves.asked = None;
            if let Some((code, reason)) = refusal {
                service.answer(code, reason);
            }
        }
        ServiceOrder::ForgetMoves => record.moves = Moves::default(),
        ServiceOrder::ForgetHome => {
            (record.home, record.moves) = (None, Moves { asked: record.moves.asked, ..Moves::default() });
        }
        ServiceOrder::Follow { to } => (record.misplaced, record.moves.follows) = (true, to),
        ServiceOrder::KeepsRules => record.misplaced = false,
        ServiceOrder::Better { host } => drop(record.failback_targets.insert(host)),
        ServiceOrder::FailBack { from, to } => {
            let mut others = std::mem::take(&mut record.failback_targets);
            others.retain(|host| *host != to || mutant::is(Mutant::FailbackRepeated));
            service.note(EventName::FailsBack, describe_failback(service, to), cause);
            if !Abilities::of(service.name).migrates {
                return service.begin_stop(AfterStop::Start { prefer: Some(to), avoid: None });
            }
            service.begin_move(from, to, Cause::Before);
            service.record.failback_targets = others;
        }

        ServiceOrder::DestroyCutOffCopy { on } => service.note_extra_copy(on, ExtraCopy::BeingStopped, CUT_OFF),
        ServiceOrder::SpareCopies => record.change_copies(ExtraCopy::BeingStopped, ExtraCopy::Tolerated),
        ServiceOrder::OwnCopy { on } => drop(record.extra_copies.remove(&on)),
        ServiceOrder::AskOwner { on } => service.note_extra_copy(on, ExtraCopy::AskingOwner, BESIDES_OWNER),
        ServiceOrder::AskHosts(hosts) => service.ask_hosts(hosts),

        ServiceOrder::BeginQueued => service.run_queue(),
        ServiceOrder::DependantsDone { refusal } => {
            record.resource_group.dependants_first = false;
            if let Some(reason) = refusal
                && !record.queue.is_empty()
            {
                let id = record.queue.remove(0);
                service.answer_request(&id, Code::Depend, reason);
            }
        }
        ServiceOrder::FailRequests { reason } => {
            record.resource_group.convalesces = None;
            for id in std::mem::take(&mut record.queue) {
                service.answer_request(&id, Code::Again, reason.clone());
            }
            service.answer(Code::Failure, reason);
        }
    }
}

/// Records why a service is not restarting on its previous host. The recovery event has announced a restart there, but
/// placement has since chosen another host.
fn explain_other_host(service: &mut ManagedService<'_>, on: NodeId, cause: Cause) {
    let record = &*service.record;
    let Some(former) = record.attempts.prefer.filter(|host| *host != on && record.last_owner == Some(*host)) else {
        return;
    };
    // A start that has failed has its own event.
    if service.context.has(ReplayRule::RecoveriesAreExplained) && record.attempts.tried.is_empty() {
        let obstacle = service.overview().obstacle_on(service.name, record, former, None);
        let why = obstacle.map_or_else(|| "other services were waiting for that host".to_owned(), |(_, words)| words);
        service.note(EventName::AvoidsHost, format!("cannot restart on {}: {why}", service.host_name(former)), cause);
    }
}

fn keep_waiting(service: &mut ManagedService<'_>, wait: CannotStart, cause: Cause) {
    service.record.transition_silently(&Event::Unqueued);
    // A request keeps waiting through a brief blocker, but is answered now if the blocker may last.
    let lasts = wait.code != Code::Again || matches!(wait.reason, StartBlocker::Locked | StartBlocker::GoesDown);
    // Record each blocker once, even if the numbers in its details change. A cluster shutdown has its own event.
    let is_known = service.record.waiting.as_ref().is_some_and(|former| former.is_for(service.context, &wait.reason));
    if lasts && !is_known && wait.reason != StartBlocker::GoesDown {
        service.note_wait(EventName::StartWaits, &wait.clone().into(), cause);
    }
    if lasts && service.record.request.is_some() {
        service.answer(wait.code, format!("it will be started when it can: {}", wait.describe(service.context)));
    }
    service.wait(wait.into());
}

fn start_later(service: &mut ManagedService<'_>, failed_on: BTreeSet<NodeId>, meets_at: Option<NodeId>, cause: Cause) {
    service.record.transition_silently(&Event::Unqueued);
    let PlacementAttempts { rounds, tried, last_failure, .. } = std::mem::take(&mut service.record.attempts);
    let pause = backoff(START_AGAIN_AFTER, rounds);
    let failure = last_failure.unwrap_or_else(|| "no member could start it".into());
    let text = format!("no member could start it, trying again in {pause}: {failure}");
    service.note(EventName::NoHostCouldStart, text, cause);
    service.record.attempts = PlacementAttempts {
        failed_on,
        meets_at,
        tried,
        rounds: rounds.saturating_add(1),
        retry_at: Some(service.context.time + pause),
        last_failure: Some(failure.clone()),
        ..PlacementAttempts::default()
    };
    service.wait(WaitReason::StartsFailed(failure.clone()));
    service.answer(Code::Failure, failure);
}

/// Exponential backoff: `first`, doubled for each round, up to `LONGEST_PAUSE`.
pub(super) fn backoff(first: Span, rounds: u32) -> Span {
    Span(first.0.saturating_mul(1 << rounds.min(10))).min(LONGEST_PAUSE)
}

fn stop(service: &mut ManagedService<'_>, then: AfterStop, why: StopReason, cause: Cause) {
    // Only a service that can migrate live returns to its host, because a relocation would be a second outage.
    let returns = Abilities::of(service.name).migrates;
    let is_optional = service.record.could_work() && !matches!(why, StopReason::GoesDown | StopReason::Patch { .. });
    let record = &mut *service.record;
    let (happened, text) = match why {
        StopReason::HostLeaves { host, comes_back } => {
            record.home = record.home.or((comes_back && returns).then_some(host));
            if let Phase::Migrating { to, .. } = record.phase {
                // The target of the unfinished migration may have a copy.
                record.suspects.insert(to);
            }
            service.transition(&Event::ToStop { then }, cause);
            return;
        }
        StopReason::GoesDown => {
            if returns {
                record.home = record.home.or(record.phase.owner());
            }
            (EventName::StopsForShutdown, format!("is stopped: {GOES_DOWN}"))
        }
        StopReason::Patch { host } => {
            // A VM that cannot migrate away could not migrate back either.
            record.home = None;
            if service.context.has(ReplayRule::PatchWaitsForRestartedVms)
                && let Some(run) = &mut service.context.patch
            {
                run.restarted.insert(service.name.clone());
                record.guest.awaits_pass = true;
            }
            (
                EventName::StopsForPatch,
                format!("cannot migrate, and is stopped so that {} can be patched", service.host_name(host)),
            )
        }
        StopReason::Without(other) => {
            (EventName::DependencyGone, format!("is stopped, because {other}, which it depends on, is gone"))
        }
        StopReason::Before(other) => {
            (EventName::StopsBeforeDependency, format!("is stopped before {other}, which it depends on"))
        }
        StopReason::Relocates { to } => {
            (EventName::Relocates, format!("has to leave, and moves to {}", service.host_name(to)))
        }
        StopReason::MakesRoom { host, service: other } => {
            let here = service.host_name(host);
            (
                EventName::MakesRoom,
                format!("has to make room on {here} for {other}, which is exclusive with a higher priority"),
            )
        }
    };
    service.note(happened, text, cause);
    service.begin_stop(then);
    service.note_optional_stop(is_optional);
}

fn balance(service: &mut ManagedService<'_>, next: &BalanceMove, cause: Cause) {
    let (from, to) = (service.host_name(next.from), service.host_name(next.to));
    let text = format!(
        "moves to even out the load: {from} has {} %, and {to} has {} %",
        next.from_load / 10,
        next.to_load / 10
    );
    service.note(EventName::Balances, text, cause);
    service.begin_move(next.from, next.to, Cause::Before);
}

fn cancel_move(service: &mut ManagedService<'_>, why: CancelReason, cause: Cause) {
    service.record.moves.given_up = matches!(why, CancelReason::Late(_) | CancelReason::HoldsUp(_));
    let text = match why {
        CancelReason::GoesDown => GOES_DOWN.to_owned(),
        CancelReason::QemuHangs => "its QEMU does not answer".to_owned(),
        CancelReason::TargetLeaves(host) => format!("{} shuts down", service.host_name(host)),
        CancelReason::Late(host) => {
            format!("{} shuts down, and the time for migrations is over", service.host_name(host))
        }
        CancelReason::HoldsUp(host) => format!("{} shuts down, and other VMs wait for a turn", service.host_name(host)),
    };
    service.cancel_move(&text, cause);
}

fn describe_failback(service: &ManagedService<'_>, host: NodeId) -> String {
    format!("{} is available, which is better for it by its failover domain", service.host_name(host))
}
