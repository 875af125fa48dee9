//! The simulated hosts of a what-if simulation. They track what runs where. Their work succeeds, unless
//! the real hosts' findings say that it would fail.

use crate::life::Phase;
use crate::overview::fitness::{Unfitness, Verdicts};
use crate::state::State;
use crate::work::{Work, WorkKind};
use belay_proto::entry::{EntryPayload, FenceOutcome, Member, Observation, View, WorkOutcome};
use belay_proto::health::HealthReport;
use belay_proto::ring::{RingId, RoundId};
use belay_proto::{BootId, Incarnation, Index, NodeId, ServiceName, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What runs on which host.
#[derive(Clone, Debug, Default)]
pub(super) struct World {
    runs: BTreeMap<NodeId, BTreeSet<ServiceName>>,
    /// How many times each host was switched on in this simulation.
    boots: BTreeMap<NodeId, u64>,
    /// Work that has been carried out. It stays in the host's list until the state has applied the outcome, and must
    /// not be done twice.
    done: BTreeSet<(NodeId, ServiceName, Index, &'static str)>,
    fenced: BTreeSet<(NodeId, u32)>,
    /// What the real hosts have found.
    pub(super) verdicts: Arc<Verdicts>,
    /// The services that were running on a host when it lost power.
    orphans: BTreeSet<ServiceName>,
    /// The services whose start or migration has failed.
    pub(super) failed: BTreeSet<ServiceName>,
}

impl World {
    /// The hosts as the state describes them.
    pub(super) fn of(state: &State) -> Self {
        let mut world = Self { verdicts: Verdicts::new(state.overview()).into(), ..Self::default() };
        for (name, record) in state.services() {
            let mut places: BTreeSet<NodeId> = record.extra_copies.keys().copied().collect();
            if matches!(record.phase, Phase::Started { .. } | Phase::Stopping { .. } | Phase::Migrating { .. }) {
                places.extend(record.phase.owner());
            }
            places.into_iter().for_each(|node| world.runs(name.clone(), node));
        }
        world
    }

    /// A service runs on a host.
    pub(super) fn runs(&mut self, service: ServiceName, node: NodeId) {
        self.on(node).insert(service);
    }

    /// A host loses power.
    pub(super) fn lose(&mut self, node: NodeId) {
        self.orphans.extend(self.runs.remove(&node).into_iter().flatten());
    }

    /// A host is switched on.
    pub(super) fn boot(&mut self, node: NodeId) {
        *self.boots.entry(node).or_default() += 1;
    }

    /// The view of these hosts.
    pub(super) fn view(&self, online: &BTreeSet<NodeId>, serial: u64, state: &State) -> View {
        let first = online.first().copied().unwrap_or(NodeId(0));
        let member = |node: &NodeId| {
            let boot = self.boot_of(*node, state)?;
            Some(Member::new(*node, boot, self.incarnation_of(*node, state)))
        };
        View {
            round: RoundId { initiator: first, incarnation: Incarnation(0), serial },
            ring: RingId { representative: first, sequence: serial },
            term: Term(0),
            members: online.iter().filter_map(member).collect(),
            hosts: online.iter().copied().collect(),
            cannot_follow: Vec::new(),
            after_outage: false,
        }
    }

    fn boot_of(&self, node: NodeId, state: &State) -> Option<BootId> {
        let known = state.node(node).and_then(|record| record.boot.clone());
        let fresh = |count: u64| format!("rehearsal-{node}-{count}").parse().ok();
        let imagined = self.boots.get(&node).and_then(|count| fresh(*count));
        imagined.or(known).or_else(|| fresh(0))
    }

    fn incarnation_of(&self, node: NodeId, state: &State) -> Incarnation {
        let known = state.node(node).and_then(|record| record.incarnation).unwrap_or(Incarnation(1));
        self.boots.get(&node).map_or(known, |count| Incarnation(u64::MAX - count))
    }

    /// The inventories of a host, one for each kind of service.
    pub(super) fn inventories(&self, node: NodeId, state: &State) -> Vec<EntryPayload> {
        let Some(boot) = self.boot_of(node, state) else { return Vec::new() };
        let here: Vec<&ServiceName> = self.runs.get(&node).into_iter().flatten().collect();
        let running =
            |kind: &str| here.iter().filter(|name| name.kind() == kind).map(|name| name.name().to_owned()).collect();
        let inventory =
            |kind: &str| EntryPayload::Inventory { kind: kind.to_owned(), boot: boot.clone(), running: running(kind) };
        Self::units(node, state).into_iter().chain(state.kinds().into_iter().map(inventory)).collect()
    }

    /// A health report in which all required units that the host has not reported on are active.
    fn units(node: NodeId, state: &State) -> Option<EntryPayload> {
        let known = &state.node(node)?.health.report;
        let mut report = HealthReport::clone(known);
        for unit in state.overview().context.rules().units() {
            report.units.entry(unit.clone()).or_insert(true);
        }
        (report != **known).then(|| EntryPayload::Health(report.into()))
    }

    /// The host's answers to pending questions about virtual IPs and devices. It reports only conflicts that the state
    /// already knows about.
    pub(super) fn conflict_reports(node: NodeId, state: &State) -> Vec<EntryPayload> {
        let Some(config) = state.config() else { return Vec::new() };
        let look = |(name, _): (&ServiceName, _)| {
            let record = state.service(name).filter(|record| record.resource_group.unchecked.contains(&node))?;
            let seen = Observation::Unmanaged {
                version: config.version,
                found: record.resource_group.unmanaged.get(&node).cloned(),
            };
            Some(EntryPayload::Observation { service: name.clone(), epoch: record.epoch, seen })
        };
        config.trees().filter_map(look).collect()
    }

    /// Carries out a piece of work and returns the outcome. `None` if it was done already.
    pub(super) fn carry_out(&mut self, node: NodeId, work: &Work) -> Option<EntryPayload> {
        let (of, outcome, word) = match &work.what {
            WorkKind::Start(service) => {
                let failure = self.run_on(node, &service.name).err();
                (service, failure.map_or(WorkOutcome::Started, |reason| WorkOutcome::StartFailed { reason }), "start")
            }
            WorkKind::Stop(service) => {
                self.on(node).remove(&service.name);
                (service, WorkOutcome::Stopped, "stop")
            }
            WorkKind::StopStray(service) => {
                self.on(node).remove(&service.name);
                (service, WorkOutcome::StrayStopped, "stop stray")
            }
            WorkKind::Probe(service) => {
                let running = self.on(node).contains(&service.name);
                (service, WorkOutcome::Looked { running }, "look")
            }
            WorkKind::RestartStoppedResources(service) => {
                (service, WorkOutcome::Convalesced { trouble: None }, "convalesce")
            }
            WorkKind::Migrate { service, to, .. } => {
                let result =
                    if self.on(node).contains(&service.name) { self.run_on(*to, &service.name) } else { Ok(()) };
                let ok = result.is_ok();
                if ok {
                    self.on(node).remove(&service.name);
                }
                (service, WorkOutcome::MigrateEnded { ok, reason: result.err().unwrap_or_default() }, "migrate")
            }
            WorkKind::Fence(fence) => {
                let usable = fence.methods.iter().enumerate().find(|(at, _)| !fence.checks.refused.contains_key(at));
                let method = usable.map(|(_, method)| method.name.clone()).or(fence.watchdog.map(|_| String::new()))?;
                let outcome = FenceOutcome::Confirmed { method, switch_on: Vec::new() };
                let first = self.fenced.insert((fence.victim, fence.attempt));
                return first.then_some(EntryPayload::FenceOutcome {
                    victim: fence.victim,
                    attempt: fence.attempt,
                    outcome,
                });
            }
            WorkKind::Unfence(unfence) => {
                let (victim, attempt) = (unfence.victim, unfence.attempt);
                let first = self.fenced.insert((victim, attempt));
                return first.then_some(EntryPayload::FenceOutcome {
                    victim,
                    attempt,
                    outcome: FenceOutcome::SwitchedOn,
                });
            }
            // A simulation does not wait for hosts to boot.
            WorkKind::SwitchOn(_) => return None,
        };
        let first = self.done.insert((node, of.name.clone(), work.decided, word));
        first.then(|| EntryPayload::Outcome { service: of.name.clone(), epoch: of.epoch, outcome })
    }

    /// Runs a service on a host, or returns the finding that prevents that.
    fn run_on(&mut self, node: NodeId, name: &ServiceName) -> Result<(), String> {
        let least = if self.orphans.contains(name) { Unfitness::NoFailover } else { Unfitness::NoStart };
        if let Some(finding) =
            self.verdicts.get(name, node, least, |other| self.runs.get(&node).is_some_and(|all| all.contains(other)))
        {
            self.failed.insert(name.clone());
            return Err(finding.to_owned());
        }
        self.orphans.remove(name);
        self.runs(name.clone(), node);
        Ok(())
    }

    fn on(&mut self, node: NodeId) -> &mut BTreeSet<ServiceName> {
        self.runs.entry(node).or_default()
    }
}
