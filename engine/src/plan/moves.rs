//! The migration scheduler: works out which services should move, starts as many migrations as the limits allow, and
//! records what the others are waiting for.
//!
//! There is no stored migration queue. The list of wanted migrations is derived from the state after each entry, so a
//! migration whose reason has gone away (for example because a drain was cancelled) simply drops out of it. Only a
//! migration that an administrator requested is stored. The steps are:
//!
//! 1. `wanted` gives each running service at most one [`MoveReason`], and sorts by reason, then by priority.
//! 2. `target` picks a destination with the usual placement rules, skipping hosts to which a migration has failed.
//! 3. `next_step` starts the migration if both the source and the target have a free slot (`Slots`, limited by
//!    `max_migrations`). Otherwise it records why the service has to wait. Failback (`failback.rs`) runs later and gets
//!    the remaining slots.
//!
//! A migrating VM counts against the capacity of both hosts, and the placement input is updated after each decision.
//! Two migrations therefore cannot be promised the same free memory.
//!
//! If a migration fails, the VM keeps running on its source and the next host is tried. When all hosts have failed, the
//! VM is reported as blocked, and Belay retries with exponential backoff. This plan never stops a VM in order to move
//! it. A resource group cannot migrate, so it is stopped and then started on the target, which needs no slot.
//!
//! When many migrations are waiting (`scope::is_long`), an entry that changes only a few services re-evaluates just
//! those and the head of each lane. A lane is the queue of waiting migrations that share a source, a named target and a
//! home host.

use super::{Plan, never, scope};
use crate::abilities::Abilities;
use crate::life::{AfterStop, Phase};
use crate::mutant::{self, Mutant};
use crate::overview::{Overview, Slots};
use crate::placement::{Input, Obstacle, best};
use crate::plan::Draft;
use crate::reason::{MoveBlocker, StartBlocker};
use crate::state::State;
use crate::state::context::Context;
use crate::state::decision::{Cause, Decision, ServiceOrder, StopReason};
use crate::state::membership::record::NodeRecord;
use crate::state::services::record::{PlacementAttempts, ServiceRecord};
use crate::state::services::stored_reasons::MoveWait;
use crate::state::services::{Changes, IndexKey};
use crate::state::stored_text;
use belay_proto::guest::Doubt;
use belay_proto::history::EventId;
use belay_proto::{Code, NodeId, NodeMode, ReplayRule, ServiceName, Span, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const PLAN: Plan = Plan { run, due };
/// Moves only the resource groups that other services depend on. `place.rs` runs this before it starts services.
pub(super) const OF_RESOURCE_GROUPS: Plan = Plan { run: run_for_resource_groups, due: never };

/// Why a service should move. Migrations start in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MoveReason {
    /// Another service of its affinity group has moved to the target, or is moving there.
    Follow,
    /// An administrator asked for it.
    Asked,
    /// Its host is in maintenance or standby, is shutting down, or is being evacuated before it is fenced.
    Drain,
    /// Its host has lost its network or has failing hardware, and another host is better.
    Health,
    /// Its home, the host that it had to leave earlier, is active or healthy again.
    Home,
    /// It violates a required placement rule on its current host.
    Rule,
}

/// A migration that should happen. The derived `Ord` is the scheduling order, so the order of the fields matters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct WantedMove {
    why: MoveReason,
    priority: u32,
    service: ServiceName,
    from: NodeId,
    /// The target, or `None` to let placement choose any other host.
    to: Option<NodeId>,
    /// The event that caused it.
    cause: Option<EventId>,
}

/// Why a migration has no target.
enum NoTarget {
    /// Something else must happen first. [`Code::Again`] means that the obstacle is expected to clear in moments.
    Wait(Code, MoveBlocker),
    /// A migration has failed to every host that may run the service.
    Exhausted,
}

