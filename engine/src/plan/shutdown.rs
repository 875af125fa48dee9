//! While the whole cluster goes down: stops each service before those that it depends on, and lets the hosts go after the last
//! one.

use super::Plan;
use crate::life::{AfterStop, Phase};
use crate::overview::Overview;
use crate::state::State;
use crate::state::decision::{Cause, ClusterOrder, Decision, Draft, ServiceOrder, StopReason};
use crate::state::membership::record::{NodeRecord, Standing};
use crate::state::shutdown::Shutdown;
use belay_config::model::{DependMode, OnShutdown};
use belay_proto::{Code, ServiceName, Timestamp};
use std::collections::BTreeMap;

pub(super) const PLAN: Plan = Plan { run, due };

fn run(draft: &mut Draft<'_>) {
    let overview @ Overview { context, .. } = draft.overview();
    if !context.goes_down() {
        return;
    }
    let going: BTreeMap<&ServiceName, Timestamp> = last_moments(overview).collect();
    let needed = context.needed_by(going.keys().copied());
    let due = going.iter().filter(|(name, last)| !needed.contains(*name) || **last <= context.time);
    let stops: Vec<_> = due.filter_map(|(name, _)| Some(((*name).clone(), after_stop(overview, name)?))).collect();
    for (name, then) in stops {
        draft.decide(Decision::Service(name, ServiceOrder::Stop { then, why: StopReason::GoesDown }), Cause::Root);
    }
    let Overview { context, services, .. } = draft.overview();
    let Some(shutdown) = &context.shutdown else { return };
    let is_due = match shutdown.stopped {
        Some(_) => !shutdown.requests.is_empty(),
        None => {
            shutdown.since + context.shutdown_timeout() <= context.time
                || !services.iter().any(|(_, record)| record.is_to_stop())
        }
    };
    if is_due {
        let (code, reason) = result(draft, shutdown);
        draft.decide(Decision::Cluster(ClusterOrder::LetHostsGo { code, reason }), Cause::Root);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    let overview @ Overview { context, .. } = state.overview();
    if !context.goes_down() {
        return None;
    }
    let end = context.shutdown.as_ref().map(|shutdown| shutdown.since + context.shutdown_timeout());
    last_moments(overview).map(|(_, last)| last).chain(end).filter(|at| *at > context.time).min()
}

/// The services on members that go down, each with the moment from which it does not wait for its dependants.
fn last_moments(
    Overview { context, membership, services }: Overview<'_>,
) -> impl Iterator<Item = (&ServiceName, Timestamp)> {
    let asked = context.shutdown.as_ref().map(|shutdown| shutdown.since);
    let host = |name: &ServiceName| membership.get(services.get(name).filter(|r| r.is_to_stop())?.phase.owner()?);
    services.keys().filter(move |name| host(name).is_some_and(NodeRecord::in_view)).filter_map(move |name| {
        // A service on a host that stays would be stopped after its hard dependency, which is too late for it.
        let hosts = context.chain_from(name, |mode| mode == DependMode::Hard).filter_map(host);
        let began = hosts.filter(|node| node.shuts_down()).map(|node| node.since).chain(asked).min()?;
        Some((name, began + context.time_before_stop(name)))
    })
}

/// What follows after the stop of a service; `None` while it starts, migrates or stops.
fn after_stop(Overview { context, membership, services }: Overview<'_>, name: &ServiceName) -> Option<AfterStop> {
    let Phase::Started { owner } = services.get(name)?.phase else { return None };
    let placement = &context.cluster()?.placement;
    Some(match context.policy(name)?.on_shutdown.unwrap_or(placement.on_shutdown) {
        OnShutdown::Return if membership.get(owner).is_some_and(NodeRecord::shuts_down) => {
            AfterStop::Return { until: context.time + placement.return_timeout }
        }
        _ => AfterStop::Start { prefer: Some(owner), avoid: None },
    })
}

/// The answer to the requests for a shutdown.
fn result(state: &State, shutdown: &Shutdown) -> (Code, String) {
    let mut rest = Vec::new();
    for (id, node) in state.overview().membership.iter() {
        let (name, left) = (state.node_name(id), state.overview().left_on(id));
        let in_ring = state.view().is_some_and(|view| view.hosts.contains(&id));
        if !node.in_view() && (in_ring || matches!(node.standing, Standing::Lost { .. })) {
            rest.push(format!("belayd on {name} does not answer, so switch that host off yourself"));
        } else if left.count() > 0 {
            rest.push(format!("VMs are left on {name}: {}", left.words()));
        }
    }
    let killed = match shutdown.killed.iter().map(ServiceName::as_str).collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => none,
        names => format!("; these did not shut down, and were switched off: {names}"),
    };
    if rest.is_empty() {
        return (Code::Success, format!("all VMs have ended, and the hosts switch themselves off{killed}"));
    }
    (Code::Warning, format!("the hosts switch themselves off, but {}{killed}", rest.join("; ")))
}
