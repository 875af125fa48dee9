//! Runs a scenario on the simulator, and checks the invariants after every event.

use super::ask::Command;
use super::event::Event;
use super::expect::Expect;
use super::file::{Action, Scenario, Step, When};
use super::simulated::shape;
use super::verify::{answered, check};
use crate::sim::Sim;
use crate::upgrades::Build;
use crate::world::disk::Disk;
use crate::world::storage_faults::StorageFault;
use crate::world::virsh_migration::Pace;
use belay_engine::state::State;
use belay_proto::entry::Entry;
use belay_proto::{NodeId, Protocol, RequestId};
use std::collections::BTreeMap;
use std::fmt;

/// How long an answer or the start of the cluster may take.
const PATIENCE: u64 = 400_000;
/// How long a cluster must be idle to count as started.
const CALM: u64 = 3000;

/// The line at which a scenario failed.
#[derive(Clone, Debug)]
pub struct Failure {
    /// `file:line`.
    pub place: String,
    /// The text of the line.
    pub text: String,
    /// What was true instead.
    pub why: String,
    /// The newest lines of the trace.
    pub trace: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}\n  {}", self.place, self.text, self.why)
    }
}

/// How to run a scenario.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The seed, which decides how long each call takes.
    pub seed: u64,
    /// Print each line of the trace at once.
    pub trace: bool,
}

pub(super) struct Player<'a> {
    scenario: &'a Scenario,
    pub(super) sim: Sim,
    began: u64,
    /// Events and starts before the scenario began do not count.
    pub(super) events_before: usize,
    pub(super) begun_before: BTreeMap<String, u64>,
    asked: u32,
    pub(super) names: BTreeMap<String, String>,
}

/// Runs a scenario and returns the hash of its decisions.
///
/// # Errors
/// The first line that failed.
pub fn play(scenario: &Scenario, options: Options) -> Result<u64, Failure> {
    let mut player = Player::new(scenario, options).map_err(|why| Failure {
        place: format!("{}:1", scenario.file),
        text: "the cluster".into(),
        why,
        trace: String::new(),
    })?;
    player.play()?;
    Ok(player.sim.trace.decisions())
}

/// Runs a scenario on hosts that know no protocol after `newest`, and returns the store with the most entries: its
/// snapshot, and the entries after it.
///
/// A scenario that needs a newer protocol stops at the first line that fails.
///
/// # Errors
/// If its configuration is not valid.
pub fn store_with_protocol(scenario: &Scenario, newest: Protocol) -> Result<(State, Vec<Entry>), String> {
    let mut player = Player::new(scenario, Options { seed: 1, trace: false })?;
    player.sim.newest_protocol = newest;
    let _ = player.play();
    let longest = player.sim.hosts.values().map(|host| &host.disk).max_by_key(|disk| disk.entries());
    Ok(longest.map(Disk::content).unwrap_or_default())
}

impl<'a> Player<'a> {
    fn new(scenario: &'a Scenario, options: Options) -> Result<Self, String> {
        let mut sim = Sim::new(shape(&scenario.setup, &scenario.warnings)?, options.seed);
        sim.trace.live = options.trace;
        sim.trace.keep_history();
        if scenario.begins_with_release {
            sim.begin_with_older_build();
        }
        // A fenced host boots only when the scenario says so.
        sim.failure_rates.stays_off = 100;
        Ok(Self {
            scenario,
            sim,
            began: 0,
            events_before: 0,
            begun_before: BTreeMap::new(),
            asked: 0,
            names: BTreeMap::new(),
        })
    }

    fn play(&mut self) -> Result<(), Failure> {
        if !self.scenario.cold {
            self.sim.power_on_all();
            self.until_calm().map_err(|why| self.failure(None, why))?;
        }
        self.begin();
        self.scenario.steps.iter().try_for_each(|step| self.step(step).map_err(|why| self.failure(Some(step), why)))
    }

