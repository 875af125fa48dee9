//! The domain monitor: tracks the libvirt domains on this host, and reports where they differ from the cluster state.
//!
//! It has three sources: events from the agent, domain lists, and the outcomes of jobs. They can arrive out of order,
//! and acting on a stale one could report a running VM as gone. Three rules prevent that:
//!
//! * Every input advances a logical clock. A list is used for a domain only if it was requested after the last event or
//!   outcome for that domain. For example, a list that was requested at 10 and lacks web1 is ignored for web1 if that
//!   was started at 12.
//! * Events that arrive during a job are held back until the job has reported its outcome.
//! * An exit event is matched by pid, so that a late event about an earlier process of the domain is ignored:
//!
//! ```text
//!            event: its process is gone
//!   pid is the known one │ pid is another │ no way to tell
//!            gone        │    ignored     │ ask for a list ──► not in it: gone
//! ```
//!
//! Regular lists catch lost events. A domain that disappears without an event is reported as gone only when two lists
//! in a row lack it.

mod hypervisor;
mod inventory;
mod pauses;
mod received;
mod review;
mod sizes;
mod storage;
#[cfg(test)]
mod tests;
mod uuids;

use super::job::EndedJob;
use super::{Listing, NoticeKind, Settings};
use crate::Moment;
use belay_config::definition::VmDefinition;
use belay_engine::work::{Assigned, Assignments};
use belay_proto::agent::{AgentEvent, Domain, DomainState, Fault};
use belay_proto::entry::{EntryPayload, GoneReason, Observation, WorkOutcome};
use belay_proto::{OwnershipEpoch, ServiceName};
use hypervisor::Hypervisor;
use pauses::Guest;
use review::WatchedService;
use sizes::SizeReports;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use storage::StorageReports;
use uuids::UuidReports;

/// The most events held back per service. Only the first few matter.
const HELD_EVENTS_MAX: usize = 1000;

#[derive(Debug)]
pub(super) struct DomainMonitor {
    settings: Arc<Settings>,
    /// The logical clock that orders events, lists and outcomes.
    clock: u64,
    assignments: Arc<Assignments>,
    worked_on: Arc<BTreeSet<ServiceName>>,
    /// The services with new information since the last `assign`, which must be reviewed again. `None` means all.
    to_review: Option<BTreeSet<ServiceName>>,
    /// The services that may have a stray domain that is not reported yet.
    strays: BTreeSet<ServiceName>,
    hypervisors: BTreeMap<String, Hypervisor>,
    services: BTreeMap<ServiceName, WatchedService>,
    /// The logical clock when an inventory became due. Only lists requested since then can answer it.
    inventory_due: Option<u64>,
    sizes: SizeReports,
    storage: StorageReports,
    uuids: UuidReports,
    next_check: Moment,
    reports: VecDeque<EntryPayload>,
}

impl DomainMonitor {
    pub(super) fn new(settings: Arc<Settings>, now: Moment) -> Self {
        let hypervisors = BTreeMap::from([(settings.hypervisor.clone(), Hypervisor::new(now))]);
        Self {
            next_check: now + settings.check_every,
            settings,
            clock: 1,
            assignments: Arc::default(),
            worked_on: Arc::default(),
            to_review: None,
            strays: BTreeSet::new(),
            hypervisors,
            services: BTreeMap::new(),
            inventory_due: None,
            sizes: SizeReports::default(),
            storage: StorageReports::default(),
            uuids: UuidReports::default(),
            reports: VecDeque::new(),
        }
    }

