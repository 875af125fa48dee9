//! Changes the address or the password of a BMC, and checks that its host can still be fenced.
//!
//! Belay does not trust "off" from a changed fence device until the device has reported "on" once. So it has to query
//! the device while the host is still running, or a later failover would be blocked.

use crate::rng::Rng;
use crate::seed::CONVERGES_WITHIN_MS;
use crate::sim::Sim;
use belay_proto::NodeId;

impl Sim {
    /// An administrator on this host changes the device of any host.
    pub(super) fn change_fence_device(&mut self, host: NodeId, rng: &mut Rng) {
        if self.hosts.get(&host).is_some_and(|h| h.powered && h.held_events.is_none()) {
            self.move_bmc(rng.pick(&self.ids()).unwrap_or(host));
            self.write_config(host, rng);
        }
    }

    fn move_bmc(&mut self, host: NodeId) {
        self.shape.version = self.conf_version + 1;
        self.shape.bmc_ports.insert(host.0, 623 + self.shape.version);
    }

    /// Gives the cluster a wrong password for a BMC, for up to 20 minutes. Returns false if that locks the account.
    pub(crate) fn mistype_a_password(&mut self, rng: &mut Rng) -> bool {
        let Some(host) = rng.pick(&self.ids()) else { return true };
        if self.shape.fabric_fencing {
            return true;
        }
        self.bmcs.accounts.entry(host).or_default().has_other_password = true;
        self.shape.version = self.conf_version + 1;
        self.configure_by_command(host);
        let holds = self.run_for(rng.range(30_000, 1_200_000));
        if self.bmcs.accounts.remove(&host).is_some_and(|account| account.locked_until > 0) {
            self.report_violation("L1", format!("the checks of the BMC of node{host} have locked its account"));
            return false;
        }
        holds && self.settle(CONVERGES_WITHIN_MS)
    }

    /// Changes a host's fence device, and cuts the host's power 15 s later. Returns false if an invariant is violated.
    pub(crate) fn lose_a_host_with_a_new_device(&mut self, rng: &mut Rng) -> bool {
        let shape = &self.shape;
        let has_bmc = |id: &NodeId| {
            !shape.fabric_fencing && !shape.unfenceable.contains(&id.0) && !shape.onboard_bmcs.contains(&id.0)
        };
        let Some(host) = rng.pick(&self.ids()).filter(|id| has_bmc(id) && shape.votes.is_empty()) else { return true };
        self.move_bmc(host);
        self.configure_by_command(host);
        if !self.run_for(15_000) {
            return false;
        }
        self.power_off(host, "dies after its fence device has changed");
        if !self.run_for(30_000) {
            return false;
        }
        if self
            .member()
            .is_some_and(|(_, state)| state.victims().any(|(id, it)| id == host && it.last_failure.is_some()))
        {
            self.report_violation("L1", format!("node{host} cannot be fenced with its new device"));
            return false;
        }
        self.settle(CONVERGES_WITHIN_MS)
    }
}
