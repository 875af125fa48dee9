//! The habits of real BMCs: they lose power with their host, carry out a command after its sender has gone, and lock an
//! account after failed logins.

use crate::sim::{Sim, SimEvent, WorldEvent};
use belay_proto::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// The policy of IBM's OpenBMC: five failed logins lock the account for five minutes, and each further login restarts
/// that time. Failures count for as long as they do by default in `pam_faillock`.
const FAILED_LOGINS: usize = 5;
const COUNTED_FOR_MS: u64 = 900_000;
const LOCKED_FOR_MS: u64 = 300_000;

/// The account that the fence agents use on one BMC.
#[derive(Debug, Default)]
pub(crate) struct Account {
    /// Its password differs from the one in `cluster.conf`.
    pub(crate) has_other_password: bool,
    failed_at: Vec<u64>,
    /// Zero if it has never been locked.
    pub(crate) locked_until: u64,
}

impl Account {
    pub(super) fn log_in(&mut self, now: u64) -> bool {
        let is_accepted = !self.has_other_password && self.locked_until <= now;
        self.failed_at.retain(|at| !is_accepted && now < at + COUNTED_FOR_MS);
        if !is_accepted {
            self.failed_at.push(now);
        }
        if self.failed_at.len() >= FAILED_LOGINS || now < self.locked_until {
            self.locked_until = now + LOCKED_FOR_MS;
        }
        is_accepted
    }
}

#[derive(Debug, Default)]
pub(crate) struct Bmcs {
    /// The hosts whose BMC has no power.
    pub(crate) dead: BTreeSet<NodeId>,
    pub(crate) accounts: BTreeMap<NodeId, Account>,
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