    /// Takes the host's new list of work and services.
    pub(super) fn assign(&mut self, now: Moment, assignments: Arc<Assignments>, worked_on: Arc<BTreeSet<ServiceName>>) {
        self.clock += 1;
        let before = std::mem::replace(&mut self.assignments, Arc::clone(&assignments));
        let worked_on_before = std::mem::replace(&mut self.worked_on, worked_on);
        let (list, wanted_before) = (&assignments.services, before.inventory_wanted);
        // To keep the cost proportional to the change, review only the services that have changed in the list or
        // locally. All are reviewed if services were added or removed.
        let known = self.to_review.replace(BTreeSet::new());
        let known = known
            .filter(|names| list.has_names_of(&before.services) && names.iter().all(|name| list.get(name).is_some()));
        let reviews_all = known.is_none();
        let mut names = known.unwrap_or_else(|| list.names().iter().cloned().collect());
        names.extend(list.changed_since(&before.services).into_iter().map(|assigned| assigned.service.clone()));
        if !Arc::ptr_eq(&self.worked_on, &worked_on_before) {
            names.extend(self.worked_on.symmetric_difference(&worked_on_before).cloned());
        }
        let names = names.iter().filter(|name| name.kind() == self.settings.kind);
        let changed: Vec<&Assigned> = names.filter_map(|name| list.get(name)).collect();
        for assigned in &changed {
            if let Some(uri) = &assigned.agent_uri
                && !self.hypervisors.contains_key(uri)
            {
                self.hypervisors.insert(uri.clone(), Hypervisor::new(now));
            }
        }
        if reviews_all {
            self.services.retain(|service, watched| watched.busy || list.get(service).is_some());
            self.sizes.keep_managed(|domain| service_of(&assignments, &self.settings.kind, domain).is_some());
        }
        // A new quorate term has begun. The cluster may have lost this host's earlier reports, so send them again.
        if self.assignments.inventory_wanted.is_some() && self.assignments.inventory_wanted != wanted_before {
            self.inventory_due = Some(self.clock);
            if !self.assignments.facts_known {
                self.sizes.forget_reports();
            }
            self.storage.forget_reports();
            self.forget_reported_pauses();
            for hypervisor in self.hypervisors.values_mut() {
                hypervisor.announced = None;
                hypervisor.list_now(now);
            }
        }
        if assignments.inventory_wanted != wanted_before || assignments.unmanaged_domains != before.unmanaged_domains {
            // A report may have been lost, or an old one may have been delivered again. So compare with what the
            // cluster really has, and not with what was sent last.
            self.uuids.told = assignments.unmanaged_domains.clone();
            self.report_unmanaged();
        }
        changed.into_iter().for_each(|assigned| self.review(now, assigned));
        self.report_inventory();
        self.report_sizes();
        self.report_storage();
    }

    /// Handles a message from or about an agent.
    pub(super) fn notice(&mut self, now: Moment, uri: &str, notice: NoticeKind) {
        self.clock += 1;
        let Some(hypervisor) = self.hypervisors.get_mut(uri) else { return };
        match notice {
            // An agent can list domains only after `Connected`.
            NoticeKind::Up => {}
            NoticeKind::Down { reason } => hypervisor.lost(now, format!("the libvirt agent {reason}")),
            NoticeKind::Event(AgentEvent::Connected) => {
                hypervisor.list_now(now);
                self.look_for_jobs_again(now, uri);
            }
            NoticeKind::Event(AgentEvent::Disconnected { reason }) => {
                // Most reasons already name libvirt, and the prefix would only repeat them.
                let named = reason.contains("libvirt");
                hypervisor.lost(now, if named { reason } else { format!("libvirt does not answer: {reason}") });
            }
            NoticeKind::Event(AgentEvent::Host(host)) => {
                if uri == self.settings.hypervisor {
                    self.sizes.set_host(host);
                    self.report_sizes();
                }
            }
            NoticeKind::Event(AgentEvent::StorageHangs { domains, other_files }) => {
                self.storage.hangs(uri, domains, other_files);
                self.report_storage();
            }
            NoticeKind::Event(event) => self.hold_or_apply(now, uri, event),
        }
    }

    fn hold_or_apply(&mut self, now: Moment, uri: &str, event: AgentEvent) {
        let Some(domain) = domain_of(&event).map(str::to_owned) else { return };
        self.note_received(now, uri, &domain, &event);
        self.list_for_uuids(now, uri, &domain, &event);
        let assigned = self.assigned(uri, &domain);
        assigned.iter().for_each(|assigned| self.review_later(&assigned.service));
        if let Some(assigned) = assigned
            && let Some(watched) = self.services.get_mut(&assigned.service)
            && watched.busy
        {
            if watched.held_events.len() < HELD_EVENTS_MAX {
                watched.held_events.push(event);
            }
            return;
        }
        self.apply_event(now, uri, &domain, event);
    }

    fn review_later(&mut self, service: &ServiceName) {
        if let Some(names) = &mut self.to_review {
            names.insert(service.clone());
        }
    }