    fn failure(&self, step: Option<&Step>, why: String) -> Failure {
        let (line, text) = step.map_or((1, "the cluster starts"), |step| (step.line, step.text.as_str()));
        let when = self.sim.now().saturating_sub(self.began);
        Failure {
            place: format!("{}:{line}", self.scenario.file),
            text: text.to_owned(),
            why: format!("{}.{:03} s after the start: {why}", when / 1000, when % 1000),
            trace: self.sim.trace.tail(),
        }
    }

    fn begin(&mut self) {
        self.began = self.sim.now();
        self.events_before = self.sim.trace.history().len();
        self.begun_before.clone_from(&self.sim.facts.starts_of);
        self.sim.trace.fault(self.began, "---- the scenario begins");
    }

    fn advance(&mut self) -> Result<(), String> {
        self.sim.step();
        match self.sim.violation() {
            Some(violation) => Err(format!("an invariant is broken: {violation}")),
            None => Ok(()),
        }
    }

    fn run_until(&mut self, moment: u64) -> Result<(), String> {
        self.sim.stops_at(moment);
        while self.sim.now() < moment {
            self.advance()?;
        }
        Ok(())
    }

    fn until_calm(&mut self) -> Result<(), String> {
        let limit = self.sim.now() + PATIENCE;
        let mut calm_since = None;
        loop {
            self.advance()?;
            let now = self.sim.now();
            match self.sim.busy_with() {
                None if calm_since.is_some_and(|since| now > since + CALM) => return Ok(()),
                None => calm_since = calm_since.or(Some(now)),
                Some(what) if now > limit => return Err(format!("the cluster does not become idle: {what}")),
                Some(_) => calm_since = None,
            }
        }
    }

    fn step(&mut self, step: &Step) -> Result<(), String> {
        let now = self.sim.now();
        match step.when {
            When::At(at) => {
                let moment = self.began + at;
                if moment < now {
                    let late = now - self.began;
                    return Err(format!(
                        "{}.{:03} s have already passed; write a later time, or after",
                        late / 1000,
                        late % 1000
                    ));
                }
                self.run_until(moment)?;
            }
            When::After(pause) => self.run_until(now + pause)?,
            When::Now | When::Within(_) | When::For(_) => {}
        }
        if self.sim.trace.live {
            self.sim.trace.fault(self.sim.now(), &format!("---- {}", step.text));
        }
        match &step.what {
            Action::Event(event) => self.apply(event),
            Action::Command(command) => self.run_command(command),
            Action::Expect(expectation) => match step.when {
                When::Within(span) => {
                    // `settled` compares the states of all hosts, so it is checked only every 100 ms.
                    let rest = if matches!(expectation.what, Expect::Settled) { 100 } else { 0 };
                    let limit = self.sim.now() + span;
                    self.sim.stops_at(limit);
                    loop {
                        match check(self, expectation) {
                            Ok(()) => return Ok(()),
                            Err(why) if self.sim.now() >= limit => return Err(why),
                            Err(_) => {
                                self.advance()?;
                                if rest > 0 {
                                    self.run_until((self.sim.now() + rest).min(limit))?;
                                }
                            }
                        }
                    }
                }
                When::For(span) => {
                    let limit = self.sim.now() + span;
                    self.sim.stops_at(limit);
                    while self.sim.now() < limit {
                        check(self, expectation)?;
                        self.advance()?;
                    }
                    Ok(())
                }
                When::Now | When::At(_) | When::After(_) => check(self, expectation),
            },
        }
    }

