//! What-if simulation: plays an event on a copy of the state, using the same engine that would handle the real event.
//!
//! This answers questions such as "what if node2 fails?". All work of the hosts (starts, stops, migrations, fencing)
//! ends instantly, and fails only where `belay vm check` says so. Simulated time jumps ahead to each deadline that the
//! engine waits for. The real cluster is not touched, and nothing here does I/O.
//!
//! ```text
//!  copy of the state ──► event: a host fails, a request … ──► apply ──► work ──► simulated outcome ─┐
//!                                                               ▲                                   │
//!                                                               └───────────────────────────────────┘
//! ```

mod protection;
mod survival;
#[cfg(test)]
mod tests;
mod world;

pub use protection::{Protection, UnprotectedHost};
pub use survival::{Loss, Survival, possible_losses};

use crate::life::Phase;
use crate::overview::fitness::Unfitness;
use crate::placement::Threshold;
use crate::state::State;
use crate::state::membership::record::NodeRecord;
use crate::state::services::record::ServiceRecord;
use crate::work::{inventory_wanted, work_of};
use belay_config::{Cluster, Validated};
use belay_proto::ServiceRequest;
use belay_proto::control::Verdict;
use belay_proto::entry::{Entry, EntryPayload, Request};
use belay_proto::history::HistoryEvent;
use belay_proto::migration::BalanceMove;
use belay_proto::{Index, NodeId, RequestId, ServiceName, Span, Timestamp};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use world::World;

/// How far simulated time may advance after an event. Later deadlines are ignored.
const HORIZON: Span = Span::seconds(3600);
/// Bounds the iterations per event, together with `ROUNDS_PER_SERVICE`. Needing more would mean that the engine never
/// settles.
const ROUNDS: usize = 10_000;
const ROUNDS_PER_SERVICE: usize = 8;

/// An event to play.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SimulatedEvent {
    /// These hosts lose power at the same moment.
    Fail(BTreeSet<NodeId>),
    /// A host joins, or returns after a restart.
    Join(NodeId),
    /// An administrator sends a request.
    Request(Request),
    /// A new configuration is applied.
    Configure(String),
}

/// Why an event cannot be played.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WhatIfError {
    /// The state has no members.
    #[error("the cluster has not been quorate yet, so there is no state to simulate with; give a cluster.conf instead")]
    NoState,
    /// There is no such member.
    #[error("there is no member {0} in the configuration")]
    NoMember(NodeId),
    /// The host is not in the cluster, so it cannot fail.
    #[error("{0} is not online, so nothing changes when it fails")]
    NotOnline(String),
    /// The host is already in the cluster.
    #[error("{0} is online already")]
    Online(String),
    /// The configuration is not valid.
    #[error("the configuration cannot be used: {0}")]
    Config(String),
}

/// One step of a simulation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The simulated time since the event.
    pub after: Span,
    /// What the engine recorded.
    pub event: HistoryEvent,
}

/// The result of one event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Played {
    /// What the engine did, in order.
    pub steps: Vec<Step>,
    /// The answer, if the event was a request that was answered.
    pub verdict: Option<Verdict>,
    /// Whether the remaining members have quorum. Without it, the engine decides nothing.
    pub quorate: bool,
    /// The remaining hosts that their watchdogs reset for lack of quorum.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub resets: BTreeSet<NodeId>,
}

/// A copy of the cluster to play events on.
#[derive(Clone, Debug)]
pub struct WhatIf {
    state: State,
    /// The last entry that is not simulated.
    began: Index,
    world: World,
    online: BTreeSet<NodeId>,
    inventories: BTreeMap<NodeId, u64>,
    /// The members that could not use the tie-breaker when the simulation began.
    cannot_claim: BTreeSet<NodeId>,
    quorate: bool,
    /// The hosts that have been reset since the quorum was lost. They are online again, but the state does not know that
    /// their services are gone.
    were_reset: BTreeSet<NodeId>,
    serial: u64,
    /// The history events that the engine has recorded since the current simulated event began.
    events: Vec<HistoryEvent>,
}

