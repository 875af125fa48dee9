//! Faults that last for hours, to check that the cluster stays useful while a repair is pending.
//!
//! If every fault healed within minutes, a cluster that simply waits for the broken host would pass. So after the
//! random faults, some seeds leave one or two hosts broken while everything else works. Meanwhile, each service that
//! has a healthy host must run (L1), nothing may move twice for one cause (L2), each request must be answered, and each
//! broken host must raise an alarm (L4).
//!
//! In some cases waiting is correct, because the state of a service is unknown and its host must not be fenced.
//! `note_unknown_services` and `must_not_be_fenced_for` define them.

use crate::checks::excuses::Excuse;
use crate::checks::placement::{dependency_is_down, violated_rule};
use belay_engine::state::State;
use clap::ValueEnum;

use crate::rng::Rng;
use crate::seed::{CONVERGES_WITHIN_MS, Options};
use crate::shape::{ClusterSpec, domain_of, service_of};
use crate::sim::{Host, Sim};
use crate::world::hypervisor::Origin;
use crate::world::storage_faults::StorageFault;
use belay_engine::life::{AfterStop, Failure, Phase, StartWhen};
use belay_engine::state::membership::record::NodeState;
use belay_engine::state::services::record::ServiceRecord;
use belay_proto::alarm::AlarmKind;
use belay_proto::{Index, NodeId, ServiceName};
use std::collections::BTreeMap;

/// Within this time, the cluster notices that a host's libvirt is unresponsive.
const NOTICED_WITHIN_MS: u64 = 90_000;

/// For this long after a host has joined, the cluster waits for that host's agents to answer.
const AGENTS_ANSWER_WITHIN_MS: u64 = 30_000;

/// Within this time, each broken host must have raised an alarm.
const ALARM_WITHIN_MS: u64 = 660_000;

/// What stays broken on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LastingFault {
    /// libvirt does not answer.
    Libvirt,
    /// The disk is full.
    Disk,
    /// Writes to the store hang.
    Store,
    /// systemd does not start the daemon again.
    Daemon,
    /// The host does not boot.
    Power,
    /// The host does not boot, and its fence device does not answer.
    PowerAndDevice,
    /// The host does not boot, and its fence device and that of the next host are swapped.
    PowerAndCables,
    /// The host reaches no other one, and no quorum device. Its fence device works.
    Network,
    /// The disks of its VMs hang, and no VM can start there.
    Storage,
    /// The disks of its VMs give errors.
    StorageErrors,
    /// systemd does not start the resource agent again.
    ResourceAgent,
}

impl LastingFault {
    pub(crate) fn stays_off(self) -> bool {
        matches!(self, Self::Power | Self::PowerAndDevice | Self::PowerAndCables)
    }

    pub(crate) fn storage_fault(self) -> Option<StorageFault> {
        match self {
            Self::Storage => Some(StorageFault::Hangs),
            Self::StorageErrors => Some(StorageFault::Errors),
            _ => None,
        }
    }

    fn fits(self, shape: &ClusterSpec) -> bool {
        match self {
            // A fabric-fenced host keeps its virtual IPs, so an isolated one would hold them for good.
            Self::Network => !shape.fabric_fencing || shape.services.is_empty(),
            Self::PowerAndCables => !shape.fabric_fencing && shape.unfenceable.is_empty(),
            Self::ResourceAgent => !shape.services.is_empty(),
            _ => true,
        }
    }
}

/// Longer than a run lasts.
const FOR_GOOD_MS: u64 = 1 << 40;
/// The name by which the shrinker leaves this part out.
pub(crate) const NAME: &str = "lasting";

/// The faults that last in the run of a seed, and the random numbers for what happens meanwhile.
#[derive(Debug)]
pub(crate) struct LastingFaults {
    rng: Rng,
    hosts: BTreeMap<NodeId, LastingFault>,
    rounds: u64,
}

