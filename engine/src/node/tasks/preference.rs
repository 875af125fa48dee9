//! Which half gets the first chance to claim the witness.
//!
//! A preference only delays the other half. It never keeps that half from winning if the preferred one is dead.

use super::NodeTasks;
use crate::node::{Now, Replica};
use crate::state::Half;
use belay_config::model::Survivor;
use belay_proto::NodeId;

const NOT_PREFERRED_MS: u64 = 1000;
const DEAD_UPLINK_MS: u64 = 2000;

impl NodeTasks {
    /// How long this half waits before its first attempt.
    pub(crate) fn claim_delay_ms(&self, replica: &Replica, half: &Half, now: Now) -> u64 {
        let Some((config, round)) = replica.state().config().zip(replica.round()) else { return 0 };
        let others = Vec::from_iter(config.nodes.keys().copied().filter(|id| !half.voters.contains(id)));
        // A host in this ring is no rival, and neither is one whose heartbeat has stopped.
        let is_rival = |id: &NodeId| !round.hosts().contains(id) && self.witness.has_just_written(replica, *id, now);
        if !others.iter().any(is_rival) {
            return 0;
        }
        let services = replica.state().overview().services;
        let owned = |id: &NodeId| services.on(*id).filter(|(_, it)| it.phase.owner() == Some(*id)).count();
        let rank =
            |hosts: &[NodeId]| (hosts.iter().map(owned).sum::<usize>(), std::cmp::Reverse(hosts.first().copied()));
        let is_preferred = match config.fence_daemon.survivor {
            Survivor::None => true,
            Survivor::Node(id) => half.voters.contains(&id),
            Survivor::Auto => rank(&half.voters) > rank(&others),
        };
        match (self.health.has_dead_uplink(), is_preferred) {
            (true, _) => DEAD_UPLINK_MS,
            (false, false) => NOT_PREFERRED_MS,
            (false, true) => 0,
        }
    }
}
