//! Models libvirt and QEMU on a host: its domains, and calls that take time, fail, hang or misreport their result.
//!
//! As in libvirtd, a call continues when its caller dies.

use crate::chaos::lasting::LastingFault;
use crate::scenario::rules::{Operation, Outcome};
use crate::sim::{DaemonEvent, HostEvent, Sim};
use crate::tables::Watched;
use crate::world::guest_pause::PausedGuest;
use crate::world::hangs::ActiveGuestFault;
use crate::world::migration::ROUND_MS;
use crate::world::storage_faults::{Mount, StorageFault};
use crate::world::vm_executor::{GUEST, VmExecutorEvent, done, unknown};
use belay_driver::vm::{CallId, Listing, NoticeKind, Reply};
use belay_proto::NodeId;
use belay_proto::agent::{AgentEvent, Answer, Domain, DomainState, FaultKind, Witness};
use belay_proto::entry::GoneReason;
use belay_proto::guest::Hung;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Belay started it or migrated it here.
    Belay,
    /// An administrator or a failed migration brought it here.
    Other,
    /// It ran on a host that was fabric-fenced, or that an administrator wrongly confirmed as off. S1 excuses it.
    Exempt,
}

#[derive(Clone, Debug)]
pub(crate) struct SimDomain {
    pub(crate) pid: u32,
    pub(crate) origin: Origin,
    /// Whether it was started outside Belay. Unlike `origin`, this does not change when Belay adopts the domain.
    pub(crate) by_hand: bool,
    pub(crate) since: u64,
    /// Whether the guest is running, or paused for a migration.
    pub(crate) state: DomainState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OngoingCall {
    Starting(u64),
    Migrating(u64),
}

#[derive(Debug, Default)]
pub(crate) struct Hypervisor {
    pub(crate) domains: Watched<BTreeMap<String, SimDomain>>,
    /// Copies that a migration with `virsh` has not started yet, or has left behind, with their process ids.
    pub(crate) idle_copies: BTreeMap<String, (u32, DomainState)>,
    pub(crate) ongoing: BTreeMap<String, OngoingCall>,
    /// libvirt is unresponsive until this time.
    pub(crate) silent_until: u64,
    /// Restarting libvirtd makes it responsive again.
    pub(crate) restart_helps: bool,
    /// An administrator has stopped libvirt, and starts it again at this moment.
    pub(crate) stopped_until: u64,
    /// The fault of the storage that its domains use. A reboot clears it.
    pub(crate) storage_fault: Option<StorageFault>,
    /// The VMs that have a hung mount on this host.
    pub(crate) hanging_mounts: BTreeMap<String, Mount>,
    /// When a fault of its storage last ended.
    pub(crate) storage_changed: u64,
    /// The guests for which a stop may have reached libvirt.
    pub(crate) asked_to_stop: BTreeSet<String>,
    /// The guests of which a backup is running.
    pub(crate) backups: BTreeSet<String>,
    /// Domains that cannot be stopped or killed, and until when.
    pub(crate) wedged: BTreeMap<String, u64>,
    /// Guests that dirty their memory faster than the network transfers it, so that migrations do not converge.
    pub(crate) busy: BTreeSet<String>,
    /// The downtime that Belay has allowed for each migration, in milliseconds, by the migration's number.
    pub(crate) allowed_pauses: BTreeMap<u64, u64>,
    /// Paused guests.
    pub(crate) still: BTreeMap<String, PausedGuest>,
    /// VMs that hang, or seem to.
    pub(crate) ailing: BTreeMap<String, ActiveGuestFault>,
    /// The second of the last heartbeat, by process.
    pub(crate) heartbeats: BTreeMap<u32, u64>,
    /// When each domain that was started by hand last exited.
    pub(crate) ended_by_hand: BTreeMap<String, u64>,
}

/// Identifies the receiver of an answer: the daemon process, its agent process, and the call.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) run_id: u64,
    pub(crate) agent: u64,
    pub(crate) call: CallId,
}

