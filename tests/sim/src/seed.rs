//! Runs one seed: random faults and requests first (safety), then none, and the cluster must converge (liveness).
//!
//! 1. The seed determines the cluster and the mix of faults. They last for `Options::steps` steps, or 10 minutes at
//!    most.
//! 2. Some seeds then leave hosts broken for hours (`chaos/lasting.rs`).
//! 3. Everything is repaired. The cluster must converge within 15 minutes (L1), and then stay as it is (L2).
//! 4. Some seeds go on to procedures on the settled cluster, such as a rolling update (`chaos/extras.rs`).

use crate::chaos::extras::Extra;
use crate::chaos::faults::Fault;
pub use crate::chaos::lasting::LastingFault;
use crate::chaos::lasting::{self, LastingFaults};
use crate::chaos::{Chaos, everyday};
pub use crate::checks::excuses::Excuse;
use crate::checks::placement::must_wait;
use crate::cut::Reduction;
use crate::rng::Rng;
use crate::shape::ClusterSpec;
use crate::shape::service_of;
use crate::sim::{Host, Sim};
use crate::world::host_health::HostHealth;
use crate::world::hypervisor::Origin;
use belay_engine::life::{self, Phase, StartWhen};
use belay_engine::mutant::Mutant;
use belay_engine::state::membership::record::NodeState;
use belay_engine::state::services::record::{ExtraCopy, Moves, ServiceRecord};
use belay_proto::{FeatureGate, NodeId, Protocol, Software};
use std::collections::BTreeSet;
use std::fmt;

/// How to run a seed.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of hosts. Without it, the seed decides.
    pub hosts: Option<u32>,
    /// The faults end after this many engine steps.
    pub steps: u64,
    /// Print each line of the trace at once.
    pub trace: bool,
    /// Trace the messages of the ring too.
    pub wire: bool,
    /// Keep the whole trace instead of its newest lines.
    pub keep_all: bool,
    /// The deliberate bug to enable in the engine, in builds with the feature `mutants`.
    pub mutant: Option<Mutant>,
    /// Disable the engine's guards, so that they do not roll back the mutant's decisions.
    pub unguarded: bool,
    /// Limit each host to one start and one migration at a time. With the feature `mutants`, the engine also uses its
    /// code for the long queues of large clusters.
    pub long_queues: bool,
    /// Whether the cluster has resource groups as well as VMs. If `None`, the seed decides.
    pub services: Option<bool>,
    /// Whether the hosts write heartbeats to a witness. If `None`, the seed decides.
    pub witness: Option<bool>,
    /// The cluster keeps the definitions of its VMs, and administrators change them. Otherwise the seed decides.
    pub definitions: bool,
    /// Use fabric fencing instead of power fencing. Otherwise the seed decides.
    pub switch: bool,
    /// Inject failures of guest networks, hardware and systemd units. Otherwise the seed decides.
    pub host_health: bool,
    /// The lasting fault to inject, if this cluster can have it. If `None`, the seed decides.
    pub lasting: Option<LastingFault>,
    /// The newest protocol that hosts know.
    pub protocol: Protocol,
    /// What to leave out of the run.
    pub cut: Reduction,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            hosts: None,
            steps: 3000,
            trace: false,
            wire: false,
            keep_all: false,
            mutant: None,
            unguarded: false,
            long_queues: false,
            services: None,
            witness: None,
            definitions: false,
            switch: false,
            host_health: false,
            lasting: None,
            protocol: Software::this_build().newest,
            cut: Reduction::default(),
        }
    }
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The number of hosts.
    pub hosts: u32,
    /// The number of VMs.
    pub vms: usize,
    /// The number of engine steps.
    pub steps: u64,
    /// The simulated time that passed.
    pub simulated_ms: u64,
    /// When the faults ended.
    pub chaos_ms: u64,
    /// How many faults and how many requests the seed drew.
    pub injected: (u32, u32),
    /// The names of the failure rates above 0 and of the optional features of this run, which the shrinker can turn
    /// off.
    pub failure_rates: Vec<&'static str>,
    /// How many starts the drivers began.
    pub starts: u64,
    /// How often a host was fenced or confirmed to be off.
    pub fenced: u64,
    /// The number of requests.
    pub requests: usize,
    /// A hash of everything that happened.
    pub hash: u64,
    /// A hash of the decisions alone; see [`crate::trace::Trace::decisions`].
    pub decisions: u64,
    /// The invariant violation, if there was one.
    pub failure: Option<Failure>,
    /// The excuses that the checks have needed.
    pub excuses: BTreeSet<Excuse>,
    /// The newest lines of the trace, or all of them with `keep_all`.
    pub trace: String,
}

