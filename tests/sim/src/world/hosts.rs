//! Power, crashes, freezes and restarts of hosts and daemons.

use crate::chaos::lasting::LastingFault;
use crate::sim::{DaemonEvent, HostEvent, Sim, SimEvent, WorldEvent};
use crate::upgrades::Build;
use crate::world::resources::Resources;
use belay_engine::node::Event;
use belay_proto::NodeId;
use belay_proto::entry::{Departure, GoneReason};

/// A host that shuts down goes off after this time, even if its daemon has not exited.
const SHUTDOWN_MS: u64 = 360_000;

impl Sim {
    pub(crate) fn world_event(&mut self, event: WorldEvent) {
        match event {
            WorldEvent::FormRing(host) => self.reform(host),
            // A real host cannot reboot and rejoin before corosync has noticed its absence. Delay the boot likewise,
            // because this host has no daemon that could report its new boot id.
            WorldEvent::PowerOn(host)
                if self.broken.get(&host) == Some(&LastingFault::Daemon)
                    && self.facts.fenced_at.get(&host).is_some_and(|at| self.now < at + 3000) =>
            {
                self.after(3000, SimEvent::World(WorldEvent::PowerOn(host)));
            }
            WorldEvent::PowerOn(host) => self.power_on(host),
            // Drop faults that were scheduled for a time after the end of the faults.
            WorldEvent::PowerOff(..)
            | WorldEvent::LateOff(_)
            | WorldEvent::Split(..)
            | WorldEvent::Submit(..)
            | WorldEvent::StartByHand(..)
            | WorldEvent::RemoveByHand(..)
                if self.after_faults => {}
            WorldEvent::LateOff(host) => self.switch_off_late(host),
            WorldEvent::LeaseExpires => self.release_expired_locks(),
            WorldEvent::RestartIsAnnounced(owner) => self.restart_is_announced(&owner),
            WorldEvent::StorageAnswers(host) => self.set_storage_fault(host, None),
            WorldEvent::PowerOff(host, why) => {
                self.power_off(host, why);
                let delay = self.rng.range(5000, 30_000);
                self.after(delay, SimEvent::World(WorldEvent::PowerOn(host)));
            }
            WorldEvent::Install(_, Build::Older) if self.after_faults => {}
            WorldEvent::NotFed(host, fed) => self.not_fed(host, fed),
            WorldEvent::Thaw(host) => self.thaw(host),
            WorldEvent::ThawDaemon(host, run_id) => self.thaw_daemon(host, run_id),
            WorldEvent::CorosyncStops(host) => self.corosync_stops(host),
            WorldEvent::CorosyncUp(host, boot) => self.corosync_up(host, boot),
            WorldEvent::AgentUp(host, run_id) => self.agent_up(host, run_id),
            WorldEvent::PortUp(host) => self.reconnect(host),
            WorldEvent::Rejoin => self.rejoin(),
            WorldEvent::Split(one, other) => self.partition(&[&one, &other]),
            WorldEvent::ConfigArrives(host) => self.config_arrives(host),
            WorldEvent::StartByHand(host, name) => self.start_by_hand_if_absent(host, &name),
            WorldEvent::RemoveByHand(host, id) => self.remove_by_hand(host, &id),
            WorldEvent::Guest(host, name, what) => self.guest_event(host, &name, what),
            WorldEvent::VirshMigrates(number) => self.virsh_goes_on(number),
            WorldEvent::VirshDies => self.kill_virsh(),
            WorldEvent::Submit(host, request) => self.ask_with_new_id(host, &request),
            WorldEvent::Install(host, build) => self.install_build(host, build),
            WorldEvent::HeartbeatLands(record) => self.witness.write_lands(*record),
            WorldEvent::VoteLands(host) => self.late_vote_lands(host),
            WorldEvent::WitnessFails(fault) => self.witness.fault = if self.after_faults { None } else { fault },
            WorldEvent::Moment => {}
            WorldEvent::RandomFault => self.inject_fault(),
            WorldEvent::RandomRequest => self.request_by_chance(),
        }
    }

    /// Replaces the `cluster.conf` of one host. Its daemon reads that when it starts.
    pub fn write_config_file(&mut self, host: NodeId, version: u64, text: String) {
        if let Some(h) = self.hosts.get_mut(&host) {
            h.conf = (version, text);
        }
    }