impl LastingFaults {
    /// Draws lasting faults for one seed in three, or for every seed if `options` names one. Only a minority of the
    /// hosts is broken, or one host of two.
    pub(crate) fn draw(seed: u64, shape: &ClusterSpec, options: &Options) -> Option<Self> {
        let mut rng = super::stream(seed, 4, 0);
        if !rng.chance(33) && options.lasting.is_none() || options.cut.without.contains(NAME) {
            return None;
        }
        let is_wanted = |kind: &LastingFault| kind.fits(shape) && options.lasting.is_none_or(|wanted| wanted == *kind);
        let kinds: Vec<LastingFault> = LastingFault::value_variants().iter().copied().filter(is_wanted).collect();
        let most = if shape.hosts < 5 { 1 } else { 2 };
        let mut broken = BTreeMap::new();
        for _ in 0..rng.range(1, most) {
            let host = NodeId(u32::try_from(rng.range(1, shape.hosts.into())).unwrap_or(1));
            let kind = rng.pick(&kinds)?;
            // Do not combine swapped devices with a second fault. A device that controls a dead host instead of a
            // running one gives a false proof, which only a ping could reveal.
            if kind == LastingFault::PowerAndCables {
                broken = BTreeMap::from([(host, kind)]);
                break;
            }
            broken.insert(host, kind);
        }
        let rounds = rng.range(2, 6);
        Some(Self { rng, hosts: broken, rounds })
    }
}

impl Sim {
    /// Repairs everything except the lasting faults, and checks how the cluster copes with them. Returns false if an
    /// invariant is violated.
    pub(crate) fn run_with_lasting_faults(&mut self, mut lasting: LastingFaults) -> bool {
        self.broken = std::mem::take(&mut lasting.hosts);
        self.heal();
        // The newest `cluster.conf` may exist only on a host that stays broken, so copy it to all hosts.
        self.ids().into_iter().for_each(|host| self.config_arrives(host));
        let newest = (self.conf_version, self.conf.clone());
        self.hosts.values_mut().filter(|h| !h.powered).for_each(|h| h.conf = newest.clone());
        for (host, what) in self.broken.clone() {
            self.trace.fault(self.now, &format!("node{host} stays broken: {what:?}"));
            self.break_for_good(host, what);
        }
        self.end_modes();
        let quorate = self.run_for(NOTICED_WITHIN_MS) && !self.excuse(Excuse::NoQuorumLeft, self.lacks_quorum());
        let holds = if quorate {
            self.works_meanwhile(&mut lasting)
        } else {
            self.run_for(ALARM_WITHIN_MS) && self.isolated_winner_recovers()
        };
        if !holds {
            return false;
        }
        self.unknown.clear();
        self.wrong_cables.clear();
        for (host, what) in std::mem::take(&mut self.broken) {
            if what == LastingFault::Daemon {
                self.disable_restart(host, false);
                self.start_daemon_soon(host);
            }
        }
        true
    }

    /// Whether the remaining hosts cannot form a quorum, so that no progress can be expected.
    ///
    /// A daemon that has lost its state or never had one does not vote. With `two_node`, neither does a host that has
    /// not seen the other one since it booted, or that has missed a request.
    fn lacks_quorum(&self) -> bool {
        let two_node = self.shape.two_node;
        let alone = |h: &Host| {
            // A host that is shutting down will be in that position after its reboot.
            let boots = h.waits_for_all || h.shuts_down.is_some();
            boots || h.daemon.is_none() || self.has_missed_request(h.id)
        };
        // The next daemon will find its store marked as incomplete, and treat its state as lost.
        let is_marked = |h: &Host| h.disk.incomplete && h.daemon.is_none();
        let knows = |h: &Host| !h.disk.lost && !is_marked(h) && h.disk.last() > Index(0);
        // A host whose store hangs cannot write its promise, and may vote without one only with `two_node`.
        let votes = |h: &Host| two_node || self.broken.get(&h.id) != Some(&LastingFault::Store);
        let counts = |h: &&Host| self.has_working_daemon(h.id) && votes(h) && knows(h) && !(two_node && alone(h));
        let counted = self.hosts.values().filter(counts).count();
        if two_node {
            counted == 0
        } else {
            counted * 2 < self.hosts.len() || counted * 2 == self.hosts.len() && !self.half_may_go_on()
        }
    }

