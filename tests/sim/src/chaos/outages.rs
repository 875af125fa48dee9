//! Outages of the network: one host's cable is pulled, or the only switch reboots. They last from a moment to minutes.

use crate::rng::Rng;
use crate::sim::{Sim, SimEvent, WorldEvent};
use crate::world::host_health::HostPart;
use belay_proto::NodeId;

/// The ports of a switch come up within this time of each other, which `quorum_grace` covers.
const PORTS_APART_MS: u64 = 45_000;
/// How long a host needs to rejoin once its port is up.
const REJOINS_WITHIN_MS: u64 = 6000;
/// For how long a half without carrier leaves the tie-breaker to the other one.
const CARRIER_AWAITED_MS: u64 = 300_000;

impl Sim {
    /// Takes the carrier from these hosts.
    pub(super) fn begin_outage(&mut self, hosts: &[NodeId], rng: &mut Rng) {
        let longest = rng.pick(&[4000, 15_000, 60_000, 360_000]).unwrap_or_default();
        let first_ms = rng.range(200, longest);
        for host in hosts {
            let is_down_for = first_ms + rng.range(0, PORTS_APART_MS.min(longest) * u64::from(hosts.len() > 1));
            self.isolate(*host);
            self.lose_part(*host, HostPart::Cable, is_down_for);
            self.after(is_down_for, SimEvent::World(WorldEvent::PortUp(*host)));
            self.facts.last_port_up_ms = self.facts.last_port_up_ms.max(self.now + is_down_for);
        }
    }

    /// The longest outage of these hosts that costs no VM its process, by the manual and for the present configuration.
    pub(super) fn tolerated_outage_ms(&self, hosts: &[NodeId]) -> u64 {
        let Some((state, config)) = self.member().and_then(|(_, state)| Some((state, state.config()?))) else {
            return 0;
        };
        let settings = &config.fence_daemon;
        let is_switch = hosts.len() > 1;
        let grace =
            if self.shape.witness { settings.quorum_grace } else { settings.silent_grace.unwrap_or_default() }.0;
        let has_half = |votes: u32| 2 * votes == config.nodes.values().map(|node| node.votes).sum::<u32>();
        let most_votes = config.nodes.values().map(|node| node.votes).max().unwrap_or_default();
        // A host that keeps its quorum alone sees only that the others are lost, as if their cables were pulled.
        let until_fenced = if !is_switch || config.two_node || most_votes >= config.quorum() {
            grace
        } else if config.tie_breaker().is_some() && has_half(most_votes) {
            CARRIER_AWAITED_MS
        } else {
            u64::MAX
        };
        // A witness whose reads take seconds renews no lease in time.
        let reads_witness =
            |host| self.witness.late == 0 && state.node(host).is_some_and(|it| it.watchdog.reads_witness());
        let may_reset = self.ids().into_iter().any(|host| self.has_armed_watchdog(host) && !reads_witness(host));
        let until_reset = if may_reset { settings.ride_out.unwrap_or_default().0 } else { u64::MAX };
        until_fenced.min(until_reset).saturating_sub(REJOINS_WITHIN_MS)
    }
}
