//! Checks that Belay never fences a healthy host, and that no watchdog resets one (S11).
//!
//! Health is taken from the simulated world, not from what the engine believes. A host counts as healthy if it has had
//! no fault for 15 s, and is in one ring with a majority of such hosts. The delay excuses a fencing that began for a
//! real fault, just before that fault cleared.

use crate::checks::excuses::Excuse;
use crate::sim::{Daemon, Host, Sim};
use crate::world::resource_orders::Stage;
use belay_proto::NodeId;
use belay_proto::alarm::AlarmKind;
use belay_proto::entry::{ClusterRequest, Request};

/// Within this time, Belay must notice that a fault has cleared, and cancel the fencing that it caused.
const NOTICED_WITHIN_MS: u64 = 15_000;
/// How often health is sampled, to catch changes that come without an event of the world.
const LOOK_EVERY_MS: u64 = 1000;
/// How long renewing a watchdog lease takes: one heartbeat to become a member again, and one to be acknowledged.
const LEASE_RETURNS_WITHIN_MS: u64 = 2500;

impl Sim {
    /// Records which hosts are unhealthy now.
    pub(crate) fn note_troubles(&mut self) {
        self.facts.next_look_ms = self.now + LOOK_EVERY_MS;
        let troubled: Vec<NodeId> = self.hosts.values().filter(|h| self.is_troubled(h)).map(|h| h.id).collect();
        self.have_trouble(&troubled);
    }

    pub(crate) fn have_trouble(&mut self, hosts: &[NodeId]) {
        self.facts.troubled_ms.extend(hosts.iter().map(|host| (*host, self.now)));
    }

    fn is_troubled(&self, h: &Host) -> bool {
        let runs =
            h.daemon.as_ref().is_some_and(|it| it.attached && it.held_events.is_none() && !it.node.is_incompatible());
        let is_member =
            h.group.is_some_and(|key| self.is_intact(key)) && h.quorum_report.is_some_and(|(_, quorate)| quorate);
        let disk = h.disk.full_until > self.now || h.disk.busy && self.failure_rates.write_slow > 0;
        let vms = h.hypervisor.has_storage_trouble() || self.libvirt_is_silent(h.id);
        let remains = h.resources.agent.records.values().any(|it| matches!(it.stage, Stage::Busy | Stage::Remains(_)));
        !runs || !is_member || disk || vms || remains || self.resource_agent_is_away(h.id) || h.shuts_down.is_some()
    }

    fn is_healthy(&self, h: &Host) -> bool {
        !self.is_troubled(h) && self.facts.troubled_ms.get(&h.id).is_none_or(|at| at + NOTICED_WITHIN_MS < self.now)
    }

    /// Whether this host is healthy, and shares its ring with a healthy majority. Without that, the cluster cannot
    /// tell.
    fn is_known_as_healthy(&self, host: NodeId) -> bool {
        let Some(own) = self.hosts.get(&host).filter(|h| self.is_healthy(h)) else { return false };
        // A host that has lost its state must not vote until a majority of the others has given it the state again.
        let has_lost_state = |daemon: &Daemon| {
            daemon.node.status(self.now_of(host)).alarm_details.iter().any(|alarm| alarm.is(AlarmKind::HostLostState))
        };
        let votes_with_it = |h: &&Host| h.group == own.group && !h.daemon.as_ref().is_some_and(has_lost_state);
        let healthy = self.hosts.values().filter(|h| self.is_healthy(h)).filter(votes_with_it);
        let votes = |h: &Host| self.shape.votes.get(&h.id).copied().unwrap_or(1);
        healthy.map(votes).sum::<u32>() * 2 > self.hosts.values().map(votes).sum()
    }

    /// Runs when a member starts a fence agent against the victim.
    pub(crate) fn check_health_of_victim(&mut self, host: NodeId, victim: NodeId) {
        let ring = |id: &NodeId| self.hosts.get(id).and_then(|h| h.group);
        if ring(&host) == ring(&victim) && [host, victim].into_iter().all(|id| self.is_known_as_healthy(id)) {
            self.report_violation("S11", format!("node{host} fences node{victim}, which is healthy"));
        }
    }

    /// Runs when a watchdog is about to reset its host.
    pub(crate) fn check_reset(&mut self, host: NodeId) {
        // Excused: a request to fence a host stops the renewal of its lease. If `belay disarm` cancels that request at
        // the last moment, the lease cannot be renewed in time, and the answer warns that the host may still be reset.
        let is_disarmed =
            self.hosts.keys().filter_map(|id| self.daemon(*id)).any(|daemon| daemon.node.state().disarmed().is_some());
        let fence = Request::Cluster(ClusterRequest::Fence { node: host });
        let mut asked = self.facts.requests.values().filter(|asked| asked.request == fence && asked.answer.is_some());
        let is_too_late = is_disarmed && asked.any(|asked| asked.answered_ms + LEASE_RETURNS_WITHIN_MS > self.now);
        if self.is_known_as_healthy(host)
            && !self.is_to_be_fenced_on_request(host)
            && !self.excuse(Excuse::DisarmedTooLate, is_too_late)
        {
            self.report_violation("S11", format!("the watchdog of node{host} resets it, although it is healthy"));
        }
    }
}