impl WhatIf {
    /// A simulation on a copy of a running cluster's state. Work that is in progress is first completed successfully.
    ///
    /// # Errors
    ///
    /// If the state has no configuration or no members.
    pub fn of(state: State) -> Result<Self, WhatIfError> {
        if state.view().is_none() || state.config().is_none() {
            return Err(WhatIfError::NoState);
        }
        let mut what_if = Self::new(state.online().collect(), state);
        // The state already contains the inventories of the members.
        for node in what_if.online.clone() {
            if let Some(wanted) = inventory_wanted(&what_if.state, node)
                && what_if.state.node(node).is_some_and(NodeRecord::has_reported)
            {
                what_if.inventories.insert(node, wanted);
            }
        }
        what_if.play_out();
        what_if.events = Vec::new();
        Ok(what_if)
    }

    /// A simulation on a cluster with this configuration, in which all hosts except `absent` have just been switched
    /// on.
    ///
    /// # Errors
    ///
    /// If the configuration is not valid.
    pub fn cold(config: &str, absent: &BTreeSet<NodeId>) -> Result<(Self, Played), WhatIfError> {
        let cluster = read(config)?;
        let online = cluster.nodes.keys().copied().filter(|node| !absent.contains(node)).collect();
        let mut what_if = Self::new(online, State::new());
        what_if.apply_view();
        what_if.apply(EntryPayload::Config { text: config.to_owned() });
        what_if.quorate = what_if.votes() >= cluster.votes_to_go_on();
        // Hosts that have never had quorum have not armed their watchdogs.
        what_if.began = if what_if.quorate { what_if.began } else { what_if.state.index() };
        let played = what_if.finish(Timestamp(0), None);
        Ok((what_if, played))
    }

    fn new(online: BTreeSet<NodeId>, mut state: State) -> Self {
        let overview = state.overview();
        // A state that was itself simulated has no reports about the witness, which is then assumed to work.
        let has_reports = state.has_tie_breaker() && !overview.context.witnesses.is_unused();
        let cannot_claim = online.iter().copied().filter(|id| has_reports && !overview.could_claim(&[*id])).collect();
        state.drop_planned_work();
        let world = World::of(&state);
        let (inventories, events) = (BTreeMap::new(), Vec::new());
        Self {
            began: state.index(),
            state,
            world,
            online,
            inventories,
            cannot_claim,
            quorate: true,
            were_reset: BTreeSet::new(),
            serial: 1,
            events,
        }
    }

    /// The present state of the copy.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Declares that a VM which the cluster does not manage yet is running on a host.
    pub fn runs(&mut self, service: ServiceName, node: NodeId) {
        self.world.runs(service, node);
    }

    /// Plays an event and everything that follows from it.
    ///
    /// # Errors
    ///
    /// If the event is not possible in this cluster. Then nothing changes.
    pub fn play(&mut self, event: &SimulatedEvent) -> Result<Played, WhatIfError> {
        let began = self.state.time();
        let mut request_id = None;
        match event {
            SimulatedEvent::Fail(nodes) => self.fail(nodes)?,
            SimulatedEvent::Join(node) => self.join(*node)?,
            SimulatedEvent::Request(request) => request_id = self.ask(request),
            SimulatedEvent::Configure(text) => {
                let config = read(text)?;
                // The findings are about the services as they are configured now.
                let before = self.state.config().map(|config| &config.services);
                let is_unchanged = |name: &ServiceName| {
                    before.and_then(|all| all.get(name)).map(|it| &it.kind)
                        == config.services.get(name).map(|it| &it.kind)
                };
                Arc::make_mut(&mut self.world.verdicts).retain(is_unchanged);
                self.apply(EntryPayload::Config { text: text.clone() });
            }
        }
        Ok(self.finish(began, request_id))
    }

    /// Plays `belay balance`, and returns its migrations.
    pub fn balance(&mut self) -> Vec<BalanceMove> {
        let (mut moves, mut refused) = (Vec::new(), BTreeSet::new());
        while let Some(next) = self.state.next_balance_move(Threshold::ON_REQUEST, &|vm| refused.contains(vm)) {
            self.ask(&ServiceRequest::Migrate { service: next.vm.clone(), target: next.to }.into());
            while self.work() {}
            if self.state.service(&next.vm).and_then(|record| record.phase.owner()) == Some(next.to) {
                moves.push(next);
            } else {
                refused.insert(next.vm);
            }
        }
        self.events.clear();
        moves
    }

