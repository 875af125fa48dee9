//! Cancels migrations that would keep a host from shutting down in time (invariant S14).
//!
//! A live migration does not converge if the guest dirties its memory faster than the network can transfer it, and
//! libvirt cannot shut a guest down while it is migrating. The source must therefore cancel the migration early enough
//! to leave time for a clean guest shutdown. As after any migration, both hosts then report where the VM runs
//! (invariant S10), and `leaving.rs` or `shutdown.rs` stops it.

use super::Plan;
use super::leaving::last_moment_to_migrate;
use crate::life::{AfterStop, MigrationStage, Phase};
use crate::overview::{Overview, Slots};
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{CancelReason, Cause, Decision, ServiceOrder, StopReason};
use crate::state::membership::record::NodeRecord;
use crate::state::services::IndexKey;
use belay_proto::{NodeId, ReplayRule, ServiceName, Span, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

/// How long after the migration deadline the source keeps waiting for the target to report whether it runs the VM.
const TARGET_ANSWERS_WITHIN: Span = Span::seconds(10);

/// A migration that is under way.
struct Migration<'a> {
    name: &'a ServiceName,
    from: NodeId,
    to: NodeId,
    stage: MigrationStage,
    /// Set if the source is shutting down.
    limits: Option<Deadlines>,
}

/// The deadlines of a migration away from a host that is shutting down.
#[derive(Clone, Copy)]
struct Deadlines {
    /// From this time on, the migration may be cancelled to free its slot for waiting VMs. It has then run for at least
    /// half of the time allowed for migrations, and at most a quarter of that time is left.
    yield_slot: Timestamp,
    /// The migration is cancelled at this time.
    transfer: Timestamp,
    /// The VM is stopped at this time, even if the target has not answered.
    answer: Timestamp,
}

fn run(draft: &mut Draft<'_>) {
    let overview = draft.overview();
    let all = migrations(overview);
    let orders: Vec<_> = all.iter().filter_map(|one| Some((one.name.clone(), order(overview, one, &all)?))).collect();
    for (name, order) in orders {
        draft.decide(Decision::Service(name, order), Cause::Before);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let limits = migrations(state.overview()).into_iter().filter_map(|migration| migration.limits);
    limits.flat_map(|it| [it.yield_slot, it.transfer, it.answer]).filter(|at| *at > state.time()).min()
}

/// All migrations in progress, if a host or the cluster is shutting down. `max_migrations` keeps the list short.
fn migrations(overview @ Overview { context, membership, services }: Overview<'_>) -> Vec<Migration<'_>> {
    let shuts_down = context.is_shutting_down() || membership.iter().any(|(_, node)| node.shuts_down());
    if !shuts_down || !context.has(ReplayRule::ShutdownsCancelMigrations) {
        return Vec::new();
    }
    let all = services.with(IndexKey::Migrates).filter(|(_, record)| !record.frozen);
    all.filter_map(|(name, record)| {
        let Phase::Migrating { from, to, stage } = record.phase else { return None };
        let limits = membership.get(from).filter(|source| source.shuts_down()).map(|source| {
            let (time, began) = (context.time_before_stop(name).0, source.leaves_since());
            let yield_slot = (began + Span(time / 4 * 3)).max(record.transition.unwrap_or(began) + Span(time / 2));
            let transfer = last_moment_to_migrate(overview, name, source);
            Deadlines { yield_slot, transfer, answer: transfer + TARGET_ANSWERS_WITHIN }
        });
        Some(Migration { name, from, to, stage, limits })
    })
    .collect()
}

fn order(overview: Overview<'_>, migration: &Migration<'_>, all: &[Migration<'_>]) -> Option<ServiceOrder> {
    let (Overview { context, membership, .. }, &Migration { name, from, to, stage, limits }) = (overview, migration);
    let why = match stage {
        // The whole cluster is shutting down, so the VM will be stopped anyway. Finishing the migration would only
        // delay that, and with it the stop of the services that the VM depends on.
        MigrationStage::Moving if context.shutdown.is_some() || context.is_shutting_down() && limits.is_some() => {
            CancelReason::GoesDown
        }
        MigrationStage::Moving if membership.get(to).is_some_and(NodeRecord::shuts_down) => {
            CancelReason::TargetLeaves(to)
        }
        MigrationStage::Moving if limits?.transfer <= context.time => CancelReason::Late(from),
        MigrationStage::Moving
            if limits?.yield_slot <= context.time && migration_to_preempt(overview, from, all) == Some(name) =>
        {
            CancelReason::HoldsUp(from)
        }
        // If the cancellation failed, the target is still receiving memory and cannot answer. Stop the VM anyway, which
        // cancels the migration again.
        MigrationStage::Probing { source: Some(true), target: None } if limits?.answer <= context.time => {
            let then = AfterStop::Start { prefer: None, avoid: Some(from) };
            return Some(ServiceOrder::Stop { then, why: StopReason::HostLeaves { host: from, comes_back: true } });
        }
        MigrationStage::Moving | MigrationStage::Probing { .. } => return None,
    };
    Some(ServiceOrder::CancelMove(why))
}

/// The VM whose migration should be cancelled because slow migrations occupy all of the host's slots while other VMs
/// are waiting.
///
/// One free slot is enough for VMs that migrate in seconds. So only the VM with the lowest priority (the highest
/// number) loses its migration, and the other slow ones may still complete.
fn migration_to_preempt<'a>(overview: Overview<'_>, host: NodeId, all: &[Migration<'a>]) -> Option<&'a ServiceName> {
    let Overview { context, services, .. } = overview;
    let moving = || all.iter().filter(|one| one.from == host && one.stage == MigrationStage::Moving);
    let is_stuck = !Slots::of_migrations(overview).has_free_slot([host])
        && moving().all(|one| one.limits.is_some_and(|limits| limits.yield_slot <= context.time))
        && services.index().lanes.keys(..).any(|((lane, _), _)| lane.from == host);
    let priority = |name: &&ServiceName| context.policy(name).map_or(0, |policy| policy.priority);
    if is_stuck { moving().map(|one| one.name).max_by_key(priority) } else { None }
}
