//! Stops services on a host that is leaving the cluster in an orderly way, if they cannot or should not migrate.
//!
//! A host that shuts down is drained like a host in maintenance. A service that cannot migrate, or has not migrated by
//! its deadline, is stopped and started elsewhere. `on_shutdown` can select a different behaviour. Once the host is
//! empty, its departure causes neither fencing nor a power-on, and its VMs migrate back when it returns.
//!
//! All deadlines count from the last progress of the host's migrations, up to `Context::longest_shutdown_extension`.
//! `cancel_moves.rs` cancels migrations that take too long.

use super::{Plan, never};
use crate::abilities::Abilities;
use crate::life::{AfterStop, MigrationStage, Phase};
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, Decision, ServiceOrder, StopReason};
use crate::state::membership::record::{NodeRecord, NodeState};
use crate::state::services::record::ServiceRecord;
use crate::state::services::stored_reasons::MoveWait;
use belay_config::model::OnShutdown;
use belay_proto::entry::Departure;
use belay_proto::{NodeId, ReplayRule, ServiceName, Span, Timestamp};

pub(super) const PLAN: Plan = Plan { run, due };
pub(super) const AGAIN: Plan = Plan { run, due: never };

/// How often a VM tries all hosts again. The deadline alone would not do: a migration that transfers memory before it
/// fails counts as progress, and so moves the deadline.
const RETRIES_MAX: u32 = 2;

fn run(draft: &mut Draft<'_>) {
    let overview = draft.overview();
    let mut stops = Vec::new();
    for (host, node) in overview.membership.iter().filter(|(_, node)| node.drains_before_leaving()) {
        let there: Vec<_> = match draft.changes() {
            Some(changes) => {
                let changed = changes.services.iter().filter_map(|name| Some((name, overview.services.get(name)?)));
                changed.filter(|(_, record)| record.phase.may_run_on(host)).collect()
            }
            None => overview.services.on(host).collect(),
        };
        let is_direct = overview.context.has(ReplayRule::CausesAreDirect) && node.departure().is_some();
        let cause = if is_direct { Cause::from(node.last_event) } else { Cause::Before };
        for (name, record) in there {
            let why = StopReason::HostLeaves { host, comes_back: node.shuts_down() };
            let then = after_stop(overview, name, record, (host, node));
            stops.extend(then.map(|then| (name.clone(), ServiceOrder::Stop { then, why }, cause)));
        }
    }
    stops.sort_by(|one, other| one.0.cmp(&other.0));
    for (name, stop, cause) in stops {
        draft.decide(Decision::Service(name, stop), cause);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    last_moments(state.overview()).min()
}

/// The next future deadline at which this plan stops a service.
pub(super) fn next_moment(overview: Overview<'_>) -> Option<Timestamp> {
    last_moments(overview).filter(|moment| *moment > overview.context.time).min()
}

/// The [`last_moment_to_migrate`] of each service that runs on a host that is shutting down.
fn last_moments(Overview { membership, services, .. }: Overview<'_>) -> impl Iterator<Item = Timestamp> {
    membership.iter().filter(|(_, node)| node.shuts_down()).flat_map(|(id, node)| {
        let spans = services.index().running.keys((id, Span::ZERO)..=(id, Span(u64::MAX)));
        spans.map(|((_, span), _)| node.leaves_since() + span)
    })
}

/// Decides whether a service must be stopped now, and if so returns what should happen after the stop.
fn after_stop(
    overview: Overview<'_>,
    name: &ServiceName,
    record: &ServiceRecord,
    (host, node): (NodeId, &NodeRecord),
) -> Option<AfterStop> {
    let Overview { context, membership, .. } = overview;
    let elsewhere = AfterStop::Start { prefer: None, avoid: Some(host) };
    match record.phase {
        _ if record.frozen => None,
        // This start is waiting for another host to confirm that it has no copy. That may take longer than this host
        // has for leaving, so cancel the start.
        Phase::Starting { owner } => record.suspects.iter().any(|other| *other != owner).then_some(elsewhere),
        Phase::Started { .. } if node.departure() == Some(Departure::Stop) => Some(elsewhere),
        // The whole cluster is shutting down, and `shutdown.rs` stops the services in dependency order.
        Phase::Started { .. } if context.is_shutting_down() => None,
        Phase::Started { .. } => {
            let placement = &context.cluster()?.placement;
            match context.policy(name).and_then(|policy| policy.on_shutdown).unwrap_or(placement.on_shutdown) {
                OnShutdown::Return => Some(AfterStop::Return { until: context.time + placement.return_timeout }),
                OnShutdown::Stop => Some(elsewhere),
                OnShutdown::Migrate => {
                    let last_moment = last_moment_to_migrate(overview, name, node);
                    // A migration often fails for a brief reason, so wait for the next attempt if that is in time.
                    let is_retried = context.has(ReplayRule::RebootsRetryMigrations)
                        && record.moves.rounds <= RETRIES_MAX
                        && record.moves.retry_at.is_some_and(|at| at < last_moment);
                    let blocked = matches!(record.moves.waits, Some(MoveWait::Blocked(_))) && !is_retried;
                    let late = last_moment <= context.time;
                    (blocked || late || !Abilities::of(name).migrates).then_some(elsewhere)
                }
            }
        }
        // The VM is still on the source, and the target of its migration has not answered. Do not wait for a lost or
        // unresponsive target: its libvirt may never answer, and there may be no member left to fence it.
        Phase::Migrating { from, to, stage: MigrationStage::Probing { source: Some(true), target: None } }
            if from == host && context.has(ReplayRule::LeavingHostsEndLostMigrations) =>
        {
            let lost = matches!(membership.node_state(to), Some(NodeState::Lost { .. }));
            let silent = membership.get(to).is_some_and(|target| target.cannot_report().is_some());
            (lost || silent).then_some(elsewhere)
        }
        _ => None,
    }
}

/// The deadline at which a service that has not migrated must be stopped, so that its host can still shut down in time.
pub(super) fn last_moment_to_migrate(overview: Overview<'_>, name: &ServiceName, node: &NodeRecord) -> Timestamp {
    node.leaves_since() + overview.context.time_before_stop(name)
}