    /// Plays what follows from an event, and returns what the engine has recorded since it `began`.
    fn finish(&mut self, began: Timestamp, request: Option<RequestId>) -> Played {
        if self.quorate {
            self.play_out();
        }
        let resets = if self.quorate { BTreeSet::new() } else { self.reset_hosts() };
        let verdict = request.and_then(|id| self.state.answer_to(&id).map(|(verdict, _)| verdict.clone()));
        let step = |event: HistoryEvent| Step { after: event.time.since(self.state.date(began)), event };
        Played { steps: self.events.drain(..).map(step).collect(), verdict, quorate: self.quorate, resets }
    }

    /// Resets the hosts that cannot feed their armed watchdogs without a majority, and returns them. The witness is
    /// assumed to work.
    fn reset_hosts(&mut self) -> BTreeSet<NodeId> {
        // A watchdog that the simulation itself has asked for is assumed to be armed, which is the worse case here.
        let is_armed =
            |it: &NodeRecord| it.watchdog.wanted && (it.watchdog.timeout.is_some() || it.watchdog.asked > self.began);
        let fires = |it: &NodeRecord| is_armed(it) && !it.watchdog.reads_witness();
        let remaining = self.online.difference(&self.were_reset).copied();
        let hosts: BTreeSet<NodeId> = remaining.filter(|host| self.state.node(*host).is_some_and(fires)).collect();
        for host in &hosts {
            self.world.lose(*host);
            self.world.boot(*host);
        }
        self.were_reset.extend(&hosts);
        hosts
    }

    fn fail(&mut self, nodes: &BTreeSet<NodeId>) -> Result<(), WhatIfError> {
        for node in nodes {
            self.known(*node)?;
            if !self.online.contains(node) {
                return Err(WhatIfError::NotOnline(self.state.node_name(*node)));
            }
        }
        self.state.predict_failover();
        self.online.retain(|node| !nodes.contains(node));
        nodes.iter().for_each(|node| self.world.lose(*node));
        self.change_view();
        Ok(())
    }

    fn join(&mut self, node: NodeId) -> Result<(), WhatIfError> {
        self.known(node)?;
        if !self.online.insert(node) {
            return Err(WhatIfError::Online(self.state.node_name(node)));
        }
        self.world.boot(node);
        self.change_view();
        Ok(())
    }

    fn known(&self, node: NodeId) -> Result<(), WhatIfError> {
        let known = self.state.config().is_some_and(|config| config.nodes.contains_key(&node));
        if known { Ok(()) } else { Err(WhatIfError::NoMember(node)) }
    }

    fn ask(&mut self, request: &Request) -> Option<RequestId> {
        self.serial += 1;
        let id: RequestId = format!("rehearsal-{}", self.serial).parse().ok()?;
        if self.quorate {
            self.apply(EntryPayload::Request { id: id.clone(), by: "you".into(), request: request.clone() });
        }
        Some(id)
    }

    /// The membership changed: apply a new view if the remaining members have quorum.
    fn change_view(&mut self) {
        let may_claim = self.online.is_disjoint(&self.cannot_claim);
        let needed = |config: &Cluster| if may_claim { config.votes_to_go_on() } else { config.quorum() };
        let quorum = self.state.overview().context.cluster().map_or(1, needed);
        self.quorate = self.votes() >= quorum;
        if self.quorate {
            self.were_reset.clear();
            self.apply_view();
        }
    }

    fn votes(&self) -> u32 {
        let Some(config) = self.state.config() else { return 0 };
        self.online.iter().filter_map(|node| config.nodes.get(node)).map(|node| node.votes).sum()
    }

    fn apply_view(&mut self) {
        self.serial += 1;
        let view = self.world.view(&self.online, self.serial, &self.state);
        self.apply(EntryPayload::View(view));
    }

