//! Models libvirt's migration protocol step by step, for slow migrations that an administrator runs with `virsh`.
//!
//! ```text
//!             received      switched           runs there         confirmed
//!   source    runs, or ───► paused ──────────► paused ──────────► gone
//!             paused (without --live)
//!   target    incoming ───► incoming ────────► runs ────────────► runs
//! ```
//!
//! `virsh` drives these steps. If it dies, libvirt destroys a target copy that has not run yet. The source keeps
//! running if the switch has not begun, and otherwise stays paused for good (`DomainState::Halted`).

use crate::rng::Rng;
use crate::sim::{Sim, SimEvent, WorldEvent};
use crate::world::hypervisor::{Caller, OngoingCall, Origin};
use crate::world::migration::ROUND_MS;
use crate::world::vm_executor::done;
use belay_proto::NodeId;
use belay_proto::agent::{AgentEvent, Answer, DomainState, Witness};
use belay_proto::entry::GoneReason;

/// How long each step takes, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// Until all memory is transferred, and the guest is paused.
    pub transfer: u64,
    /// Until it runs at the target.
    pub switch: u64,
    /// Until the source's process has ended.
    pub confirm: u64,
    /// Whether the guest runs during the transfer.
    pub live: bool,
}

impl Pace {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let short = |rng: &mut Rng| if rng.chance(70) { rng.range(5, 300) } else { rng.range(300, 20_000) };
        Self { transfer: rng.range(200, 60_000), switch: short(rng), confirm: short(rng), live: rng.chance(70) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Transfers,
    Switches,
    Confirms,
}

#[derive(Debug)]
pub(crate) struct VirshMigration {
    number: u64,
    name: String,
    from: NodeId,
    /// The process at the source.
    pid: u32,
    to: NodeId,
    pace: Pace,
    stage: Stage,
}

impl Sim {
    /// Migrates a domain as an administrator does with `virsh`. Returns whether libvirt begins.
    pub fn virsh_migrate_slowly(&mut self, host: NodeId, name: &str, to: NodeId, pace: Pace) -> bool {
        let takes = |h: &&crate::sim::Host| h.powered && h.held_events.is_none() && !h.hypervisor.has(&name.to_owned());
        let idle = |h: &&crate::sim::Host| h.held_events.is_none() && !h.hypervisor.ongoing.contains_key(name);
        let source = self.hosts.get(&host).filter(idle).and_then(|h| h.hypervisor.domains.get(name));
        let Some(pid) = source.filter(|domain| domain.state == DomainState::Running).map(|domain| domain.pid) else {
            return false;
        };
        // Only a VM can move while it runs, and libvirt refuses that for one with snapshots.
        let cannot = name.starts_with("process:") || self.has_snapshots(host, name) || self.refuses_migrations(to);
        if cannot || host == to || self.hosts.get(&to).filter(takes).is_none() {
            return false;
        }
        self.trace.fault(self.now, &format!("virsh begins to migrate {name} to node{to} ({pace:?})"));
        self.facts.moved_by_hand += 1;
        let number = self.next_number();
        self.set_ongoing(host, name, Some(OngoingCall::Migrating(number)));
        let incoming = self.next_pid();
        self.set_idle_copy(to, name, Some((incoming, DomainState::Incoming)));
        if !pace.live {
            self.stands_still(host, name);
        }
        let stage = Stage::Transfers;
        self.virsh_migrations.push(VirshMigration { number, name: name.to_owned(), from: host, pid, to, pace, stage });
        self.after(pace.transfer, SimEvent::World(WorldEvent::VirshMigrates(number)));
        true
    }

    /// Advances a migration to its next step.
    pub(crate) fn virsh_goes_on(&mut self, number: u64) {
        let Some(place) = self.virsh_migrations.iter().position(|migration| migration.number == number) else { return };
        let VirshMigration { from, to, stage, pace, .. } = self.virsh_migrations[place];
        let hangs = |host: NodeId| self.hosts.get(&host).is_some_and(|h| h.held_events.is_some());
        if hangs(from) || hangs(to) || self.libvirt_is_silent(from) || self.libvirt_is_silent(to) {
            return self.after(500, SimEvent::World(WorldEvent::VirshMigrates(number)));
        }
        let name = self.virsh_migrations[place].name.clone();
        let apart = self.hosts.get(&from).map(|h| h.partition) != self.hosts.get(&to).map(|h| h.partition);
        let cancelled = self.ongoing(from, &name) != Some(OngoingCall::Migrating(number));
        match stage {
            Stage::Transfers if apart || cancelled => self.virsh_fails(place),
            Stage::Transfers if pace.live && self.needs_another_round(from, &name, number, to) => {
                self.after(ROUND_MS, SimEvent::World(WorldEvent::VirshMigrates(number)));
            }
            Stage::Transfers => {
                self.stands_still(from, &name);
                self.virsh_migrations[place].stage = Stage::Switches;
                self.after(pace.switch, SimEvent::World(WorldEvent::VirshMigrates(number)));
            }
            Stage::Switches => {
                self.runs_at_the_target(from, &name, to);
                self.virsh_migrations[place].stage = Stage::Confirms;
                self.after(pace.confirm, SimEvent::World(WorldEvent::VirshMigrates(number)));
            }
            Stage::Confirms => {
                self.set_ongoing(from, &name, None);
                self.idle_copy_ends(from, &name, GoneReason::Migrated);
                self.virsh_migrations.remove(place);
            }
        }
    }

