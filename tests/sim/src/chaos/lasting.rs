//! Faults that last for hours. After the faults by chance, some seeds leave one or two hosts broken while everything
//! else works. Meanwhile each service that has a healthy host runs (L1), nothing moves twice for one cause (L2), each
//! request is answered, and each broken host is an alarm (L4).

use crate::checks::placement::{dependency_is_down, violated_rule};
use belay_engine::state::State;
use clap::ValueEnum;

use crate::rng::Rng;
use crate::seed::{CONVERGES_WITHIN_MS, Options};
use crate::shape::{Shape, domain_of, service_of};
use crate::sim::{Host, Sim};
use crate::world::hypervisor::Origin;
use crate::world::storage_faults::StorageFault;
use belay_engine::life::{AfterStop, Failure, Phase, Wanted};
use belay_engine::state::membership::record::Standing;
use belay_engine::state::services::record::ServiceRecord;
use belay_proto::alarm::AlarmKind;
use belay_proto::{Index, NodeId, ServiceName};
use std::collections::BTreeMap;

/// Within this time the cluster notices that the hypervisor of a host does not answer.
const NOTICED_WITHIN_MS: u64 = 90_000;

/// After this time, a host that has joined goes on without the agents that have not answered.
const AGENTS_ANSWER_WITHIN_MS: u64 = 30_000;

/// Within this time each broken host is an alarm.
const ALARM_WITHIN_MS: u64 = 660_000;

/// What stays broken on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Broken {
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

impl Broken {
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