/// An invariant violation.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The invariant's name, as in ARCHITECTURE.md.
    pub invariant: String,
    /// A description of the violation.
    pub what: String,
    /// It occurred after the phase of random faults.
    pub after_faults: bool,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.what)
    }
}

/// How long a cluster may take to converge after the faults have ended.
pub(crate) const CONVERGES_WITHIN_MS: u64 = 900_000;
/// How long the converged cluster must then stay as it is.
pub(crate) const STAYS_CONVERGED_MS: u64 = 45_000;

/// The name by which the shrinker leaves the watchdogs out.
const WATCHDOGS: &str = "watchdogs";

fn has_witness(seed: u64, options: &Options) -> bool {
    let is_drawn = || Extra::draw(seed, &options.cut).0.contains(&Extra::Witness);
    options.witness.unwrap_or_else(is_drawn)
}

/// Builds the cluster of a seed. Also returns its lasting faults, and the names of what the shrinker can leave out.
fn begin(seed: u64, options: &Options) -> (Sim, Option<LastingFaults>, Vec<&'static str>) {
    let (extras, names) = Extra::draw(seed, &options.cut);
    let mut rng = Rng::new(seed);
    let mut shape = ClusterSpec::draw(&mut rng, options.hosts);
    shape.vms.truncate(options.cut.vms.unwrap_or(usize::MAX).max(1));
    shape.tie_breaker =
        extras.contains(&Extra::TieBreaker) && has_witness(seed, options) && shape.hosts.is_multiple_of(2);
    shape.two_node &= !shape.tie_breaker;
    if options.long_queues {
        let rules = shape.placement.trim().strip_prefix("<placement>").unwrap_or("</placement>");
        shape.placement = format!("    <placement max_starts=\"1\" max_migrations=\"1\">{rules}\n");
    }
    if extras.contains(&Extra::Hangs) {
        shape.watch_closely();
    }
    shape.keeps_definitions = options.definitions || extras.contains(&Extra::Definitions);
    shape.adopts_edits = shape.keeps_definitions && Rng::new(seed ^ 0xed17).chance(50);
    shape.fabric_fencing = options.switch || extras.contains(&Extra::Switch) && !shape.two_node;
    shape.quorum_device = shape.two_node && extras.contains(&Extra::QuorumDevice);
    if !options.cut.without.contains(WATCHDOGS) && !shape.fabric_fencing {
        shape.draw_watchdogs(&mut Rng::new(seed.rotate_left(17) ^ 0x57a7_c4d0));
    }
    if extras.contains(&Extra::Patience) {
        let ride_out = Rng::new(seed ^ 0x71de).pick(&[20, 60, 300]).unwrap_or(60);
        shape.fence_daemon.push_str(&format!(" silent_grace=\"10s\" ride_out=\"{ride_out}s\""));
    } else if options.protocol.has(FeatureGate::DefaultsAreSafe) {
        // Most faults are too short to outlast the default waits, and would then never lead to a fencing.
        shape.fence_daemon.push_str(" silent_grace=\"0\" ride_out=\"0\"");
    }
    let uses_nfs = extras.contains(&Extra::Nfs);
    if uses_nfs {
        shape.fence_daemon.push_str(" release_nfs_locks=\"1\"");
    }
    if extras.contains(&Extra::OnboardBmcs) {
        shape.onboard_bmcs = (1..=shape.hosts).collect();
    }
    let (mut chaos, failure_rates) = Chaos::draw(seed, options.cut.clone());
    if options.services.unwrap_or(extras.contains(&Extra::Services)) {
        chaos.add_services(&mut shape);
    }
    let mut host_health = HostHealth::default();
    if options.host_health || extras.contains(&Extra::HostHealth) {
        host_health = HostHealth::draw(&mut shape, &mut Rng::new(seed.rotate_left(29)));
        (0..3).for_each(|_| chaos.add(Fault::PartLost));
    }
    let breaks = LastingFaults::draw(seed, &shape, &Options { cut: Reduction::default(), ..options.clone() }).is_some();
    let has_watchdogs = !shape.watchdogs.is_empty();
    let mut sim = Sim::new(shape, rng.draw() ^ options.cut.variant);
    sim.newest_protocol = options.protocol;
    sim.trace.live = options.trace;
    sim.trace.wire = options.wire;
    sim.trace.keep_all = options.keep_all;
    sim.failure_rates = failure_rates;
    sim.host_health = host_health;
    sim.disk_locks.lease_ms =
        extras.contains(&Extra::DiskLocks).then(|| Rng::new(seed.rotate_left(7)).range(10_000, 90_000));
    sim.nfs = uses_nfs.then(|| crate::world::nfs::NfsServer::draw(Rng::new(seed ^ 0x4f5)));
    sim.plan_upgrades(&mut Rng::new(!seed));
    if has_witness(seed, options) {
        sim.begin_with_witness(seed);
    }
    // An upgrade cannot complete while a host stays broken.
    let lasting = if sim.upgrades { None } else { LastingFaults::draw(seed, &sim.shape, options) };
    let failure_rates =
        sim.failure_rates.present().into_iter().map(|(name, _)| name).chain(lasting.is_some().then_some(lasting::NAME));
    let failure_rates = failure_rates.chain(has_watchdogs.then_some(WATCHDOGS)).chain(names).collect();
    // With lasting faults, a broken host might hold the votes that the others need for quorum.
    if extras.contains(&Extra::Votes) && !sim.shape.two_node && !breaks {
        chaos.add(Fault::VotesChange);
    }
    if extras.contains(&Extra::Hangs) {
        chaos.add(Fault::GuestHangs);
    }
    // A new device is not trusted until it has reported "on". If its host dies for good before that, its "off" cannot
    // be told from that of a mistyped address.
    if extras.contains(&Extra::NewDevices) && !breaks {
        chaos.add(Fault::DeviceChanges);
    }
    if extras.contains(&Extra::HangingDisks) {
        chaos.add(Fault::DiskHangs);
    }
    if extras.contains(&Extra::Everyday) {
        everyday::FAULTS.into_iter().for_each(|kind| chaos.add(kind));
    }
    sim.uses_commands = extras.contains(&Extra::Commands);
    sim.begin_chaos(chaos);
    if extras.contains(&Extra::LateHosts) {
        sim.power_on_some_late(seed);
    } else {
        sim.power_on_all();
    }
    (sim, lasting, failure_rates)
}

