//! The discrete-event loop of the simulator, and the data of the simulated hosts.
//!
//! Each event belongs to one daemon process, to one boot of a host, or to the world. That is how crashes and hangs are
//! modelled: the loop drops an event if its process or boot is gone, and holds it back while its daemon or host is
//! *frozen*, which here means that it hangs.
//!
//! A host that is frozen or off cannot act, so whatever ends such a state must be an event of the world.

use crate::chaos::lasting::LastingFault;
use crate::chaos::{Chaos, FailureRates};
use crate::checks::excuses::Excuse;
use crate::checks::facts::GroundTruth;
use crate::queue::Queue;
use crate::rng::Rng;
use crate::scenario::GuestEvent;
use crate::scenario::rules::ScriptedOutcomes;
use crate::shape::ClusterSpec;
use crate::tables::Hosts;
use crate::trace::Trace;
use crate::upgrades::Build;
use crate::world::bmcs::Bmcs;
use crate::world::cpus::GuestCpus;
use crate::world::definitions::Definitions;
use crate::world::disk::Disk;
use crate::world::disk_locks::DiskLocks;
use crate::world::fence_executor::{FenceExecutor, FenceExecutorEvent};
use crate::world::host_health::{HostHealth, Sensors};
use crate::world::hypervisor::{Hypervisor, HypervisorEvent};
use crate::world::local_state::LocalState;
use crate::world::nfs::NfsServer;
use crate::world::patch::Patching;
use crate::world::resource_agent::ResourceAgentEvent;
use crate::world::resource_executor::{ResourceExecutor, ResourceExecutorEvent};
use crate::world::resources::Resources;
use crate::world::ring::{Delivery, Link, SimRing};
use crate::world::virsh_migration::VirshMigration;
use crate::world::vm_executor::{VmExecutor, VmExecutorEvent};
use crate::world::watchdog::SimWatchdog;
use crate::world::witness::{Record, SimWitness, WitnessEvent, WitnessFault};
use belay_driver::nfs_locks::{Announcement, Announcements};
use belay_engine::node::{Event, Node};
use belay_engine::state::State;
use belay_proto::alarm::Alarm;
use belay_proto::control::Verdict;
use belay_proto::entry::{EntryPayload, Request};
use belay_proto::ring::{RingId, RingMessage};
use belay_proto::witness::service::News;
use belay_proto::{Index, NodeId, RequestId, ServiceName};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The wall clock when a simulation begins.
pub(crate) const EPOCH_MS: u64 = 1_700_000_000_000;

#[derive(Debug)]
pub(crate) enum SimEvent {
    Daemon { host: NodeId, run_id: u64, what: DaemonEvent },
    Host { host: NodeId, boot: u32, what: HostEvent },
    World(WorldEvent),
}

#[derive(Debug)]
pub(crate) enum DaemonEvent {
    Attach,
    // Corosync gives the daemon's oldest outgoing message its place in the total order.
    Order,
    Deliver,
    ProposeAgain(Box<RingMessage>),
    Quorum {
        ring: RingId,
        quorate: bool,
    },
    Written,
    MarkedIncomplete,
    Timer {
        generation: u64,
    },
    Report,
    Config,
    LeavingIsOverdue,
    /// The watchdog is armed for this request, with this timeout.
    WatchdogIsArmed(belay_proto::Index, belay_proto::Span),
    VmExecutor(Box<VmExecutorEvent>),
    ResourceExecutor(Box<ResourceExecutorEvent>),
    Fence(Box<FenceExecutorEvent>),
    Witness(Box<News>),
    /// The thread that announces a restart to the NFS server makes its call.
    Announce(Box<Announcement>),
}

