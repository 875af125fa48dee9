//! Faults that replace a file: a new `cluster.conf`, which reaches the hosts one by one, or a damaged or outdated
//! store.

use crate::rng::Rng;
use crate::shape::VmShape;
use crate::sim::{DaemonEvent, Host, Sim, SimEvent, WorldEvent};
use belay_proto::{ClusterRequest, NodeId};

impl Sim {
    /// An administrator writes a new `cluster.conf` on one host, and perhaps copies it to the hosts that are up.
    pub(crate) fn change_config(&mut self, host: NodeId, rng: &mut Rng) {
        if !self.hosts.get(&host).is_some_and(|h| h.powered && h.held_events.is_none()) {
            return;
        }
        let before = self.shape.clone();
        self.shape.version = self.conf_version + 1;
        let last = self.shape.vms.len().saturating_sub(1);
        let place = usize::try_from(rng.range(0, last as u64)).unwrap_or(0);
        match rng.range(0, 3) {
            0 if self.shape.vms.len() < 8 => {
                let name = format!("new {}", self.shape.version);
                self.shape.vms.push(VmShape::draw(rng, &name, self.shape.hosts));
            }
            1 if self.shape.vms.len() > 1 => {
                self.shape.vms.remove(place);
            }
            _ => {
                if let Some(vm) = self.shape.vms.get_mut(place) {
                    let name = vm.name.clone();
                    *vm = VmShape::draw(rng, &name, self.shape.hosts);
                }
            }
        }
        let reading = belay_config::read("cluster.conf", &self.shape.conf());
        if reading.cluster.is_none() {
            self.shape = before;
            return;
        }
        self.write_config(host, rng);
    }

    /// An administrator gives one host extra votes, or removes them again. No host gets a majority by itself.
    pub(crate) fn change_votes(&mut self, host: NodeId, rng: &mut Rng) {
        // A host that has never had the state counts the votes in its own file, and with a new file could found a
        // second cluster. That is a known limit (decision 018), so wait until all hosts have the state.
        let founded = self.hosts.values_mut().all(|h| h.disk.has_config());
        if !founded || !self.hosts.get(&host).is_some_and(|h| h.powered && h.held_events.is_none()) {
            return;
        }
        let votes = u32::try_from(rng.range(1, u64::from(self.shape.hosts) - 1)).unwrap_or(1);
        self.shape.version = self.conf_version + 1;
        self.shape.votes = self.hosts.keys().map(|id| (*id, if *id == host { votes } else { 1 })).collect();
        self.trace.fault(self.now, &format!("node{host} gets {votes} votes, and each other host one"));
        for other in self.ids() {
            if other != host && rng.chance(50) {
                self.stop_writes(other, rng.range(200, 6000), true);
            }
        }
        self.write_config(host, rng);
    }

    /// An administrator submits the current `ClusterSpec` as the configuration, as `belay vm add` or
    /// `belay node remove` do.
    pub(crate) fn configure_by_command(&mut self, host: NodeId) {
        (self.conf, self.conf_version) = (self.shape.conf(), self.shape.version);
        self.facts.limits_changed();
        let replaces =
            self.daemon(host).and_then(|daemon| daemon.node.state().config()).map_or(0, |config| config.version);
        self.ask_with_new_id(
            host,
            &ClusterRequest::Configure { text: self.conf.clone(), replaces, definitions: [].into() }.into(),
        );
    }

    pub(super) fn write_config(&mut self, host: NodeId, rng: &mut Rng) {
        if self.uses_commands {
            return self.configure_by_command(host);
        }
        (self.conf, self.conf_version) = (self.shape.conf(), self.shape.version);
        self.facts.limits_changed();
        self.trace.fault(self.now, &format!("configuration version {} is written on node{host}", self.shape.version));
        self.config_arrives(host);
        // Half of the administrators leave it to the cluster to copy the file.
        if rng.chance(50) {
            for other in self.ids() {
                let delay = rng.range(0, 5000);
                self.after(delay, SimEvent::World(WorldEvent::ConfigArrives(other)));
            }
        }
        if rng.chance(30) {
            self.cut_power_in_change(host, rng);
        }
    }

    /// The host with the new file, or all hosts, lose their power between any two steps of the change.
    fn cut_power_in_change(&mut self, host: NodeId, rng: &mut Rng) {
        let at = rng.range(0, 500);
        for victim in if rng.chance(50) { vec![host] } else { self.ids() } {
            let off = WorldEvent::PowerOff(victim, "loses power while the configuration changes");
            self.after(at, SimEvent::World(off));
            self.after(at + rng.range(1000, 20_000), SimEvent::World(WorldEvent::PowerOn(victim)));
        }
    }

    pub(crate) fn config_arrives(&mut self, host: NodeId) {
        let (version, text) = (self.conf_version, self.conf.clone());
        let Some(h) = self.hosts.get_mut(&host).filter(|h| h.powered && h.held_events.is_none() && h.conf.0 < version)
        else {
            return;
        };
        h.conf = (version, text);
        self.daemon_after(host, 200, DaemonEvent::Config);
    }

    /// Damages the store of a host. Its daemon must not be running.
    pub(crate) fn damage_store(&mut self, host: NodeId) -> Result<(), String> {
        let h = self.hosts.get_mut(&host).filter(|h| h.daemon.is_none());
        h.ok_or("its daemon runs: stop it first, or switch the host off")?.disk.damage();
        self.trace.fault(self.now, &format!("the store of node{} is damaged", host.0));
        Ok(())
    }

    /// Power-cycles a host, which boots with an older copy of its store.
    ///
    /// The store is only rolled back if a majority without this host has all its entries. Otherwise the fault itself
    /// would destroy committed entries, and violate S5 without any bug in Belay.
    pub(crate) fn restore_old_store(&mut self, host: NodeId, for_ms: u64, rng: &mut Rng) {
        let Some(last) = self.hosts.get(&host).map(|h| h.disk.last()) else { return };
        // Compare log hashes, because a different history may have the same length.
        let chain = self.hosts.get(&host).and_then(|h| h.disk.chain(last));
        let same = |h: &&Host| h.id != host && h.powered && chain.is_some() && h.disk.chain(last) == chain;
        let have = self.hosts.values().filter(same).count();
        self.power_off(host, "loses power");
        self.after(for_ms, SimEvent::World(WorldEvent::PowerOn(host)));
        // After a change of votes, this host and any one other may be a majority, so all others must have the entries.
        let needed = if self.shape.votes.is_empty() { self.hosts.len() / 2 + 1 } else { self.hosts.len() - 1 };
        // With a tie-breaker, this host and others that lack the entries may be a half. The witness records no term of a
        // majority, so no program could tell that half from one that is up to date.
        if self.shape.two_node || self.shape.tie_breaker || have < needed {
            return;
        }
        if let Some(h) = self.hosts.get_mut(&host) {
            let keep = usize::try_from(rng.range(0, h.disk.entries() as u64)).unwrap_or(0);
            h.disk.roll_back(keep);
            let text = format!("node{host} gets an older copy of its store, up to entry {}", h.disk.last());
            self.trace.fault(self.now, &text);
        }
    }
}