#[derive(Debug)]
pub(crate) enum HypervisorEvent {
    Started {
        name: String,
        op: u64,
        answer: Option<Caller>,
    },
    Stopped {
        name: String,
        pid: u32,
        destroyed: bool,
        answer: Option<Caller>,
    },
    /// `boot` is the target's boot id at the start, if it was on. The migration fails if the target has rebooted since.
    Migrated {
        name: String,
        pid: u32,
        op: u64,
        to: NodeId,
        boot: Option<String>,
        answer: Option<Caller>,
    },
}

impl Hypervisor {
    pub(crate) fn has_storage_trouble(&self) -> bool {
        self.storage_fault.is_some() || !self.hanging_mounts.is_empty()
    }

    /// The domains that exist or start, with their states, and the process id of those that exist.
    pub(crate) fn present(&self) -> BTreeMap<&String, (Option<u32>, DomainState)> {
        let starting = self.ongoing.iter().filter(|(_, op)| matches!(op, OngoingCall::Starting(_)));
        let starting = starting.map(|(name, _)| (name, (None, DomainState::Incoming)));
        let idle = self.idle_copies.iter().map(|(name, (pid, state))| (name, (Some(*pid), *state)));
        let domains = self.domains.iter().map(|(name, domain)| (name, (Some(domain.pid), domain.state)));
        starting.chain(idle).chain(domains).collect()
    }

    /// Whether the guest is running here, or will resume here unless its migration succeeds.
    pub(crate) fn may_run(&self, name: &str) -> bool {
        self.domains.get(name).is_some_and(|domain| domain.state != DomainState::Halted)
    }

    /// Whether libvirt has a domain of this name, and so would refuse a second one.
    pub(crate) fn has(&self, name: &String) -> bool {
        self.present().contains_key(name)
    }

    /// What the agent lists. Without libvirt it sees only processes, so the list is incomplete.
    pub(crate) fn list(&self, connected: bool) -> Listing {
        let size = connected.then_some(GUEST);
        let listed = |(name, (pid, state)): (&String, (Option<u32>, DomainState))| {
            let state = if connected || state == DomainState::Incoming { state } else { DomainState::Alive };
            Domain { name: name.clone(), uuid: String::new(), state, paused: None, pid, size }
        };
        let seen = self.present().into_iter().filter(|(_, (pid, _))| connected || pid.is_some());
        Listing { domains: seen.map(listed).collect(), complete: connected }
    }
}

impl Sim {
    pub(crate) fn failed(&mut self, host: NodeId, delay: u64, caller: &Caller, kind: FaultKind, why: &str) {
        self.reply(host, delay, caller, Reply::Answer(Err(unknown(kind, why))));
    }

    pub(crate) fn libvirt_is_silent(&self, host: NodeId) -> bool {
        let broken = self.broken.get(&host) == Some(&LastingFault::Libvirt);
        broken || self.hosts.get(&host).is_none_or(|h| h.hypervisor.silent_until > self.now)
    }

    pub(super) fn extra_time(&mut self) -> u64 {
        if self.rng.chance(self.failure_rates.call_slow) { self.rng.range(500, 12_000) } else { 0 }
    }

    /// Makes a guest impossible to stop for a time, like a process that hangs in the kernel.
    pub fn wedge_guest(&mut self, host: NodeId, name: &str, for_ms: u64) {
        let until = self.now + for_ms;
        self.trace.fault(self.now, &format!("{name} on node{host} cannot be stopped for {for_ms} ms"));
        if let Some(h) = self.hosts.get_mut(&host) {
            h.hypervisor.wedged.insert(name.to_owned(), until);
        }
    }

    /// Restarts libvirtd: open calls get no answer, and starts fail.
    pub fn restart_libvirt(&mut self, host: NodeId, takes_ms: u64) {
        self.trace.fault(self.now, &format!("libvirtd of node{host} is restarted"));
        if let Some(h) = self.hosts.get_mut(&host) {
            h.hypervisor.ongoing.retain(|_, op| !matches!(op, OngoingCall::Starting(_)));
        }
        self.virsh_loses_libvirt(host);
        self.silence_libvirt(host, takes_ms);
        self.agent_dies(host);
    }

    /// `systemctl stop libvirtd` with its sockets.
    pub(crate) fn stop_libvirt(&mut self, host: NodeId, for_ms: u64) {
        self.restart_libvirt(host, for_ms);
        if let Some(h) = self.hosts.get_mut(&host) {
            h.hypervisor.stopped_until = self.now + for_ms;
        }
    }