    /// Switches a host on.
    pub fn power_on(&mut self, host: NodeId) {
        let broken = self.broken.get(&host).copied();
        self.bmcs.dead.remove(&host);
        self.bmcs.switched_late.remove(&host);
        let boots = !broken.is_some_and(LastingFault::stays_off);
        let Some(h) = self.hosts.get_mut(&host).filter(|h| boots && !h.powered) else { return };
        h.powered = true;
        (h.shuts_down, h.shut_down_cleanly, h.corosync_stops) = (None, false, false);
        h.boots += 1;
        h.resources = Resources::after_boot(&h.at_boot, self.now.saturating_sub(1));
        h.corosync = true;
        h.group = None;
        h.quorum_report = None;
        h.waits_for_all = !self.shape.quorum_device;
        h.hypervisor.storage_fault = broken.and_then(LastingFault::storage_fault);
        self.trace.fault(self.now, &format!("node{host} is powered on"));
        let delay = self.rng.range(0, 800);
        self.host_after(host, delay, HostEvent::StartDaemon);
        self.connectivity_changed();
    }

    /// A host's power supplies fail. Unlike after fencing or a shutdown, an on-board BMC has no standby power then.
    pub(crate) fn lose_power(&mut self, host: NodeId) {
        self.power_off(host, "loses power");
        if self.shape.onboard_bmcs.contains(&host.0) {
            self.bmcs.dead.insert(host);
        }
    }

    /// Cuts a host's power.
    pub fn power_off(&mut self, host: NodeId, why: &str) {
        self.keep_locks_of(host);
        self.leave_write_behind(host);
        let Some(h) = self.hosts.get_mut(&host).filter(|h| h.powered) else { return };
        (h.powered, h.corosync, h.held_events, h.dies_after_actions) = (false, false, None, None);
        h.hypervisor = crate::world::hypervisor::Hypervisor::default();
        h.resources = Resources::default();
        self.trace.fault(self.now, &format!("node{host} {why}"));
        self.lose_daemon(host);
        self.watchdog_ends(host);
        self.facts.host_off(host);
        self.review_virsh_migrations();
        if self.shape.two_node {
            // If a host boots alone, it cannot know whether the other one has returned meanwhile. So an earlier clean
            // shutdown of the other one does not protect it from fencing (S14).
            self.hosts.values_mut().for_each(|h| h.shut_down_cleanly = false);
        }
        self.connectivity_changed();
    }

    /// Kills a daemon. Its domains keep running, and systemd restarts it.
    pub fn kill_daemon(&mut self, host: NodeId) {
        if self.daemon(host).is_none() {
            return;
        }
        self.trace.fault(self.now, &format!("the daemon of node{host} is killed"));
        self.lose_daemon(host);
        // systemd starts no service while the host shuts down.
        let next = if self.shuts_down(host) { HostEvent::Halt } else { HostEvent::StartDaemon };
        let delay = self.rng.range(100, 2000);
        self.host_after(host, delay, next);
    }

    pub(crate) fn daemon_left(&mut self, host: NodeId) {
        self.trace.note(self.now, host, || "daemon leaves".into());
        if self.shuts_down(host) {
            // With `two_node`, the other host may miss the announcement and be quorate by itself. It cannot tell a host
            // that is cut off during its shutdown from one that keeps running, so it must fence it. `all_in_one_view`
            // ignores a host that is cut off for good.
            let is_cut_off = self.broken.get(&host) == Some(&LastingFault::Network);
            let heard = !self.shape.two_node || self.all_in_one_view() && !is_cut_off;
            let in_order =
                heard && self.daemon(host).is_some_and(|daemon| daemon.node.quorate() && daemon.node.has_announced());
            self.check_left_behind(host, in_order);
            self.lose_daemon(host);
            if let Some(h) = self.hosts.get_mut(&host) {
                // A frozen VM may be left here. When it is unfrozen, the others need proof that the host is off, and so
                // may fence it.
                h.shut_down_cleanly =
                    in_order && h.hypervisor.domains.is_empty() && h.resources.agent.records.is_empty();
            }
            let delay = self.rng.range(300, 3000);
            return self.host_after(host, delay, HostEvent::Halt);
        }
        self.lose_daemon(host);
        let delay = self.rng.range(8000, 45_000);
        self.host_after(host, delay, HostEvent::StartDaemon);
    }