/// Runs a seed and reports what happened.
#[must_use]
pub fn run_seed(seed: u64, options: &Options) -> Report {
    #[cfg(feature = "mutants")]
    {
        belay_engine::mutant::set(options.mutant);
        belay_engine::mutant::unguard(options.unguarded);
        belay_engine::mutant::make_queues_long(options.long_queues);
    }
    let (mut sim, lasting, failure_rates) = begin(seed, options);
    let (hosts, vms) = (sim.shape.hosts, sim.shape.vms.len());
    let mut rng_of_definitions = Rng::new(seed.rotate_left(17));
    let until = options.cut.until_ms.unwrap_or(600_000).min(600_000);
    // A shrunk run takes fewer steps to reach the same moment, so it is limited by time alone.
    let most = if options.cut.until_ms.is_some() { u64::MAX } else { options.steps };
    while sim.steps() < most && sim.now() < until {
        if sim.shape.keeps_definitions {
            sim.change_definitions(&mut rng_of_definitions);
            sim.change_local_state(&mut rng_of_definitions);
        }
        if !sim.step() {
            break;
        }
    }
    let chaos_ms = sim.now();
    let injected = sim.chaos.as_ref().map_or((0, 0), |chaos| (chaos.faults, chaos.requests));
    let in_chaos = sim.violation().is_some();
    if !in_chaos && lasting.is_none_or(|lasting| sim.run_with_lasting_faults(lasting)) {
        sim.heal();
        sim.end_modes();
        let holds = sim.settle(CONVERGES_WITHIN_MS) && sim.stays_converged(STAYS_CONVERGED_MS);
        let has = |extra| Extra::draw(seed, &options.cut).0.contains(&extra);
        let rng = &mut Rng::new(seed.rotate_left(41));
        let holds = holds && (!has(Extra::Everyday) || sim.live_an_ordinary_day(rng));
        let holds = holds && (!has(Extra::Replacement) || sim.replace_a_host(rng));
        let holds = holds && (!has(Extra::NewDevices) || sim.lose_a_host_with_a_new_device(rng));
        let holds = holds && (!has(Extra::WrongPassword) || sim.mistype_a_password(rng));
        let holds = holds && (!has(Extra::Rename) || sim.rename_a_vm(rng));
        let holds = holds && (!has(Extra::Restore) || sim.restore_a_backup(rng));
        if holds && (!has(Extra::Maintenance) || sim.live_with_maintenance()) {
            sim.repeat_an_answered_request();
            if has(Extra::Patch) {
                sim.live_with_patch();
            } else if has_witness(seed, options) && !has(Extra::Maintenance) {
                sim.declare_a_running_host_off(rng);
            }
        }
    }
    let failure = sim.facts.violation.clone();
    Report {
        seed,
        hosts,
        vms,
        steps: sim.steps(),
        simulated_ms: sim.now(),
        chaos_ms,
        injected,
        failure_rates,
        starts: sim.facts.starts,
        fenced: sim.facts.fenced,
        requests: sim.facts.requests.len(),
        hash: sim.trace.hash(),
        decisions: sim.trace.decisions(),
        failure: failure.map(|(invariant, what)| Failure { invariant, what, after_faults: !in_chaos }),
        excuses: sim.excuses.take(),
        trace: sim.trace.tail(),
    }
}

