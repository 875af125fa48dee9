//! The habits of real BMCs: they lose power with their host, carry out a command after its sender has gone, and lock an
//! account after failed logins.

use crate::sim::{Sim, SimEvent, WorldEvent};
use belay_proto::NodeId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct Bmcs {
    /// The hosts whose BMC has no power.
    pub(crate) dead: BTreeSet<NodeId>,
    /// When each BMC carries out an "off" that it has accepted.
    accepted: BTreeMap<NodeId, u64>,
    /// The hosts that a BMC has switched off after its agent was stopped, and that have not booted since.
    pub(crate) switched_late: BTreeSet<NodeId>,
}

impl Sim {
    /// A BMC accepts the command to switch its host off, and needs this long for it.
    pub(super) fn accept_off(&mut self, victim: NodeId, takes: u64) {
        self.bmcs.accepted.insert(victim, self.now + takes + 1);
        self.after(takes + 1, SimEvent::World(WorldEvent::LateOff(victim)));
    }

    /// The agent has lived to see the power go off.
    pub(super) fn off_is_carried_out(&mut self, victim: NodeId) {
        self.bmcs.accepted.remove(&victim);
    }

    pub(super) fn switch_off_late(&mut self, victim: NodeId) {
        let host = self.wired_to(victim);
        if self.bmcs.accepted.get(&victim) == Some(&self.now) && self.hosts.get(&host).is_some_and(|h| h.powered) {
            self.power_off(host, "is switched off by a BMC whose agent has gone");
            self.bmcs.switched_late.insert(host);
        }
    }
}
