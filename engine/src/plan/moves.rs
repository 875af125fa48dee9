//! Begins the migrations whose turn it is, and notes what the others wait for.
//!
//! Each entry builds the list of wanted migrations again from the state. They begin in the order of [`MoveReason`], and
//! within it by priority, as far as `max_migrations` allows at both ends. Migrations to better hosts (`failback.rs`) get the
//! remaining turns. Only what an administrator asked for is stored, so a migration whose reason has gone disappears from the
//! list. While many migrations wait, an entry that changes only some services looks at those and at the first in each lane.
//!
//! A failed migration leaves the VM where it runs, and Belay never stops a VM to move it. The next member is tried.
//! After all have failed, the VM is reported as blocking, and tried again later. A service that cannot migrate is
//! stopped and started on the target. It needs no turn.

use super::{Plan, never, scope};
use crate::abilities::Abilities;
use crate::life::{AfterStop, Phase};
use crate::mutant::{self, Mutant};
use crate::overview::{Overview, Turns};
use crate::placement::{Input, Obstacle, best};
use crate::state::State;
use crate::state::context::Context;
use crate::state::decision::{Cause, Decision, Draft, ServiceOrder, StopReason};
use crate::state::membership::record::NodeRecord;
use crate::state::services::record::{Search, ServiceRecord};
use crate::state::services::stored_waits::MoveWait;
use crate::state::services::{Changes, IndexKey};
use belay_proto::guest::Doubt;
use belay_proto::history::EventId;
use belay_proto::{Code, NodeId, NodeMode, Rule, ServiceName, Span, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const PLAN: Plan = Plan { run, due };
pub(super) const OF_TREES: Plan = Plan { run: run_for_trees, due: never };

/// Why a service should move, in the order in which migrations begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MoveReason {
    /// The rest of its group went there.
    Follow,
    /// An administrator asked for it.
    Asked,
    /// Its host is in maintenance or standby, shuts down, or is about to give up.
    Drain,
    /// Its host has lost its network or has failing hardware, and another host is better.
    Health,
    /// The host that it left is active or healthy again.
    Home,
    /// It breaks a required rule where it is.
    Rule,
}

/// A wanted migration. The field order is the order in which migrations begin.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct WantedMove {
    why: MoveReason,
    priority: u32,
    service: ServiceName,
    from: NodeId,
    /// The target; `None` for any other host.
    to: Option<NodeId>,
    /// The event that caused it.
    cause: Option<EventId>,
}

/// Why a migration has no target.
enum NoTarget {
    /// Something else must happen first. With [`Code::Again`], it does in moments.
    Wait(Code, String),
    /// The migrations to all hosts that may run the service have failed.
    Exhausted,
}

fn run(draft: &mut Draft<'_>) {
    let is_long = |draft: &Draft<'_>| scope::is_long(draft.overview(), IndexKey::MoveWaits);
    if let Some(changes) = draft.changes()
        && is_long(draft)
    {
        let mut next = changed(draft.overview(), changes);
        let (mut seen, mut stuck) = (BTreeSet::new(), BTreeSet::new());
        loop {
            next.extend(first_in_lanes(draft.overview(), &stuck));
            next.retain(|name| seen.insert(name.clone()));
            if next.is_empty() {
                break;
            }
            stuck.extend(review(draft, &std::mem::take(&mut next)));
        }
        if is_long(draft) {
            return;
        }
    }
    review(draft, &all_concerned(draft.overview()));
}

fn run_for_trees(draft: &mut Draft<'_>) {
    let names: BTreeSet<ServiceName> = draft.overview().needed_trees().map(|(name, _)| name.clone()).collect();
    if !names.is_empty() {
        review(draft, &names);
    }
}

/// The services that may have to move, or waited for that.
fn all_concerned(overview @ Overview { membership, services, .. }: Overview<'_>) -> BTreeSet<ServiceName> {
    let homes = membership.iter().filter(|(_, node)| node.takes_services()).map(|(id, _)| IndexKey::AwayFrom(id));
    let unhealthy = membership.iter().filter(|(_, node)| node.health.drives_away()).map(|(id, _)| id);
    let concerns = draining(overview).into_keys().chain(unhealthy).map(IndexKey::On).chain(homes);
    let concerns = concerns.chain([IndexKey::AskedToMove, IndexKey::Misplaced, IndexKey::MoveWaits]);
    concerns.flat_map(|concern| services.names_with(concern)).collect()
}