    pub(crate) fn libvirt_is_stopped(&self, host: NodeId) -> bool {
        self.hosts.get(&host).is_some_and(|h| h.hypervisor.stopped_until.min(h.hypervisor.silent_until) > self.now)
    }

    pub(crate) fn libvirt_is_restarted_by_belay(&mut self, host: NodeId) {
        if self.hosts.get_mut(&host).is_some_and(|h| std::mem::take(&mut h.hypervisor.restart_helps)) {
            self.restart_libvirt(host, 2000);
        }
    }

    /// Fails the call if libvirt does not answer.
    pub(super) fn silent(&mut self, host: NodeId, caller: &Caller) -> bool {
        let silent = self.libvirt_is_silent(host);
        if silent {
            self.agent_disconnected(host);
            self.failed(host, 1000, caller, FaultKind::Unreachable, "libvirt does not answer");
        }
        silent
    }

    /// Decides at random whether a call's result is lost. Most such callers get an early timeout error.
    pub(super) fn hangs(&mut self, host: NodeId, caller: &Caller) -> bool {
        let hangs = self.rng.chance(self.failure_rates.call_hangs);
        if hangs && self.rng.chance(70) {
            let delay = self.rng.range(1000, 3000);
            self.failed(host, delay, caller, FaultKind::Deadline, "the call ran out of time");
        }
        hangs
    }

    pub(crate) fn pid_of(&self, host: NodeId, name: &str) -> Option<u32> {
        self.hosts.get(&host)?.hypervisor.domains.get(name).map(|domain| domain.pid)
    }

    pub(crate) fn call_start(&mut self, host: NodeId, name: &str, resumes: bool, caller: Caller) {
        if self.silent(host, &caller) {
            return;
        }
        if self.goes_on_or_makes_room(host, name, resumes, &caller) {
            return;
        }
        if let Some(pid) = self.pid_of(host, name) {
            return self.reply(host, 5, &caller, done(Answer::Started { pid: Some(pid), already: true }));
        }
        let Some(h) = self.hosts.get_mut(&host) else { return };
        if h.hypervisor.ongoing.contains_key(name) {
            return self.failed(host, 300, &caller, FaultKind::Unreachable, "another call is under way");
        }
        let outcome = self.rules.of_vm(Operation::Start, host, name);
        if outcome == Some(Outcome::Hangs) {
            return;
        }
        let fails = outcome == Some(Outcome::Fails) || self.cannot_open_disks(host);
        if fails || outcome.is_none() && self.rng.chance(self.failure_rates.start_fails) {
            let delay = self.rng.range(50, 400);
            return self.failed(host, delay, &caller, FaultKind::Failed, "no such image");
        }
        if self.finds_disk_locked(host, name, &caller) {
            return;
        }
        let op = self.next_number();
        if let Some(h) = self.hosts.get_mut(&host) {
            h.hypervisor.ongoing.insert(name.to_owned(), OngoingCall::Starting(op));
        }
        let hangs = self.hangs(host, &caller);
        let mut takes = if hangs { self.rng.range(300, 4000) } else { self.rng.range(300, 600) } + self.extra_time();
        if let Some(Outcome::Takes(ms)) = outcome {
            takes = ms;
        }
        let answer = (!hangs).then_some(caller);
        self.host_after(
            host,
            takes,
            HostEvent::Hypervisor(HypervisorEvent::Started { name: name.to_owned(), op, answer }),
        );
    }