    fn runs_at_the_target(&mut self, from: NodeId, name: &str, to: NodeId) {
        let Some(h) = self.hosts.get_mut(&from) else { return };
        // From now on the source's memory is stale, and it must never be resumed.
        if let Some(domain) = h.hypervisor.domains.remove(name) {
            self.set_idle_copy(from, name, Some((domain.pid, DomainState::Outgoing)));
        }
        let Some((pid, _)) = self.set_idle_copy(to, name, None) else { return };
        self.definition_moves(from, name, to);
        self.runs(to, name, pid, Origin::Other);
        self.send_agent_event(to, AgentEvent::Received { name: name.to_owned(), runs: true });
    }

    /// `virsh` gives up, or dies.
    fn virsh_fails(&mut self, place: usize) {
        let VirshMigration { name, from, to, stage, .. } = self.virsh_migrations.remove(place);
        self.trace.note(self.now, from, || format!("the migration of {name} ends early ({stage:?})"));
        self.set_ongoing(from, &name, None);
        match stage {
            Stage::Transfers => {
                self.idle_copy_ends(to, &name, GoneReason::Interrupted);
                self.goes_on_here(from, &name);
            }
            Stage::Switches => {
                self.idle_copy_ends(to, &name, GoneReason::Interrupted);
                self.set_state(from, &name, DomainState::Halted);
            }
            Stage::Confirms => {
                let halted = |(pid, _)| (pid, DomainState::Halted);
                let copy = self.set_idle_copy(from, &name, None).map(halted);
                self.set_idle_copy(from, &name, copy);
            }
        }
    }

    /// Whether a host has a copy of a domain, running or not.
    #[must_use]
    pub fn has_copy(&self, host: NodeId, name: &str) -> bool {
        self.hosts.get(&host).is_some_and(|h| h.hypervisor.has(&name.to_owned()))
    }

    /// Describes a `virsh` migration in progress. One that involves a broken host is ignored, because it may never
    /// finish.
    pub(crate) fn virsh_migrates(&self) -> Option<String> {
        let ends = |one: &&VirshMigration| ![one.from, one.to].iter().any(|host| self.broken.contains_key(host));
        let VirshMigration { name, from, to, .. } = self.virsh_migrations.iter().find(ends)?;
        Some(format!("virsh migrates {name} from node{from} to node{to}"))
    }

    /// All running `virsh` die.
    pub fn kill_virsh(&mut self) {
        self.trace.fault(self.now, "virsh is killed");
        while !self.virsh_migrations.is_empty() {
            self.virsh_fails(0);
        }
    }

    /// libvirtd of a host restarts. It destroys copies that have not run yet.
    pub(crate) fn virsh_loses_libvirt(&mut self, host: NodeId) {
        while let Some(place) = self.virsh_migrations.iter().position(|migration| migration.from == host) {
            self.virsh_fails(place);
        }
        let incoming = self.virsh_migrations.iter().filter(|m| m.to == host && m.stage != Stage::Confirms);
        for name in incoming.map(|migration| migration.name.clone()).collect::<Vec<_>>() {
            self.idle_copy_ends(host, &name, GoneReason::Interrupted);
        }
    }

    /// Cancels the transfer of a domain. Returns whether `virsh` migrates it.
    pub(crate) fn cancel_virsh(&mut self, host: NodeId, name: &str) -> bool {
        let place = self.virsh_migrations.iter().position(|m| m.from == host && m.name == name);
        if let Some(place) = place.filter(|place| self.virsh_migrations[*place].stage == Stage::Transfers) {
            self.virsh_fails(place);
        }
        place.is_some()
    }