/// The services for which an entry may have changed whether or where they move.
fn changed(Overview { context, services, .. }: Overview<'_>, changes: &Changes) -> BTreeSet<ServiceName> {
    let groups = changes.services.iter().flat_map(|name| context.rules().group_of(name));
    let again = services.index().move_pauses.names(..=context.time);
    let blocked = services.with(IndexKey::MoveBlocked).map(|(name, _)| name).take_while(|_| changes.frees_room);
    changes.services.iter().chain(groups).chain(again).chain(blocked).cloned().collect()
}

/// The services that would get the free turns of their hosts. Those that are `stuck` must not hold up the ones behind them.
fn first_in_lanes(overview: Overview<'_>, stuck: &BTreeSet<ServiceName>) -> BTreeSet<ServiceName> {
    let (turns, lanes) = (Turns::of_migrations(overview), &overview.services.index().lanes);
    let open: BTreeSet<_> = lanes.keys(..).map(|((lane, _), _)| lane).filter(|lane| turns.free([lane.from])).collect();
    open.into_iter()
        .flat_map(|lane| {
            lanes.names((lane, 0)..=(lane, u32::MAX)).filter(|name| !stuck.contains(*name)).take(turns.max())
        })
        .cloned()
        .collect()
}

/// Begins the migrations of these services, or notes what they wait for. Returns those that have no target.
fn review(draft: &mut Draft<'_>, names: &BTreeSet<ServiceName>) -> Vec<ServiceName> {
    let wanted = wanted(draft.overview(), names);
    let named: BTreeSet<&ServiceName> = wanted.iter().map(|wanted| &wanted.service).collect();
    for name in names.iter().filter(|name| !named.contains(name)) {
        if draft.service(name).is_some_and(|record| record.moves.waits.is_some()) {
            draft.decide(Decision::Service(name.clone(), ServiceOrder::MoveWaits(None)), Cause::Before);
        }
    }
    let mut stuck = Vec::new();
    let input = if wanted.is_empty() { None } else { draft.overview().placement_input() };
    let Some(mut input) = input else { return stuck };
    let mut turns = Turns::of_migrations(draft.overview());
    for wanted in wanted {
        let name = &wanted.service;
        let retry_at = draft.service(name).and_then(|record| record.moves.retry_at);
        if retry_at.is_some_and(|at| at <= draft.time()) && !mutant::is(Mutant::MovesNotTriedAgain) {
            draft.decide(Decision::Service(name.clone(), ServiceOrder::MoveAgain), Cause::Before);
        }
        draft.overview().take_out(&mut input, name);
        if let Some(order) = next_step(draft.overview(), &wanted, &mut turns, &input, &mut stuck) {
            draft.decide(Decision::Service(name.clone(), order), wanted.cause.map_or(Cause::Before, Cause::Event));
        }
        draft.overview().put_in(&mut input, name);
    }
    stuck
}

/// When the next round of migrations begins for a service that no member could take.
fn due(state: &State) -> Option<Timestamp> {
    let Overview { context, services, .. } = state.overview();
    // A pause that is over stays in the record while the migration is not wanted. Members would tick for ever.
    if context.goes_down() { None } else { services.index().move_pauses.first(context.time + Span(1)..) }
}

/// The hosts that should be empty, each with the event that says so.
fn draining(Overview { membership, .. }: Overview<'_>) -> BTreeMap<NodeId, Option<EventId>> {
    let is_emptied = |node: &NodeRecord| {
        let is_drained = node.mode != NodeMode::Active && node.in_view() && !mutant::is(Mutant::DrainsMoveNothing);
        is_drained || node.shuts_down() || node.evacuation.is_some()
    };
    let drained = membership.iter().filter(|(_, node)| is_emptied(node));
    drained.map(|(id, node)| (id, node.drain.as_ref().map(|drain| drain.cause).or(node.last_event))).collect()
}

/// The event since which a host takes its services back: the end of its maintenance or of a problem, or its return.
fn took_services(context: &Context, node: &NodeRecord) -> Option<EventId> {
    if context.has(Rule::CausesAreDirect) {
        node.mode_event.max(node.last_event).max(node.health.better_since)
    } else {
        node.mode_event
    }
}