fn run(draft: &mut Draft<'_>) {
    let is_long = |draft: &Draft<'_>| scope::is_long(draft.overview(), IndexKey::MoveWaits);
    if let Some(changes) = draft.changes()
        && is_long(draft)
    {
        // Incremental path. A service without a target takes no slot, so the one behind it in its lane becomes the
        // head. Repeat until no head is left that has not been reviewed.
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
    // Full review. This also runs when the incremental path has just made the queue short.
    review(draft, &all_concerned(draft.overview()));
}

fn run_for_resource_groups(draft: &mut Draft<'_>) {
    let names: BTreeSet<ServiceName> =
        draft.overview().needed_resource_groups().map(|(name, _)| name.clone()).collect();
    if !names.is_empty() {
        review(draft, &names);
    }
}

/// All services that may have to move, or that have a recorded reason for waiting which may need to be cleared.
fn all_concerned(overview @ Overview { membership, services, .. }: Overview<'_>) -> BTreeSet<ServiceName> {
    let homes = membership.iter().filter(|(_, node)| node.takes_services()).map(|(id, _)| IndexKey::AwayFrom(id));
    let unhealthy = membership.iter().filter(|(_, node)| node.health.drives_away()).map(|(id, _)| id);
    let keys = draining(overview).into_keys().chain(unhealthy).map(IndexKey::On).chain(homes);
    let keys = keys.chain([IndexKey::AskedToMove, IndexKey::Misplaced, IndexKey::MoveWaits]);
    keys.flat_map(|key| services.names_with(key)).collect()
}

/// The services whose need to move, or whose target, the entry may have changed.
///
/// These are the changed services and their affinity groups, those whose backoff has expired, and the blocked ones if
/// capacity was freed.
fn changed(Overview { context, services, .. }: Overview<'_>, changes: &Changes) -> BTreeSet<ServiceName> {
    let groups = changes.services.iter().flat_map(|name| context.rules().group_of(name));
    let again = services.index().move_retries.names(..=context.time);
    let blocked = services.with(IndexKey::MoveBlocked).map(|(name, _)| name).take_while(|_| changes.frees_room);
    changes.services.iter().chain(groups).chain(again).chain(blocked).cloned().collect()
}

/// The services at the head of each lane whose source has a free slot. Services in `stuck` have no target and are
/// skipped, so that they do not cause head-of-line blocking.
fn first_in_lanes(overview: Overview<'_>, stuck: &BTreeSet<ServiceName>) -> BTreeSet<ServiceName> {
    let (slots, lanes) = (Slots::of_migrations(overview), &overview.services.index().lanes);
    let open: BTreeSet<_> =
        lanes.keys(..).map(|((lane, _), _)| lane).filter(|lane| slots.has_free_slot([lane.from])).collect();
    open.into_iter()
        .flat_map(|lane| {
            lanes.names((lane, 0)..=(lane, u32::MAX)).filter(|name| !stuck.contains(*name)).take(slots.max())
        })
        .cloned()
        .collect()
}

/// Starts the migrations of these services, or records what they are waiting for. Returns the services that have no
/// target.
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
    let mut slots = Slots::of_migrations(draft.overview());
    for wanted in wanted {
        let name = &wanted.service;
        let retry_at = draft.service(name).and_then(|record| record.moves.retry_at);
        if retry_at.is_some_and(|at| at <= draft.time()) && !mutant::is(Mutant::MovesNotTriedAgain) {
            draft.decide(Decision::Service(name.clone(), ServiceOrder::MoveAgain), Cause::Before);
        }
        draft.overview().take_out(&mut input, name);
        if let Some(order) = next_step(draft.overview(), &wanted, &mut slots, &input, &mut stuck) {
            draft.decide(Decision::Service(name.clone(), order), wanted.cause.map_or(Cause::Before, Cause::Event));
        }
        draft.overview().put_in(&mut input, name);
    }
    stuck
}

/// When the earliest backoff expires for a service that no host could take.
fn due(state: &State) -> Option<Timestamp> {
    let Overview { context, services, .. } = state.overview();
    // Ignore expired backoffs. One stays in the record while its migration is not wanted, and reporting it as due would
    // make the members propose `Tick` entries forever.
    if context.is_shutting_down() { None } else { services.index().move_retries.first(context.time + Span(1)..) }
}

/// The hosts that are being drained, each with the event that caused the drain.
fn draining(Overview { membership, .. }: Overview<'_>) -> BTreeMap<NodeId, Option<EventId>> {
    let is_emptied = |node: &NodeRecord| {
        let is_drained =
            node.mode.current != NodeMode::Active && node.in_view() && !mutant::is(Mutant::DrainsMoveNothing);
        is_drained || node.shuts_down() || node.evacuation.is_some()
    };
    let drained = membership.iter().filter(|(_, node)| is_emptied(node));
    drained.map(|(id, node)| (id, node.mode.drain.as_ref().map(|drain| drain.cause).or(node.last_event))).collect()
}

/// The event to record as the cause when services migrate back to this host: the end of its maintenance or of a health
/// problem, or its return to the cluster.
fn cause_of_return(context: &Context, node: &NodeRecord) -> Option<EventId> {
    if context.has(ReplayRule::CausesAreDirect) {
        node.mode.event.max(node.last_event).max(node.health.better_since)
    } else {
        node.mode.event
    }
}

