//! Stands in for `daemon/src/executor/vm` and the libvirt agent: carries out the driver's calls on the simulated
//! hypervisor and returns the answers.
//!
//! The agent is a process of its own. When it dies, its open calls fail as unknown, libvirt finishes them all the same,
//! and a new agent comes up. It dies with its daemon.

use crate::scenario::rules::{Operation, Outcome};
use crate::shape::{domain_of, service_of};
use crate::sim::{DaemonEvent, Sim, SimEvent, WorldEvent};
use crate::world::hypervisor::Caller;
use belay_driver::Moment;
use belay_driver::vm::{Call, CallId, Kind, NoticeKind, Reply, Request, Settings, VmAction, VmDriver, VmEvent};
use belay_engine::work::Assignments;
use belay_proto::agent::{AgentEvent, Answer, CallKind, Fault, FaultKind};
use belay_proto::check::{Finding, FindingKind};
use belay_proto::{BootId, HostFacts, NodeId, Size};
use std::collections::BTreeMap;

const HYPERVISOR: &str = "sim:///system";

/// The size that each host reports. The configuration may set another one.
const HOST: HostFacts = HostFacts::new(65_536, 16);
/// The size of each VM for which the configuration sets none. It is so small that it always fits.
pub(crate) const GUEST: Size = Size::new(1, 1);

#[derive(Debug)]
pub(crate) enum VmExecutorEvent {
    /// The driver's timer has expired.
    Woken {
        at: u64,
    },
    /// A reply to a call. Only the first one counts.
    Replied {
        call: CallId,
        reply: Reply,
    },
    Lists {
        agent: u64,
        call: CallId,
    },
    Said {
        agent: u64,
        what: NoticeKind,
    },
    Connects {
        agent: u64,
    },
}

#[derive(Debug)]
pub(crate) struct VmExecutor {
    driver: VmDriver,
    wakes_at: Option<u64>,
    agent: Agent,
    /// Open calls, and whether the agent has to answer them.
    in_flight: BTreeMap<CallId, bool>,
}

#[derive(Debug, Default)]
struct Agent {
    up: bool,
    /// The number of agent processes so far.
    run_id: u64,
    connected: bool,
}

impl VmExecutor {
    pub(crate) fn new(boot: &BootId, now: u64) -> Self {
        Self {
            driver: VmDriver::new(Settings::new(HYPERVISOR, boot.clone()), Moment(now)),
            wakes_at: None,
            agent: Agent::default(),
            in_flight: BTreeMap::new(),
        }
    }
}

pub(crate) fn unknown(kind: FaultKind, message: &str) -> Fault {
    Fault { kind, message: message.to_owned() }
}

impl Sim {
    fn service_executor_mut(&mut self, host: NodeId) -> Option<&mut VmExecutor> {
        self.daemon_mut(host).map(|daemon| &mut daemon.vm_executor)
    }

    /// The agent that listens to libvirt's and the kernel's events, if the daemon has one.
    pub(crate) fn agent_listens(&self, host: NodeId) -> Option<u64> {
        self.daemon(host).map(|daemon| &daemon.vm_executor.agent).filter(|agent| agent.up).map(|agent| agent.run_id)
    }

    fn service_executor_after(&mut self, host: NodeId, delay: u64, event: VmExecutorEvent) {
        self.daemon_after(host, delay, DaemonEvent::VmExecutor(Box::new(event)));
    }

    pub(crate) fn executor_starts(&mut self, host: NodeId) {
        self.drive(host, VmEvent::Woken);
    }

    pub(crate) fn assign(&mut self, host: NodeId, assignments: Assignments) {
        self.assign_resource_groups(host, &assignments);
        self.drive(host, VmEvent::Assigned(assignments));
    }

    pub(crate) fn service_executor_event(&mut self, host: NodeId, event: VmExecutorEvent) {
        let Some(vm_executor) = self.service_executor_mut(host) else { return };
        let same = |agent: u64| vm_executor.agent.run_id == agent;
        match event {
            VmExecutorEvent::Woken { at } if vm_executor.wakes_at == Some(at) => {
                vm_executor.wakes_at = None;
                self.drive(host, VmEvent::Woken);
            }
            VmExecutorEvent::Replied { call, reply } if vm_executor.in_flight.remove(&call).is_some() => {
                self.drive(host, VmEvent::Answered { call, reply });
            }
            VmExecutorEvent::Lists { agent, call } if same(agent) => self.make_list(host, call, 0),
            VmExecutorEvent::Said { agent, what } if same(agent) => {
                self.drive(host, VmEvent::Notice { uri: HYPERVISOR.to_owned(), what });
            }
            VmExecutorEvent::Connects { agent } if same(agent) => self.agent_connects(host),
            _ => {}
        }
    }