/// The wanted migrations of these services, in order.
fn wanted(overview: Overview<'_>, names: &BTreeSet<ServiceName>) -> Vec<WantedMove> {
    let Overview { context, membership, services } = overview;
    if context.goes_down() {
        return Vec::new();
    }
    let draining = draining(overview);
    let mut wanted = Vec::new();
    for (name, record) in names.iter().filter_map(|name| Some((name, services.get(name)?))) {
        let Phase::Started { owner: from } = record.phase else { continue };
        if record.frozen && !mutant::is(Mutant::FrozenIsMoved) {
            continue;
        }
        let home =
            record.home.filter(|home| membership.takes_services(*home) && overview.may_return(name, from, *home));
        let (why, to, cause) = if let Some(to) = record.moves.follows {
            (MoveReason::Follow, Some(to), None)
        } else if let Some(to) = record.moves.asked {
            (MoveReason::Asked, Some(to), None)
        } else if record.request.is_some() {
            continue;
        } else if let Some(cause) = draining.get(&from) {
            (MoveReason::Drain, home, *cause)
        } else if !record.misplaced
            && let Ok(problem) = overview.leaves_for(name, from)
        {
            (MoveReason::Health, home, problem.confirmed)
        } else if let Some(home) = home {
            (MoveReason::Home, Some(home), membership.get(home).and_then(|node| took_services(context, node)))
        } else if record.misplaced && !context.locked && context.disarmed.is_none() {
            (MoveReason::Rule, None, None)
        } else {
            continue;
        };
        let priority = context.policy(name).map_or(0, |policy| policy.priority);
        wanted.push(WantedMove { why, priority, service: name.clone(), from, to, cause });
    }
    wanted.sort();
    wanted
}

fn next_step(
    overview: Overview<'_>,
    wanted: &WantedMove,
    turns: &mut Turns,
    input: &Input,
    stuck: &mut Vec<ServiceName>,
) -> Option<ServiceOrder> {
    let (record, from) = (overview.services.get(&wanted.service)?, wanted.from);
    // The migrations that began before this one may have put it right.
    if wanted.why == MoveReason::Rule {
        overview.broken_by(&wanted.service, record)?;
    }
    if let (Some(wait), Some(_)) = (record.moves.job, record.moves.retry_at) {
        stuck.push(wanted.service.clone());
        let waits = Some(MoveWait::Turn(format!("waits for its {}", wait.job)));
        return (record.moves.waits != waits).then_some(ServiceOrder::MoveWaits(waits));
    }
    // Without a free turn at the source, do not search for a target: the host may have a thousand services.
    let migrates = Abilities::of(&wanted.service).migrates;
    let target = if turns.free([from]) || !migrates { target(overview, wanted, record, input) } else { Ok(from) };
    stuck.extend(target.is_err().then(|| wanted.service.clone()));
    let waits = match target {
        Ok(to) if !migrates => match overview.lacks(&wanted.service, to) {
            Some(lack) => {
                MoveWait::Blocked(format!("could not start on {}: {}", overview.context.node_name(to), lack.text))
            }
            None => {
                let then = AfterStop::Start { prefer: Some(to), avoid: Some(from) };
                return Some(ServiceOrder::Stop { then, why: StopReason::Relocates { to } });
            }
        },
        Ok(to) if turns.free([from, to]) => {
            turns.take([from, to]);
            let comes_back = |node: &NodeRecord| node.mode == NodeMode::Maintenance || node.shuts_down();
            let is_planned = matches!(wanted.why, MoveReason::Drain | MoveReason::Follow)
                && overview.membership.get(from).is_some_and(comes_back);
            let returns = (is_planned || wanted.why == MoveReason::Health) && !mutant::is(Mutant::HomeForgotten);
            return Some(ServiceOrder::Move { from, to, returns });
        }
        Ok(busy) => MoveWait::Turn(Turns::no_migration(overview.context, busy)),
        Err(NoTarget::Wait(code, reason)) if wanted.why == MoveReason::Asked => {
            return Some(ServiceOrder::DropMove(Some((code, reason))));
        }
        Err(NoTarget::Wait(Code::Again, reason)) => MoveWait::Turn(reason),
        Err(NoTarget::Wait(_, reason)) => MoveWait::Blocked(reason),
        Err(NoTarget::Exhausted) => return Some(ServiceOrder::MoveLater { soon: wanted.why == MoveReason::Health }),
    };
    (record.moves.waits.as_ref() != Some(&waits)).then_some(ServiceOrder::MoveWaits(Some(waits)))
}

