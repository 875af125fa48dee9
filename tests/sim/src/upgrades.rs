//! Rolling upgrades and downgrades of Belay while VMs keep running.
//!
//! An older build is simulated by the current code, limited to the protocol of the last release.

use crate::checks::stability::LateCause;
use crate::rng::Rng;
use crate::sim::{Sim, SimEvent, WorldEvent};
use belay_engine::life::{Phase, StartWhen};
use belay_proto::entry::Departure;
use belay_proto::{NodeId, Protocol, Software};

/// A build that administrators can install.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Build {
    /// It knows no protocol after that of the last release.
    Older,
    /// It knows all protocols.
    Newer,
}

impl Sim {
    pub(crate) fn software_of(&self, host: NodeId) -> Software {
        let is_older = self.hosts.get(&host).is_some_and(|h| h.build == Build::Older);
        Software { newest: if is_older { Protocol::RELEASED } else { self.newest_protocol }, ..Software::this_build() }
    }

    /// Makes all hosts begin with the older build. Call it before they boot.
    pub fn begin_with_older_build(&mut self) {
        self.hosts.values_mut().for_each(|host| host.build = Build::Older);
    }

    /// Installs a build on a host, whose daemon restarts with it.
    pub fn install_build(&mut self, host: NodeId, build: Build) {
        let Some(h) = self.hosts.get_mut(&host).filter(|h| h.build != build) else { return };
        h.build = build;
        self.trace.fault(self.now, &format!("the {build:?} build is installed on node{host}"));
        if self.daemon(host).is_some_and(|daemon| daemon.held_events.is_some()) {
            // systemd kills a daemon that does not exit.
            return self.kill_daemon(host);
        }
        // The restart is a membership change, at which a service that an administrator has stopped starts again, as in
        // rgmanager.
        let services = self.member().into_iter().flat_map(|(_, state)| state.services());
        let stopped = services.filter(|(_, record)| record.phase == Phase::Stopped { wanted: StartWhen::AtNextView });
        let causes: Vec<LateCause> = stopped.map(|(name, _)| LateCause::of_service(name)).collect();
        self.facts.late_causes.extend(causes);
        self.leave(host, Departure::Keep);
    }

    /// In one run of three, schedules an upgrade from the last release, at a different time on each host. Some hosts
    /// also get the older build installed again.
    pub(crate) fn plan_upgrades(&mut self, rng: &mut Rng) {
        if !rng.chance(33) {
            return;
        }
        for host in self.ids() {
            let at = rng.range(1000, 300_000);
            self.after(at, SimEvent::World(WorldEvent::Install(host, Build::Newer)));
            if rng.chance(15) {
                let again = at + rng.range(1000, 100_000);
                self.after(again, SimEvent::World(WorldEvent::Install(host, Build::Older)));
            }
        }
        self.begin_with_older_build();
        self.upgrades = true;
    }

    /// When everything works again, administrators finish the upgrade, one host after the other.
    pub(crate) fn finish_upgrades(&mut self) {
        if self.upgrades {
            for (host, turn) in self.ids().into_iter().zip(1..) {
                self.after(60_000 * turn, SimEvent::World(WorldEvent::Install(host, Build::Newer)));
            }
        }
    }
}