#[derive(Debug)]
pub(crate) enum HostEvent {
    StartDaemon,
    /// The operating system begins the shutdown that the daemon asked for.
    ShutDown,
    /// The shutdown is complete, and the host powers off.
    Halt,
    PatchUnit,
    Witness(WitnessEvent),
    Hypervisor(HypervisorEvent),
    /// An event for one process of the resource agent. `ends` identifies it by the number of processes before it.
    ResourceAgent {
        ends: u64,
        what: ResourceAgentEvent,
    },
}

#[derive(Debug)]
pub(crate) enum WorldEvent {
    FormRing(NodeId),
    PowerOn(NodeId),
    PowerOff(NodeId, &'static str),
    /// The BMC of this host carries out an "off", unless that has happened while its agent was running.
    LateOff(NodeId),
    StorageAnswers(NodeId),
    /// The storage server drops the locks of a dead host.
    LeaseExpires,
    /// The NFS server is told that the client with this name has restarted.
    RestartIsAnnounced(String),
    /// A watchdog's timeout has passed since the feeding with this number. Ignored if it has been fed again.
    NotFed(NodeId, u64),
    HeartbeatLands(Box<Record>),
    /// A ballot or claim that this host was writing when it lost power reaches the storage.
    VoteLands(NodeId),
    /// The witness fails, or works again.
    WitnessFails(Option<WitnessFault>),
    Thaw(NodeId),
    ThawDaemon(NodeId, u64),
    /// Corosync was told to stop, and its wait for the daemon's consent has timed out.
    CorosyncStops(NodeId),
    CorosyncUp(NodeId, u32),
    AgentUp(NodeId, u64),
    Rejoin,
    /// The switch port of a host forwards again.
    PortUp(NodeId),
    Split(Vec<u32>, Vec<u32>),
    ConfigArrives(NodeId),
    StartByHand(NodeId, String),
    RemoveByHand(NodeId, String),
    Guest(NodeId, String, GuestEvent),
    /// The next step of a migration with `virsh`.
    VirshMigrates(u64),
    VirshDies,
    Submit(NodeId, Box<Request>),
    Install(NodeId, Build),
    /// Does nothing. Simulated time stops at each event, so a scenario can act at this moment.
    Moment,
    RandomFault,
    RandomRequest,
}

#[derive(Debug)]
pub(crate) struct Daemon {
    pub(crate) run_id: u64,
    pub(crate) node: Node,
    pub(crate) attached: bool,
    pub(crate) inbox: VecDeque<(u64, Delivery)>,
    pub(crate) outgoing: VecDeque<RingMessage>,
    pub(crate) last_delivery: u64,
    pub(crate) last_quorum_at: u64,
    pub(crate) delivered: u64,
    pub(crate) may_act: bool,
    /// When its node last handled an event, by the monotonic clock of its host.
    pub(crate) stepped_ms: u64,
    pub(crate) timer_generation: u64,
    pub(crate) reports: VecDeque<EntryPayload>,
    pub(crate) last_report: u64,
    pub(crate) vm_executor: VmExecutor,
    pub(crate) resource_executor: ResourceExecutor,
    pub(crate) fence_executor: FenceExecutor,
    pub(crate) announcements: Announcements,
    pub(crate) sensors: Sensors,
    /// While the daemon hangs: the events that it will handle when it resumes.
    pub(crate) held_events: Option<Vec<SimEvent>>,
    /// Recent proposals that the ring may deliver a second time.
    pub(crate) sent: VecDeque<RingMessage>,
    /// Its commit index at the last check. `chains` has the log hash at that entry and at each later one.
    pub(crate) committed: Index,
    pub(crate) chains: BTreeMap<Index, u64>,
    pub(crate) before: Option<crate::checks::decisions::Before>,
    /// Since when it has been quorate without interruption.
    pub(crate) quorate_since: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) id: NodeId,
    pub(crate) powered: bool,
    pub(crate) boots: u32,
    pub(crate) incarnations: u64,
    /// While the host hangs: the events that it will handle when it resumes.
    pub(crate) held_events: Option<Vec<SimEvent>>,
    /// When the host or its daemon last resumed after a hang.
    pub(crate) thawed: u64,
    pub(crate) corosync: bool,
    /// Corosync was told to stop, and waits for the daemon.
    pub(crate) corosync_stops: bool,
    /// The boot in which an administrator has stopped corosync.
    pub(crate) corosync_stopped_in: Option<u32>,
    /// Hosts can reach each other only if they have the same number here.
    pub(crate) partition: u32,
    /// The key of its corosync ring in `Sim::groups`.
    pub(crate) group: Option<u64>,
    /// The current ring of its corosync, and whether that ring has quorum.
    pub(crate) quorum_report: Option<(RingId, bool)>,
    /// With `two_node`, a host that has not seen the other one since it booted has no quorum.
    pub(crate) waits_for_all: bool,
    pub(crate) wall_skew: i64,
    pub(crate) drift_ppm: i64,
    pub(crate) conf: (u64, String),
    pub(crate) disk: Disk,
    pub(crate) hypervisor: Hypervisor,
    pub(crate) resources: Resources,
    /// The ids of the addresses and mounts that the operating system sets up at each boot, without Belay.
    pub(crate) at_boot: BTreeSet<String>,
    /// `None` if the host has no watchdog.
    pub(crate) watchdog: Option<SimWatchdog>,
    /// Fabric fencing has closed its storage port. The port stays closed across power cycles.
    pub(crate) is_fabric_fenced: bool,
    pub(crate) daemon: Option<Daemon>,
    pub(crate) restart_disabled: bool,
    /// The installed build of Belay.
    pub(crate) build: Build,
    /// `Some` while the operating system is shutting down. The inner value is the delay until it boots again, if it
    /// does.
    pub(crate) shuts_down: Option<Option<u64>>,
    /// When its last shutdown began.
    pub(crate) shutdown_began: u64,
    /// It is off after a clean shutdown that the other hosts know of, so they must not fence it (S14).
    pub(crate) shut_down_cleanly: bool,
    pub(crate) dies_after_actions: Option<u32>,
}