/// Chooses the target of a migration. The service must not be counted in the input.
///
/// The checks before a start (`overview/waiting.rs`) do not apply, since the service is known to run at the source.
fn target(
    overview: Overview<'_>,
    wanted: &WantedMove,
    record: &ServiceRecord,
    input: &Input,
) -> Result<NodeId, NoTarget> {
    let (Overview { context, membership, .. }, name) = (overview, &wanted.service);
    let wait = |code, reason| Err(NoTarget::Wait(code, reason));
    let Some(policy) = context.policy(name) else {
        return wait(Code::NoService, "it is not in the configuration".into());
    };
    if !Abilities::of(name).migrates {
        if let Some(hindrance) = overview.keeps_from_relocation(name, record) {
            return wait(hindrance.code, hindrance.words(context));
        }
    } else if membership.get(wanted.from).is_some_and(|node| node.hypervisor_error().is_some()) {
        return wait(Code::Depend, format!("the hypervisor of {} does not answer", context.node_name(wanted.from)));
    }
    let is_evacuated =
        |id| context.has(Rule::FencingIsWeighed) && membership.get(id).is_some_and(|node| node.evacuation.is_some());
    if is_evacuated(wanted.from)
        && let Some(place) = membership.get(wanted.from).and_then(|node| node.hanging_storage.place_of(name))
    {
        // QEMU pauses the guest and flushes all its files at the end of a migration, and would never get past that.
        return wait(Code::Depend, format!("cannot migrate, because {place} does not answer"));
    }
    if let Some(hang) = record.hung_qemu() {
        // `hangs.rs` stops it when the verdict is certain.
        let code = if hang.doubt == Some(Doubt::Early) { Code::Again } else { Code::Depend };
        return wait(code, "cannot migrate, because its QEMU does not answer".into());
    }
    if let Some(other) = record.extra_copies.keys().chain(&record.suspects).next() {
        let reason = format!("a copy of it may be on {}, and must be gone first", context.node_name(*other));
        return wait(Code::Depend, reason);
    }
    let mut tried = record.moves.failed.clone();
    tried.insert(wanted.from);
    let search = Search { prefer: wanted.to, avoid: Some(wanted.from), tried, ..Search::default() };
    let mut probe = ServiceRecord { search, size: record.size, ..ServiceRecord::new(record.phase.clone()) };
    if wanted.why == MoveReason::Follow {
        probe.moves.follows = record.moves.follows;
    }
    let (probe, companions) = overview.wanted_with_group(name, &probe, policy, wanted.from);
    let if_all_fit = |to: NodeId| {
        let too_small = "no host has room for it and for those that must run with it";
        if input.splits(&probe, &companions, to) { wait(Code::Depend, too_small.into()) } else { Ok(to) }
    };
    if let (Some(to), MoveReason::Follow | MoveReason::Asked | MoveReason::Home) = (wanted.to, wanted.why) {
        // The administrator, the service's home or its group names this target, so Belay tries no other.
        return match input.obstacle(&probe, to) {
            None => if_all_fit(to),
            Some(Obstacle::Tried) => Err(NoTarget::Exhausted),
            Some(what) => wait(Code::Depend, overview.in_words(name, to, what)),
        };
    }
    let mut weighed = input.weigh(&probe, &companions, &overview.doubts(name));
    if wanted.why == MoveReason::Health {
        weighed.retain(|host| overview.is_healthier(name, wanted.from, host.node));
    }
    let free = |node: NodeId| weighed.iter().any(|host| host.node == node && host.obstacle.is_none());
    match wanted.to.filter(|to| free(*to)).or_else(|| best(&weighed)) {
        Some(to) => if_all_fit(to),
        // A hypervisor may answer in a moment, so the service waits instead of being reported as blocked.
        None if weighed.iter().any(|host| host.obstacle == Some(Obstacle::NotReady) && !is_evacuated(host.node)) => {
            wait(Code::Again, "the other hypervisors have not answered yet".into())
        }
        None if !record.moves.failed.is_empty() => Err(NoTarget::Exhausted),
        None => {
            let (code, reason) = overview.no_place(name, policy, &weighed).refusal(context);
            wait(code, reason)
        }
    }
}