impl Sim {
    /// Runs for `ms` simulated milliseconds. Returns false if an invariant is violated.
    pub fn run_for(&mut self, ms: u64) -> bool {
        let until = self.now + ms;
        while self.now < until {
            if !self.step() {
                return false;
            }
        }
        true
    }

    /// Runs until the cluster is converged in three consecutive seconds (L1). Returns false if an invariant is
    /// violated.
    pub fn settle(&mut self, within_ms: u64) -> bool {
        let until = self.now + within_ms + self.longest_start_of_a_resource_group();
        let mut calm = 0;
        while calm < 3 {
            if !self.run_for(1000) {
                return false;
            }
            self.send_unanswered_again();
            self.repeat_lost_mode_requests();
            self.look_after_hosts();
            self.settle_definitions();
            // Comparing whole states is expensive, so do it only in the last of the three seconds.
            let keeps_moving = self.not_converged().or_else(|| self.serves_without_storage());
            let keeps_moving = keeps_moving.or_else(|| (calm == 2).then(|| self.differing_states()).flatten());
            match keeps_moving {
                None => calm += 1,
                Some(what) if self.now > until => {
                    self.report_violation(if self.in_maintenance.is_some() { "L3" } else { "L1" }, what);
                    return false;
                }
                Some(_) => calm = 0,
            }
        }
        true
    }

    /// Extra time to converge for resource groups that are starting: the start timeout, plus the stop after a failure.
    /// Until the timeout, a hung mount looks like a long file system check.
    fn longest_start_of_a_resource_group(&self) -> u64 {
        let states = self.hosts.values().filter_map(|h| Some(h.daemon.as_ref()?.node.state()));
        let limits = states.flat_map(|state| {
            state.services().filter_map(move |(name, record)| {
                // If the host was fabric-fenced during the start, it is not the owner but has an extra copy.
                let former = record.extra_copies.iter().find(|(_, copy)| **copy == ExtraCopy::BeingStopped);
                let owner = if let Phase::Starting { owner } = record.phase { owner } else { *former?.0 };
                if !name.is_resource_group() || !self.has_working_daemon(owner) {
                    return None;
                }
                let policy = state.config()?.policy(name)?;
                Some(policy.start_timeout.0 + policy.stop_timeout.0)
            })
        });
        limits.max().unwrap_or(0)
    }