impl Host {
    pub(crate) fn boot_id(&self) -> String {
        format!("boot-{}-{}", self.id, self.boots)
    }
}

/// A simulated cluster.
#[derive(Debug)]
pub struct Sim {
    pub(crate) now: u64,
    pub(crate) rng: Rng,
    pub(crate) shape: ClusterSpec,
    /// The probabilities with which calls and messages fail.
    pub failure_rates: FailureRates,
    /// How much later each duplicate arrives, if a scenario does not leave that to chance.
    pub(crate) duplicates_after_ms: Option<u64>,
    queue: Queue<SimEvent>,
    pub(crate) last_run_id: u64,
    pub(crate) hosts: Hosts,
    pub(crate) groups: BTreeMap<u64, SimRing>,
    pub(crate) broken_links: BTreeSet<Link>,
    /// After a partition, each side keeps receiving its own messages until the new view. Otherwise the ring stalls.
    pub(crate) sides_hear_themselves: bool,
    /// Miswired fence devices: maps a host to the other host that its device really switches.
    pub(crate) wrong_cables: BTreeMap<NodeId, NodeId>,
    pub(crate) bmcs: Bmcs,
    /// The excuses that the checks have needed. Most checks only borrow the simulator.
    pub(crate) excuses: RefCell<BTreeSet<Excuse>>,
    pub(crate) next_id: u64,
    pub(crate) position: u64,
    pub(crate) conf: String,
    pub(crate) conf_version: u64,
    /// Outcomes that a scenario prescribes.
    pub rules: ScriptedOutcomes,
    pub(crate) steps: u64,
    /// The log of the run, for a failure report.
    pub trace: Trace,
    pub(crate) facts: GroundTruth,
    pub(crate) chaos: Option<Chaos>,
    pub(crate) after_faults: bool,
    /// Administrators perform a rolling upgrade of Belay in this run.
    pub(crate) upgrades: bool,
    /// Administrators change the configuration with commands instead of editing the file.
    pub(crate) uses_commands: bool,
    /// Whether every event about a domain's exit has a process id. Otherwise a few lack it, and so do not prove the
    /// exit.
    pub(crate) events_have_pids: bool,
    /// The newest protocol of the newer build.
    pub(crate) newest_protocol: belay_proto::Protocol,
    /// The hosts that stay broken after the faults.
    pub(crate) broken: BTreeMap<NodeId, LastingFault>,
    /// The host that an administrator has left in maintenance after the faults.
    pub(crate) in_maintenance: Option<NodeId>,
    /// The services whose state cannot be determined until the broken hosts are repaired.
    pub(crate) unknown: BTreeSet<ServiceName>,
    pub(crate) host_health: HostHealth,
    /// The domain definitions in each host's libvirt.
    pub(crate) definitions: Definitions,
    pub(crate) guest_cpus: GuestCpus,
    pub(crate) virsh_migrations: Vec<VirshMigration>,
    pub(crate) local_state: LocalState,
    pub(crate) patching: Patching,
    pub(crate) disk_locks: DiskLocks,
    /// The server of the disks, if they are on NFS 4.
    pub(crate) nfs: Option<NfsServer>,
    pub(crate) witness: SimWitness,
}