    /// Without a grace period and without `destroy`, the agent kills the process itself, and needs no libvirt.
    pub(crate) fn call_stop(&mut self, host: NodeId, name: &str, grace: u64, destroy: bool, caller: Caller) {
        let kills = grace == 0 && !destroy;
        if !kills && self.libvirt_is_stopped(host) {
            return self.failed(host, 5, &caller, FaultKind::NotDelivered, "there is no connection to libvirt");
        }
        if let Some(h) = self.hosts.get_mut(&host) {
            h.hypervisor.asked_to_stop.insert(name.to_owned());
        }
        if !kills && self.silent(host, &caller) {
            return;
        }
        if let Some(h) = self.hosts.get_mut(&host)
            && !kills
            && matches!(h.hypervisor.ongoing.get(name), Some(OngoingCall::Starting(_)))
        {
            h.hypervisor.ongoing.remove(name);
        }
        self.idle_copy_ends(host, name, GoneReason::Interrupted);
        let Some(pid) = self.pid_of(host, name) else {
            return self.reply(host, 5, &caller, done(Answer::NothingToStop));
        };
        let outcome = self.rules.of_vm(Operation::Stop, host, name);
        if outcome == Some(Outcome::Hangs) {
            // The call runs into its deadline.
            return;
        }
        let wedged =
            self.hosts.get(&host).and_then(|h| h.hypervisor.wedged.get(name)).is_some_and(|until| *until > self.now);
        if wedged
            || outcome == Some(Outcome::Fails)
            || outcome.is_none() && self.rng.chance(self.failure_rates.stop_fails)
        {
            return self.failed(host, 500, &caller, FaultKind::Failed, "the monitor does not answer");
        }
        let guest = match outcome {
            Some(Outcome::Takes(ms)) => ms,
            _ => self.rng.range(50, 1500) + self.extra_time(),
        };
        // libvirt passes no shutdown request to a migrating guest, so the agent first tries to cancel the migration.
        let stays_in_migration = grace > 0 && self.cancel_migration(host, name).is_err();
        let ignores_shutdown = match self.rules.of_vm(Operation::Shutdown, host, name) {
            Some(outcome) => outcome == Outcome::Fails,
            None => self.rng.chance(self.failure_rates.shutdown_ignored),
        } || guest > grace
            || stays_in_migration
            || matches!(self.hung(host, name), Some(Hung::Guest | Hung::Qemu));
        if ignores_shutdown && !destroy && !kills {
            return self.failed(host, grace, &caller, FaultKind::Failed, "the guest did not shut down");
        }
        let hangs = self.hangs(host, &caller);
        let takes = if ignores_shutdown { grace + 50 } else { guest } + if hangs { self.rng.range(0, 3000) } else { 0 };
        let answer = (!hangs).then_some(caller);
        let destroyed = ignores_shutdown;
        self.host_after(
            host,
            takes,
            HostEvent::Hypervisor(HypervisorEvent::Stopped { name: name.to_owned(), pid, destroyed, answer }),
        );
    }

    pub(crate) fn hypervisor_event(&mut self, host: NodeId, event: HypervisorEvent) {
        match event {
            HypervisorEvent::Started { name, op, answer } => {
                let Some(h) = self.hosts.get_mut(&host) else { return };
                let result = if h.hypervisor.ongoing.get(&name) == Some(&OngoingCall::Starting(op)) {
                    h.hypervisor.ongoing.remove(&name);
                    self.create(host, &name, Origin::Belay);
                    Ok(Answer::Started { pid: self.pid_of(host, &name), already: false })
                } else {
                    Err("destroyed while it was started")
                };
                self.answers(host, answer, result);
            }
            HypervisorEvent::Stopped { name, pid, destroyed, answer } => {
                let ended_here = self.pid_of(host, &name) == Some(pid);
                // A guest that was paused for a migration may be running at the target, so it is not reported as
                // stopped.
                let ran = self.state_of(host, &name) == Some(DomainState::Running);
                if ended_here {
                    let why = if destroyed { GoneReason::Died } else { GoneReason::GuestShutdown };
                    self.end_domain(host, &name, why);
                }
                let result = if ended_here && ran { Answer::Stopped { destroyed } } else { Answer::NothingToStop };
                self.answers(host, answer, Ok(result));
            }
            HypervisorEvent::Migrated { ref name, op, to, .. } if self.needs_another_round(host, name, op, to) => {
                self.host_after(host, ROUND_MS, HostEvent::Hypervisor(event));
            }
            HypervisorEvent::Migrated { name, pid, op, to, boot, answer } => {
                let to = Some(to).filter(|to| self.boot_of(*to) == boot);
                let result = self.migrated(host, &name, pid, op, to).map(|()| Answer::Migrated);
                self.answers(host, answer, result);
            }
        }
    }