    /// The witness refuses a half that may be outdated. No program could do better, but the half must say so.
    fn half_may_go_on(&self) -> bool {
        let is_refused = |h: &Host| {
            let alarms = h.daemon.as_ref().map(|daemon| daemon.node.status(self.now_of(h.id)).alarm_details);
            alarms.is_some_and(|alarms| alarms.iter().any(|alarm| alarm.is(AlarmKind::WitnessRefuses)))
        };
        // An isolated host is a half too. Both halves see the same partition, so no program could tell which one is
        // at fault, and once the isolated host has won, quorum for the other one would be a split brain. The winner
        // may have fenced the loser, which then cannot show its alarm.
        self.newest_state().is_some_and(|state| state.place_of_vote(NodeId(1)).is_some())
            && !self.excuse(Excuse::IsolatedHalfHasWon, self.isolated_winner().is_some())
            && !self
                .excuse(Excuse::WitnessRefusesHalf, self.hosts.values().any(is_refused) && self.has_missed_a_claim())
    }

    /// Whether the newest claim on the witness is that of a half with a host that is broken now.
    fn has_missed_a_claim(&self) -> bool {
        self.newest_claim().is_some_and(|claim| claim.voters.iter().any(|id| self.broken.contains_key(id)))
    }

    /// The state of a host that has lost its network for good, and has won the tie.
    fn isolated_winner(&self) -> Option<&State> {
        let isolated = self.broken.iter().filter(|(_, what)| self.shape.tie_breaker && **what == LastingFault::Network);
        let mut nodes = isolated.filter_map(|(host, _)| Some(&self.daemon(*host)?.node));
        Some(nodes.find(|node| node.quorate())?.state())
    }

    /// Checks that such a winner has released the services of each other host that it can fence (L1).
    fn isolated_winner_recovers(&mut self) -> bool {
        let has_device = |id: &NodeId| !self.shape.unfenceable.contains(&id.0) && !self.bmcs.dead.contains(id);
        let armed = self.isolated_winner().filter(|state| state.disarmed().is_none());
        let waiting = armed.and_then(|state| state.victims().map(|(id, _)| id).find(has_device));
        if let Some(id) = waiting {
            self.report_violation("L1", format!("the isolated host has won the tie, and does not fence node{id}"));
        }
        waiting.is_none()
    }

    fn works_meanwhile(&mut self, lasting: &mut LastingFaults) -> bool {
        self.note_unknown_services();
        if !self.settle(CONVERGES_WITHIN_MS) {
            return false;
        }
        for _ in 0..lasting.rounds {
            if !self.spend_a_while(&mut lasting.rng) {
                return false;
            }
        }
        if !self.stays_converged(ALARM_WITHIN_MS) {
            return false;
        }
        if let Some(what) = self.missing_alarm() {
            self.report_violation("L4", what);
            return false;
        }
        true
    }

    fn break_for_good(&mut self, host: NodeId, what: LastingFault) {
        let is_relied_on = |state: &State| state.node(host).is_some_and(|node| node.watchdog.timeout.is_some());
        // Use the newest state: a daemon that has hung may not know yet that the host was told to disarm its watchdog.
        if self.has_armed_watchdog(host) && self.newest_state().is_some_and(is_relied_on) {
            self.facts.guarded.insert(host);
        }
        match what {
            // Nothing to set: `Sim::libvirt_is_silent` reads `broken`, so that the fault survives a reboot.
            LastingFault::Libvirt => {}
            LastingFault::Disk => self.fill_disk(host, FOR_GOOD_MS),
            LastingFault::Store => self.stop_writes(host, FOR_GOOD_MS, true),
            LastingFault::Daemon => {
                self.disable_restart(host, true);
                self.kill_daemon(host);
            }
            LastingFault::Power | LastingFault::PowerAndDevice => self.power_off(host, "loses power"),
            LastingFault::PowerAndCables => {
                self.swap_devices(host, NodeId(host.0 % self.shape.hosts + 1));
                self.power_off(host, "loses power");
                // Belay may accept the wrong device's "off" as proof. That is excused, because it cannot know better,
                // and the host really is off.
                self.facts.proven_off(host);
            }
            LastingFault::Network => self.isolate(host),
            LastingFault::Storage | LastingFault::StorageErrors => self.set_storage_fault(host, what.storage_fault()),
            LastingFault::ResourceAgent => self.kill_resource_agent(host, 0),
        }
    }

