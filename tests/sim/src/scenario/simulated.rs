//! Connects scenarios with the simulator: builds the cluster, causes events, and answers questions about it.

use super::play::Player;
use super::setup::{Environment, Setup};
use super::verify::ClusterUnderTest;
use crate::checks::facts::RequestRecord;
use crate::service_shape::ServiceShape;
use crate::shape::{ClusterSpec, VmShape, domain_of};
use crate::sim::{Host, HostEvent, Sim, SimEvent, WorldEvent};
use belay_config::model::Recovery;
use belay_config::{Cluster, Diagnostic, Severity};
use belay_engine::node::Event;
use belay_engine::state::services::record::ServiceRecord;
use belay_proto::control::{ServiceStatus, Status, Verdict};
use belay_proto::history::HistoryEvent;
use belay_proto::{NodeId, RequestId, ServiceName, ServiceState};
use std::collections::BTreeMap;

pub(super) fn shape(setup: &Setup, warnings: &[String]) -> Result<ClusterSpec, String> {
    let conf = setup.text(&Environment::default());
    let reading = belay_config::read("cluster.conf", &conf);
    let serious = || reading.diagnostics.iter().filter(|found| found.severity != Severity::Info);
    let expected = |found: &Diagnostic| warnings.iter().any(|part| found.message.contains(part));
    if let Some(part) = warnings.iter().find(|part| !serious().any(|found| found.message.contains(*part))) {
        return Err(format!("the configuration causes no warning with '{part}'"));
    }
    if let Some(found) = serious().find(|found| !expected(found)) {
        let line = conf.lines().nth(found.line.saturating_sub(1)).unwrap_or_default();
        return Err(format!("{found}\n  {}", line.trim()));
    }
    let cluster = reading.cluster.ok_or("the configuration is not valid")?;
    let mut shape = ClusterSpec::new(setup.hosts(), &[]);
    shape.two_node = cluster.two_node;
    shape.unfenceable = cluster.nodes.values().filter(|node| node.methods.is_empty()).map(|node| node.id.0).collect();
    shape.watchdogs = setup.watchdogs();
    shape.onboard_bmcs = setup.onboard_bmcs();
    (shape.old_cpus, shape.cpu_models) = setup.old_cpus();
    shape.new_qemus = setup.new_qemus();
    for (name, service) in &cluster.services {
        let policy = vm_shape(&cluster, name, &service.policy);
        match service.kind.tree() {
            Some(_) => shape.services.push(ServiceShape { policy, resources: Vec::new() }),
            None => shape.vms.push(policy),
        }
    }
    shape.votes = cluster.nodes.values().map(|node| (node.id, node.votes)).collect();
    shape.tie_breaker = cluster.tie_breaker().is_some();
    shape.quorum = cluster.quorum();
    shape.conf_text = Some(conf);
    Ok(shape)
}

fn vm_shape(cluster: &Cluster, name: &ServiceName, vm: &belay_config::model::Policy) -> VmShape {
    let domain = vm.domain.as_ref().and_then(|name| cluster.failover_domains.get(name));
    let members = domain.filter(|domain| domain.restricted).map(|domain| domain.members.iter().map(|(id, _)| id.0));
    VmShape {
        recovery: match vm.recovery {
            Recovery::Restart => "restart",
            Recovery::Relocate => "relocate",
            Recovery::Disable => "disable",
            Recovery::RestartDisable => "restart-disable",
        },
        max_restarts: vm.max_restarts,
        expire_s: vm.restart_expire_time.0 / 1000,
        restricted_to: members.map(Iterator::collect).unwrap_or_default(),
        autostart: vm.autostart,
        ..VmShape::new(domain_of(name))
    }
}

impl Player<'_> {
    /// The first quorate host, or else the first one that answers.
    fn first(&self) -> Option<NodeId> {
        let answer: Vec<NodeId> = self.sim.ids().into_iter().filter(|id| self.sim.can_be_asked(*id)).collect();
        let quorate = |id: &&NodeId| self.sim.daemon(**id).is_some_and(|daemon| daemon.node.quorate());
        answer.iter().find(quorate).or(answer.first()).copied()
    }
}

impl ClusterUnderTest for Player<'_> {
    fn status(&self, by: Option<NodeId>) -> Result<Status, String> {
        let status = |id: NodeId| Some(self.sim.daemon(id)?.node.status(self.sim.now_of(id)));
        match by {
            Some(id) => status(id).ok_or_else(|| format!("there is no daemon on node{id}")),
            None => self.first().and_then(status).ok_or_else(|| "no daemon answers".to_owned()),
        }
    }

    /// Avoids building a whole status: scenarios ask after each step, and the alarms would cost more than the step.
    fn services(&self, by: Option<NodeId>) -> Result<Vec<ServiceStatus>, String> {
        let daemon = by.or_else(|| self.first()).and_then(|id| self.sim.daemon(id)).ok_or("no daemon answers")?;
        Ok(daemon.node.state().service_statuses())
    }

    fn places(&self, vm: &str) -> Vec<u32> {
        self.sim.places(vm)
    }

    fn starts_of(&self, vm: &str) -> u64 {
        let count = |all: &BTreeMap<String, u64>| all.get(vm).copied().unwrap_or(0);
        count(&self.sim.facts.starts_of) - count(&self.begun_before)
    }

    fn events(&self) -> Vec<HistoryEvent> {
        // An event that this host has not applied yet is not in its history.
        let known = self.first().and_then(|id| self.sim.daemon(id)).map(|daemon| daemon.node.state().index());
        let since = self.sim.trace.history().get(self.events_before..).unwrap_or_default();
        since.iter().filter(|event| known.is_none_or(|index| event.id.index <= index)).cloned().collect()
    }

    fn chain(&self, service: &ServiceName) -> Vec<String> {
        let ids = self.sim.ids();
        let node = ids.iter().find_map(|id| self.sim.daemon(*id).filter(|daemon| daemon.node.quorate()));
        let why = node.and_then(|daemon| daemon.node.state().why(service));
        why.map(|why| why.chain.into_iter().map(|event| event.text).collect()).unwrap_or_default()
    }

    fn powered(&self, host: NodeId) -> bool {
        self.sim.powered(host)
    }

    fn answer(&self, name: &str) -> Option<Verdict> {
        self.sim.answer_or_refusal(self.names.get(name)?).cloned()
    }

    fn settled(&self) -> Result<(), String> {
        self.sim.not_converged().map_or(Ok(()), Err)
    }
}

