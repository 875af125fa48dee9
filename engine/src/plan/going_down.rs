//! Finds out whether the whole cluster goes down, before any service starts or moves, and when a shutdown is over.
//!
//! What must never happen here: a shutdown of the night switches hosts off in the morning. It names the boots that it is for,
//! and it expires.

use super::Plan;
use crate::overview::Overview;
use crate::state::State;
use crate::state::decision::{Cause, ClusterOrder, Decision, Draft};
use crate::state::membership::record::{NodeRecord, Standing};
use crate::state::shutdown::Shutdown;
use belay_proto::{NodeId, NodeMode, Rule, Span, Timestamp};
use std::collections::BTreeSet;

pub(super) const PLAN: Plan = Plan { run, due };

/// Hosts shut down in a row if one begins within this time after another one has left.
const IN_A_ROW_WITHIN: Span = Span::seconds(600);
/// If the hosts still run so long after `shutdown_timeout`, they could not switch themselves off.
const EXPIRES_AFTER: Span = Span::seconds(600);

fn run(draft: &mut Draft<'_>) {
    let Overview { context, membership, .. } = draft.overview();
    if !context.has(Rule::ClustersShutDown) {
        return;
    }
    let stays_off = |id: &NodeId, node: &NodeRecord| {
        matches!(node.standing, Standing::Left { .. }) && context.hosts_shut_down.contains(id)
    };
    let hosts = membership.iter().filter(|(id, node)| node.shuts_down() || stays_off(id, node));
    let hosts: BTreeSet<NodeId> = hosts.map(|(id, _)| id).collect();
    let in_a_row = go_in_a_row(draft, &hosts);
    if hosts != context.hosts_shut_down || in_a_row != context.hosts_go_in_a_row {
        draft.decide(Decision::Cluster(ClusterOrder::HostsGoDown { hosts, in_a_row }), Cause::Root);
    }
    if let Some(order) = draft.overview().context.shutdown.as_ref().and_then(|shutdown| review(draft, shutdown)) {
        draft.decide(Decision::Cluster(order), Cause::Root);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    Some(expires(state, state.overview().context.shutdown.as_ref()?)).filter(|at| *at > state.time())
}

/// One host that shuts down is planned work, also if another one has failed: its services migrate, and run on. If a second
/// one takes the quorum with it, the rest will follow.
fn go_in_a_row(state: &State, shut_down: &BTreeSet<NodeId>) -> bool {
    let hosts = || shut_down.iter().filter_map(|id| state.node(*id));
    let Some(began) = hosts().filter(|node| node.shuts_down()).map(|node| node.since).min() else { return false };
    let going = hosts().filter(|node| node.mode == NodeMode::Active && began <= node.since + IN_A_ROW_WITHIN);
    let staying: Vec<NodeId> = state.online().filter(|id| !shut_down.contains(id)).collect();
    staying.is_empty() || going.count() > 1 && !state.are_majority(&staying)
}

fn review(state: &State, shutdown: &Shutdown) -> Option<ClusterOrder> {
    let membership = state.overview().membership;
    let present = membership.boots();
    let (old, new): (Vec<NodeId>, Vec<NodeId>) =
        state.online().partition(|id| present.get(id) == shutdown.boots.get(id));
    let was_down = match shutdown.stopped {
        Some(_) if membership.iter().any(|(_, node)| node.shuts_down()) => false,
        Some(_) => old.is_empty() || new.iter().any(|id| shutdown.boots.contains_key(id)),
        // One host that crashed and booted does not end it. The power failed before the services had stopped.
        None => !state.are_majority(&old),
    };
    if was_down && !new.is_empty() {
        Some(ClusterOrder::EndShutdown { why: "hosts have booted again" })
    } else if expires(state, shutdown) <= state.time() {
        Some(ClusterOrder::EndShutdown { why: "its time has passed, and the hosts still run" })
    } else {
        let is_late = !old.is_empty() && present.keys().any(|id| !shutdown.boots.contains_key(id));
        is_late.then_some(ClusterOrder::ShutDownLateHosts)
    }
}

fn expires(state: &State, shutdown: &Shutdown) -> Timestamp {
    shutdown.since + state.overview().context.shutdown_timeout() + EXPIRES_AFTER
}
