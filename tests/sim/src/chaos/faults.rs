//! The kinds of faults, and what each of them does to the world. [`super`] draws which of them a run has.

use crate::chaos::{Chaos, everyday};
use crate::rng::Rng;
use crate::shape::service_of;
use crate::sim::{Sim, SimEvent, WorldEvent};
use crate::world::hypervisor::Origin;
use crate::world::storage_faults::StorageFault;
use crate::world::virsh_migration::Pace;
use belay_proto::ClusterRequest;
use belay_proto::NodeId;
use belay_proto::entry::{Departure, ServiceRequest};

macro_rules! faults {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Fault {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Fault {
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)+];
        }
    };
}

faults! {
    /// A guest's process dies.
    GuestDies,
    /// All guests of a host die.
    GuestsDie,
    /// A guest switches itself off.
    GuestPowersOff,
    /// A guest cannot be stopped or killed for up to two minutes.
    GuestWedged,
    /// `kill -9` of a daemon.
    DaemonDies,
    /// `kill -9` of a daemon at one of its next 60 actions.
    DaemonDiesSoon,
    /// A host loses its power and boots again.
    PowerCut,
    /// All hosts lose their power and boot again.
    PowerCutAll,
    /// A host loses its power and boots with an older copy of its store.
    OldStore,
    /// A host's kernel hangs.
    HostFreezes,
    /// A daemon gets no processor time.
    DaemonFreezes,
    /// A network partition with two sides.
    Partition,
    /// A network partition that heals and recurs several times.
    Flapping,
    /// The messages of one host do not reach another one.
    OneWay,
    /// Corosync dies.
    CorosyncDies,
    /// The libvirt agent dies.
    AgentDies,
    /// libvirt is unresponsive.
    LibvirtSilent,
    /// libvirtd restarts.
    LibvirtRestarts,
    /// The disks of all VMs on a host hang, or give errors.
    StorageHangs,
    /// A host's disk is full.
    DiskFull,
    /// The quorum service briefly reports a loss of quorum.
    QuorumFlickers,
    /// A host's wall clock jumps.
    ClockJumps,
    /// systemd stops a daemon.
    Leaves,
    /// An administrator starts a VM with `virsh start`.
    StartedByHand,
    /// An administrator moves a VM with `virsh migrate`.
    MovedByHand,
    /// An administrator migrates a VM out of the cluster, and usually starts it in the cluster again later.
    MovedOutside,
    /// Administrators send many requests at once.
    Burst,
    /// An administrator sees that a host is off, and confirms it.
    ConfirmedOff,
    /// An administrator changes `cluster.conf`.
    ConfigChanges,
    /// An administrator reboots a host, or shuts it down for a while. One of its guests may be too busy to migrate.
    ShutsDown,
    /// A host that shuts down loses its power before its VMs have left it.
    PowerCutInShutdown,
    /// A guest panics, or is paused for a while.
    GuestStandsStill,
    /// An administrator changes the votes, perhaps while disks hang and just before a power cut.
    VotesChange,
    /// Writes to a host's store hang.
    DiskHangs,
    /// A guest or its QEMU hangs, or its `status_program` fails, for up to two minutes.
    GuestHangs,
    /// A host loses a guest network, a hardware component or a systemd unit.
    PartLost,
    /// The health checks of a resource fail.
    ResourceFails,
    /// A resource cannot be stopped for up to two minutes.
    ResourceWedged,
    /// `kill -9` of the resource agent.
    ResourceAgentDies,
    /// The resource agent does not come back for up to two minutes.
    ResourceAgentAway,
    /// An administrator or a boot adds an address or a mount of a service.
    AddedByHand,
    /// An administrator changes a service in `cluster.conf`, or moves an address to another one.
    ServiceChanges,
    /// The mount with the disk or the ISO of one VM hangs on its host.
    MountHangs,
    /// The switch reboots, and its ports come up one by one.
    SwitchReboots,
    /// A backup of a VM runs for a while.
    Backup,
    /// An administrator stops libvirt for some minutes.
    LibvirtStopped,
    /// One host loses its network for a while, and keeps its storage.
    CablePulled,
    /// A BMC gets another address.
    DeviceChanges,
}