    /// Notes that a job on a service has begun. Events about its domain are held back until the job has finished.
    pub(super) fn job_began(&mut self, service: &ServiceName) {
        self.review_later(service);
        self.clock += 1;
        let watched = self.services.entry(service.clone()).or_default();
        watched.busy = true;
        watched.misses = 0;
    }

    /// Records and reports the outcome of a job, and then applies the events that were held back during it.
    pub(super) fn job_ended(&mut self, now: Moment, mut ended: EndedJob) {
        self.review_later(&ended.service);
        self.clock += 1;
        let clock = self.clock;
        if let Some(known) = self.hypervisors.get(&ended.uri).and_then(|h| h.domains.get(&ended.domain)) {
            ended.outcome =
                ended.outcome.map(|outcome| received::refine_probe_outcome(known, now, ended.epoch, outcome));
        }
        let watched = self.services.entry(ended.service.clone()).or_default();
        watched.busy = false;
        let held_events = std::mem::take(&mut watched.held_events);
        let was_unknown = watched.reported_unknown;
        let running = ended.outcome.as_ref().and_then(running_after);
        if running == Some(false) {
            watched.reported_copy = false;
        }
        if ended.outcome == Some(WorkOutcome::Started) {
            watched.started = Some(ended.epoch);
        }
        if let (Some(running), Some(hypervisor)) = (running, self.hypervisors.get_mut(&ended.uri)) {
            let known = hypervisor.record_mut(&ended.domain);
            if !running || known.pid != ended.pid {
                known.guest = Guest::default();
            }
            (known.running, known.pid, known.outgoing) = (running, ended.pid, None);
            (known.changed, known.why) = (clock, None);
        }
        if was_unknown && let Some(hypervisor) = self.hypervisors.get_mut(&ended.uri) {
            hypervisor.list_now(now);
        }
        if let Some(outcome) = ended.outcome {
            self.reports.push_back(EntryPayload::Outcome { service: ended.service, epoch: ended.epoch, outcome });
        }
        self.review_domain(now, &ended.domain);
        for event in held_events {
            // Drop the events that the outcome supersedes. If the domain is running, that is `Started`; a `Gone` for an
            // earlier process is filtered out by its pid. If the domain is not running, all events are stale.
            let overtaken = match running {
                Some(true) => matches!(event, AgentEvent::Started { .. }),
                Some(false) => true,
                None => false,
            };
            if !overtaken {
                self.apply_event(now, &ended.uri, &ended.domain, event);
            }
        }
    }

    /// Notes that the hypervisor has carried out a call, which shows that it is only busy if its lists are slow.
    pub(super) fn carried_out_a_call(&mut self, now: Moment, uri: &str) {
        if let Some(hypervisor) = self.hypervisors.get_mut(uri) {
            hypervisor.postpone_outage_report(now);
        }
    }

    /// Takes the domain's memory and CPU count from a definition that a job has read.
    pub(super) fn note_definition(&mut self, vm: &ServiceName, text: &str) {
        if let Some(size) = VmDefinition::read(text).ok().and_then(|definition| definition.size) {
            self.sizes.set_domain(vm.name(), size);
            // After a failover the cluster knows the size already, and a report would double the entries of each start.
            if self.assignments.services.get(vm).is_some_and(|vm| vm.size == Some(size)) {
                self.sizes.skip_report(vm.name());
            }
            self.report_sizes();
        }
    }

    fn report_sizes(&mut self) {
        if self.assignments.inventory_wanted.is_some() {
            self.reports.extend(self.sizes.next_report(&self.settings.kind));
        }
    }

    fn report_storage(&mut self) {
        if self.assignments.inventory_wanted.is_some() {
            let managed = |domain: &str| service_of(&self.assignments, &self.settings.kind, domain).is_some();
            self.reports.extend(self.storage.next_report(&self.settings.kind, managed));
        }
    }

    /// Reports a domain's state as unknown, on behalf of a job that cannot determine it and keeps retrying.
    pub(super) fn report_unknown(&mut self, service: ServiceName, epoch: OwnershipEpoch, reason: String) {
        self.review_later(&service);
        self.services.entry(service.clone()).or_default().reported_unknown = true;
        self.reports.push_back(EntryPayload::Observation { service, epoch, seen: Observation::Unknown { reason } });
    }