impl Sim {
    /// Creates a cluster whose hosts are all off.
    #[must_use]
    pub fn new(shape: ClusterSpec, seed: u64) -> Self {
        let conf = (shape.version, shape.conf());
        let host = |id: u32| Host {
            id: NodeId(id),
            powered: false,
            boots: 0,
            incarnations: 0,
            held_events: None,
            thawed: 0,
            corosync: false,
            corosync_stops: false,
            corosync_stopped_in: None,
            partition: 0,
            group: None,
            quorum_report: None,
            waits_for_all: true,
            wall_skew: 0,
            drift_ppm: 0,
            conf: conf.clone(),
            disk: Disk::default(),
            hypervisor: Hypervisor::default(),
            resources: Resources::default(),
            at_boot: BTreeSet::new(),
            watchdog: shape.watchdogs.contains(&id).then(SimWatchdog::default),
            is_fabric_fenced: false,
            daemon: None,
            restart_disabled: false,
            build: Build::Newer,
            shuts_down: None,
            shutdown_began: 0,
            shut_down_cleanly: false,
            dies_after_actions: None,
        };
        Self {
            now: 0,
            rng: Rng::new(seed),
            hosts: Hosts((1..=shape.hosts).map(host).collect()),
            shape,
            failure_rates: FailureRates::default(),
            duplicates_after_ms: None,
            queue: Queue::new(),
            last_run_id: 0,
            groups: BTreeMap::new(),
            broken_links: BTreeSet::new(),
            sides_hear_themselves: false,
            wrong_cables: BTreeMap::new(),
            bmcs: Bmcs::default(),
            excuses: RefCell::default(),
            next_id: 0,
            position: 0,
            conf: conf.1,
            conf_version: 1,
            rules: ScriptedOutcomes::default(),
            steps: 0,
            trace: Trace::default(),
            facts: GroundTruth::default(),
            chaos: None,
            after_faults: false,
            upgrades: false,
            uses_commands: false,
            events_have_pids: false,
            newest_protocol: belay_proto::Software::this_build().newest,
            broken: BTreeMap::new(),
            in_maintenance: None,
            unknown: BTreeSet::new(),
            host_health: HostHealth::default(),
            definitions: Definitions::default(),
            guest_cpus: GuestCpus::default(),
            virsh_migrations: Vec::new(),
            local_state: LocalState::default(),
            patching: Patching::default(),
            disk_locks: DiskLocks::default(),
            nfs: None,
            witness: SimWitness::new(seed),
        }
    }