impl Sim {
    pub(crate) fn begin_chaos(&mut self, chaos: Chaos) {
        self.trace.fault(self.now, &chaos.describe(&self.failure_rates));
        self.chaos = Some(chaos);
        for host in self.ids() {
            if self.rng.chance(self.failure_rates.clocks_wrong) {
                let by = i64::try_from(self.rng.range(0, 7_200_000)).unwrap_or(0) - 3_600_000;
                let drift = i64::try_from(self.rng.range(0, 3000)).unwrap_or(0) - 1500;
                if let Some(h) = self.hosts.get_mut(&host) {
                    (h.wall_skew, h.drift_ppm) = (by, drift);
                }
            }
        }
        let first = self.rng.range(0, 8000);
        self.after(first, SimEvent::World(WorldEvent::RandomFault));
        self.after(first + 500, SimEvent::World(WorldEvent::RandomRequest));
    }

    pub(crate) fn inject_fault(&mut self) {
        let Some(chaos) = &mut self.chaos else { return };
        let number = chaos.faults;
        let (mut injection, kind) = chaos.next_fault();
        self.after(injection.next_ms, SimEvent::World(WorldEvent::RandomFault));
        let ids = self.ids();
        if let (true, Some(kind), Some(host)) = (injection.kept, kind, injection.rng.pick(&ids)) {
            self.trace.fault(self.now, &format!("strike {number}: {kind:?} on node{host}"));
            self.apply_fault(kind, host, &mut injection.rng);
        }
    }

    pub(crate) fn some_guest(&self, host: NodeId, rng: &mut Rng) -> Option<String> {
        let running: Vec<String> = self.hosts.get(&host)?.hypervisor.domains.keys().cloned().collect();
        rng.pick(&running)
    }

    fn apply_fault(&mut self, kind: Fault, host: NodeId, rng: &mut Rng) {
        let (short, long) = (rng.range(200, 6000), rng.range(1000, 40_000));
        match kind {
            Fault::GuestDies => {
                if let Some(name) = self.some_guest(host, rng) {
                    self.kill_guest(host, &name);
                }
            }
            Fault::GuestsDie => {
                while let Some(name) = self.some_guest(host, rng) {
                    self.kill_guest(host, &name);
                }
            }
            Fault::GuestPowersOff => {
                if let Some(name) = self.some_guest(host, rng) {
                    self.guest_powers_off(host, &name);
                }
            }
            Fault::GuestWedged => {
                if let Some(name) = self.some_guest(host, rng) {
                    self.wedge_guest(host, &name, long * 3);
                    self.disable_and_enable_later(&name, rng);
                }
            }
            Fault::GuestStandsStill => {
                if let Some(name) = self.some_guest(host, rng) {
                    self.strike_guest_pause(host, name, long, rng);
                }
            }
            Fault::GuestHangs => {
                if let Some(name) = self.some_guest(host, rng) {
                    self.hang_for_a_while(host, name, rng);
                }
            }
            Fault::StartedByHand => self.start_any_vm(host, rng),
            Fault::MovedByHand => {
                let ids = self.ids();
                let (to, name) = (rng.pick(&ids).filter(|to| *to != host), self.some_guest(host, rng));
                match (to, name) {
                    (Some(to), Some(name)) if rng.chance(50) => {
                        let pace = Pace::draw(rng);
                        if self.virsh_migrate_slowly(host, &name, to, pace) && rng.chance(30) {
                            let at = rng.range(0, pace.transfer + pace.switch + pace.confirm);
                            self.after(at, SimEvent::World(WorldEvent::VirshDies));
                        }
                    }
                    (Some(to), Some(name)) => self.virsh_migrate(host, &name, to),
                    _ => {}
                }
            }
            Fault::MovedOutside => {
                if let Some(name) = self.some_guest(host, rng) {
                    self.virsh_migrate_away(host, &name);
                    let back = rng.maybe_pick(&self.ids(), 70).unwrap_or_default();
                    self.after(long, SimEvent::World(WorldEvent::StartByHand(back, name)));
                }
            }
            _ if everyday::FAULTS.contains(&kind) => self.apply_everyday_fault(kind, host, rng),
            Fault::AgentDies => self.agent_dies(host),
            Fault::LibvirtSilent => self.silence_libvirt(host, long / 2),
            Fault::LibvirtRestarts => self.restart_libvirt(host, short / 2),
            Fault::Leaves => {
                self.leave(host, if short.is_multiple_of(2) { Departure::Stop } else { Departure::Keep });
            }
            Fault::Burst => self.ask_many_by_chance(rng),
            Fault::ConfirmedOff => self.confirm_off(host, rng),
            Fault::ConfigChanges => self.change_config(host, rng),
            Fault::ShutsDown | Fault::PowerCutInShutdown if !self.can_be_asked(host) => {}
            Fault::ShutsDown if rng.chance(15) => self.ask_with_new_id(host, &ClusterRequest::ShutDown {}.into()),
            Fault::ShutsDown => {
                if let Some(name) = self.some_guest(host, rng)
                    && rng.chance(30)
                {
                    self.guest_gets_busy(host, name);
                }
                self.shut_down(host, Some(long));
            }
            Fault::PowerCutInShutdown => {
                self.shut_down(host, Some(long));
                self.after(short, SimEvent::World(WorldEvent::PowerOff(host, "loses power while it shuts down")));
            }
            _ => self.apply_host_fault(kind, host, (short, long), rng),
        }
    }

