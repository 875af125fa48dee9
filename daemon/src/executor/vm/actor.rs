//! The task that owns the driver: it passes events to the driver, makes the driver's calls, and sends its reports in
//! order.

use super::definition::Definitions;
use crate::executor::agent::{Agent, AgentSettings, Agents, Notice};
use crate::executor::clock::Clock;
use crate::executor::resources;
use crate::hook::HookFiles;
use crate::host::HostChecks;
use crate::ring::QuorumProbe;
use belay_config::model::ServiceKind;
use belay_driver::vm::{Call, CallId, Reply, Request, Settings, VmAction, VmDriver, VmEvent};
use belay_engine::work::Assignments;
use belay_proto::agent::{Answer, CallKind, Fault, FaultKind};
use belay_proto::check::{Finding, FindingKind};
use belay_proto::entry::EntryPayload;
use belay_proto::repair::Repair;
use belay_proto::text::clean;
use belay_proto::tree::ResourceGroup;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::{self, JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};

/// The system's libvirt. Only a daemon that uses this hypervisor is assumed to have the machine to itself.
const SYSTEM: &str = "qemu:///system";
/// How many notices may wait.
const NOTICES: usize = 1024;

/// Work with the agent of the default hypervisor in which the driver has no part.
pub(super) type ClientCall = Box<dyn FnOnce(Agent) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send>;

/// The executor's settings.
#[derive(Clone, Debug)]
pub struct VmSettings {
    /// The program and limits of agents.
    pub agent: AgentSettings,
    /// The settings of the driver.
    pub driver: Settings,
    /// The files for libvirt's hook. `None` if the hypervisor has no hooks.
    pub hook: Option<HookFiles>,
    /// The directory of the resource agent, which is asked what this host lacks to run a resource group.
    pub resources: PathBuf,
}

pub(super) struct Actor {
    clock: Clock,
    driver: VmDriver,
    reports: mpsc::UnboundedSender<EntryPayload>,
    quorate: QuorumProbe,
    agents: Agents,
    notices: mpsc::Receiver<Notice>,
    definitions: Definitions,
    hook: Option<HookFiles>,
    /// `None` with a private hypervisor, where several hosts share one machine.
    host: Option<HostChecks>,
    resources: PathBuf,
    /// The default hypervisor, to which clients' calls go.
    hypervisor: String,
    client_calls: mpsc::Receiver<ClientCall>,
    client_tasks: JoinSet<()>,
    tasks: JoinSet<(CallId, Reply)>,
    calls: BTreeMap<task::Id, CallId>,
}

impl Actor {
    pub(super) fn new(
        settings: VmSettings,
        reports: mpsc::UnboundedSender<EntryPayload>,
        quorate: QuorumProbe,
        client_calls: mpsc::Receiver<ClientCall>,
    ) -> Self {
        let (sender, notices) = mpsc::channel(NOTICES);
        let clock = Clock::start();
        Self {
            definitions: Definitions::new(settings.driver.definition_within),
            hook: settings.hook,
            resources: settings.resources,
            host: settings
                .driver
                .hypervisor
                .starts_with(SYSTEM)
                .then(|| HostChecks::new(settings.agent.program.clone())),
            hypervisor: settings.driver.hypervisor.clone(),
            client_calls,
            client_tasks: JoinSet::new(),
            driver: VmDriver::new(settings.driver, clock.now()),
            clock,
            reports,
            quorate,
            agents: Agents::new(settings.agent, sender),
            notices,
            tasks: JoinSet::new(),
            calls: BTreeMap::new(),
        }
    }

    /// Runs until the handle is dropped.
    pub(super) async fn run(mut self, mut incoming: watch::Receiver<Assignments>) {
        self.serve(&mut incoming).await;
        // The tasks hold agent handles, and `end` needs all of those to be dropped.
        self.tasks.shutdown().await;
        self.client_tasks.shutdown().await;
        // Nothing reads notices any more, and a supervisor that blocked on the full queue would never finish.
        drop(self.notices);
        self.agents.end().await;
    }

