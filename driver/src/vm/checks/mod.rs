//! Checks whether each VM and resource group could start on this host (`belay vm check`, `belay service check`).
//!
//! A round reads each VM's definition, compares it with the others for conflicts, and asks the libvirt agent what this
//! host lacks for it. It asks the resource agent the same for each resource group, checks the host itself, and then
//! sends one report.
//!
//! No start or failover depends on these checks, so they have low priority: only a few calls run in parallel, and none
//! begins while this host is starting VMs.

mod claims;
pub(super) mod others;

use super::{Reply, Request, Settings};
use crate::Moment;
use belay_config::definition::VmDefinition;
use belay_config::model::ServiceKind;
use belay_engine::placement::permits;
use belay_engine::work::CheckOrder;
use belay_proto::ServiceName;
use belay_proto::agent::{Answer, CallKind, Fault};
use belay_proto::check::{Finding, FindingKind, Found};
use belay_proto::entry::EntryPayload;
use belay_proto::text::clean;
use claims::Claims;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The most calls at the same time.
const AT_ONCE: usize = 4;
/// After this time, the remaining steps are reported as not checked, so that hanging storage or libvirt cannot prolong
/// a round indefinitely.
const ROUND_WITHIN: Duration = Duration::from_secs(600);
/// The longest report, in bytes. All members keep it in their states.
const REPORT_MAX: usize = 256 * 1024;

/// The checks of one host.
#[derive(Debug, Default)]
pub(super) struct Checks {
    round: Option<Round>,
    /// The round whose report is on its way.
    reported: u64,
    /// How many rounds have begun here. A round that is withdrawn and ordered again gets a new number, so that answers
    /// to its earlier calls are ignored.
    runs: u64,
}

#[derive(Debug)]
struct Round {
    order: Arc<CheckOrder>,
    ends_at: Moment,
    waiting: VecDeque<Step>,
    open: usize,
    claims: Claims,
    found: BTreeMap<Finding, Concerned>,
}

/// The names of what a finding concerns.
#[derive(Debug, Default)]
struct Concerned {
    vms: BTreeSet<String>,
    services: BTreeSet<String>,
}

/// A call of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Check the host itself.
    Host,
    /// Read the definition of this VM.
    Read(ServiceName),
    /// Ask whether this VM could start with this definition.
    Ask(ServiceName, String),
    /// Ask whether the resources of this service could start.
    Resources(ServiceName),
}

impl Checks {
    /// Sets the round that the cluster has ordered. A newer round replaces an older one.
    pub(super) fn assign(&mut self, now: Moment, order: Option<&Arc<CheckOrder>>) {
        if order.is_none() {
            // Forget which round was reported. After a split of a two-node cluster, the history with the report may be
            // discarded, and the other one may order a round with the same number.
            self.reported = 0;
        }
        let Some(order) = order.filter(|order| order.round != self.reported) else {
            self.round = None;
            return;
        };
        if self.round.as_ref().is_none_or(|round| round.order != *order) {
            self.runs += 1;
            self.round = Some(Round::new(now, order.clone()));
        }
    }

    /// The next call, with the number of its run and the hypervisor that gets it.
    pub(super) fn next(&mut self, settings: &Settings) -> Option<(u64, Step, String, Request)> {
        let round = self.round.as_mut().filter(|round| round.open < AT_ONCE)?;
        let step = round.next_step()?;
        round.open += 1;
        let (uri, question) = round.question(&step, settings);
        Some((self.runs, step, uri, question))
    }

    /// Handles an answer. Returns the report after the last one.
    pub(super) fn answered(&mut self, now: Moment, run: u64, step: Step, reply: Reply) -> Option<EntryPayload> {
        if run != self.runs {
            return None;
        }
        let round = self.round.as_mut()?;
        round.open -= 1;
        round.note(step, reply);
        if now >= round.ends_at && !round.waiting.is_empty() {
            let finding = Finding::new(FindingKind::NotChecked, "the check took too long, so not all VMs were checked");
            for step in std::mem::take(&mut round.waiting) {
                match step {
                    Step::Host => round.add(None, finding.clone()),
                    Step::Read(name) | Step::Ask(name, _) | Step::Resources(name) => {
                        round.add(Some(&name), finding.clone())
                    }
                }
            }
        }
        if round.open > 0 || !round.waiting.is_empty() {
            return None;
        }
        let Round { order, claims, mut found, .. } = self.round.take()?;
        self.reported = order.round;
        for (finding, vms) in claims.conflicts() {
            found.entry(finding).or_default().vms.extend(vms);
        }
        let found = found.into_iter().map(|(finding, Concerned { vms, services })| Found {
            finding,
            vms: vms.into_iter().collect(),
            services: services.into_iter().collect(),
        });
        let found = shortened(found);
        Some(EntryPayload::Checked { round: order.round, found: (found != order.reported).then_some(found) })
    }
}

impl Round {
    fn new(now: Moment, order: Arc<CheckOrder>) -> Self {
        let vms = order.config.services.keys().filter(|name| name.kind() == ServiceName::VM);
        // Skip a resource group with a configuration flaw: it starts nowhere, and its list of resources is incomplete.
        let trees = order.config.trees().filter(|(name, tree)| tree.flaw.is_none() && is_allowed(&order, name));
        let trees = trees.map(|(name, _)| Step::Resources(name.clone()));
        // `Step::Host` comes last because it always needs a call, and only an answer can complete the round.
        let waiting = trees.chain(vms.cloned().map(Step::Read)).chain([Step::Host]).collect();
        let ends_at = now + ROUND_WITHIN;
        Self { order, ends_at, waiting, open: 0, claims: Claims::default(), found: BTreeMap::new() }
    }