    /// An administrator disables a guest that cannot be stopped, and enables it again.
    fn disable_and_enable_later(&mut self, name: &str, rng: &mut Rng) {
        let (ids, Ok(service)) = (self.ids(), service_of(name)) else { return };
        if rng.chance(50) {
            return;
        }
        let disable = ServiceRequest::Disable { service: service.clone() };
        let requests = [disable.clone(), disable, ServiceRequest::Enable { service, target: None, by_domain: false }];
        let mut at = 0;
        for request in requests {
            at += rng.range(500, 25_000);
            let through = rng.pick(&ids).unwrap_or_default();
            self.after(at, SimEvent::World(WorldEvent::Submit(through, Box::new(request.into()))));
        }
    }

    fn apply_host_fault(&mut self, kind: Fault, host: NodeId, (short, long): (u64, u64), rng: &mut Rng) {
        match kind {
            Fault::DaemonDies => self.kill_daemon(host),
            Fault::DaemonDiesSoon => self.kill_daemon_after(host, u32::try_from(rng.range(0, 60)).unwrap_or(0)),
            Fault::PowerCut => {
                self.lose_power(host);
                self.after(long, SimEvent::World(WorldEvent::PowerOn(host)));
            }
            Fault::PowerCutAll => {
                for id in self.ids() {
                    self.lose_power(id);
                    self.after(rng.range(1000, 12_000), SimEvent::World(WorldEvent::PowerOn(id)));
                }
            }
            Fault::OldStore => self.restore_old_store(host, long, rng),
            Fault::HostFreezes => self.freeze(host, long / 2),
            Fault::DaemonFreezes => self.freeze_daemon(host, long),
            Fault::Partition => {
                let (one, other) = self.draw_sides(rng);
                self.partition(&[&one, &other]);
                self.after(long, SimEvent::World(WorldEvent::Rejoin));
            }
            Fault::Flapping => self.flap(rng),
            Fault::OneWay => {
                let ids = self.ids();
                if let Some(to) = rng.pick(&ids) {
                    self.cut_one_way(host, to);
                    self.after(long, SimEvent::World(WorldEvent::Rejoin));
                }
            }
            Fault::CorosyncDies if self.now.is_multiple_of(5) => self.restart_corosync(host),
            Fault::CorosyncDies => self.corosync_dies(host),
            Fault::StorageHangs => {
                let fault = if short.is_multiple_of(2) { StorageFault::Hangs } else { StorageFault::Errors };
                self.set_storage_fault(host, Some(fault));
                self.after(long * 4, SimEvent::World(WorldEvent::StorageAnswers(host)));
            }
            Fault::DiskHangs => self.stop_writes(host, short * 2, true),
            Fault::PartLost => self.lose_any_part(host, long, rng),
            Fault::DeviceChanges => self.change_fence_device(host, rng),
            Fault::VotesChange => self.change_votes(host, rng),
            Fault::DiskFull => self.fill_disk(host, short),
            Fault::QuorumFlickers => self.quorum_flickers(host),
            Fault::ClockJumps => {
                let by = i64::try_from(rng.range(0, 7_200_000)).unwrap_or(0) - 3_600_000;
                self.jump_clock(host, by);
            }
            _ => self.apply_service_fault(kind, host, (short, long), rng),
        }
    }

    fn start_any_vm(&mut self, host: NodeId, rng: &mut Rng) {
        let names: Vec<String> = self.shape.vms.iter().map(|vm| vm.name.clone()).collect();
        if let Some(name) = rng.pick(&names) {
            self.start_by_hand_if_absent(host, &name);
        }
    }

    pub(crate) fn start_by_hand_if_absent(&mut self, host: NodeId, name: &str) {
        if self.hosts.get(&host).is_some_and(|h| h.powered && !h.hypervisor.has(&name.to_owned())) {
            self.starts_from_leftovers(host, name);
            self.create(host, name, Origin::Other);
        }
    }
}