    /// Passes an event to the driver and carries out its actions.
    fn drive(&mut self, host: NodeId, event: VmEvent) {
        let now = self.now;
        let Some(daemon) = self.daemon_mut(host) else { return };
        let run_id = daemon.run_id;
        let actions = daemon.vm_executor.driver.step(Moment(now), event);
        for action in actions {
            if self.daemon(host).is_none_or(|daemon| daemon.run_id != run_id) {
                return;
            }
            match action {
                VmAction::EnsureAgent(_) => {
                    let delay = self.rng.range(10, 200);
                    self.after(delay, SimEvent::World(WorldEvent::AgentUp(host, run_id)));
                }
                VmAction::Call(call) => self.handle_call(host, call),
                VmAction::Report(what) => {
                    self.check_verdict(host, &what);
                    self.report(host, what);
                }
                VmAction::Warn { service, text } => self.trace.note(self.now, host, || format!("{service}: {text}")),
            }
        }
        let Some(vm_executor) = self.service_executor_mut(host) else { return };
        let at = vm_executor.driver.wake_at().0.max(now);
        if vm_executor.wakes_at.is_none_or(|earlier| at < earlier) {
            vm_executor.wakes_at = Some(at);
            self.service_executor_after(host, at - now, VmExecutorEvent::Woken { at });
        }
    }

    /// Handles the calls that check VMs and hosts, and returns whether this is one.
    ///
    /// To save time, they stay unanswered unless the run depends on checks: through a scenario's rule, a storage fault
    /// or a rolling update.
    fn handle_check_call(&mut self, host: NodeId, call: &Call) -> bool {
        let reply = match &call.question {
            Request::Definition { name, .. } if call.work.is_none() => {
                Reply::Definition(Ok(format!("<domain><name>{name}</name></domain>")))
            }
            Request::Resources(_) => done(Answer::Checked(Vec::new())),
            Request::Agent(CallKind::CheckHost { .. }) => done(Answer::HostChecked(Vec::new())),
            Request::Agent(CallKind::Check { name, .. }) => {
                let fails = self.rules.of_vm(Operation::Check, host, name) == Some(Outcome::Fails);
                let hangs = self.storage_fault(host).is_some() || self.hanging_mount(host, name).is_some();
                let network = || Finding::new(FindingKind::Network, "there is no bridge br0");
                let storage = || Finding::new(FindingKind::Storage, "the storage of /vms does not answer");
                done(Answer::Checked(fails.then(network).into_iter().chain(hangs.then(storage)).collect()))
            }
            // Simulated domains have no disks.
            Request::Agent(CallKind::DisksInUse { .. }) => return true,
            _ => return false,
        };
        if (self.rules.has_checks() || self.facts.storage_has_hung || self.patching.was_asked)
            && let Some(daemon) = self.daemon_mut(host)
        {
            let (run_id, agent) = (daemon.run_id, daemon.vm_executor.agent.run_id);
            daemon.vm_executor.in_flight.insert(call.id, false);
            self.reply(host, 10, &Caller { run_id, agent, call: call.id }, reply);
        }
        true
    }