    fn answers(&mut self, host: NodeId, caller: Option<Caller>, result: Result<Answer, &str>) {
        // An answer to an agent that has died is lost.
        let Some(caller) = caller.filter(|caller| self.agent_listens(host) == Some(caller.agent)) else { return };
        match result {
            Ok(answer) => self.reply(host, 3, &caller, done(answer)),
            Err(why) => self.failed(host, 3, &caller, FaultKind::Failed, why),
        }
    }

    /// Starts a domain as an administrator does with `virsh`.
    pub fn virsh_start(&mut self, host: NodeId, name: &str) {
        self.starts_from_leftovers(host, name);
        self.create(host, name, Origin::Other);
    }

    pub(crate) fn create(&mut self, host: NodeId, name: &str, origin: Origin) {
        self.facts.moved_by_hand += u64::from(origin == Origin::Other);
        *self.facts.starts_of.entry(name.to_owned()).or_default() += 1;
        let pid = self.next_pid();
        self.runs(host, name, pid, origin);
    }

    /// A domain begins to run.
    pub(crate) fn runs(&mut self, host: NodeId, name: &str, pid: u32, origin: Origin) {
        let origin = self.origin_on(host, name, origin);
        let (since, state) = (self.now, DomainState::Running);
        let Some(h) = self.hosts.get_mut(&host).filter(|h| h.powered) else { return };
        let by_hand = origin == Origin::Other;
        h.hypervisor.asked_to_stop.remove(name);
        h.hypervisor.backups.remove(name);
        h.hypervisor.domains.insert(name.to_owned(), SimDomain { pid, origin, by_hand, since, state });
        self.trace.note(self.now, host, || format!("+ {name} runs ({origin:?})"));
        self.send_agent_event(host, AgentEvent::Started { name: name.to_owned(), pid: Some(pid) });
        self.review_storage(host);
    }

    pub(crate) fn next_number(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    pub(crate) fn next_pid(&mut self) -> u32 {
        u32::try_from(self.next_number()).unwrap_or(u32::MAX)
    }

    pub(crate) fn end_domain(&mut self, host: NodeId, name: &str, why: GoneReason) {
        let Some(h) = self.hosts.get_mut(&host) else { return };
        let Some(domain) = h.hypervisor.domains.remove(name) else { return };
        h.hypervisor.ongoing.remove(name);
        // libvirt cannot tell whether a guest that was paused for a migration is now running at the target.
        let died = matches!(why, GoneReason::Died | GoneReason::GuestShutdown) && domain.state != DomainState::Running;
        let why = if died { GoneReason::Interrupted } else { why };
        if domain.by_hand {
            h.hypervisor.ended_by_hand.insert(name.to_owned(), self.now);
        }
        self.trace.note(self.now, host, || format!("- {name} is gone ({why:?})"));
        let (name, witness) = (name.to_owned(), Witness::Pidfd);
        // Sometimes the agent learned of the domain too late to know its process.
        let late = self.rng.chance(5) && self.broken.is_empty() && !self.events_have_pids;
        let pid = (!late).then_some(domain.pid);
        self.send_agent_event(host, AgentEvent::Gone { name, why, pid, witness });
        self.review_storage(host);
        self.review_virsh_migrations();
    }

    /// Sends an event to the agent, unless a random failure drops it.
    pub(crate) fn send_agent_event(&mut self, host: NodeId, event: AgentEvent) {
        let lost = self.rng.chance(self.failure_rates.event_lost);
        let delay = self.rng.range(0, 20);
        if !lost && let Some(agent) = self.agent_listens(host) {
            self.daemon_after(
                host,
                delay,
                DaemonEvent::VmExecutor(Box::new(VmExecutorEvent::Said { agent, what: NoticeKind::Event(event) })),
            );
        }
    }

    /// A user of the guest shuts it down.
    pub fn guest_powers_off(&mut self, host: NodeId, name: &str) {
        self.trace.fault(self.now, &format!("{name} powers itself off"));
        self.end_domain(host, name, GoneReason::GuestShutdown);
    }

    /// Excuses a host's current domains from S1, because the host was fabric-fenced or wrongly confirmed as off.
    pub fn exempt_from_single_copy(&mut self, host: NodeId) {
        if let Some(h) = self.hosts.get_mut(&host) {
            h.hypervisor.domains.values_mut().for_each(|domain| domain.origin = Origin::Exempt);
        }
    }
}