    async fn serve(&mut self, incoming: &mut watch::Receiver<Assignments>) {
        loop {
            let wake_at = self.clock.instant(self.driver.wake_at());
            let event = tokio::select! {
                changed = incoming.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let assignments = incoming.borrow_and_update().clone();
                    if let (Some(host), Some(order)) = (&mut self.host, &assignments.check) {
                        host.configure(&order.config);
                    }
                    VmEvent::Assigned(assignments)
                }
                Some(Notice { uri, what }) = self.notices.recv() => VmEvent::Notice { uri: uri.to_string(), what },
                Some(call) = self.client_calls.recv() => {
                    self.client_tasks.spawn(call(self.agents.get(&self.hypervisor)));
                    continue;
                }
                Some(_) = self.client_tasks.join_next() => continue,
                Some(done) = self.tasks.join_next_with_id() => match self.answer(done) {
                    Some(event) => event,
                    None => continue,
                },
                () = sleep_until(wake_at) => VmEvent::Woken,
            };
            for action in self.driver.step(self.clock.now(), event) {
                self.carry_out(action);
            }
        }
    }

    fn carry_out(&mut self, action: VmAction) {
        match action {
            VmAction::EnsureAgent(uri) => drop(self.agents.get(&uri)),
            VmAction::Call(call) => {
                if let Some(work) = &call.work {
                    tracing::debug!(service = %work.service, kind = ?work.kind, call = call.id.0, "calling");
                }
                let id = call.id;
                let (agent, quorate) = (self.agents.get(&call.uri), self.quorate.clone());
                let (definitions, hook, host) = (self.definitions.clone(), self.hook.clone(), self.host.clone());
                let asking = ask(call, agent, quorate, definitions, hook, host, self.resources.clone());
                let task = self.tasks.spawn(async move { (id, asking.await) });
                self.calls.insert(task.id(), id);
            }
            VmAction::Report(report) => {
                tracing::debug!(?report, "report");
                // This fails only if the main loop has exited.
                let _ = self.reports.send(report);
            }
            VmAction::Warn { service, text } => tracing::warn!(%service, "{}", clean(&text)),
        }
    }

    fn answer(&mut self, done: Result<(task::Id, (CallId, Reply)), JoinError>) -> Option<VmEvent> {
        let (call, reply) = match done {
            Ok((task, answered)) => {
                self.calls.remove(&task);
                answered
            }
            // The task has panicked, which is a bug in belayd. The outcome of the call is unknown.
            Err(error) => {
                tracing::error!("a call of the vm executor failed: {error}");
                let message = format!("belayd failed during the call: {error}");
                let fault = Fault { kind: FaultKind::Unreachable, message };
                (self.calls.remove(&error.id())?, Reply::Answer(Err(fault)))
            }
        };
        Some(VmEvent::Answered { call, reply })
    }
}

async fn ask(
    call: Call,
    agent: Agent,
    quorate: QuorumProbe,
    definitions: Definitions,
    hook: Option<HookFiles>,
    host: Option<HostChecks>,
    resources: PathBuf,
) -> Reply {
    // Check quorum as late as possible, because this task may start some time after the driver's decision.
    if call.needs_quorum && !quorate() {
        return Reply::NotQuorate;
    }
    match call.question {
        Request::Agent(CallKind::List) => Reply::List(agent.list(call.within).await),
        Request::Agent(CallKind::CheckHost { others, watchdog, witness }) => {
            let calling = agent.call(CallKind::CheckHost { others: others.clone(), watchdog, witness }, call.within);
            let Some(host) = host else { return Reply::Answer(calling.await) };
            Reply::Answer(Ok(host.run_with_agent(calling, others, watchdog, call.within).await))
        }
        Request::Agent(ref what @ CallKind::Check { ref xml, .. }) => {
            let calling = agent.call(what.clone(), call.within);
            let Some(host) = host else { return Reply::Answer(calling.await) };
            let (mut answer, of_storage) = tokio::join!(calling, host.storage.findings(xml.clone(), call.within));
            if let Ok(Answer::Checked(found)) = &mut answer {
                found.extend(of_storage);
            }
            Reply::Answer(answer)
        }
        Request::Agent(what) => {
            let vm_to_start = if let CallKind::Start { name, .. } = &what { Some(name.clone()) } else { None };
            let calling = agent.call(what, call.within);
            let (Some(hook), Some(vm)) = (hook, vm_to_start) else { return Reply::Answer(calling.await) };
            let answer = hook.permit(&vm, calling).await;
            Reply::Answer(
                answer.unwrap_or_else(|error| Err(Fault { kind: FaultKind::Failed, message: error.to_string() })),
            )
        }
        Request::Resources(tree) => Reply::Answer(check_resources(&resources, tree, call.within).await),
        Request::Definition { name, kind } => {
            let ServiceKind::Vm(vm) = *kind else { return Reply::Definition(Err(format!("{name} is no VM"))) };
            Reply::Definition(definitions.read(&name, &vm).await.map_err(|error| error.to_string()))
        }
    }
}

/// Asks the resource agent whether a resource group can run here.
///
/// An unreachable agent is a finding, because no resource group starts without it. A timeout only means that the check
/// was not done.
async fn check_resources(folder: &Path, tree: ResourceGroup, within: Duration) -> Result<Answer, Fault> {
    let began = Instant::now();
    let reason = match resources::check(folder, tree, within).await {
        Ok(findings) => return Ok(Answer::Checked(findings)),
        Err(reason) => reason,
    };
    let message = format!("the resource agent does not answer: {reason}");
    if began.elapsed() >= within {
        return Err(Fault { kind: FaultKind::Deadline, message });
    }
    let finding = Finding::new(FindingKind::Resource, message).fixed_safely_by(&Repair::ResourceAgent);
    Ok(Answer::Checked(vec![finding]))
}