impl Sim {
    /// Sets whether systemd starts a host's daemon again.
    pub(crate) fn disable_restart(&mut self, host: NodeId, dead: bool) {
        if let Some(h) = self.hosts.get_mut(&host) {
            h.restart_disabled = dead;
        }
    }

    /// Makes simulated time stop at this moment even if no event is due.
    pub(crate) fn stops_at(&mut self, moment: u64) {
        let delay = moment.saturating_sub(self.now);
        self.after(delay, SimEvent::World(WorldEvent::Moment));
    }

    /// `systemctl start belayd`.
    pub(crate) fn start_daemon_soon(&mut self, host: NodeId) {
        self.host_after(host, 100, HostEvent::StartDaemon);
    }

    pub(crate) fn powered(&self, host: NodeId) -> bool {
        self.hosts.get(&host).is_some_and(|h| h.powered)
    }

    pub(crate) fn can_be_asked(&self, host: NodeId) -> bool {
        let runs = |h: &&Host| h.held_events.is_none() && h.daemon.as_ref().is_some_and(|d| d.held_events.is_none());
        self.hosts.get(&host).filter(runs).is_some()
    }

    /// The answer to a request, or the refusal of the host that received it.
    pub(crate) fn answer_or_refusal(&self, id: &str) -> Option<&Verdict> {
        let id: RequestId = id.parse().ok()?;
        let asked = self.facts.requests.get(&id)?;
        asked.answer.as_ref().or(asked.refusal.as_ref())
    }

    /// A client gives up after a host's refusal, so the cluster owes it no answer.
    pub(crate) fn forget_refused(&mut self, id: &str) {
        let refused = |asked: &RequestRecord| asked.refused && asked.answer.is_none();
        if let Ok(id) = id.parse::<RequestId>()
            && self.facts.requests.get(&id).is_some_and(refused)
        {
            self.facts.requests.remove(&id);
        }
    }

    /// Installs a new `cluster.conf` on every host. The daemons that run read it.
    pub(crate) fn install(&mut self, shape: ClusterSpec) {
        (self.conf, self.conf_version) = (shape.conf(), self.conf_version + 1);
        self.shape = shape;
        let text = format!("version {} of the configuration is installed", self.conf_version);
        self.trace.fault(self.now, &text);
        for host in self.ids() {
            // By removing a host that is off, the administrator confirms that it stays off, which counts as proof for
            // S2.
            let is_removed = !self.conf.contains(&format!("name=\"node{host}\""));
            if is_removed && self.hosts.get(&host).is_some_and(|h| !h.powered) {
                self.facts.proven_off(host);
            }
            let (version, text) = (self.conf_version, self.conf.clone());
            if let Some(h) = self.hosts.get_mut(&host) {
                h.conf = (version, text.clone());
            }
            if self.can_be_asked(host) {
                self.node_event(host, Event::ConfigFile { version, text });
            }
        }
    }

    /// The first piece of work that the cluster still has to do, according to its members. `None` if it is idle.
    pub(crate) fn busy_with(&self) -> Option<String> {
        let mut first = None;
        for (id, host) in self.hosts.iter() {
            if !host.powered {
                continue;
            }
            let Some(daemon) = &host.daemon else { return Some(format!("node{id} has no daemon")) };
            if !daemon.node.quorate() {
                return Some(format!("node{id} is not quorate"));
            }
            let index = daemon.node.state().index();
            if *first.get_or_insert(index) != index {
                return Some(format!("node{id} is behind"));
            }
        }
        let daemon = self.hosts.values().find_map(|host| host.daemon.as_ref())?;
        let state = daemon.node.state();
        if let Some((victim, _)) = state.victims().find(|(_, victim)| !victim.no_method) {
            return Some(format!("node{victim} is to be fenced"));
        }
        let rests = |record: &ServiceRecord| {
            let waits = !matches!(record.phase.shown(), ServiceState::Stopped) || record.waiting.is_some();
            record.phase.is_idle() && record.queue.is_empty() && waits
        };
        let busy = state.services().find(|(_, record)| !rests(record));
        busy.map(|(name, record)| format!("{name} is {}", record.phase.shown()))
    }
}