    /// One round with the lasting faults: up to 30 quiet minutes, then a guest crashes, then some requests arrive.
    fn spend_a_while(&mut self, rng: &mut Rng) -> bool {
        if !self.stays_converged(rng.range(60, 1800) * 1000) {
            return false;
        }
        let before = self.facts.starts_of.clone();
        let ids = self.ids();
        if let Some((host, name)) = rng.pick(&ids).and_then(|host| Some((host, self.some_guest(host, rng)?))) {
            self.trace.fault(self.now, &format!("{name} dies on node{host}"));
            self.kill_guest(host, &name);
            if self.is_unwatched(host) {
                self.unknown.extend(service_of(&name));
            }
            if !self.settle(CONVERGES_WITHIN_MS) {
                return false;
            }
            let again = |(name, count): (&String, &u64)| *count > before.get(name).copied().unwrap_or(0) + 1;
            if let Some((twice, _)) = self.facts.starts_of.iter().find(|(name, count)| again((name, count))) {
                self.report_violation("L2", format!("{twice} was started more than once after the death of {name}"));
                return false;
            }
        }
        for _ in 0..rng.range(0, 5) {
            let request = self.draw_service_request(rng);
            if let (Some(host), Some(request)) = (rng.pick(&ids), request) {
                self.ask_with_new_id(host, &request);
            }
        }
        self.settle(CONVERGES_WITHIN_MS)
    }

    /// Whether the host's daemon has exited cleanly for good and left its services running, as after
    /// `systemctl stop belayd`. Belay then cannot notice if one of them dies.
    pub(crate) fn is_unwatched(&self, host: NodeId) -> bool {
        let mut states = self.hosts.values().filter_map(|h| Some(h.daemon.as_ref()?.node.state()));
        let left = Some(&NodeState::Left { stopped: false });
        self.broken.get(&host) == Some(&LastingFault::Daemon)
            && states.any(|state| state.node(host).map(|node| &node.node_state) == left)
    }

    /// Records the services whose state is unknown, because libvirt or the daemon is gone on a host that is involved.
    ///
    /// For example, a start, stop, probe or migration was in progress there. Its result cannot be determined before the
    /// repair, so Belay has to leave the service alone (S8).
    fn note_unknown_services(&mut self) {
        let silent = |name: &ServiceName, id: NodeId| match self.broken.get(&id) {
            Some(LastingFault::Libvirt) => !name.is_resource_group(),
            broken => broken == Some(&LastingFault::Daemon),
        };
        let mut states = self.hosts.values().filter_map(|h| h.daemon.as_ref()).filter(|daemon| daemon.node.quorate());
        let Some(state) = states.next().map(|daemon| daemon.node.state()) else { return };
        let works = |name: &ServiceName, record: &ServiceRecord| {
            record.phase.hosts().into_iter().flatten().any(|id| silent(name, id)) && !record.phase.is_idle()
        };
        let asked = |name: &ServiceName, record: &ServiceRecord| {
            record.unanswered.iter().chain(record.extra_copies.keys()).any(|id| silent(name, *id))
        };
        // It has exited or migrated away, and its owner cannot report that.
        let gone = |name: &ServiceName, record: &ServiceRecord| {
            let places = self.places(domain_of(name));
            record.phase.owner().is_some_and(|owner| silent(name, owner) && !places.contains(&owner.0))
        };
        // An administrator started it on a host without a daemon, after the cluster last heard what runs there.
        let unseen = |name: &ServiceName, record: &ServiceRecord| {
            let places = self.places(domain_of(name)).into_iter().map(NodeId);
            places.filter(|id| silent(name, *id)).any(|id| !record.phase.may_run_on(id))
        };
        let unknown = state.services().filter(|(name, record)| {
            works(name, record) || asked(name, record) || gone(name, record) || unseen(name, record)
        });
        self.unknown = unknown.map(|(name, _)| name.clone()).collect();
    }