    pub(crate) fn lose_daemon(&mut self, host: NodeId) {
        let Some(h) = self.hosts.get_mut(&host) else { return };
        let Some(daemon) = h.daemon.take() else { return };
        // A full disk takes none of the pending writes.
        let room = if h.disk.full_until > self.now { (0, 0) } else { (h.disk.pending.len() as u64, 3) };
        let kept = usize::try_from(self.rng.range(0, room.0)).unwrap_or(0);
        let torn = usize::try_from(self.rng.range(0, room.1)).unwrap_or(0);
        if let Err(reason) = h.disk.crash(kept, torn) {
            self.report_violation("the store", format!("node{host}: {reason}"));
        }
        self.forget_client_connections(host);
        self.have_trouble(&[host]);
        if self.shape.two_node {
            // The next daemon cannot know whether the other host has returned meanwhile and continued alone, so it may
            // fence that host despite a clean shutdown.
            self.hosts.values_mut().for_each(|h| h.shut_down_cleanly = false);
        }
        self.detached(host, daemon);
    }

    /// Stops everything on a host for a time, as a hung kernel does.
    pub fn freeze(&mut self, host: NodeId, for_ms: u64) {
        let Some(h) = self.hosts.get_mut(&host).filter(|h| h.powered && h.held_events.is_none()) else { return };
        h.held_events = Some(Vec::new());
        self.trace.fault(self.now, &format!("node{host} freezes for {for_ms} ms"));
        self.connectivity_changed();
        self.after(for_ms, SimEvent::World(WorldEvent::Thaw(host)));
    }

    pub(crate) fn thaw(&mut self, host: NodeId) {
        let Some(waiting) = self.hosts.get_mut(&host).and_then(|h| h.held_events.take()) else { return };
        self.trace.fault(self.now, &format!("node{host} thaws"));
        self.catch_up(host, waiting);
        self.connectivity_changed();
    }

    /// Suspends a daemon for a time. Its corosync keeps running.
    pub fn freeze_daemon(&mut self, host: NodeId, for_ms: u64) {
        let Some(daemon) = self.daemon_mut(host).filter(|daemon| daemon.held_events.is_none()) else { return };
        daemon.held_events = Some(Vec::new());
        let run_id = daemon.run_id;
        self.trace.fault(self.now, &format!("the daemon of node{host} freezes for {for_ms} ms"));
        self.after(for_ms, SimEvent::World(WorldEvent::ThawDaemon(host, run_id)));
    }

    pub(crate) fn thaw_daemon(&mut self, host: NodeId, run_id: u64) {
        let waiting =
            self.daemon_mut(host).filter(|daemon| daemon.run_id == run_id).and_then(|daemon| daemon.held_events.take());
        let waiting = waiting.unwrap_or_default();
        // If the host hangs too, its held events are the newer ones, so put the daemon's in front. In the reverse
        // order, the daemon could learn of an agent's death after its restart.
        if let Some(later) = self.hosts.get_mut(&host).and_then(|h| h.held_events.as_mut()) {
            later.splice(0..0, waiting);
            return;
        }
        self.catch_up(host, waiting);
    }

    /// Whether the host or its daemon has resumed from a hang so recently that messages which it sent before it caught
    /// up can still be under way.
    pub(crate) fn has_just_resumed(&self, host: NodeId) -> bool {
        const UNDER_WAY_MS: u64 = 10_000;
        self.hosts.get(&host).is_some_and(|h| h.thawed > 0 && self.now <= h.thawed + UNDER_WAY_MS)
    }

    /// Kills a guest's process.
    pub fn kill_guest(&mut self, host: NodeId, name: &str) {
        if self.idle_copy_ends(host, name, GoneReason::Interrupted) {
            return;
        }
        self.facts.domain_died(host, name);
        self.end_domain(host, name, GoneReason::Died);
    }

    /// Stops a daemon cleanly.
    pub fn leave(&mut self, host: NodeId, how: Departure) {
        // While the host shuts down, systemd is stopping the daemon already.
        let told = self.shuts_down(host) && how != Departure::ShutDown;
        if !told && self.daemon(host).is_some_and(|daemon| daemon.held_events.is_none()) {
            self.trace.fault(self.now, &format!("the daemon of node{host} leaves ({how:?})"));
            if how == Departure::Stop {
                // `--stop-timeout` of the real daemon.
                self.daemon_after(host, 300_000, DaemonEvent::LeavingIsOverdue);
            }
            self.node_event(host, Event::Leave { how });
        }
    }

    /// Shuts a host down cleanly, and boots it again after this time, if any.
    pub fn shut_down(&mut self, host: NodeId, boots_after: Option<u64>) {
        let Some(h) = self.hosts.get_mut(&host).filter(|h| h.powered && h.shuts_down.is_none()) else { return };
        (h.shuts_down, h.shutdown_began) = (Some(boots_after), self.now);
        self.trace.fault(self.now, &format!("node{host} shuts down"));
        self.leave(host, Departure::ShutDown);
        self.host_after(host, SHUTDOWN_MS, HostEvent::Halt);
    }