    fn fits(self, shape: &Shape) -> bool {
        match self {
            // A host that is only cut off from its storage keeps its addresses.
            Self::Network => !shape.switch || shape.services.is_empty(),
            Self::PowerAndCables => !shape.switch && shape.unfenceable.is_empty(),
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
    hosts: BTreeMap<NodeId, Broken>,
    rounds: u64,
}

impl LastingFaults {
    /// One seed in three has some, and each has the one that `options` asks for. The other hosts have a quorum.
    pub(crate) fn draw(seed: u64, shape: &Shape, options: &Options) -> Option<Self> {
        let mut rng = super::stream(seed, 4, 0);
        if !rng.chance(33) && options.lasting.is_none() || options.cut.without.contains(NAME) {
            return None;
        }
        let is_wanted = |kind: &Broken| kind.fits(shape) && options.lasting.is_none_or(|wanted| wanted == *kind);
        let kinds: Vec<Broken> = Broken::value_variants().iter().copied().filter(is_wanted).collect();
        let most = if shape.hosts < 5 { 1 } else { 2 };
        let mut broken = BTreeMap::new();
        for _ in 0..rng.range(1, most) {
            let host = NodeId(u32::try_from(rng.range(1, shape.hosts.into())).unwrap_or(1));
            let kind = rng.pick(&kinds)?;
            // A device that switches a dead host in place of a running one is a false proof, and only a ping can show that.
            if kind == Broken::PowerAndCables {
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
    /// Ends all faults except those that last, and checks how the cluster lives with them. Then repairs the rest.
    /// Returns false if an invariant is broken.
    pub(crate) fn live_with(&mut self, mut lasting: LastingFaults) -> bool {
        self.broken = std::mem::take(&mut lasting.hosts);
        self.heal();
        // Only a host that stays broken may have the newest file.
        self.ids().into_iter().for_each(|host| self.config_arrives(host));
        let newest = (self.conf_version, self.conf.clone());
        self.hosts.values_mut().filter(|h| !h.powered).for_each(|h| h.conf = newest.clone());
        for (host, what) in self.broken.clone() {
            self.trace.fault(self.now, &format!("node{host} stays broken: {what:?}"));
            self.break_for_good(host, what);
        }
        self.end_modes();
        let quorate = self.run_for(NOTICED_WITHIN_MS) && !self.lacks_quorum();
        let holds = if quorate { self.works_meanwhile(&mut lasting) } else { self.run_for(ALARM_WITHIN_MS) };
        if !holds {
            return false;
        }
        self.unknown.clear();
        self.wrong_cables.clear();
        for (host, what) in std::mem::take(&mut self.broken) {
            if what == Broken::Daemon {
                self.disable_restart(host, false);
                self.start_daemon_soon(host);
            }
        }
        true
    }

    /// Whether the other hosts have no quorum. A daemon that has lost its state or never had one does not count, and neither
    /// does one of two hosts that has booted and not seen the other one.
    fn lacks_quorum(&self) -> bool {
        let two_node = self.shape.two_node;
        let alone = |h: &Host| {
            // A host that still shuts down has not seen the other one after it has booted.
            let boots = h.waits_for_all || h.shuts_down.is_some();
            boots || h.daemon.is_none()
        };
        // The next daemon finds the mark, and has lost its state. It cannot know the entries that were only in memory.
        let is_marked = |h: &Host| h.disk.incomplete && h.daemon.is_none();
        let knows = |h: &Host| !h.disk.lost && !is_marked(h) && h.disk.last() > Index(0);
        // A store that hangs takes no promise, and only one of two hosts goes on without one.
        let votes = |h: &Host| two_node || self.broken.get(&h.id) != Some(&Broken::Store);
        let counts = |h: &&Host| self.has_working_daemon(h.id) && votes(h) && knows(h) && !(two_node && alone(h));
        let counted = self.hosts.values().filter(counts).count();
        if two_node { counted == 0 } else { counted * 2 <= self.hosts.len() }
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

    fn break_for_good(&mut self, host: NodeId, what: Broken) {
        let is_relied_on = |state: &State| state.node(host).is_some_and(|node| node.watchdog.timeout.is_some());
        // A daemon that has hung may not know yet that the host was told to disarm its watchdog.
        let members = self.hosts.values().filter_map(|h| h.daemon.as_ref()).filter(|daemon| daemon.node.quorate());
        let newest = members.map(|daemon| daemon.node.state()).max_by_key(|state| (state.term(), state.index()));
        if self.has_armed_watchdog(host) && newest.is_some_and(is_relied_on) {
            self.facts.guarded.insert(host);
        }
        match what {
            // `Sim::libvirt_is_silent` knows of it, since it has to outlast a boot.
            Broken::Libvirt => {}
            Broken::Disk => self.fill_disk(host, FOR_GOOD_MS),
            Broken::Store => self.stop_writes(host, FOR_GOOD_MS, true),
            Broken::Daemon => {
                self.disable_restart(host, true);
                self.kill_daemon(host);
            }
            Broken::Power | Broken::PowerAndDevice => self.power_off(host, "loses power"),
            Broken::PowerAndCables => {
                self.swap_devices(host, NodeId(host.0 % self.shape.hosts + 1));
                self.power_off(host, "loses power");
                // Belay may take the wrong device for a proof. It cannot know better, and the host is off.
                self.facts.proven_off(host);
            }
            Broken::Network => self.isolate(host),
            Broken::Storage | Broken::StorageErrors => self.set_storage_fault(host, what.storage_fault()),
            Broken::ResourceAgent => self.kill_resource_agent(host, 0),
        }
    }

    /// Some minutes without an event, then a death of a guest, then some requests.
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

    /// The daemon of the host left in order and its services run on, as after `systemctl stop belayd`. No daemon sees one
    /// of them die.
    pub(crate) fn is_unwatched(&self, host: NodeId) -> bool {
        let mut states = self.hosts.values().filter_map(|h| Some(h.daemon.as_ref()?.node.state()));
        let left = Some(&Standing::Left { stopped: false });
        self.broken.get(&host) == Some(&Broken::Daemon)
            && states.any(|state| state.node(host).map(|node| &node.standing) == left)
    }

    /// A start, stop, search or migration was under way when libvirt died, or when the daemon ended in order. Nobody can
    /// find out how it ended before they return, so Belay leaves the service alone (S8).
    fn note_unknown_services(&mut self) {
        let silent = |name: &ServiceName, id: NodeId| match self.broken.get(&id) {
            Some(Broken::Libvirt) => !name.is_tree(),
            broken => broken == Some(&Broken::Daemon),
        };
        let mut states = self.hosts.values().filter_map(|h| h.daemon.as_ref()).filter(|daemon| daemon.node.quorate());
        let Some(state) = states.next().map(|daemon| daemon.node.state()) else { return };
        let works = |name: &ServiceName, record: &ServiceRecord| {
            record.phase.hosts().into_iter().flatten().any(|id| silent(name, id)) && !record.phase.rests()
        };
        let asked = |name: &ServiceName, record: &ServiceRecord| {
            record.unanswered.iter().chain(record.extra_copies.keys()).any(|id| silent(name, *id))
        };
        // It has ended there, or left by a migration, and its owner cannot say so.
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

    /// Whether a service may wait for a broken host, instead of running on another one after the end of that host.
    pub(crate) fn has_reason_to_wait_for(&self, host: NodeId, name: &ServiceName) -> bool {
        self.broken.get(&host) == Some(&Broken::Daemon) || self.is_spared(host, name)
    }

    /// Whether libvirt or the storage is dead on a host, and it would be wrong or useless to fence the host for a service.
    pub(crate) fn is_spared(&self, host: NodeId, name: &ServiceName) -> bool {
        if self.broken.get(&host) != Some(&Broken::Libvirt) && !self.lacks_storage(host) {
            return false;
        }
        let Some(h) = self.hosts.get(&host) else { return false };
        let mut states = self.hosts.values().filter_map(|h| h.daemon.as_ref()).filter(|daemon| daemon.node.quorate());
        let Some(state) = states.next().map(|daemon| daemon.node.state()) else { return false };
        let Some(record) = state.service(name) else { return false };
        // Without storage no VM serves there, and the end of the host is the only way out for them.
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
                    | Phase::Stopped { wanted: Wanted::AtNextView }
                    | Phase::Seeking { then: Some(_), .. }
                    | Phase::Stopping { then: AfterStop::Stop | AfterStop::Disable { .. }, .. }
                    | Phase::Failed {
                        why: Failure::NotStopped { then: AfterStop::Stop | AfterStop::Disable { .. } },
                        ..
                    }
            );
        let could_run = !dependency_is_down(state, name)
            && others.iter().any(|id| self.is_usable(*id) && violated_rule(state, name, *id).is_none());
        // Services do not use the storage of the VMs. L5 forbids fencing the host while one works there that cannot leave.
        let insists =
            state.config().and_then(|config| config.services.get(name)?.kind.vm()).is_some_and(|vm| vm.self_fence);
        let holds_a_service = !insists
            && state.services().any(|(tree, it)| {
                let has_no_host =
                    || others.iter().all(|id| !self.is_usable(*id) || violated_rule(state, tree, *id).is_some());
                tree.is_tree() && it.phase == Phase::Started { owner: host } && (it.frozen || has_no_host())
            });
        serves || holds_a_service || is_needed || may_be_wrong || !is_wanted || !could_run
    }

    /// An administrator has started a VM past the hook, on a host that was cut off from the others before it could report that.
    pub(crate) fn has_unseen_copy(&self, host: NodeId, name: &str, record: &ServiceRecord) -> bool {
        let domain = self.hosts.get(&host).and_then(|h| h.hypervisor.domains.get(name));
        self.broken.get(&host) == Some(&Broken::Network)
            && domain.is_some_and(|domain| domain.origin != Origin::Belay)
            && !record.extra_copies.contains_key(&host)
    }

    /// For some seconds, starts and moves wait for the agents of a host that has joined.
    pub(crate) fn broken_host_that_has_just_joined(&self) -> Option<NodeId> {
        let is_new = |host: &NodeId| {
            self.daemon(*host)
                .and_then(|daemon| daemon.quorate_since)
                .is_some_and(|at| self.now < at + AGENTS_ANSWER_WITHIN_MS)
        };
        let lacks_agent =
            self.broken.iter().filter(|(_, what)| matches!(what, Broken::Libvirt | Broken::ResourceAgent));
        lacks_agent.map(|(host, _)| *host).find(is_new)
    }

    /// Whether a host can start VMs and look after them.
    pub(crate) fn is_usable(&self, host: NodeId) -> bool {
        self.broken.get(&host).is_none_or(|what| matches!(what, Broken::Disk | Broken::Store | Broken::ResourceAgent))
    }

    /// Whether a host can run this service, and an administrator lets it.
    pub(crate) fn can_run(&self, name: &ServiceName, host: NodeId) -> bool {
        let is_able = if name.is_tree() {
            self.has_working_daemon(host) && !self.has_lost_its_resource_agent(host)
        } else {
            self.is_usable(host)
        };
        is_able && self.in_maintenance != Some(host)
    }

    pub(crate) fn has_lost_its_resource_agent(&self, host: NodeId) -> bool {
        self.broken.get(&host) == Some(&Broken::ResourceAgent)
    }

    /// Whether the host is to have a daemon that is a member.
    pub(crate) fn has_working_daemon(&self, host: NodeId) -> bool {
        self.broken.get(&host).is_none_or(|what| !what.stays_off() && !matches!(what, Broken::Daemon | Broken::Network))
    }

    /// A broken host that a member does not report.
    fn missing_alarm(&self) -> Option<String> {
        let members = self.hosts.values().filter(|h| !self.broken.contains_key(&h.id));
        for (id, daemon) in members.filter_map(|h| Some((h.id, h.daemon.as_ref()?))) {
            let alarms = daemon.node.status(self.now_of(id)).alarm_details;
            // An administrator knows of a host that left in order.
            let left = Some(&Standing::Left { stopped: true });
            let known = |host: &NodeId| daemon.node.state().node(*host).map(|node| &node.standing) == left;
            // Belay watches only what VMs and services use. The checks of the night find the rest.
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