    fn handle_call(&mut self, host: NodeId, call: Call) {
        if self.handle_check_call(host, &call) {
            return;
        }
        let Some(run_id) = self.daemon(host).map(|daemon| daemon.run_id) else { return };
        let may_act = self.may_act(host);
        let Some(vm_executor) = self.service_executor_mut(host) else { return };
        vm_executor.in_flight.insert(call.id, matches!(call.question, Request::Agent(_)));
        let (up, agent) = (vm_executor.agent.up, vm_executor.agent.run_id);
        let caller = Caller { run_id, agent, call: call.id };
        if call.needs_quorum && !may_act {
            return self.reply(host, 0, &caller, Reply::NotQuorate);
        }
        let within = u64::try_from(call.within.as_millis()).unwrap_or(u64::MAX);
        let what = match call.question {
            Request::Agent(ref what) => what.clone(),
            Request::Resources(_) => return,
            Request::Definition { .. } if self.shape.keeps_definitions => {
                let reason = "the cluster has no definition of it".to_owned();
                return self.reply(host, 1, &caller, Reply::Definition(Err(reason)));
            }
            Request::Definition { ref name, .. } => {
                let delay = self.rng.range(0, 5);
                let memory = GUEST.memory_mib;
                let uuid = self.definitions.uuids.get(name).map(|uuid| format!("<uuid>{uuid}</uuid>"));
                let uuid = uuid.unwrap_or_default();
                let text = format!("<domain><name>{name}</name>{uuid}<memory unit='MiB'>{memory}</memory></domain>");
                return self.reply(host, delay, &caller, Reply::Definition(Ok(text)));
            }
        };
        self.check_call(host, &call);
        let late = unknown(FaultKind::Deadline, "the call ran out of time");
        if !up {
            let fault = unknown(FaultKind::Unreachable, "there is no libvirt agent");
            return self.reply(host, 1, &caller, failed(&what, fault));
        }
        self.reply(host, within, &caller, failed(&what, late));
        let domain = call.work.as_ref().map_or("", |work| domain_of(&work.service));
        match what {
            CallKind::List => self.list_for(host, caller),
            CallKind::Start { ref xml, ref local_state, .. } => {
                self.restore(host, domain, local_state);
                self.starts_with(host, domain, xml);
                self.call_start(host, domain, local_state.resumes, caller);
            }
            CallKind::Stop { grace_ms, destroy, .. } => self.call_stop(host, domain, grace_ms, destroy, caller),
            CallKind::Migrate { to, snapshots, .. } => match node_of(&to) {
                Some(to) => self.call_migrate(host, domain, to, snapshots.as_ref(), caller),
                None => self.report_violation("the simulator", format!("a migration to {to}")),
            },
            CallKind::SteerMigration { pause_ms, .. } => self.call_steer(host, domain, pause_ms, &caller),
            CallKind::CancelMigration { .. } => self.call_cancel(host, domain, caller),
            CallKind::AbortJob { .. } => self.call_abort(host, domain, &caller),
            CallKind::Resume { ref name } => self.call_resume(host, name, &caller),
            CallKind::Vitals { .. }
            | CallKind::AskGuestAgent { .. }
            | CallKind::Screenshot { .. }
            | CallKind::StatusProgram { .. } => self.call_about_health(host, what, &caller),
            CallKind::Definition { .. }
            | CallKind::Define { .. }
            | CallKind::Undefine { .. }
            | CallKind::Rename { .. } => {
                self.call_about_definition(host, &what, &caller);
            }
            CallKind::PutBack { ref name, ref carried } => self.put_back(host, name, carried, &caller),
            CallKind::Check { .. }
            | CallKind::Validate { .. }
            | CallKind::DisksInUse { .. }
            | CallKind::CheckHost { .. } => {}
        }
    }

    fn check_call(&mut self, host: NodeId, call: &Call) {
        let (Some(work), Request::Agent(what)) = (&call.work, &call.question) else { return };
        match (work.kind, what) {
            (_, CallKind::Start { .. }) => self.check_start(host, &work.service, work.epoch),
            (_, CallKind::Migrate { to, .. }) => {
                if let Some(to) = node_of(to) {
                    self.check_migration(host, &work.service, to);
                }
            }
            (Kind::Stop, CallKind::Stop { .. }) => self.check_stop(host, &work.service),
            _ => {}
        }
    }

    /// Replies after `delay`, unless the daemon has gone or another reply came first.
    pub(crate) fn reply(&mut self, host: NodeId, delay: u64, caller: &Caller, reply: Reply) {
        let Caller { run_id, call, .. } = *caller;
        let what = DaemonEvent::VmExecutor(Box::new(VmExecutorEvent::Replied { call, reply }));
        self.after(delay, SimEvent::Daemon { host, run_id, what });
    }

    /// The list may show the moment when the agent was asked, or a later one.
    fn list_for(&mut self, host: NodeId, caller: Caller) {
        let takes = self.rng.range(2, 40);
        if self.rng.chance(50) {
            self.make_list(host, caller.call, takes);
        } else {
            self.service_executor_after(host, takes, VmExecutorEvent::Lists { agent: caller.agent, call: caller.call });
        }
    }