    /// Simulated milliseconds since the start.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.now
    }

    /// How many events the nodes have handled.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.steps
    }

    pub(crate) fn after(&mut self, delay: u64, event: SimEvent) {
        self.queue.push(self.now + delay, event);
    }

    /// Requeues the events that a host or its daemon missed while it hung, ahead of its other events that are due now.
    pub(crate) fn catch_up(&mut self, thawed: NodeId, missed: Vec<SimEvent>) {
        if let Some(h) = self.hosts.get_mut(&thawed) {
            h.thawed = self.now;
        }
        self.queue.insert_now(missed, |event| match event {
            SimEvent::Host { host, .. } | SimEvent::Daemon { host, .. } => *host == thawed,
            SimEvent::World(_) => false,
        });
    }

    /// Replaces the timer of a daemon. Raising the generation invalidates the old timer event.
    ///
    /// A node sets its timer in every step, mostly to the same time. So if possible, the queued event is reused.
    pub(crate) fn set_timer(&mut self, host: NodeId, delay: u64) {
        let Some(daemon) = self.daemon_mut(host) else { return };
        daemon.timer_generation += 1;
        let (run, newest) = (daemon.run_id, daemon.timer_generation);
        match self.queue.last_of_several(self.now + delay) {
            Some(SimEvent::Daemon { run_id, what: DaemonEvent::Timer { generation }, .. }) if *run_id == run => {
                *generation = newest;
            }
            _ => self.daemon_after(host, delay, DaemonEvent::Timer { generation: newest }),
        }
    }

    pub(crate) fn daemon_after(&mut self, host: NodeId, delay: u64, what: DaemonEvent) {
        if let Some(run_id) = self.daemon(host).map(|daemon| daemon.run_id) {
            self.after(delay, SimEvent::Daemon { host, run_id, what });
        }
    }

    pub(crate) fn host_after(&mut self, host: NodeId, delay: u64, what: HostEvent) {
        let boot = self.hosts.get(&host).map_or(0, |h| h.boots);
        self.after(delay, SimEvent::Host { host, boot, what });
    }

    pub(crate) fn daemon(&self, host: NodeId) -> Option<&Daemon> {
        self.hosts.get(&host)?.daemon.as_ref()
    }

    pub(crate) fn daemon_mut(&mut self, host: NodeId) -> Option<&mut Daemon> {
        self.hosts.get_mut(&host)?.daemon.as_mut()
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.hosts.keys().copied().collect()
    }

    /// Handles the next event. Returns false if an invariant is violated, or no event is left.
    pub fn step(&mut self) -> bool {
        let Some((at, event)) = self.queue.pop() else { return false };
        self.now = self.now.max(at);
        self.trace.mix(at);
        let changes_the_world = matches!(event, SimEvent::World(ref what) if !matches!(what, WorldEvent::NotFed(..) | WorldEvent::HeartbeatLands(_)));
        self.dispatch(event);
        if changes_the_world || self.now >= self.facts.next_look_ms {
            self.note_troubles();
        }
        self.check_single_copy();
        self.facts.violation.is_none()
    }

    fn dispatch(&mut self, event: SimEvent) {
        match event {
            SimEvent::World(what) => self.world_event(what),
            SimEvent::Host { host, boot, what } => {
                let Some(h) = self.hosts.get_mut(&host).filter(|h| h.powered && h.boots == boot) else { return };
                if let Some(waiting) = &mut h.held_events {
                    waiting.push(SimEvent::Host { host, boot, what });
                    return;
                }
                match what {
                    HostEvent::StartDaemon => self.start_daemon(host),
                    // In a seed the host boots again after 20 s. In a scenario it stays off.
                    HostEvent::ShutDown => {
                        self.shut_down(host, (self.chaos.is_some() || self.after_faults).then_some(20_000))
                    }
                    HostEvent::PatchUnit => self.patch_unit_runs(host),
                    HostEvent::Witness(event) => self.witness_event(host, event),
                    HostEvent::Halt => self.halt(host),
                    HostEvent::Hypervisor(event) => self.hypervisor_event(host, event),
                    HostEvent::ResourceAgent { ends, what } => self.resource_agent_event(host, ends, what),
                }
            }
            SimEvent::Daemon { host, run_id, what } => {
                let Some(h) = self.hosts.get_mut(&host) else { return };
                let Some(daemon) = h.daemon.as_mut().filter(|daemon| daemon.run_id == run_id) else { return };
                // Corosync keeps running while only the daemon hangs, and so still sends what it was given.
                let corosync = matches!(what, DaemonEvent::Order);
                if let Some(waiting) = &mut h.held_events {
                    waiting.push(SimEvent::Daemon { host, run_id, what });
                } else if !corosync && let Some(waiting) = &mut daemon.held_events {
                    waiting.push(SimEvent::Daemon { host, run_id, what });
                } else {
                    self.daemon_event(host, what);
                }
            }
        }
    }

    fn daemon_event(&mut self, host: NodeId, what: DaemonEvent) {
        match what {
            DaemonEvent::Attach => self.attach(host),
            DaemonEvent::Order => self.order(host),
            DaemonEvent::Deliver => self.deliver(host),
            DaemonEvent::ProposeAgain(message) => self.duplicates(host, *message),
            DaemonEvent::Quorum { ring, quorate } => {
                if let Some(daemon) = self.daemon_mut(host).filter(|daemon| daemon.attached) {
                    daemon.may_act &= quorate;
                    self.node_event(host, Event::RingQuorum { ring, quorate });
                }
            }
            DaemonEvent::LeavingIsOverdue => self.daemon_left(host),
            DaemonEvent::WatchdogIsArmed(asked, resets_within) => {
                self.node_event(host, Event::WatchdogIsArmed { asked, resets_within });
            }
            DaemonEvent::Written => self.written(host),
            DaemonEvent::MarkedIncomplete => self.node_event(host, Event::MarkedIncomplete),
            DaemonEvent::Timer { generation } => {
                if self.daemon(host).is_some_and(|daemon| daemon.timer_generation == generation) {
                    self.node_event(host, Event::Timer);
                    self.read_sensors(host);
                    self.read_nfs_sensor(host);
                    self.connect_witness_service(host);
                }
            }
            DaemonEvent::Report => {
                let report = self.daemon_mut(host).and_then(|daemon| daemon.reports.pop_front());
                if let Some(what) = report {
                    self.node_event(host, Event::Report(what));
                }
            }
            DaemonEvent::Config => {
                if let Some((version, text)) = self.hosts.get(&host).map(|h| h.conf.clone()) {
                    self.node_event(host, Event::ConfigFile { version, text });
                }
            }
            DaemonEvent::VmExecutor(event) => self.service_executor_event(host, *event),
            DaemonEvent::ResourceExecutor(event) => self.resource_executor_event(host, *event),
            DaemonEvent::Witness(news) => {
                self.node_event(host, Event::Witness(*news));
                // The steps limit the length of a run, and routine reads should not shorten it.
                self.steps = self.steps.saturating_sub(1);
            }
            DaemonEvent::Announce(announcement) => self.announce(host, &announcement),
            DaemonEvent::Fence(event) => self.fence_event(host, *event),
        }
    }

    /// The state and the alarms of a host whose daemon runs.
    #[must_use]
    pub fn view_of(&self, host: NodeId) -> Option<(&State, Vec<Alarm>)> {
        let node = &self.daemon(host)?.node;
        Some((node.state(), node.status(self.now_of(host)).alarm_details))
    }

    /// The cluster's answer to request `id`, if there is one yet.
    #[must_use]
    pub fn verdict(&self, id: &str) -> Option<&Verdict> {
        let id: RequestId = id.parse().ok()?;
        self.facts.requests.get(&id)?.answer.as_ref()
    }
}
