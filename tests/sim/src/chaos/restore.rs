//! Disaster recovery: restores a backup of the cluster into a new one, in which a host may lose power meanwhile.
//!
//! Services that were disabled or frozen must stay off (S7). The others must start (L1) with the TPM state that they
//! had (S15).

use crate::rng::Rng;
use crate::seed::CONVERGES_WITHIN_MS;
use crate::shape::{ClusterSpec, domain_of};
use crate::sim::{Sim, SimEvent, WorldEvent};
use belay_proto::backup::SavedCluster;
use belay_proto::{ClusterRequest, NodeId};

impl Sim {
    /// Returns false if an invariant is violated.
    pub(crate) fn restore_a_backup(&mut self, rng: &mut Rng) -> bool {
        let Some((_, state)) = self.member() else { return true };
        let (saved, shape) = (state.backup(), ClusterSpec { version: 2, ..self.shape.clone() });
        let empty = ClusterSpec {
            version: 1,
            vms: Vec::new(),
            services: Vec::new(),
            placement: String::new(),
            ..shape.clone()
        };
        self.trace.fault(self.now, "a backup is restored into a new cluster, whose time begins at 0");
        let mut new = Self::new(empty, rng.draw());
        (new.newest_protocol, new.trace.live) = (self.newest_protocol, self.trace.live);
        if new.take_backup(&saved, shape, rng).is_some() {
            new.compare_with_lost_cluster(self, &saved);
        }
        let Some((invariant, what)) = new.facts.violation else { return true };
        self.report_violation(&invariant, format!("after a restore: {what}"));
        false
    }

    /// Boots this empty cluster and restores the backup into it. Returns `None` if an invariant is violated.
    fn take_backup(&mut self, saved: &SavedCluster, shape: ClusterSpec, rng: &mut Rng) -> Option<()> {
        let (host, backup) = (NodeId(1), "backup".to_owned());
        self.power_on_all();
        self.heal();
        self.settle(CONVERGES_WITHIN_MS).then_some(())?;
        self.ask_and_settle(
            host,
            &ClusterRequest::PrepareRestore { backup: backup.clone(), services: saved.services.clone() }.into(),
        )?;
        (self.conf, self.conf_version, self.shape) = (shape.conf(), shape.version, shape);
        if let Some(victim) = rng.pick(&self.ids())
            && rng.chance(50)
        {
            self.after(
                rng.range(0, 1500),
                SimEvent::World(WorldEvent::PowerOff(victim, "loses power during a restore")),
            );
        }
        self.ask_and_settle(
            host,
            &ClusterRequest::Restore { backup, text: self.conf.clone(), replaces: 1, locked: false }.into(),
        )
    }

    fn compare_with_lost_cluster(&mut self, lost: &Self, saved: &SavedCluster) {
        for (service, was) in &saved.services {
            let name = domain_of(service);
            if (!was.enabled || was.frozen) && !self.places(name).is_empty() {
                self.report_violation("S7", format!("{service} runs, although it was disabled or frozen"));
            }
            if self.running_tpm(name).zip(lost.running_tpm(name)).is_some_and(|(now, before)| now != before) {
                self.report_violation("S15", format!("{service} has lost its TPM"));
            }
        }
    }
}