    fn make_list(&mut self, host: NodeId, call: CallId, delay: u64) {
        let silent = self.libvirt_is_silent(host);
        if silent {
            self.agent_disconnected(host);
        }
        let Some(h) = self.hosts.get(&host) else { return };
        let Some(daemon) = &h.daemon else { return };
        let agent = &daemon.vm_executor.agent;
        let caller = Caller { run_id: daemon.run_id, agent: agent.run_id, call };
        let mut listing = h.hypervisor.list(agent.connected);
        for domain in &mut listing.domains {
            // Belay tracks unmanaged domains by their UUID. That of a managed one matters only if the run renames it.
            let is_managed = service_of(&domain.name).is_ok_and(|name| daemon.node.state().service(&name).is_some());
            let known = self.definitions.uuids.get(&domain.name).cloned();
            domain.uuid =
                known.or_else(|| (!is_managed).then(|| format!("uuid of {}", domain.name))).unwrap_or_default();
        }
        if listing.complete {
            h.hypervisor.show_pauses(&mut listing);
        } else {
            // Without libvirt the agent may miss a process.
            let missed: Vec<bool> = listing.domains.iter().map(|_| self.rng.chance(30)).collect();
            let mut missed = missed.into_iter();
            listing.domains.retain(|_| !missed.next().unwrap_or(false));
        }
        self.reply(host, delay, &caller, Reply::List(Ok(listing)));
    }

    pub(crate) fn agent_disconnected(&mut self, host: NodeId) {
        let Some(vm_executor) = self.service_executor_mut(host) else { return };
        let agent = vm_executor.agent.run_id;
        if std::mem::replace(&mut vm_executor.agent.connected, false) {
            let what = NoticeKind::Event(AgentEvent::Disconnected { reason: "libvirtd does not answer".into() });
            self.service_executor_after(host, 0, VmExecutorEvent::Said { agent, what });
            self.service_executor_after(host, 200, VmExecutorEvent::Connects { agent });
        }
    }

    fn agent_connects(&mut self, host: NodeId) {
        let silent = self.libvirt_is_silent(host);
        let again = self.rng.range(200, 3000);
        let Some(vm_executor) = self.service_executor_mut(host) else { return };
        let agent = vm_executor.agent.run_id;
        if silent {
            return self.service_executor_after(host, again, VmExecutorEvent::Connects { agent });
        }
        if !std::mem::replace(&mut vm_executor.agent.connected, true) {
            for event in [AgentEvent::Host(HostFacts { cpu: self.cpu_of_host(host), ..HOST }), AgentEvent::Connected] {
                self.service_executor_after(host, 0, VmExecutorEvent::Said { agent, what: NoticeKind::Event(event) });
            }
            self.name_defined_domains(host);
            self.tell_local_state(host);
            self.report_storage(host);
        }
    }

    /// Kills the agent. Its open calls fail, but libvirt finishes them.
    pub(crate) fn agent_dies(&mut self, host: NodeId) {
        let back = self.rng.range(100, 3000);
        let Some(daemon) = self.daemon_mut(host).filter(|daemon| daemon.vm_executor.agent.up) else { return };
        let run_id = daemon.run_id;
        let agent = &mut daemon.vm_executor.agent;
        agent.run_id += 1;
        (agent.up, agent.connected) = (false, false);
        let new = agent.run_id;
        let asked = daemon.vm_executor.in_flight.iter().filter(|(_, by_agent)| **by_agent);
        for call in asked.map(|(call, _)| *call).collect::<Vec<_>>() {
            let fault = unknown(FaultKind::Unreachable, "the libvirt agent was killed");
            let caller = Caller { run_id, agent: new, call };
            let delay = self.rng.range(0, 3);
            self.reply(host, delay, &caller, Reply::Answer(Err(fault)));
        }
        let delay = self.rng.range(0, 3);
        let what = NoticeKind::Down { reason: "was killed".to_owned() };
        self.service_executor_after(host, delay, VmExecutorEvent::Said { agent: new, what });
        self.after(back.max(5), SimEvent::World(WorldEvent::AgentUp(host, run_id)));
    }

    pub(crate) fn agent_up(&mut self, host: NodeId, run_id: u64) {
        let Some(daemon) = self.daemon_mut(host).filter(|daemon| daemon.run_id == run_id) else { return };
        daemon.vm_executor.agent.up = true;
        let agent = daemon.vm_executor.agent.run_id;
        self.service_executor_after(host, 0, VmExecutorEvent::Said { agent, what: NoticeKind::Up });
        let delay = self.rng.range(1, 50);
        self.service_executor_after(host, delay, VmExecutorEvent::Connects { agent });
    }
}

fn failed(what: &CallKind, fault: Fault) -> Reply {
    match what {
        CallKind::List => Reply::List(Err(fault)),
        _ => Reply::Answer(Err(fault)),
    }
}

pub(crate) fn done(answer: Answer) -> Reply {
    Reply::Answer(Ok(answer))
}

fn node_of(uri: &str) -> Option<NodeId> {
    let name = uri.strip_prefix("qemu+ssh://")?.strip_suffix("/system")?;
    name.strip_prefix("node")?.parse().ok().map(NodeId)
}