    /// The lists to request now, each with the logical clock's reading, which [`DomainMonitor::listed`] needs.
    pub(super) fn due_lists(&mut self, now: Moment) -> Vec<(String, u64)> {
        let mut lists = Vec::new();
        for (uri, hypervisor) in &mut self.hypervisors {
            if hypervisor.begin_list(now) {
                self.clock += 1;
                lists.push((uri.clone(), self.clock));
            }
        }
        lists
    }

    /// Handles the answer to a list request.
    pub(super) fn listed(&mut self, now: Moment, uri: &str, issued: u64, list: Result<Listing, Fault>) {
        self.clock += 1;
        let Some(hypervisor) = self.hypervisors.get_mut(uri) else { return };
        match list {
            Ok(listing) if listing.complete => {
                let list = present(&listing).map(|domain| (domain.name.as_str(), domain)).collect();
                let outage = hypervisor.apply_list(issued, &list, now);
                let incoming = listing.domains.iter().filter(|domain| domain.state == DomainState::Incoming);
                hypervisor.incoming = incoming.map(|domain| domain.name.clone()).collect();
                if outage.is_some() && self.assignments.inventory_wanted.is_some() {
                    self.inventory_due.get_or_insert(issued);
                }
                self.note_uuids(uri, Some(issued), &listing);
                self.compare_with_list(now, uri, issued, &list);
                self.report_inventory();
                self.report_sizes();
            }
            Ok(partial) => {
                hypervisor.list_failed(now);
                // Mark the outage again: a delayed complete list may have cleared the one that a `Disconnected` event
                // began.
                hypervisor.lost(now, "libvirt does not answer".to_owned());
                hypervisor.note_processes(issued, present(&partial));
                self.to_review = None;
                self.note_uuids(uri, None, &partial);
                self.announce_outage(now, uri);
            }
            Err(fault) => {
                hypervisor.lost(now, fault.message);
                hypervisor.list_failed(now);
            }
        }
    }

    /// Reports that this host's default hypervisor has been unresponsive for `unknown_after`, with the domains whose
    /// processes are still visible. The report is repeated when that set changes.
    fn announce_outage(&mut self, now: Moment, uri: &str) {
        let Settings { kind, boot, hypervisor: own, unknown_after, .. } = &*self.settings;
        let Some(hypervisor) = self.hypervisors.get_mut(uri) else { return };
        let Some(outage) = hypervisor.outage.as_ref().filter(|outage| now >= outage.since + *unknown_after) else {
            return;
        };
        if uri != own || self.assignments.inventory_wanted.is_none() {
            return;
        }
        let running: Vec<String> = hypervisor.processes.keys().cloned().collect();
        if hypervisor.announced.replace(running.clone()).as_ref() == Some(&running) {
            return;
        }
        self.reports.push_back(EntryPayload::Unresponsive {
            kind: kind.clone(),
            boot: boot.clone(),
            running,
            reason: outage.reason.clone(),
        });
    }

    /// Runs the timers that are due.
    pub(super) fn timers(&mut self, now: Moment) {
        if now >= self.next_check {
            self.next_check = now + self.settings.check_every;
            self.hypervisors.values_mut().for_each(Hypervisor::list_soon);
        }
        self.report_outages(now);
        self.report_strays(now);
        self.report_pauses(now);
        self.report_checked_uuids(now);
    }

    /// When [`DomainMonitor::timers`] or [`DomainMonitor::due_lists`] has something to do next.
    pub(super) fn wake_at(&self) -> Moment {
        let asks = self.hypervisors.values().filter_map(Hypervisor::next_list_at);
        let outages = self.hypervisors.values().filter_map(|hypervisor| hypervisor.outage.as_ref());
        let outages =
            outages.filter(|outage| !outage.reported).map(|outage| outage.since + self.settings.unknown_after);
        let strays = self.strays.iter().filter_map(|service| self.services.get(service)?.stray_report_due());
        asks.chain(outages)
            .chain(strays)
            .chain(self.pauses_due())
            .chain(self.uuids.turn)
            .fold(self.next_check, Moment::min)
    }

    /// The hypervisors that need an agent.
    pub(super) fn uris(&self) -> impl Iterator<Item = &String> {
        self.hypervisors.keys()
    }