    /// Whether a service may wait for the repair of a host. Otherwise Belay must fence the host and recover the
    /// service.
    pub(crate) fn has_reason_to_wait_for(&self, host: NodeId, name: &ServiceName) -> bool {
        self.broken.get(&host) == Some(&LastingFault::Daemon) || self.must_not_be_fenced_for(host, name)
    }

    /// Whether a host has lost libvirt or its storage for good, but fencing it for this service would be wrong or
    /// useless.
    ///
    /// Each of these is reason enough:
    ///
    /// * Other services work there, and would be killed (`serves`, `holds_a_service`).
    /// * The other hosts need its vote, or have no way to fence it (`is_needed`).
    /// * A fence method is suspected of controlling the wrong host (`may_be_wrong`).
    /// * The service is not meant to run (`is_wanted`), or could not run on any other host (`could_run`).
    pub(crate) fn must_not_be_fenced_for(&self, host: NodeId, name: &ServiceName) -> bool {
        if self.broken.get(&host) != Some(&LastingFault::Libvirt) && !self.lacks_storage(host) {
            return false;
        }
        let Some(h) = self.hosts.get(&host) else { return false };
        let mut states = self.hosts.values().filter_map(|h| h.daemon.as_ref()).filter(|daemon| daemon.node.quorate());
        let Some(state) = states.next().map(|daemon| daemon.node.state()) else { return false };
        let Some(record) = state.service(name) else { return false };
        // If only libvirt is dead, the guests keep working. Without storage none does, and only fencing frees them.
        let has_any = !h.hypervisor.present().is_empty() || !h.resources.agent.records.is_empty();
        let serves = has_any && !self.lacks_storage(host);
        let others: Vec<NodeId> =
            self.ids().into_iter().filter(|id| *id != host && self.has_working_daemon(*id)).collect();
        let is_needed =
            !state.are_majority(&others) || self.shape.unfenceable.contains(&host.0) && !self.has_armed_watchdog(host);
        let may_be_wrong = state.alarms().iter().any(|alarm| alarm.name == AlarmKind::FenceMethodWrong.row().name);
        let is_wanted = !record.frozen
            && !matches!(
                record.phase,
                Phase::Disabled
                    | Phase::Stopped { wanted: StartWhen::AtNextView }
                    | Phase::Locating { then: Some(_), .. }
                    | Phase::Stopping { then: AfterStop::Stop | AfterStop::Disable { .. }, .. }
                    | Phase::Failed {
                        why: Failure::NotStopped { then: AfterStop::Stop | AfterStop::Disable { .. } },
                        ..
                    }
            );
        let could_run = |name: &ServiceName| {
            !dependency_is_down(state, name)
                && others.iter().any(|id| self.is_usable(*id) && violated_rule(state, name, *id).is_none())
        };
        // Resource groups do not use the VMs' storage, so they keep working. L5 forbids fencing the host while it has
        // one that cannot leave, unless the VM has `self_fence`.
        let insists =
            state.config().and_then(|config| config.services.get(name)?.kind.vm()).is_some_and(|vm| vm.self_fence);
        let holds_a_service = !insists
            && state.services().any(|(tree, it)| {
                let stays = || it.frozen || !could_run(tree);
                tree.is_resource_group() && it.phase == Phase::Started { owner: host } && stays()
            });
        serves || holds_a_service || is_needed || may_be_wrong || !is_wanted || !could_run(name)
    }