    /// The services to which L2 applies: those without a pending move, and whose state is not hidden by a broken host.
    pub(crate) fn resting_services(&self) -> BTreeSet<String> {
        let state = self.member().map(|(_, state)| state);
        let migrates = |record: &ServiceRecord| matches!(record.phase, Phase::Migrating { .. });
        // The retry of a failed migration may free the capacity that a waiting service needs.
        let retries = state.is_some_and(|state| state.services().any(|(_, record)| record.moves.retry_at.is_some()));
        let gets_room = |record: &ServiceRecord| retries && record.phase == Phase::Stopped { wanted: StartWhen::Now };
        let rests = |name: &str| {
            let record = service_of(name).ok().and_then(|service| state?.service(&service));
            let known = !service_of(name).is_ok_and(|service| self.unknown.contains(&service));
            // What a failed stop has left behind may still be stopped later.
            let has_remains =
                |record: &ServiceRecord| record.phase == Phase::Disabled && !record.extra_copies.is_empty();
            known
                && !record.is_some_and(has_remains)
                && record
                    .is_none_or(|record| record.moves == Moves::default() && !migrates(record) && !gets_room(record))
        };
        self.shape.all().filter(|vm| rests(&vm.name)).map(|vm| vm.name.clone()).collect()
    }

    /// Describes two members whose states differ, if there are any.
    fn differing_states(&self) -> Option<String> {
        let working = self.hosts.values().filter(|h| self.has_working_daemon(h.id));
        let mut states = working.filter_map(|h| Some((h.id, h.daemon.as_ref()?.node.state().snapshot())));
        let (first, state) = states.next()?;
        let (other, _) = states.find(|(_, other)| *other != state)?;
        Some(format!("node{other} and node{first} differ in their state"))
    }

