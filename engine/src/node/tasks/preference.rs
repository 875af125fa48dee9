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
//! A half without *carrier* probably has no network at all, because its cable is out or the only switch is rebooting. VMs
//! would be unreachable there. So it does not claim while the other half writes, which either wins or has no network either.
//! With an armed watchdog, that wait ends when this host may no longer feed it, or after [`CARRIER_AWAITED_WITH_LEASE`].
//! Otherwise it ends after [`CARRIER_AWAITED`].
//!
//! Safety never depends on these choices, so they need no feature gate.

use super::NodeTasks;
use crate::node::{Now, Replica};
use crate::state::Half;
use crate::state::fencing::checks::silent_within;
use crate::state::membership::record::{NodeRecord, NodeState};
use belay_config::model::Survivor;
use belay_proto::entry::Departure;
use belay_proto::health::Carrier;
use belay_proto::{NodeId, NodeMode, Span};

const NOT_PREFERRED_MS: u64 = 1000;
const DEAD_UPLINK_MS: u64 = 2000;
/// A managed switch has rebooted after this time. A longer `ride_out` replaces it.
const CARRIER_AWAITED: Span = Span::seconds(300);
/// The loser of the tie would be reset with its guests, so wait for the longest outage that `ride_out` can cover.
const CARRIER_AWAITED_WITH_LEASE: Span = Span::seconds(1800);
/// A switch that boots can show a link for a moment, long before it forwards anything.
const CARRIER_STEADY_AFTER_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct Preference {
    /// Since when this host has been in a half without a term.
    tied_ms: Option<u64>,
    /// When it has last been without carrier since then.
    no_carrier_ms: Option<u64>,
}

impl Preference {
    pub(crate) fn observe(&mut self, replica: &Replica, carrier: Carrier, now: Now) {
        if replica.term_is_open() {
            *self = Self::default();
        } else if self.tied_ms.is_none() && replica.is_tied() {
            self.tied_ms = Some(now.mono_ms);
        }
        if carrier != Carrier::Present {
            self.no_carrier_ms = Some(now.mono_ms);
        }
    }
}

impl NodeTasks {
    /// How long this half waits before its first attempt. `None` while it makes none, and the wait then begins again.
    pub(crate) fn claim_delay_ms(&self, replica: &Replica, half: &Half, now: Now) -> Option<u64> {
        let overview = replica.state().overview();
        let Some(config) = overview.context.cluster() else { return Some(0) };
        let others = Vec::from_iter(config.nodes.keys().copied().filter(|id| !half.voters.contains(id)));
        let (mut rivals, tied_ms) = (rivals(replica, half, now), self.preference.tied_ms.unwrap_or(now.mono_ms));
        if is_idle_half(replica, now) {
            return if replica.is_asked_to_claim(now) {
                Some(NOT_PREFERRED_MS)
            } else if others.iter().any(|id| is_only_daemon_away(replica, *id, now))
                || !rivals.all(|id| self.witness.sees_no_writes(replica, id, tied_ms, now))
            {
                None
            } else if replica.members().iter().any(|id| is_armed(replica, *id)) {
                Some(NOT_PREFERRED_MS)
            } else {
                // Nothing is urgent here, and a stall of the other half's storage must not cost it the tie.
                others.iter().any(|id| overview.may_run_services(*id)).then_some(silent_within(config).0)
            };
        }
        if self.awaits_carrier(replica, half, now) {
            return None;
        }
        if !rivals.any(|id| self.witness.has_just_written(replica, id, now)) {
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
        Some(match (self.health.carrier == Carrier::LostForGuests, is_preferred) {
            (true, _) => DEAD_UPLINK_MS,
            (false, false) => NOT_PREFERRED_MS,
            (false, true) => 0,
        })
    }

    /// Whether this half leaves the witness to the other one, because it has no carrier.
    pub(crate) fn awaits_carrier(&self, replica: &Replica, half: &Half, now: Now) -> bool {
        let Some(tied_ms) = self.preference.tied_ms else { return false };
        let has_time = if replica.members().iter().any(|id| may_be_reset(replica, *id)) {
            self.lease.may_feed(now) && now.ms_since(tied_ms) < CARRIER_AWAITED_WITH_LEASE.0
        } else {
            let ride_out = replica.state().config().and_then(|config| config.fence_daemon.ride_out);
            now.ms_since(tied_ms) < CARRIER_AWAITED.max(ride_out.unwrap_or_default()).0
        };
        self.preference.no_carrier_ms.is_some_and(|at| now.ms_since(at) < CARRIER_STEADY_AFTER_MS)
            && has_time
            && rivals(replica, half, now).any(|id| !self.witness.has_stopped(replica, id, tied_ms))
    }

    /// Whether a request on this host is waiting for a claim that its half might not make by itself.
    pub(crate) fn request_needs_claim(&self, replica: &Replica, now: Now) -> bool {
        self.requests.due_ms(replica).is_some() && is_idle_half(replica, now)
    }
}

/// The hosts that may be claiming for the other half. One in this ring is no rival, and neither is an idle one.
fn rivals<'a>(replica: &'a Replica, half: &'a Half, now: Now) -> impl Iterator<Item = NodeId> + 'a {
    let hosts = replica.state().config().into_iter().flat_map(|config| config.nodes.keys().copied());
    let is_apart = move |id: &NodeId| replica.round().is_some_and(|round| !round.hosts().contains(id));
    hosts.filter(move |id| !half.voters.contains(id) && is_apart(id) && !is_idle(replica, *id, now))
}

/// Whether a host that can run services is in the ring, and its daemon has left on purpose, as for an upgrade. It will need
/// the witness when it returns.
fn is_only_daemon_away(replica: &Replica, host: NodeId, now: Now) -> bool {
    let has_left = |record: &NodeRecord| {
        matches!(record.node_state, NodeState::Left { stopped: false } | NodeState::Leaving { how: Departure::Keep })
    };
    replica.round().is_some_and(|round| round.hosts().contains(&host))
        && replica.state().node(host).is_some_and(has_left)
        && !is_idle(replica, host, now)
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

/// Unlike [`is_armed`], this also covers a device that a restarted daemon has inherited.
fn may_be_reset(replica: &Replica, host: NodeId) -> bool {
    let is_same_boot = |record: &NodeRecord| {
        let hello = replica.round().and_then(|round| round.hellos().get(&host));
        hello.is_some_and(|hello| record.boot.as_ref() == Some(&hello.boot))
    };
    is_armed(replica, host) || replica.state().node(host).is_some_and(|it| it.watchdog.wanted && is_same_boot(it))
}

/// The state cannot change without quorum, so after a boot it still describes the member's previous daemon.
fn has_restarted(replica: &Replica, host: NodeId) -> bool {
    let hello = replica.round().and_then(|round| round.hellos().get(&host));
    hello.is_some_and(|hello| !replica.state().stays(&hello.member(host)))
}