    /// Whether an administrator has started a copy that bypassed the libvirt hook, on a host that was isolated before
    /// it could report that. Belay cannot know of this copy.
    pub(crate) fn has_unseen_copy(&self, host: NodeId, name: &str, record: &ServiceRecord) -> bool {
        let domain = self.hosts.get(&host).and_then(|h| h.hypervisor.domains.get(name));
        self.broken.get(&host) == Some(&LastingFault::Network)
            && domain.is_some_and(|domain| domain.origin != Origin::Belay)
            && !record.extra_copies.contains_key(&host)
    }

    /// A host with a broken agent that has only just joined. Starts and moves wait some seconds for its agents.
    pub(crate) fn broken_host_that_has_just_joined(&self) -> Option<NodeId> {
        let is_new = |host: &NodeId| {
            self.daemon(*host)
                .and_then(|daemon| daemon.quorate_since)
                .is_some_and(|at| self.now < at + AGENTS_ANSWER_WITHIN_MS)
        };
        let lacks_agent =
            self.broken.iter().filter(|(_, what)| matches!(what, LastingFault::Libvirt | LastingFault::ResourceAgent));
        lacks_agent.map(|(host, _)| *host).find(is_new)
    }

    /// Whether a host can start and supervise VMs, despite any lasting fault.
    pub(crate) fn is_usable(&self, host: NodeId) -> bool {
        self.broken
            .get(&host)
            .is_none_or(|what| matches!(what, LastingFault::Disk | LastingFault::Store | LastingFault::ResourceAgent))
    }

    /// Whether a host can run this service, and is not in maintenance.
    pub(crate) fn can_run(&self, name: &ServiceName, host: NodeId) -> bool {
        let is_able = if name.is_resource_group() {
            self.has_working_daemon(host) && !self.has_lost_its_resource_agent(host)
        } else {
            self.is_usable(host)
        };
        is_able && self.in_maintenance != Some(host)
    }

    pub(crate) fn has_lost_its_resource_agent(&self, host: NodeId) -> bool {
        self.broken.get(&host) == Some(&LastingFault::ResourceAgent)
    }

    /// Whether the host's daemon is expected to be a member, despite any lasting fault.
    pub(crate) fn has_working_daemon(&self, host: NodeId) -> bool {
        self.broken
            .get(&host)
            .is_none_or(|what| !what.stays_off() && !matches!(what, LastingFault::Daemon | LastingFault::Network))
    }

    /// Describes a broken host about which a healthy member has no alarm (L4).
    fn missing_alarm(&self) -> Option<String> {
        let members = self.hosts.values().filter(|h| !self.broken.contains_key(&h.id));
        for (id, daemon) in members.filter_map(|h| Some((h.id, h.daemon.as_ref()?))) {
            let alarms = daemon.node.status(self.now_of(id)).alarm_details;
            // Excused: a host that has shut down cleanly, since the administrator knows of that.
            let left = Some(&NodeState::Left { stopped: true });
            let known = |host: &NodeId| daemon.node.state().node(*host).map(|node| &node.node_state) == left;
            // Excused: broken storage or a dead agent that no service on the host uses. Belay monitors continuously
            // only what is in use, and leaves the rest to the nightly checks.
            let is_idle = |host: &NodeId| {
                self.hosts.get(host).is_some_and(|h| {
                    let is_managed =
                        |name: &String| service_of(name).is_ok_and(|it| daemon.node.state().service(&it).is_some());
                    self.lacks_storage(*host) && !h.hypervisor.domains.keys().any(is_managed)
                        || self.has_lost_its_resource_agent(*host) && h.resources.agent.records.is_empty()
                })
            };
            let mut broken = self.broken.iter().filter(|(host, _)| !known(host) && !is_idle(host));
            let silent = broken.find(|(host, _)| !alarms.iter().any(|a| a.hosts.contains(&format!("node{host}"))));
            if let Some((host, what)) = silent {
                return Some(format!("node{id} has no alarm about node{host} ({what:?}): {alarms:?}"));
            }
        }
        None
    }
}