    pub(super) fn next_report(&mut self) -> Option<EntryPayload> {
        self.reports.pop_front()
    }

    fn uri_of<'a>(&'a self, assigned: &'a Assigned) -> &'a str {
        uri_of(assigned, &self.settings.hypervisor)
    }

    /// The service of this domain; none if the domain is not managed, or is managed on another hypervisor.
    fn assigned(&self, uri: &str, domain: &str) -> Option<Assigned> {
        let assigned = service_of(&self.assignments, &self.settings.kind, domain)?;
        (self.uri_of(assigned) == uri).then(|| assigned.clone())
    }

    /// Whether the service's domain should run here.
    fn expects(&self, assigned: &Assigned) -> bool {
        self.services.get(&assigned.service).is_some_and(|watched| watched.expects(assigned))
    }

    fn observe(&mut self, assigned: &Assigned, seen: Observation) {
        self.reports.push_back(observation(assigned, seen));
    }
}

fn observation(assigned: &Assigned, seen: Observation) -> EntryPayload {
    EntryPayload::Observation { service: assigned.service.clone(), epoch: assigned.epoch, seen }
}

/// The services of a kind, in the order of their names.
fn managed<'a>(assignments: &'a Assignments, kind: &'a str) -> impl Iterator<Item = &'a Assigned> {
    assignments.services.iter().filter(move |assigned| assigned.service.kind() == kind)
}

/// The service of a kind whose domain has this name.
fn service_of<'a>(assignments: &'a Assignments, kind: &str, domain: &str) -> Option<&'a Assigned> {
    assignments.services.get(&ServiceName::of_kind(kind, domain).ok()?)
}

/// The listed domains, except the targets of incoming migrations, whose guests have not run here yet.
fn present(list: &Listing) -> impl Iterator<Item = &Domain> {
    list.domains.iter().filter(|domain| domain.state != DomainState::Incoming)
}

/// Whether the domain runs on this host after a job with this outcome; none if the outcome does not say.
fn running_after(outcome: &WorkOutcome) -> Option<bool> {
    match outcome {
        WorkOutcome::Started => Some(true),
        WorkOutcome::StartFailed { .. }
        | WorkOutcome::NeedsDisks { .. }
        | WorkOutcome::DiskLocked(_)
        | WorkOutcome::Stopped
        | WorkOutcome::Killed
        | WorkOutcome::NothingToStop
        | WorkOutcome::Received { .. }
        | WorkOutcome::StrayStopped => Some(false),
        WorkOutcome::Looked { running } => Some(*running),
        WorkOutcome::StopFailed { .. }
        | WorkOutcome::MigrateEnded { .. }
        | WorkOutcome::MigrationPostponed { .. }
        | WorkOutcome::StopNotDelivered { .. }
        | WorkOutcome::Convalesced { .. } => None,
    }
}

/// The event's domain; none if it is about the host or the connection.
fn domain_of(event: &AgentEvent) -> Option<&str> {
    match event {
        AgentEvent::Host(_)
        | AgentEvent::Connected
        | AgentEvent::Disconnected { .. }
        | AgentEvent::StorageHangs { .. } => None,
        AgentEvent::Started { name, .. }
        | AgentEvent::Gone { name, .. }
        | AgentEvent::Received { name, .. }
        | AgentEvent::Paused { name, .. }
        | AgentEvent::Resumed { name }
        | AgentEvent::Panicked { name }
        | AgentEvent::Rebooted { name }
        | AgentEvent::ShuttingDown { name }
        | AgentEvent::IoError { name, .. }
        | AgentEvent::DiskLock { name, .. }
        | AgentEvent::QemuDidNotStart { name, .. }
        | AgentEvent::Carried { name, .. }
        | AgentEvent::Replaced { name, .. }
        | AgentEvent::Redefined { name } => Some(name),
    }
}

/// The hypervisor of a service's domain.
pub(super) fn uri_of<'a>(assigned: &'a Assigned, default: &'a str) -> &'a str {
    assigned.agent_uri.as_deref().unwrap_or(default)
}

/// Why a domain is gone, if an event gave the reason.
fn why_gone(hypervisor: Option<&Hypervisor>, domain: &str) -> GoneReason {
    hypervisor.and_then(|h| h.domains.get(domain)).and_then(|known| known.why).unwrap_or(GoneReason::Missing)
}