    /// Handles a start that finds a copy left by a migration: resumes or destroys that copy. Returns whether the call
    /// is answered.
    ///
    /// Resuming a copy whose guest has since run at the target would roll its memory back, and violates S10.
    pub(crate) fn goes_on_or_makes_room(&mut self, host: NodeId, name: &str, resumes: bool, caller: &Caller) -> bool {
        let idle = self.hosts.get(&host).and_then(|h| h.hypervisor.idle_copies.get(name)).copied();
        let is_old = idle.is_some_and(|(_, state)| state != DomainState::Incoming);
        let state = idle.map(|(_, state)| state).or_else(|| self.state_of(host, name));
        match state {
            Some(DomainState::Halted) if resumes && is_old => {
                let what = format!("{name} is resumed on node{host}, though it has run elsewhere since");
                self.report_violation("S10", what);
            }
            Some(DomainState::Halted) if resumes => self.goes_on_here(host, name),
            Some(DomainState::Halted) if !is_old => self.end_domain(host, name, GoneReason::Interrupted),
            Some(DomainState::Halted | DomainState::Incoming) => {
                self.idle_copy_ends(host, name, GoneReason::Interrupted);
            }
            // The migration is still in progress, and its result decides where the VM runs.
            Some(DomainState::Outgoing) => {
                let pid = idle.map(|(pid, _)| pid).or_else(|| self.pid_of(host, name));
                self.reply(host, 5, caller, done(Answer::Started { pid, already: true }));
                return true;
            }
            _ => {}
        }
        false
    }

    /// Fails a migration that has lost a process that it still needs: the target's before the guest runs there, or the
    /// source's during the transfer.
    pub(crate) fn review_virsh_migrations(&mut self) {
        let lost = |migration: &VirshMigration| {
            let h = |host: NodeId| self.hosts.get(&host).map(|h| &h.hypervisor);
            let target = h(migration.to).is_some_and(|h| h.idle_copies.contains_key(&migration.name));
            let source = h(migration.from)
                .is_some_and(|h| h.domains.get(&migration.name).is_some_and(|domain| domain.pid == migration.pid));
            match migration.stage {
                Stage::Transfers => !source || !target,
                Stage::Switches => !target,
                Stage::Confirms => false,
            }
        };
        let Some(place) = self.virsh_migrations.iter().position(lost) else { return };
        let before_it_runs = self.virsh_migrations[place].stage == Stage::Switches;
        let (name, from) = (self.virsh_migrations[place].name.clone(), self.virsh_migrations[place].from);
        self.virsh_fails(place);
        if before_it_runs {
            // `virsh` is still alive, and resumes the source.
            self.goes_on_here(from, &name);
        }
    }

    /// Pauses the guest for its migration.
    fn stands_still(&mut self, host: NodeId, name: &str) {
        let running = self.state_of(host, name) == Some(DomainState::Running);
        self.set_state(host, name, DomainState::Outgoing);
        if running {
            self.send_agent_event(host, AgentEvent::Paused { name: name.to_owned(), why: "migration".into() });
        }
    }

    fn goes_on_here(&mut self, host: NodeId, name: &str) {
        let halted = self.state_of(host, name).is_some_and(|state| state != DomainState::Running);
        self.set_state(host, name, DomainState::Running);
        if halted {
            self.send_agent_event(host, AgentEvent::Resumed { name: name.to_owned() });
        }
    }

    pub(crate) fn state_of(&self, host: NodeId, name: &str) -> Option<DomainState> {
        self.hosts.get(&host)?.hypervisor.domains.get(name).map(|domain| domain.state)
    }

    fn set_state(&mut self, host: NodeId, name: &str, state: DomainState) {
        if let Some(domain) = self.hosts.get_mut(&host).and_then(|h| h.hypervisor.domains.get_mut(name)) {
            domain.state = state;
        }
    }

    pub(crate) fn ongoing(&self, host: NodeId, name: &str) -> Option<OngoingCall> {
        self.hosts.get(&host)?.hypervisor.ongoing.get(name).copied()
    }

    pub(crate) fn set_ongoing(&mut self, host: NodeId, name: &str, call: Option<OngoingCall>) {
        let Some(h) = self.hosts.get_mut(&host).filter(|h| h.powered) else { return };
        match call {
            Some(call) => drop(h.hypervisor.ongoing.insert(name.to_owned(), call)),
            None => drop(h.hypervisor.ongoing.remove(name)),
        }
    }

    /// Replaces the copy that does not run.
    fn set_idle_copy(
        &mut self,
        host: NodeId,
        name: &str,
        copy: Option<(u32, DomainState)>,
    ) -> Option<(u32, DomainState)> {
        let copies = &mut self.hosts.get_mut(&host).filter(|h| h.powered)?.hypervisor.idle_copies;
        match copy {
            Some(copy) => copies.insert(name.to_owned(), copy),
            None => copies.remove(name),
        }
    }

    /// Ends a copy that does not run.
    pub(crate) fn idle_copy_ends(&mut self, host: NodeId, name: &str, why: GoneReason) -> bool {
        let Some((pid, state)) = self.set_idle_copy(host, name, None) else { return false };
        self.trace.note(self.now, host, || format!("- the copy of {name} is gone ({state:?}, {why:?})"));
        let name = name.to_owned();
        self.send_agent_event(
            host,
            match state {
                DomainState::Incoming => AgentEvent::Received { name, runs: false },
                _ => AgentEvent::Gone { name, why, pid: Some(pid), witness: Witness::Pidfd },
            },
        );
        self.review_virsh_migrations();
        true
    }
}
