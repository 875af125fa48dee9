//! Cancels the migrations that would keep a host from shutting down in time (invariant S14).
//!
//! A migration never ends if its guest changes its memory faster than the network transfers it, and libvirt cannot shut a guest
//! down while it migrates. So the source cancels it. Both ends then say where the VM runs, as after each migration (invariant S10),
//! and `leaving.rs` or `shutdown.rs` stops it.

use super::Plan;
use super::leaving::last_moment_to_migrate;
use crate::life::{AfterStop, MigrationStage, Phase};
use crate::overview::{Overview, Turns};
use crate::state::State;
use crate::state::decision::{CancelReason, Cause, Decision, Draft, ServiceOrder, StopReason};
use crate::state::membership::record::NodeRecord;
use crate::state::services::IndexKey;
use belay_proto::{NodeId, Rule, ServiceName, Span, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };

/// How long after the last moment to migrate the source waits for the answer of the target.
const TARGET_ANSWERS_WITHIN: Span = Span::seconds(10);

/// A migration that is under way.
struct Migration<'a> {
    name: &'a ServiceName,
    from: NodeId,
    to: NodeId,
    stage: MigrationStage,
    /// Set if its source shuts down.
    limits: Option<Limits>,
}

/// The limits of a migration from a host that shuts down.
#[derive(Clone, Copy)]
struct Limits {
    /// From then on it may lose its turn: it has had half of the time for migrations, and a quarter of that time is left.
    turn: Timestamp,
    /// It is cancelled then.
    transfer: Timestamp,
    /// The VM is stopped then, also without an answer of the target.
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
    limits.flat_map(|it| [it.turn, it.transfer, it.answer]).filter(|at| *at > state.time()).min()
}

/// All migrations, if anything shuts down. `max_migrations` keeps their number small.
fn migrations(overview @ Overview { context, membership, services }: Overview<'_>) -> Vec<Migration<'_>> {
    let shuts_down = context.goes_down() || membership.iter().any(|(_, node)| node.shuts_down());
    if !shuts_down || !context.has(Rule::ShutdownsCancelMigrations) {
        return Vec::new();
    }
    let all = services.with(IndexKey::Migrates).filter(|(_, record)| !record.frozen);
    all.filter_map(|(name, record)| {
        let Phase::Migrating { from, to, stage } = record.phase else { return None };
        let limits = membership.get(from).filter(|source| source.shuts_down()).map(|source| {
            let (time, began) = (context.time_before_stop(name).0, source.leaves_since());
            let turn = (began + Span(time / 4 * 3)).max(record.transition.unwrap_or(began) + Span(time / 2));
            let transfer = last_moment_to_migrate(overview, name, source);
            Limits { turn, transfer, answer: transfer + TARGET_ANSWERS_WITHIN }
        });
        Some(Migration { name, from, to, stage, limits })
    })
    .collect()
}

fn order(overview: Overview<'_>, migration: &Migration<'_>, all: &[Migration<'_>]) -> Option<ServiceOrder> {
    let (Overview { context, membership, .. }, &Migration { name, from, to, stage, limits }) = (overview, migration);
    let why = match stage {
        // The VM is stopped anyway, and those that it depends on wait for that.
        MigrationStage::Moving if context.shutdown.is_some() || context.goes_down() && limits.is_some() => {
            CancelReason::GoesDown
        }
        MigrationStage::Moving if membership.get(to).is_some_and(NodeRecord::shuts_down) => {
            CancelReason::TargetLeaves(to)
        }
        MigrationStage::Moving if limits?.transfer <= context.time => CancelReason::Late(from),
        MigrationStage::Moving if limits?.turn <= context.time && holds_up(overview, from, all) == Some(name) => {
            CancelReason::HoldsUp(from)
        }
        // If the cancellation failed, the target still receives the memory, and cannot answer. The stop cancels again.
        MigrationStage::Looking { source: Some(true), target: None } if limits?.answer <= context.time => {
            let then = AfterStop::Start { prefer: None, avoid: Some(from) };
            return Some(ServiceOrder::Stop { then, why: StopReason::HostLeaves { host: from, comes_back: true } });
        }
        MigrationStage::Moving | MigrationStage::Looking { .. } => return None,
    };
    Some(ServiceOrder::CancelMove(why))
}

/// The VM that gives up its turn, if others wait and long migrations have all turns of the host. One turn is enough for VMs
/// that migrate in seconds. So only the least important VM loses its migration, and the others may still complete theirs.
fn holds_up<'a>(overview: Overview<'_>, host: NodeId, all: &[Migration<'a>]) -> Option<&'a ServiceName> {
    let Overview { context, services, .. } = overview;
    let moving = || all.iter().filter(|one| one.from == host && one.stage == MigrationStage::Moving);
    let is_stuck = !Turns::of_migrations(overview).free([host])
        && moving().all(|one| one.limits.is_some_and(|limits| limits.turn <= context.time))
        && services.index().lanes.keys(..).any(|((lane, _), _)| lane.from == host);
    let priority = |name: &&ServiceName| context.policy(name).map_or(0, |policy| policy.priority);
    if is_stuck { moving().map(|one| one.name).max_by_key(priority) } else { None }
}
