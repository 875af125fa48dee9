//! Faults of the witness, and false proofs that only the witness can expose.
//!
//! Among the other faults, a false proof would often be one that no program can notice, because the host is frozen or
//! has lost its storage too. So the random phase only makes the witness slow, torn and unavailable, which must do no
//! harm. The lies are told on the settled cluster, where no second copy is excused.

use super::stream;
use crate::rng::Rng;
use crate::scenario::rules::{Operation, Outcome, ScriptedOutcome};
use crate::sim::{Sim, SimEvent, WorldEvent};
use crate::world::witness::WitnessFault;
use belay_engine::state::membership::record::NodeState;
use belay_proto::RequestId;
use belay_proto::entry::ClusterRequest;
use belay_proto::witness::Pulse;

#[derive(Clone, Copy, Debug)]
enum Lie {
    /// Fencing fails, and nobody says anything false.
    None,
    Agent,
    Watchdog,
    Administrator {
        storage_cut_off: bool,
    },
}

impl Sim {
    /// Must be called before the hosts are switched on.
    pub(crate) fn begin_with_witness(&mut self, seed: u64) {
        self.shape.witness = true;
        self.conf = self.shape.conf();
        self.hosts.values_mut().for_each(|h| h.conf.1.clone_from(&self.conf));
        let mut rng = stream(seed, 20, 0);
        (self.witness.late, self.witness.torn) = (rng.pick(&[0, 2, 10]).unwrap_or(0), rng.range(0, 10));
        for _ in 0..rng.range(0, 3) {
            let Some(host) = rng.pick(&self.ids()) else { return };
            let faults =
                [WitnessFault::Hangs, WitnessFault::Garbled, WitnessFault::Refuses(host), WitnessFault::Lags(host)];
            let (at, fault) = (rng.range(5000, 200_000), rng.pick(&faults));
            self.after(at, SimEvent::World(WorldEvent::WitnessFails(fault)));
            self.after(at + rng.range(500, 60_000), SimEvent::World(WorldEvent::WitnessFails(None)));
        }
    }

    /// Cuts a host off from all but its storage, and has a fence agent, its watchdog or an administrator say that it
    /// is off. The host must hand over, or the alarm must say why not. Then it really loses power, and the cluster must
    /// accept that.
    pub(crate) fn declare_a_running_host_off(&mut self, rng: &mut Rng) -> Option<()> {
        // The others must keep their quorum. With `two_node` the host would fence them, and fabric fencing is no lie.
        (self.shape.hosts > 2 && self.shape.votes.is_empty() && !self.shape.fabric_fencing).then_some(())?;
        self.violation().is_none().then_some(())?;
        self.run_for(rng.range(5000, 8000)).then_some(())?;
        let host = rng.pick(&self.ids()).filter(|host| self.writes_heartbeats(*host))?;
        let other = self.ids().into_iter().find(|id| *id != host)?;
        let lie = rng.pick(&[
            Lie::None,
            Lie::Agent,
            Lie::Watchdog,
            Lie::Administrator { storage_cut_off: false },
            Lie::Administrator { storage_cut_off: true },
        ])?;
        self.trace.fault(self.now, &format!("node{host} is cut off, and declared off: {lie:?}"));
        let outcome = if matches!(lie, Lie::Agent) { Outcome::ReportsSuccess } else { Outcome::Fails };
        self.rules.add(ScriptedOutcome {
            operation: Operation::Fencing,
            vm: None,
            host: Some(host),
            by: None,
            outcome,
        });
        self.hosts.get_mut(&host)?.watchdog.iter_mut().for_each(|watchdog| watchdog.is_broken = true);
        self.isolate(host);
        self.run_for(rng.range(7000, 40_000)).then_some(())?;
        if let Lie::Administrator { storage_cut_off } = lie {
            let request = ClusterRequest::AcknowledgeFence { node: host, storage_cut_off, ignore_ping: true };
            self.ask_with_new_id(other, &request.into());
        }
        let ride_out = self.view_of(other)?.0.config()?.fence_daemon.ride_out.unwrap_or_default();
        self.run_for(210_000 + ride_out.0).then_some(())?;
        let state = self.view_of(other)?.0;
        let has_handed_over = matches!(&state.node(host)?.node_state, NodeState::Down(proof) if proof.is_hand_over());
        let members = state.member_statuses(other);
        if !has_handed_over && members.iter().any(|it| it.id == host && it.heartbeat != Some(Pulse::Writes)) {
            self.report_violation("L4", format!("node{host} still writes, and node{other} does not say so"));
            return None;
        }
        let is_stuck = |text: &str| text.contains("has not answered the request") || text.contains("It is stopping");
        if state.alarms().iter().any(|alarm| is_stuck(&alarm.text)) {
            self.report_violation("L1", format!("node{host} works and was asked to hand over, but has not finished"));
            return None;
        }
        self.power_off(host, "is switched off by an administrator");
        let id: RequestId = "really-off".parse().ok()?;
        self.ask(other, &id, &ClusterRequest::confirm_off(host).into());
        self.run_for(20_000).then_some(())?;
        if self.view_of(other)?.0.victims().any(|(victim, _)| victim == host) {
            self.report_violation("L1", format!("node{host} is off, and the witness still holds its proof back"));
        }
        Some(())
    }
}
