//! An NFS server that drops the locks of any client whose restart is announced, and the checks that this never harms a
//! living host.
//!
//! The daemons use the real driver. An announcement is one call here, which a stalled thread may make late, and which
//! may then stay in the network or in the server's queue for a while.

use crate::checks::stability::LateCause;
use crate::rng::Rng;
use crate::sim::{DaemonEvent, Sim, SimEvent, WorldEvent};
use crate::world::hypervisor::Origin;
use belay_driver::Moment;
use belay_driver::nfs_locks::Announcement;
use belay_engine::node::Event;
use belay_engine::work::Assignments;
use belay_proto::nfs::{NfsClient, Server, Share, Support};
use belay_proto::{NodeId, Timestamp};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

const INVARIANT: &str = "NFS locks";
const SERVER: Server =
    Server { address: SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(192, 0, 2, 1), 2049)), minor: 2 };
/// The daemon's limit of 30 s, and a second for the drift of its clock and the commit of the proof.
const SENT_WITHIN_MS: u64 = 31_000;

#[derive(Debug)]
pub(crate) struct NfsServer {
    /// Whether it passes the test with a throw-away identity.
    pub(crate) passes_test: bool,
    /// The hosts whose hostname is not their node name.
    pub(crate) hostnames: BTreeMap<NodeId, String>,
    /// How long a call waits before it is sent, and how long it then travels, in milliseconds. `None` for random times.
    pub(crate) delays: Option<(u64, u64)>,
    /// When a daemon first heard of each proof.
    proofs: BTreeMap<(NodeId, Timestamp), u64>,
    /// When each daemon has last published that an absent host still writes, by the daemon and that host.
    writes: BTreeMap<(NodeId, NodeId), Timestamp>,
    rng: Rng,
}

impl NfsServer {
    /// A server that works, and calls that are on time.
    pub(crate) fn new() -> Self {
        let (hostnames, proofs, writes) = Default::default();
        Self { passes_test: true, hostnames, delays: Some((1, 20)), proofs, writes, rng: Rng::new(0) }
    }

    /// In a few seeds the server fails its test, or a host has a name that is not unique.
    pub(crate) fn draw(mut rng: Rng) -> Self {
        let name = if rng.chance(25) { rng.pick(&["node1", "localhost"]) } else { None };
        let hostnames = name.map(|name| (NodeId(2), name.to_owned())).into_iter().collect();
        Self { passes_test: rng.chance(90), hostnames, delays: None, rng, ..Self::new() }
    }

    fn client(&self, host: NodeId, is_tested: bool) -> NfsClient {
        let support = match (is_tested, self.passes_test) {
            (false, _) => Support::Untested,
            (true, true) => Support::Tested(SERVER),
            (true, false) => Support::Failed("it rejects calls from this host".to_owned()),
        };
        NfsClient {
            hostname: self.hostnames.get(&host).cloned().unwrap_or_else(|| format!("node{host}")),
            identifier: None,
            shares: vec![Share { source: "nas:/vms".to_owned(), point: "/vms".to_owned(), support }],
        }
    }

    fn delay(&mut self, longest: u64) -> u64 {
        let longest = if self.rng.chance(30) { longest } else { 50 };
        self.rng.range(1, longest)
    }
}

impl Sim {
    /// Tells a host's node about its share, if anything has changed.
    pub(crate) fn read_nfs_sensor(&mut self, host: NodeId) {
        let Some((server, daemon)) = self.nfs.as_ref().zip(self.daemon(host)) else { return };
        let client = server.client(host, daemon.sensors.watched.tests_nfs_servers);
        if self.daemon_mut(host).is_some_and(|it| it.sensors.nfs.replace(client.clone()).as_ref() != Some(&client)) {
            self.node_event(host, Event::Nfs(client));
        }
    }

    /// An event has a date, but a proof has the cluster's time, which differs after the hosts' clocks have been set.
    pub(crate) fn note_heartbeat_for_nfs(&mut self, host: NodeId, absent: NodeId, date: Timestamp) {
        let time = self.daemon(host).map(|daemon| daemon.node.state().time_at(date));
        if let Some((server, time)) = self.nfs.as_mut().zip(time) {
            server.writes.insert((host, absent), time);
        }
    }

