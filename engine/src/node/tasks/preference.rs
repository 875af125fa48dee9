//! When a half claims the witness.
//!
//! Between two halves that can run services, a preference only delays the other half. It never keeps that half from
//! winning if the preferred one is dead.
//!
//! An *idle* half is different, because all its hosts are drained or about to leave. A claim locks the other half out
//! until the two meet again, and an idle half would start nothing in its place. So it claims only if that gains
//! something:
//!
//! * A request is waiting there, for example to end the maintenance.
//! * The other half has stopped writing, and has services. Fencing reboots a host that hangs, and `belay patch` can then
//!   return its drained host to service.
//! * The other half has stopped writing, and this one has an armed watchdog, which only a winner can disarm.
//!
//! Safety never depends on these choices, so they need no feature gate.

use super::NodeTasks;
use crate::node::{Now, Replica};
use crate::state::Half;
use crate::state::fencing::checks::silent_within;
use belay_config::model::Survivor;
use belay_proto::{NodeId, NodeMode};

const NOT_PREFERRED_MS: u64 = 1000;
const DEAD_UPLINK_MS: u64 = 2000;

impl NodeTasks {
    /// How long this half waits before its first attempt. `None` while it makes none, and the wait then begins again.
    pub(crate) fn claim_delay_ms(&self, replica: &Replica, half: &Half, now: Now) -> Option<u64> {
        let overview = replica.state().overview();
        let Some((config, round)) = overview.context.cluster().zip(replica.round()) else { return Some(0) };
        let others = Vec::from_iter(config.nodes.keys().copied().filter(|id| !half.voters.contains(id)));
        // A host in this ring is no rival, and neither is an idle one, or one whose heartbeat has stopped.
        let mut rivals = others.iter().filter(|id| !round.hosts().contains(id) && !is_idle(replica, **id, now));
        if is_idle_half(replica, now) {
            return if replica.is_asked_to_claim(now) {
                Some(NOT_PREFERRED_MS)
            } else if !rivals.all(|id| self.witness.sees_no_writes(replica, *id, now)) {
                None
            } else if replica.members().iter().any(|id| is_armed(replica, *id)) {
                Some(NOT_PREFERRED_MS)
            } else {
                // Nothing is urgent here, and a stall of the other half's storage must not cost it the tie.
                others.iter().any(|id| overview.may_run_services(*id)).then_some(silent_within(config).0)
            };
        }
        if !rivals.any(|id| self.witness.has_just_written(replica, *id, now)) {
            return Some(0);
        }
        let owned = |id: &NodeId| overview.services.on(*id).filter(|(_, it)| it.phase.owner() == Some(*id)).count();
        let rank =
            |hosts: &[NodeId]| (hosts.iter().map(owned).sum::<usize>(), std::cmp::Reverse(hosts.first().copied()));
        let is_preferred = match config.fence_daemon.survivor {
            Survivor::None => true,
            Survivor::Node(id) => half.voters.contains(&id),
            Survivor::Auto => rank(&half.voters) > rank(&others),
        };
        Some(match (self.health.has_dead_uplink(), is_preferred) {
            (true, _) => DEAD_UPLINK_MS,
            (false, false) => NOT_PREFERRED_MS,
            (false, true) => 0,
        })
    }

    /// Whether a request on this host is waiting for a claim that its half might not make by itself.
    pub(crate) fn request_needs_claim(&self, replica: &Replica, now: Now) -> bool {
        self.requests.due_ms(replica).is_some() && is_idle_half(replica, now)
    }
}

/// Members without a vote count too, because their services need the quorum just as much.
fn is_idle_half(replica: &Replica, now: Now) -> bool {
    replica.members().iter().all(|id| is_idle(replica, *id, now))
}

/// Whether a host would run no service even with quorum.
fn is_idle(replica: &Replica, host: NodeId, now: Now) -> bool {
    let state = replica.state();
    let Some(record) = state.node(host) else { return false };
    let is_drained = record.mode.current != NodeMode::Active && !state.overview().may_run_services(host);
    let leaves = record.drains_before_leaving() && state.may_leave(host);
    // In a shutdown of the cluster, the first hosts can be gone before the last ones have announced their departure.
    let told = record.boot.as_ref().and_then(|boot| state.told_to_power_off(host, boot));
    let powers_off = told.is_some_and(|told| replica.is_committed(told))
        && state.shutdown_expires().is_some_and(|at| replica.time(now) < at);
    is_drained || (leaves || powers_off) && !has_restarted(replica, host)
}

/// A request to disarm takes effect only when it is committed.
fn is_armed(replica: &Replica, host: NodeId) -> bool {
    let watchdog = replica.state().node(host).map(|record| &record.watchdog);
    watchdog.is_some_and(|it| it.wanted || !replica.is_committed(it.asked)) && !has_restarted(replica, host)
}

/// The state cannot change without quorum, so after a boot it still describes the member's previous daemon.
fn has_restarted(replica: &Replica, host: NodeId) -> bool {
    let hello = replica.round().and_then(|round| round.hellos().get(&host));
    hello.is_some_and(|hello| !replica.state().stays(&hello.member(host)))
}
