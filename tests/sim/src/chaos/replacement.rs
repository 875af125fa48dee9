//! A host dies together with its BMC. The administrator removes it with a command, and later adds it again.

use super::lasting::LastingFault;
use crate::rng::Rng;
use crate::seed::CONVERGES_WITHIN_MS;
use crate::sim::Sim;
use belay_proto::NodeId;

impl Sim {
    /// Returns false if an invariant is violated.
    pub(crate) fn replace_a_host(&mut self, rng: &mut Rng) -> bool {
        let (last, first) = (NodeId(self.shape.hosts), NodeId(1));
        // The others must keep their quorum, and must not become a cluster of two.
        if self.shape.hosts < 4 || !self.shape.votes.is_empty() {
            return true;
        }
        self.broken.insert(last, LastingFault::PowerAndDevice);
        self.power_off(last, "dies, and is to be replaced");
        if !self.run_for(rng.range(7000, 40_000)) {
            return false;
        }
        let before = (self.conf.clone(), self.conf_version);
        (self.shape.hosts, self.shape.version) = (last.0 - 1, self.conf_version + 1);
        self.configure_by_command(first);
        if !self.run_for(5000) {
            return false;
        }
        if self.member().is_some_and(|(_, state)| state.node(last).is_some()) {
            // Belay has refused the removal, for example because fencing the host has not failed yet.
            (self.conf, self.conf_version) = before;
        }
        if !self.settle(CONVERGES_WITHIN_MS) {
            return false;
        }
        (self.shape.hosts, self.shape.version) = (last.0, self.conf_version + 1);
        self.configure_by_command(first);
        self.broken.clear();
        if let Some(host) = self.hosts.get_mut(&last) {
            host.conf = (self.conf_version, self.conf.clone());
        }
        self.settle(CONVERGES_WITHIN_MS)
    }
}
