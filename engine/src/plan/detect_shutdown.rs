//! Detects that the whole cluster is shutting down, and that a shutdown is over. It runs before the plans that start or
//! move services, which do nothing during a shutdown.
//!
//! The shutdown is part of the stored state, so it is still there when the hosts are switched on again, and must not
//! power them off a second time. To prevent that, it records the boot ids that it applies to, and it expires.

use super::Plan;
use crate::overview::Overview;
use crate::plan::Draft;
use crate::state::State;
use crate::state::decision::{Cause, ClusterOrder, Decision};
use crate::state::membership::record::{NodeRecord, NodeState};
use crate::state::shutdown::Shutdown;
use belay_proto::{NodeId, NodeMode, ReplayRule, Span, Timestamp};
use std::collections::BTreeSet;

pub(super) const PLAN: Plan = Plan { run, due };

/// A host's shutdown counts as part of a series if it begins within this time after another host has left.
const IN_A_ROW_WITHIN: Span = Span::seconds(600);

fn run(draft: &mut Draft<'_>) {
    let Overview { context, membership, .. } = draft.overview();
    if !context.has(ReplayRule::ClustersShutDown) {
        return;
    }
    let stays_off = |id: &NodeId, node: &NodeRecord| {
        matches!(node.node_state, NodeState::Left { .. }) && context.hosts_shut_down.contains(id)
    };
    let hosts = membership.iter().filter(|(id, node)| node.shuts_down() || stays_off(id, node));
    let hosts: BTreeSet<NodeId> = hosts.map(|(id, _)| id).collect();
    let in_a_row = is_serial_shutdown(draft, &hosts);
    if hosts != context.hosts_shut_down || in_a_row != context.hosts_go_in_a_row {
        draft.decide(Decision::Cluster(ClusterOrder::HostsGoDown { hosts, in_a_row }), Cause::Root);
    }
    if let Some(order) = draft.overview().context.shutdown.as_ref().and_then(|shutdown| review(draft, shutdown)) {
        draft.decide(Decision::Cluster(order), Cause::Root);
    }
}

fn due(state: &State) -> Option<Timestamp> {
    state.shutdown_expires().filter(|at| *at > state.time())
}

/// Whether hosts are being shut down one after another, so that this should be treated as a shutdown of the cluster.
///
/// A single host that shuts down is planned maintenance, even if another host has failed: its services migrate and keep
/// running. If a second host shuts down and takes the quorum with it, Belay assumes that the rest will follow. The same
/// holds if no member would remain.
fn is_serial_shutdown(state: &State, shut_down: &BTreeSet<NodeId>) -> bool {
    let hosts = || shut_down.iter().filter_map(|id| state.node(*id));
    let Some(began) = hosts().filter(|node| node.shuts_down()).map(|node| node.since).min() else { return false };
    let going = hosts().filter(|node| node.mode.current == NodeMode::Active && began <= node.since + IN_A_ROW_WITHIN);
    let staying: Vec<NodeId> = state.online().filter(|id| !shut_down.contains(id)).collect();
    staying.is_empty() || going.count() > 1 && !state.could_go_on(&staying)
}

/// Ends the shutdown if the hosts have rebooted since or it has expired, and extends it to hosts that joined late.
fn review(state: &State, shutdown: &Shutdown) -> Option<ClusterOrder> {
    let membership = state.overview().membership;
    let present = membership.boots();
    // `old` are the members that still have the boot id recorded in the shutdown, and `new` are all others.
    let (old, new): (Vec<NodeId>, Vec<NodeId>) =
        state.online().partition(|id| present.get(id) == shutdown.boots.get(id));
    let was_down = match shutdown.stopped {
        Some(_) if membership.iter().any(|(_, node)| node.shuts_down()) => false,
        Some(_) => old.is_empty() || new.iter().any(|id| shutdown.boots.contains_key(id)),
        // The services had not all stopped yet. If most hosts have a new boot id, the power failed during the shutdown.
        // A single host that crashed and rebooted does not end it.
        None => !state.are_majority(&old),
    };
    if was_down && !new.is_empty() {
        Some(ClusterOrder::EndShutdown { why: "hosts have booted again" })
    } else if state.shutdown_expires().is_some_and(|at| at <= state.time()) {
        Some(ClusterOrder::EndShutdown { why: "its time has passed, and the hosts still run" })
    } else {
        let is_late = !old.is_empty() && present.keys().any(|id| !shutdown.boots.contains_key(id));
        is_late.then_some(ClusterOrder::ShutDownLateHosts)
    }
}