    /// Runs the simulation until no work is left and no deadline is within `HORIZON`.
    fn play_out(&mut self) {
        let end = self.state.time() + HORIZON;
        for _ in 0..ROUNDS + ROUNDS_PER_SERVICE * self.state.services().count() {
            if self.work() {
                continue;
            }
            std::mem::take(&mut self.world.failed).iter().for_each(|name| self.state.drop_retries(name));
            let Some(due) = self.state.next_deadline().filter(|due| *due <= end) else { return };
            let time = due.max(self.state.time() + Span(1));
            self.apply_from(self.first(), time, EntryPayload::Tick);
        }
    }

    /// Carries out the work of every host. Returns whether there was any.
    fn work(&mut self) -> bool {
        let mut any = false;
        for node in self.online.clone() {
            let list = work_of(&self.state, node, Index(u64::MAX));
            for what in World::conflict_reports(node, &self.state) {
                any = true;
                self.apply_from(node, self.state.time(), what);
            }
            if let Some(wanted) = inventory_wanted(&self.state, node)
                && self.inventories.insert(node, wanted) != Some(wanted)
            {
                any = true;
                for what in self.world.inventories(node, &self.state) {
                    self.apply_from(node, self.state.time(), what);
                }
            }
            for work in &list {
                if let Some(what) = self.world.carry_out(node, work) {
                    any = true;
                    self.apply_from(node, self.state.time(), what);
                }
            }
        }
        any
    }

    fn apply(&mut self, what: EntryPayload) {
        self.apply_from(self.first(), self.state.time(), what);
    }

    fn first(&self) -> NodeId {
        self.online.first().copied().unwrap_or(NodeId(0))
    }

    fn apply_from(&mut self, from: NodeId, time: Timestamp, what: EntryPayload) {
        self.events.extend(self.state.apply(&Entry::new(from, time, what)));
    }

    /// The services that should be running but would not be, each with the reason.
    #[must_use]
    pub fn without_a_place(&self) -> BTreeMap<ServiceName, String> {
        let reason = |record: &ServiceRecord| match &record.phase {
            phase if record.frozen && !matches!(phase, Phase::EndedFrozen { .. }) => None,
            phase if phase.needs_host() => {
                Some(self.state.describe_wait(record).unwrap_or_else(|| "there is no place for it".to_owned()))
            }
            Phase::Failed { at, .. } => Some(format!("it could not be stopped on {}", self.state.node_name(*at))),
            phase if phase.owner().is_some_and(|owner| self.were_reset.contains(&owner)) => {
                Some(format!("it ran on {}, which its watchdog has reset", self.state.node_name(phase.owner()?)))
            }
            phase => Some(self.why_lost_services_wait(phase.owner().filter(|owner| !self.online.contains(owner))?)),
        };
        self.state.services().filter_map(|(name, record)| Some((name.clone(), reason(record)?))).collect()
    }

    /// What a host on which a service would start has not been able to check.
    #[must_use]
    pub fn not_checked(&self, name: &ServiceName, host: NodeId) -> Option<String> {
        let finding = self.world.verdicts.get(name, host, Unfitness::PartlyChecked, |_| false)?;
        Some(format!("{}: {finding}", self.state.node_name(host)))
    }

    /// Why the services of a lost host do not start.
    fn why_lost_services_wait(&self, lost: NodeId) -> String {
        let name = self.state.node_name(lost);
        let no_method = self.state.victims().any(|(node, victim)| node == lost && victim.no_method);
        if !self.quorate {
            format!("it ran on {name}, and the members that are left make no quorum")
        } else if no_method {
            format!("{name} has no fence method: make sure that it is off, then: belay ack-fence {name}")
        } else if self.state.disarmed().is_some() {
            format!("it ran on {name}, and the cluster is disarmed")
        } else {
            format!("it ran on {name}, which has to be fenced first")
        }
    }

    /// The host of each service.
    #[must_use]
    pub fn places(&self) -> BTreeMap<ServiceName, Option<NodeId>> {
        self.state.services().map(|(name, record)| (name.clone(), record.phase.owner())).collect()
    }
}

/// The configuration, or its first error.
fn read(text: &str) -> Result<Validated, WhatIfError> {
    let reading = belay_config::read("cluster.conf", text);
    let first = reading.of(belay_config::Severity::Error).next().map(ToString::to_string);
    reading.cluster.ok_or_else(|| WhatIfError::Config(first.unwrap_or_default()))
}