    fn run_command(&mut self, command: &Command) -> Result<(), String> {
        self.asked += 1;
        let id = format!("q{}", self.asked);
        if let Some(name) = &command.name {
            self.names.insert(name.clone(), id.clone());
        }
        let request_id: RequestId = id.parse().map_err(|error| format!("{error}"))?;
        if self.sim.daemon(command.host).is_none() {
            return Err(format!("there is no daemon on node{} to ask", command.host));
        }
        self.sim.ask(command.host, &request_id, &command.request);
        let Some(answer) = &command.answer else { return Ok(()) };
        let limit = self.sim.now() + PATIENCE;
        while self.sim.answer_or_refusal(&id).is_none() {
            if self.sim.now() > limit {
                return Err("the request is not answered".into());
            }
            self.advance()?;
        }
        let verdict = self.sim.answer_or_refusal(&id).cloned();
        self.sim.forget_refused(&id);
        answered(verdict, Some(answer))
    }

    /// The host of a VM, if it runs on exactly one.
    fn home(&self, vm: &str) -> Result<NodeId, String> {
        match self.sim.places(vm).as_slice() {
            [one] => Ok(NodeId(*one)),
            [] => Err(format!("{vm} does not run")),
            several => Err(format!("{vm} runs on {several:?}: say where")),
        }
    }

    fn apply(&mut self, event: &Event) -> Result<(), String> {
        const LONG: u64 = 1 << 40;
        let sim = &mut self.sim;
        match event {
            Event::PowerOff(hosts) => hosts.iter().for_each(|host| sim.lose_power(*host)),
            Event::PowerOn(hosts) => hosts.iter().for_each(|host| sim.power_on(*host)),
            Event::Freeze(host) => sim.freeze(*host, LONG),
            Event::Thaw(host) => sim.thaw(*host),
            Event::FreezeDaemon(host) => sim.freeze_daemon(*host, LONG),
            Event::ThawDaemon(host) => {
                if let Some(run_id) = sim.daemon(*host).map(|daemon| daemon.run_id) {
                    sim.thaw_daemon(*host, run_id);
                }
            }
            Event::KillDaemon { host, for_good } => {
                sim.disable_restart(*host, *for_good);
                sim.kill_daemon(*host);
            }
            Event::StartDaemon(host) => {
                sim.disable_restart(*host, false);
                sim.start_daemon_soon(*host);
            }
            Event::TakeOver(host) => sim.take_over(*host),
            Event::StopDaemon { host, how } => {
                sim.disable_restart(*host, true);
                sim.leave(*host, *how);
            }
            Event::ShutDown { host, boots_after } => sim.shut_down(*host, *boots_after),
            Event::RestartCorosync(host) => sim.restart_corosync(*host),
            Event::StopCorosync(host) => sim.stop_corosync(*host),
            Event::StartCorosync(host) => sim.start_corosync(*host),
            Event::KillAgent(host) => sim.agent_dies(*host),
            Event::SilenceLibvirt(host) => sim.silence_libvirt(*host, LONG),
            Event::StopLibvirt(host) => sim.stop_libvirt(*host, LONG),
            Event::JamWatchdog(host) => {
                sim.hosts.get_mut(host).and_then(|h| h.watchdog.as_mut()).ok_or("it has no watchdog")?.is_broken = true
            }
            Event::RestoreLibvirt(host) => sim.silence_libvirt(*host, 0),
            Event::Split(sides) => sim.partition(&sides.iter().map(Vec::as_slice).collect::<Vec<_>>()),
            Event::Mend => sim.rejoin(),
            Event::OtherPassword(host, is) => sim.bmcs.accounts.entry(*host).or_default().has_other_password = *is,
            Event::SwapDevices(one, other) => sim.swap_devices(*one, *other),
            Event::SidesHearThemselves => sim.sides_hear_themselves = true,
            Event::HangLibvirt(host) => {
                sim.silence_libvirt(*host, LONG);
                sim.hosts.get_mut(host).into_iter().for_each(|h| h.hypervisor.restart_helps = true);
            }
            Event::KillVirsh => sim.kill_virsh(),
            Event::ReportsComeAgain(after) => (sim.failure_rates.duplicates, sim.duplicates_after_ms) = (100, *after),
            Event::HangStorage(host) => sim.set_storage_fault(*host, Some(StorageFault::Hangs)),
            Event::FailStorage(host) => sim.set_storage_fault(*host, Some(StorageFault::Errors)),
            Event::Witness(fault) => sim.witness.set_fault(*fault),
            Event::CloneWitness(hosts) => sim.witness.clone_for(hosts),
            Event::LocksOutliveHosts(lease) => sim.disk_locks.lease_ms = Some(*lease),
            Event::MountNfs(mount) => mount.happen(sim),
            Event::RestoreStorage(host) => sim.set_storage_fault(*host, None),
            Event::Health(event) => event.happen(sim),
            Event::EventsLost(lost) => {
                (sim.failure_rates.event_lost, sim.events_have_pids) = (if *lost { 100 } else { 0 }, !lost)
            }
            Event::DamageStore(host) => sim.damage_store(*host)?,
            Event::FillDisk(host) => sim.fill_disk(*host, LONG),
            Event::HangDisk(host) => sim.stop_writes(*host, LONG, true),
            Event::FreeDisk(host) => sim.fill_disk(*host, 0),
            Event::ClockJumps { host, by_ms } => sim.jump_clock(*host, *by_ms),
            Event::Resource(event) => super::services::apply(sim, event)?,
            Event::Upgrade(hosts) => hosts.iter().for_each(|host| sim.install_build(*host, Build::Newer)),
            Event::Let(rule) => {
                let text = format!("let {rule:?}");
                sim.trace.fault(sim.now, &text);
                sim.rules.add(rule.clone());
            }
            Event::Configure(setup) => {
                let shape = shape(setup, &[])?;
                sim.install(shape);
            }
            Event::ConfigureByCommand(setup) => {
                let (host, _) = sim.member().ok_or("no host is quorate")?;
                sim.shape = shape(setup, &[])?;
                sim.configure_by_command(host);
            }
            of_vm => return self.apply_to_vm(of_vm),
        }
        Ok(())
    }