    pub(crate) fn assign_announcements(&mut self, host: NodeId, assignments: &Assignments) {
        let (now, sim_now) = (self.now_of(host), self.now);
        let Some(server) = &mut self.nfs else { return };
        for fenced in assignments.fenced.iter() {
            server.proofs.entry((fenced.node, fenced.proven_at)).or_insert(sim_now);
        }
        // A late call would break new locks, so such a host must get no service for a minute. Failbacks to it can
        // therefore begin long after the faults have ended, and that justifies them for L2.
        let state = self.daemon(host).map(|daemon| daemon.node.state());
        let is_paused =
            |id: &NodeId| state.and_then(|state| state.node(*id)).is_some_and(|it| it.nfs_restart.is_some());
        let paused = Vec::from_iter(self.ids().into_iter().filter(is_paused));
        // After a split, the cluster's time can be behind that of the side which has lost. So a heartbeat from an absence
        // that has ended could seem newer than a later proof.
        let is_member = |id: &NodeId| state.and_then(|state| state.node(*id)).is_some_and(|it| it.in_view());
        let members = Vec::from_iter(self.ids().into_iter().filter(is_member));
        if let Some(server) = &mut self.nfs {
            server.writes.retain(|(reader, absent), _| *reader != host || !members.contains(absent));
        }
        self.facts.late_causes.extend(paused.into_iter().map(LateCause::Host));
        let Some(daemon) = self.daemon_mut(host) else { return };
        let time = daemon.node.state().time().max(daemon.node.state().time_at(now.wall));
        for announcement in daemon.announcements.assign(&assignments.fenced, time, Moment(now.mono_ms)) {
            let Some(server) = &mut self.nfs else { return };
            let late = server.delays.map_or_else(|| server.delay(70_000), |(late, _)| late);
            self.daemon_after(host, late, DaemonEvent::Announce(Box::new(announcement)));
        }
    }

    /// The thread of an announcement gets to make its call.
    pub(crate) fn announce(&mut self, from: NodeId, announcement: &Announcement) {
        let now = Moment(self.now_of(from).mono_ms);
        if !self.daemon(from).is_some_and(|daemon| daemon.announcements.allows(announcement, now)) {
            return;
        }
        let owner = announcement.identity.owner.clone();
        if let Some(fault) = self.fault_of_announcement(from, announcement) {
            self.report_violation(INVARIANT, format!("node{from} announces the restart of '{owner}', but {fault}"));
        }
        let Some(server) = &mut self.nfs else { return };
        let travels = server.delays.map_or_else(|| server.delay(25_000), |(_, travels)| travels);
        self.after(travels, SimEvent::World(WorldEvent::RestartIsAnnounced(owner)));
    }

    fn fault_of_announcement(&self, from: NodeId, announcement: &Announcement) -> Option<&'static str> {
        let (server, state) = (self.nfs.as_ref()?, self.daemon(from)?.node.state());
        let (host, owner) = (announcement.host, &announcement.identity.owner);
        let age = self.now - server.proofs.get(&(host, announcement.proven_at))?;
        let is_on = state.config().is_some_and(|config| config.fence_daemon.release_nfs_locks == Some(true));
        let faults = [
            (!is_on, "the feature is turned off"),
            (!server.passes_test, "the server has not passed the test"),
            (self.clients_named(owner) != [host] || owner.ends_with("localhost"), "that name is not unique"),
            (state.node(host).is_some_and(|record| record.in_view()), "that host has rejoined"),
            (server.writes.get(&(from, host)) > Some(&announcement.proven_at), "that host has written since"),
            (age > SENT_WITHIN_MS && !self.facts.clock_jumped, "the proof is too old"),
        ];
        faults.into_iter().find_map(|(applies, fault)| applies.then_some(fault))
    }

    fn clients_named(&self, owner: &str) -> Vec<NodeId> {
        let is_named =
            |host: &NodeId| self.nfs.as_ref().is_some_and(|it| it.client(*host, true).identity(SERVER).owner == owner);
        self.ids().into_iter().filter(is_named).collect()
    }

    /// The call reaches the server, which does not care whether the client is alive.
    pub(crate) fn restart_is_announced(&mut self, owner: &str) {
        self.trace.fault(self.now, &format!("the NFS server drops the locks of '{owner}'"));
        for host in self.clients_named(owner) {
            // Belay cannot keep an administrator from starting a guest on a host that has just booted, or from
            // declaring a running host off.
            let mut domains = self.hosts.get(&host).into_iter().flat_map(|h| h.hypervisor.domains.iter());
            if let Some((name, _)) = domains.find(|(_, domain)| !domain.by_hand && domain.origin != Origin::Exempt) {
                self.report_violation(INVARIANT, format!("{name} runs on node{host}, and loses its locks"));
            }
            self.release_locks_of(host);
        }
    }
}