    /// The next step that needs a call. A definition that the cluster stores needs none to be read.
    fn next_step(&mut self) -> Option<Step> {
        loop {
            let step = self.waiting.pop_front()?;
            let Step::Read(name) = &step else { return Some(step) };
            let Some(text) = self.order.definitions.get(name).map(|text| text.to_string()) else { return Some(step) };
            self.note(step, Reply::Definition(Ok(text)));
        }
    }

    fn question(&self, step: &Step, settings: &Settings) -> (String, Request) {
        let service = |name: &ServiceName| self.order.config.services.get(name);
        let uri = |name| service(name).and_then(|service| service.kind.agent_uri()).unwrap_or(&settings.hypervisor);
        match step {
            Step::Host => {
                let watchdog = self.order.config.uses_watchdog(self.order.node);
                let witness = self.order.config.witness_device().map(str::to_owned);
                let what = CallKind::CheckHost { others: others::of(&self.order), watchdog, witness };
                (settings.hypervisor.clone(), Request::Agent(what))
            }
            Step::Read(name) => {
                let kind = service(name).map_or_else(|| ServiceKind::Vm(Default::default()), |s| s.kind.clone());
                (uri(name).clone(), Request::Definition { name: name.name().to_owned(), kind: Box::new(kind) })
            }
            Step::Ask(name, xml) => {
                let kept_by_libvirt = service(name)
                    .and_then(|service| service.kind.vm())
                    .is_some_and(|vm| vm.definition.is_in_libvirt(name.name()));
                let disks = self.order.disks.get(name).cloned().unwrap_or_default();
                let what = CallKind::Check { name: name.name().to_owned(), xml: xml.clone(), kept_by_libvirt, disks };
                (uri(name).clone(), Request::Agent(what))
            }
            Step::Resources(name) => {
                let tree = service(name).and_then(|service| service.kind.tree()).cloned().unwrap_or_default();
                (settings.hypervisor.clone(), Request::Resources(tree))
            }
        }
    }

    fn managed(&self, domain: &str) -> Option<ServiceName> {
        ServiceName::vm(domain).ok().filter(|name| self.order.config.services.contains_key(name))
    }

    fn note(&mut self, step: Step, reply: Reply) {
        let not_checked = |fault: Fault| Finding::new(FindingKind::NotChecked, fault.message);
        match (step, reply) {
            (Step::Read(name), Reply::Definition(Ok(xml))) => {
                let allowed = is_allowed(&self.order, &name);
                if let Ok(definition) = VmDefinition::read_of(name.name(), &xml) {
                    self.claims.add(name.name(), &definition, allowed);
                }
                if allowed {
                    self.claims.add_ports(name.name(), &xml);
                    // At the front, so that only a few definitions are in memory.
                    self.waiting.push_front(Step::Ask(name, xml));
                }
            }
            (Step::Read(name), Reply::Definition(Err(reason))) if is_allowed(&self.order, &name) => {
                self.add(Some(&name), Finding::new(FindingKind::Definition, reason));
            }
            (Step::Read(_), _) | (_, Reply::Definition(_)) => {}
            (Step::Ask(name, _) | Step::Resources(name), reply) => match reply.answer() {
                Ok(Answer::Checked(found)) => found.into_iter().for_each(|finding| self.add(Some(&name), finding)),
                Ok(_) => {}
                Err(fault) => self.add(Some(&name), not_checked(fault)),
            },
            (Step::Host, reply) => match reply.answer() {
                Ok(Answer::HostChecked(found)) => found.into_iter().for_each(|found| self.add_of_host(found)),
                Ok(_) => {}
                Err(fault) => self.add(None, not_checked(fault)),
            },
        }
    }

    fn add_of_host(&mut self, Found { finding, vms, .. }: Found) {
        // A conflict destroys data, whether or not Belay protects the domain.
        if finding.kind == FindingKind::Conflict {
            return self.found.entry(finding).or_default().vms.extend(vms.iter().map(|vm| clean(vm)));
        }
        // Another finding may also name unmanaged domains, which are left out.
        let own: Vec<ServiceName> = vms.iter().filter_map(|vm| self.managed(vm)).collect();
        own.iter().for_each(|name| self.add(Some(name), finding.clone()));
        if vms.is_empty() {
            self.add(None, finding);
        }
    }

    fn add(&mut self, name: Option<&ServiceName>, finding: Finding) {
        let Concerned { vms, services } = self.found.entry(finding).or_default();
        let names = if name.is_some_and(ServiceName::is_resource_group) { services } else { vms };
        names.extend(name.map(|name| name.name().to_owned()));
    }
}

/// Whether the failover domain of a VM or a service allows this host.
fn is_allowed(order: &CheckOrder, name: &ServiceName) -> bool {
    order.config.policy(name).is_some_and(|policy| permits(&order.config, policy, order.node))
}

/// Keeps as many findings as fit into one report. The others appear once these have been fixed.
fn shortened(found: impl Iterator<Item = Found>) -> Vec<Found> {
    let (mut bytes, mut kept) = (0, Vec::new());
    for found in found {
        let Finding { text, fix, .. } = &found.finding;
        let names: usize = found.vms.iter().chain(&found.services).map(|name| name.len() + 3).sum();
        bytes += 100 + text.len() + fix.as_ref().map_or(0, String::len) + names;
        if bytes > REPORT_MAX {
            let text = "there are more findings than can be shown: solve the others first, and check again";
            kept.push(Found::new(Finding::new(FindingKind::NotChecked, text), Vec::new()));
            break;
        }
        kept.push(found);
    }
    kept
}