    fn shuts_down(&self, host: NodeId) -> bool {
        self.hosts.get(&host).is_some_and(|h| h.shuts_down.is_some())
    }

    /// Completes a host's shutdown.
    pub(crate) fn halt(&mut self, host: NodeId) {
        // The real daemon waits longer by as much as the cluster has extended the shutdown.
        let extension = self.daemon(host).map_or(0, |daemon| daemon.node.state().shutdown_extension(host).0);
        let end = self.hosts.get(&host).map_or(0, |h| h.shutdown_began) + SHUTDOWN_MS + extension;
        if extension > 0 && self.now < end {
            return self.host_after(host, end - self.now, HostEvent::Halt);
        }
        let Some(boots_after) = self.hosts.get_mut(&host).and_then(|h| h.shuts_down.take()) else { return };
        self.power_off(host, "is off after its shutdown");
        if let Some(delay) = boots_after {
            self.after(delay, SimEvent::World(WorldEvent::PowerOn(host)));
        }
    }

    /// Ends all faults: from now on power, network, disks and calls work.
    pub fn heal(&mut self) {
        self.trace.fault(self.now, "the faults end");
        self.failure_rates = crate::chaos::FailureRates::default();
        (self.chaos, self.after_faults) = (None, true);
        (self.witness.fault, self.witness.late) = (None, 0);
        self.rejoin();
        self.switch_on_hosts_left_off();
        self.finish_upgrades();
        if self.uses_commands {
            // The last command may have been refused for lack of quorum, so the administrator copies the file in the
            // end.
            self.hosts.values_mut().for_each(|h| h.conf = (self.conf_version, self.conf.clone()));
            self.ids().into_iter().for_each(|host| self.daemon_after(host, 200, DaemonEvent::Config));
        }
        for host in self.ids() {
            let now = self.now;
            self.set_storage_fault(host, None);
            self.heal_resources(host);
            let Some(h) = self.hosts.get_mut(&host) else { continue };
            h.disk.full_until = h.disk.full_until.min(now);
            h.hypervisor.silent_until = h.hypervisor.silent_until.min(now);
            h.hypervisor.wedged.clear();
            h.hypervisor.busy.clear();
            h.hypervisor.backups.clear();
            h.dies_after_actions = None;
            if let Some(run_id) = self.daemon(host).map(|daemon| daemon.run_id) {
                self.thaw_daemon(host, run_id);
            }
            self.thaw(host);
        }
    }

    /// Switches all hosts on.
    pub fn power_on_all(&mut self) {
        for host in self.ids() {
            self.power_on(host);
        }
    }

    /// Kills a daemon after this many more of its actions.
    pub fn kill_daemon_after(&mut self, host: NodeId, actions: u32) {
        if let Some(h) = self.hosts.get_mut(&host) {
            h.dies_after_actions = Some(actions);
        }
    }

    /// Fills a host's disk for a time.
    pub fn fill_disk(&mut self, host: NodeId, for_ms: u64) {
        self.stop_writes(host, for_ms, false);
    }

    /// Stops a host's disk from writing for a time. Writes fail, or hang.
    pub(crate) fn stop_writes(&mut self, host: NodeId, for_ms: u64, hangs: bool) {
        let until = self.now + for_ms;
        if let Some(h) = self.hosts.get_mut(&host) {
            (h.disk.full_until, h.disk.hangs) = (until, hangs);
        }
    }

    pub(crate) fn disk_hangs(&self, host: NodeId) -> bool {
        self.hosts.get(&host).is_some_and(|h| h.disk.hangs && h.disk.full_until > self.now)
    }

    /// Keeps a host's libvirt from answering for a time.
    pub fn silence_libvirt(&mut self, host: NodeId, for_ms: u64) {
        let until = self.now + for_ms;
        if let Some(h) = self.hosts.get_mut(&host) {
            h.hypervisor.silent_until = until;
        }
    }

    /// How many starts the drivers have begun.
    #[must_use]
    pub fn starts(&self) -> u64 {
        self.facts.starts
    }

    /// Makes a host's wall clock jump.
    pub fn jump_clock(&mut self, host: NodeId, by_ms: i64) {
        self.trace.fault(self.now, &format!("the clock of node{host} jumps by {by_ms} ms"));
        if let Some(h) = self.hosts.get_mut(&host) {
            h.wall_skew += by_ms;
        }
        self.facts.clock_jumped = true;
    }
}