    fn apply_to_vm(&mut self, event: &Event) -> Result<(), String> {
        match event {
            Event::KillVm { vm, host } => {
                let host = host.map_or_else(|| self.home(vm), Ok)?;
                self.runs_there(vm, host)?;
                self.sim.kill_guest(host, vm);
            }
            Event::PowersOff { vm } => {
                let host = self.home(vm)?;
                self.sim.guest_powers_off(host, vm);
            }
            Event::VirshStart { vm, host } => self.sim.virsh_start(*host, vm),
            Event::VirshStartRenamed { vm, domain, host } => self.sim.virsh_start_renamed(*host, vm, domain),
            Event::VirshDestroy { vm, host } => {
                self.runs_there(vm, *host)?;
                self.sim.kill_guest(*host, vm);
            }
            Event::VirshMigrateAway { vm } => {
                let host = self.home(vm)?;
                self.sim.virsh_migrate_away(host, vm);
            }
            Event::VirshMigrateSlowly { vm, to, live } => {
                let host = self.home(vm)?;
                let pace = Pace { transfer: 60_000, switch: 10_000, confirm: 5_000, live: *live };
                if !self.sim.virsh_migrate_slowly(host, vm, *to, pace) {
                    return Err(format!("virsh cannot migrate {vm} to node{to}"));
                }
            }
            Event::Guest { vm, what } => {
                let host = self.home(vm)?;
                self.sim.guest_event(host, vm, *what);
            }
            Event::VirshMigrate { vm, to } => {
                let host = self.home(vm)?;
                self.sim.virsh_migrate(host, vm, *to);
                if self.sim.places(vm) != [to.0] {
                    return Err(format!("virsh could not migrate {vm} to node{to}"));
                }
            }
            other => return Err(format!("this is not about a VM: {other:?}")),
        }
        Ok(())
    }

    fn runs_there(&self, vm: &str, host: NodeId) -> Result<(), String> {
        if self.sim.has_copy(host, vm) { Ok(()) } else { Err(format!("{vm} does not run on node{host}")) }
    }
}