/// The wanted migrations of these services, in order.
fn wanted(overview: Overview<'_>, names: &BTreeSet<ServiceName>) -> Vec<WantedMove> {
    let Overview { context, membership, services } = overview;
    if context.is_shutting_down() {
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
            // An administrator's request is in progress. Do not interfere with it.
            continue;
        } else if let Some(cause) = draining.get(&from) {
            (MoveReason::Drain, home, *cause)
        } else if !record.misplaced
            && let Ok(problem) = overview.leaves_for(name, from)
        {
            (MoveReason::Health, home, problem.confirmed)
        } else if let Some(home) = home {
            (MoveReason::Home, Some(home), membership.get(home).and_then(|node| cause_of_return(context, node)))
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

/// The decision for one wanted migration: start it, record why it waits, or back off. `None` if the record is already
/// up to date.
fn next_step(
    overview: Overview<'_>,
    wanted: &WantedMove,
    slots: &mut Slots,
    input: &Input,
    stuck: &mut Vec<ServiceName>,
) -> Option<ServiceOrder> {
    let (record, from) = (overview.services.get(&wanted.service)?, wanted.from);
    // A migration that started earlier in this pass may already have resolved the violation.
    if wanted.why == MoveReason::Rule {
        overview.broken_by(&wanted.service, record)?;
    }
    // The last attempt found another libvirt job on the VM, such as a backup. Wait for the retry time.
    if let (Some(wait), Some(_)) = (record.moves.job, record.moves.retry_at) {
        stuck.push(wanted.service.clone());
        let waits = Some(MoveWait::turn(overview.context, MoveBlocker::Job(wait.job)));
        return (record.moves.waits != waits).then_some(ServiceOrder::MoveWaits(waits));
    }
    // If the source has no free slot, skip the search for a target, because the host may have a thousand waiting
    // services. `Ok(from)` then leads to the `Ok(busy)` arm below, which reports the source as busy.
    let migrates = Abilities::of(&wanted.service).migrates;
    let target =
        if slots.has_free_slot([from]) || !migrates { target(overview, wanted, record, input) } else { Ok(from) };
    stuck.extend(target.is_err().then(|| wanted.service.clone()));
    let waits = match target {
        Ok(to) if !migrates => match overview.lacks(&wanted.service, to) {
            Some(lack) => {
                MoveWait::blocked(overview.context, MoveBlocker::TargetLacks { host: to, finding: lack.text.clone() })
            }
            None => {
                let then = AfterStop::Start { prefer: Some(to), avoid: Some(from) };
                return Some(ServiceOrder::Stop { then, why: StopReason::Relocates { to } });
            }
        },
        Ok(to) if slots.has_free_slot([from, to]) => {
            slots.take([from, to]);
            // If the VM leaves only temporarily (maintenance, reboot or bad health), the source becomes its home, and
            // the VM migrates back later.
            let comes_back = |node: &NodeRecord| node.mode.current == NodeMode::Maintenance || node.shuts_down();
            let is_planned = matches!(wanted.why, MoveReason::Drain | MoveReason::Follow)
                && overview.membership.get(from).is_some_and(comes_back);
            let returns = (is_planned || wanted.why == MoveReason::Health) && !mutant::is(Mutant::HomeForgotten);
            return Some(ServiceOrder::Move { from, to, returns });
        }
        Ok(busy) => MoveWait::turn(overview.context, MoveBlocker::Slot(busy)),
        // An administrator is waiting for the answer, so fail the request instead of queueing it indefinitely.
        Err(NoTarget::Wait(code, reason)) if wanted.why == MoveReason::Asked => {
            return Some(ServiceOrder::DropMove(Some((code, stored_text::of_move(overview.context, &reason)))));
        }
        Err(NoTarget::Wait(Code::Again, reason)) => MoveWait::turn(overview.context, reason),
        Err(NoTarget::Wait(_, reason)) => MoveWait::blocked(overview.context, reason),
        Err(NoTarget::Exhausted) => return Some(ServiceOrder::MoveLater { soon: wanted.why == MoveReason::Health }),
    };
    (record.moves.waits.as_ref() != Some(&waits)).then_some(ServiceOrder::MoveWaits(Some(waits)))
}

/// Chooses the target of a migration. The caller must have removed the service from `input`.
///
/// The checks that precede a start (`overview/waiting.rs`) do not apply to a live migration. They establish that a
/// service runs nowhere, whereas this one is known to run on the source.
fn target(
    overview: Overview<'_>,
    wanted: &WantedMove,
    record: &ServiceRecord,
    input: &Input,
) -> Result<NodeId, NoTarget> {
    let (Overview { context, membership, .. }, name) = (overview, &wanted.service);
    let wait = |code, reason| Err(NoTarget::Wait(code, reason));
    let Some(policy) = context.policy(name) else {
        return wait(Code::NoService, MoveBlocker::Blocked { blocker: StartBlocker::NotConfigured, details: None });
    };
    if !Abilities::of(name).migrates {
        if let Some(blocker) = overview.keeps_from_relocation(name, record) {
            return wait(blocker.code, blocker.into());
        }
    } else if membership.get(wanted.from).is_some_and(|node| node.hypervisor_error().is_some()) {
        return wait(Code::Depend, MoveBlocker::SourceIsUnresponsive(wanted.from));
    }
    let is_evacuated = |id| {
        context.has(ReplayRule::FencingIsWeighed) && membership.get(id).is_some_and(|node| node.evacuation.is_some())
    };
    if is_evacuated(wanted.from)
        && let Some(place) = membership.get(wanted.from).and_then(|node| node.hanging_storage.place_of(name))
    {
        // At the end of a migration, QEMU pauses the guest and flushes all its open files. With one of them on hung
        // storage, the flush would never return, and the guest would stay paused.
        return wait(Code::Depend, MoveBlocker::StorageHangs(place.to_string()));
    }
    if let Some(hang) = record.hung_qemu() {
        // `hangs.rs` stops the VM once the hang is confirmed. Until then (`Doubt::Early`), the wait counts as short.
        let code = if hang.doubt == Some(Doubt::Early) { Code::Again } else { Code::Depend };
        return wait(code, MoveBlocker::QemuHangs);
    }
    if let Some(other) = record.extra_copies.keys().chain(&record.suspects).next() {
        return wait(Code::Depend, MoveBlocker::Copy(*other));
    }
    let mut tried = record.moves.failed.clone();
    tried.insert(wanted.from);
    let attempts =
        PlacementAttempts { prefer: wanted.to, avoid: Some(wanted.from), tried, ..PlacementAttempts::default() };
    let (size, guest_cpu) = (record.size, record.guest_cpu.clone());
    let mut trial = ServiceRecord { attempts, size, guest_cpu, ..ServiceRecord::new(record.phase.clone()) };
    if wanted.why == MoveReason::Follow {
        trial.moves.follows = record.moves.follows;
    }
    let (trial, companions) = overview.requests_with_group(name, &trial, policy, wanted.from);
    let if_all_fit = |to: NodeId| {
        if input.splits(&trial, &companions, to) { wait(Code::Depend, MoveBlocker::GroupIsTooLarge) } else { Ok(to) }
    };
    if let (Some(to), MoveReason::Follow | MoveReason::Asked | MoveReason::Home) = (wanted.to, wanted.why) {
        // The target was fixed by the administrator, by the service's home or by its affinity group, so no other host
        // is considered.
        return match input.obstacle(&trial, to) {
            None => if_all_fit(to),
            Some(Obstacle::Tried) => Err(NoTarget::Exhausted),
            Some(what) => wait(Code::Depend, MoveBlocker::Obstacle(overview.describe_obstacle(name, to, what))),
        };
    }
    let mut candidates = input.evaluate_hosts(&trial, &companions, &overview.penalties(name));
    if wanted.why == MoveReason::Health {
        candidates.retain(|host| overview.is_healthier(name, wanted.from, host.node));
    }
    let is_eligible = |node: NodeId| candidates.iter().any(|host| host.node == node && host.obstacle.is_none());
    match wanted.to.filter(|to| is_eligible(*to)).or_else(|| best(&candidates)) {
        Some(to) => if_all_fit(to),
        // A host whose hypervisor has not reported yet may become usable in a moment. Wait for it instead of reporting
        // the service as blocked, which would stop the VM if its host is shutting down.
        None if candidates.iter().any(|host| host.obstacle == Some(Obstacle::NotReady) && !is_evacuated(host.node)) => {
            wait(Code::Again, MoveBlocker::TargetsAreNotReady)
        }
        None if !record.moves.failed.is_empty() => Err(NoTarget::Exhausted),
        None => {
            if let Some(obstacles) = overview.cpus_in_the_way(name, &candidates) {
                return wait(Code::Depend, MoveBlocker::Cpus(obstacles));
            }
            let blocker = overview.no_host_reason(name, policy, &candidates);
            wait(blocker.code, blocker.into())
        }
    }
}