    /// Defines convergence (L1): returns the first condition that the cluster does not meet yet, or `None`.
    #[must_use]
    pub fn not_converged(&self) -> Option<String> {
        let hosts: Vec<_> = self.hosts.values().filter(|h| self.has_working_daemon(h.id)).collect();
        let states: Vec<_> = hosts.iter().filter_map(|h| Some((h.id, &h.daemon.as_ref()?.node))).collect();
        if states.len() < hosts.len() {
            return Some("a daemon does not run".into());
        }
        if let Some((id, node)) = states.iter().find(|(_, node)| !node.quorate()) {
            let ring = self.hosts.get(id).map(|h| {
                (
                    h.quorum_report,
                    h.daemon.as_ref().map(|d| (d.inbox.len(), d.outgoing.len(), d.attached, d.held_events.is_some())),
                )
            });
            let status = node.status(self.now_of(*id));
            return Some(format!("node{id} is not quorate: {ring:?} {:?} {:?}", status.phase, status.alarms));
        }
        let (first, rest) = states.split_first()?;
        let state = first.1.state();
        if let Some((id, _)) = rest.iter().find(|(_, other)| other.state().index() != state.index()) {
            return Some(format!("node{id} and node{} have not applied the same entries", first.0));
        }
        if self.after_faults && state.config().map(|config| config.version) != Some(self.conf_version) {
            return Some(format!("configuration version {} is not in force", self.conf_version));
        }
        if let Some(host) = hosts.iter().find(|h| self.after_faults && h.conf.1 != self.conf) {
            return Some(format!("node{} does not have version {} of cluster.conf", host.id, self.conf_version));
        }
        let on = |h: &&Host| !self.broken.get(&h.id).is_some_and(|what| what.stays_off());
        let reboots = |h: &&Host| h.shuts_down.is_some() || !h.powered;
        if let Some(host) = self.hosts.values().filter(on).find(reboots) {
            return Some(format!("node{} shuts down or boots", host.id));
        }
        if let Some(host) = self.hosts.values().find(|h| h.corosync_stops) {
            return Some(format!("corosync of node{} is about to stop", host.id));
        }
        if let Some(host) = self.broken_host_that_has_just_joined() {
            return Some(format!("the others still wait for the agents of node{host}"));
        }
        if let Some(what) = self.virsh_migrates() {
            return Some(what);
        }
        if self.upgrades && state.protocol() != self.newest_protocol {
            return Some(format!("all hosts are upgraded, but protocol {} is in force", state.protocol()));
        }
        let mut ids = hosts.iter().map(|h| h.id);
        let absent = ids.find(|id| state.node(*id).is_none_or(|n| n.node_state != NodeState::Online));
        if let Some(id) = absent {
            return Some(format!("node{id} is {:?}", state.node(id).map(|node| &node.node_state)));
        }
        if let Some(id) =
            hosts.iter().map(|h| h.id).find(|id| state.node(*id).is_some_and(|node| node.storage.waits_for_help()))
        {
            return Some(format!("node{id} is cut off from its storage"));
        }
        if let Some(host) = hosts.iter().find(|h| state.node(h.id).is_some_and(|node| node.storage.is_about_to_open()))
        {
            return Some(format!("node{} unfences itself", host.id));
        }
        if let Some(host) = hosts.iter().find(|h| state.node(h.id).is_some_and(|node| node.is_being_evacuated())) {
            return Some(format!("node{} is still being emptied", host.id));
        }
        if let Some((victim, _)) = state.victims().next() {
            return Some(format!("node{victim} is still to be fenced"));
        }
        if let Some((id, _)) = self.facts.requests.iter().find(|(_, asked)| asked.answer.is_none()) {
            let service = self.facts.requests.get(id).and_then(|asked| asked.request.service().cloned());
            let record = service.and_then(|service| state.service(&service));
            let left = record.map(|record| (&record.phase, &record.request, &record.queue));
            return Some(format!("request {id} was not answered: known {}, {left:?}", state.knows_request(id)));
        }
        if self.shape.keeps_definitions
            && let Some(what) = self.definitions_not_converged(state).or_else(|| self.local_state_not_converged(state))
        {
            return Some(what);
        }
        if let Some(what) = self.forgotten_guest_pause(state).or_else(|| self.open_hang(state)) {
            return Some(what);
        }
        self.shape.all().find_map(|vm| {
            let service = service_of(&vm.name).ok()?;
            let Some(record) = state.service(&service) else { return Some(format!("{service} is not known")) };
            let about =
                |text: &str| Some(format!("{service} {text}: {:?} waiting for {:?}", record.phase, record.waiting));
            let ours: BTreeSet<NodeId> = self
                .hosts
                .values()
                .filter(|h| {
                    h.hypervisor.domains.get(&vm.name).is_some_and(|domain| domain.origin == Origin::Belay)
                        || h.resources.has(&vm.name)
                })
                .map(|h| h.id)
                .collect();
            if !record.queue.is_empty() || record.request.is_some() {
                return about("has requests left");
            }
            if self.unknown.contains(&service)
                && self.broken.keys().any(|id| self.has_reason_to_wait_for(*id, &service))
            {
                return None;
            }
            // Without its resource agent, a host cannot tell whether the group is running there. Fencing would settle
            // that, but kill everything that works on the host (L5), so the group may stay as it is.
            let is_blind = |id: &NodeId| {
                self.has_lost_its_resource_agent(*id)
                    && service.is_resource_group()
                    && (record.phase.may_run_on(*id)
                        || record.suspects.contains(id)
                        || record.extra_copies.contains_key(id))
            };
            let is_busy = matches!(record.phase, Phase::Starting { .. } | Phase::Stopping { .. });
            if !is_busy && self.broken.keys().any(is_blind) {
                return None;
            }
            // A disabled service may keep a copy on a lost host. Belay fences for it only when the service is enabled.
            let is_lost = |id: &NodeId| record.phase == Phase::Disabled && !self.has_working_daemon(*id);
            // Only its owner can tell whether a VM runs there too. No host may be fenced for a frozen VM, and no copy of
            // it may be stopped, so an alarm is all that any program can do while that owner is away.
            let owner_is_away = record.frozen && record.phase.owner().is_some_and(|id| !self.has_working_daemon(id));
            let is_excused = |id, copy| {
                copy == ExtraCopy::Tolerated || is_lost(id) || copy == ExtraCopy::AskingOwner && owner_is_away
            };
            if record.extra_copies.iter().any(|(id, copy)| !is_excused(id, *copy)) {
                return about(&format!("has copies {:?}", record.extra_copies));
            }
            if let Some(host) = self
                .places(&vm.name)
                .into_iter()
                .find(|host| !self.broken.contains_key(&NodeId(*host)) && !is_noticed_on(record, NodeId(*host)))
            {
                return about(&format!("runs on node{host}, and Belay has not noticed it"));
            }
            if let Some(what) = self.resources_not_converged(state, &service) {
                return about(&what);
            }
            match &record.phase {
                _ if record.frozen => None,
                Phase::Started { .. } if self.mode_not_converged(state, &service, record).is_some() => {
                    self.mode_not_converged(state, &service, record)
                }
                Phase::Started { owner }
                    if self.lacks_storage(*owner)
                        && !service.is_resource_group()
                        && !self.must_not_be_fenced_for(*owner, &service) =>
                {
                    about("hangs")
                }
                Phase::Started { owner } if self.stays_without_uplink(state, &service, *owner) => {
                    about("has no uplink")
                }
                Phase::Started { owner } => {
                    let legal = vm.restricted_to.is_empty() || vm.restricted_to.contains(&owner.0);
                    // A broken host that is fabric-fenced keeps its copy, but that copy cannot write.
                    let is_out = |id: NodeId| {
                        self.broken.contains_key(&id) && self.hosts.get(&id).is_some_and(|host| host.is_fabric_fenced)
                    };
                    let is_out = |id: NodeId| is_out(id) || self.has_unseen_copy(id, &vm.name, record);
                    let places = self.places(&vm.name).into_iter().map(NodeId);
                    if !places.filter(|id| id == owner || !is_out(*id)).eq([*owner]) {
                        return about(&format!("runs on {:?}", self.places(&vm.name)));
                    }
                    // A VM may stay outside of its domain if an administrator moved it there, or if the domain changed
                    // while it ran.
                    (!legal && self.facts.moved_by_hand == 0 && self.shape.version == 1)
                        .then(|| about("runs where it may not"))
                        .flatten()
                }
                Phase::Disabled | Phase::Stopped { wanted: StartWhen::AtNextView } => {
                    if ours.is_empty() || record.extra_copies.values().any(|copy| *copy == ExtraCopy::Tolerated) {
                        return None;
                    }
                    about("should not run")
                }
                // It was migrated out of the cluster, and may be running there, so Belay must not start it.
                Phase::Failed { why: life::Failure::MovedAway, .. } => None,
                // Its host cannot retry the stop, and must not be fenced for it.
                Phase::Failed { at, .. } if self.is_unwatched(*at) || self.must_not_be_fenced_for(*at, &service) => {
                    None
                }
                Phase::Stopped { wanted: StartWhen::Now }
                    if must_wait(state, &service, |id| self.can_run(&service, *id)) =>
                {
                    None
                }
                Phase::Stopped { wanted: StartWhen::Now } if self.is_blocked_by_claim(state, &service) => None,
                // Only fencing that host would settle where the VM is, and it must not be fenced.
                Phase::Migrating { from, to, .. }
                    if [from, to]
                        .into_iter()
                        .any(|id| self.is_unwatched(*id) || self.must_not_be_fenced_for(*id, &service)) =>
                {
                    None
                }
                // An administrator has stopped the daemon that must carry out the stop. The request is already
                // answered.
                Phase::Stopping { owner, .. } if self.is_unwatched(*owner) => None,
                // With `two_node`, the other host may have started it during a partition, and cannot report that.
                Phase::Starting { .. } if record.suspects.iter().any(|id| !self.is_usable(*id)) => None,
                _ => about("is on its way"),
            }
        })
    }
}

/// Whether Belay knows of the copy on this host.
///
/// If the event about a manual start is lost, Belay finds the copy only in the next list of domains, and may then move
/// or stop it. That would look like a violation of L2.
fn is_noticed_on(record: &ServiceRecord, host: NodeId) -> bool {
    let moved_away = matches!(record.phase, Phase::Failed { why: life::Failure::MovedAway, .. });
    !moved_away && record.phase.may_run_on(host) || record.extra_copies.contains_key(&host)
}
