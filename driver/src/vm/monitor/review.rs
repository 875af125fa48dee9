//! Compares the running domains with the cluster state, and reports three kinds of difference.
//!
//! * A domain that should be running here is gone. The report is repeated with exponential backoff for as long as the
//!   state still expects the domain in the same epoch.
//! * A domain is running here although it must not: a stray copy. It is reported after a short delay, because the log
//!   entry that explains it may still be on its way. Its exit is reported too.
//! * The hypervisor is unresponsive, so the state of its domains is unknown.

use super::hypervisor::{Outage, OutgoingMigration};
use super::pauses::Guest;
use super::{DomainMonitor, managed, observation, service_of, uri_of, why_gone};
use crate::Moment;
use belay_engine::work::Assigned;
use belay_proto::agent::{AgentEvent, Domain, DomainState};
use belay_proto::entry::{GoneReason, Observation};
use belay_proto::pause::PauseReason;
use belay_proto::{OwnershipEpoch, ServiceName, ServiceState};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How often to list the domains while a guest is paused for a migration. libvirt sends no event when it abandons the
/// migration.
const LOOK_AT_MIGRATIONS_EVERY: Duration = Duration::from_secs(2);
const LOOK_AT_PANIC_AFTER: Duration = Duration::from_secs(1);
/// The delay before a guest that arrived by migration is reported as a stray copy. Its owner reports within this time
/// that it has left, so that the cluster adopts it instead.
const OWNER_REPORTS_WITHIN: Duration = Duration::from_secs(10);
/// The longest interval between repeated reports of the same exit.
const TELL_AGAIN_LONGEST: Duration = Duration::from_secs(3600);

/// The monitor's record of a service.
#[derive(Debug, Default)]
pub(super) struct WatchedService {
    /// Whether a job works on the service.
    pub(super) busy: bool,
    /// The events that arrived during the job.
    pub(super) held_events: Vec<AgentEvent>,
    /// The epoch in which this host reported the service as started. The state follows a moment later.
    pub(super) started: Option<OwnershipEpoch>,
    /// The epoch in which the domain should run here, and the logical clock when that began.
    expected: Option<(OwnershipEpoch, u64)>,
    /// How many lists or inconclusive exit events in a row have shown the domain as missing. At two, it is reported.
    pub(super) misses: u8,
    gone: Option<ReportedGone>,
    stray: Option<Stray>,
    /// Whether this host has reported a stray copy, and has yet to report its exit.
    pub(super) reported_copy: bool,
    /// When to report that exit at the latest, if only a list has shown it so far.
    exit_report_due: Option<Moment>,
    /// Whether this host has reported the domain's state as unknown, and has yet to report the real state.
    pub(super) reported_unknown: bool,
}

#[derive(Debug)]
struct ReportedGone {
    epoch: OwnershipEpoch,
    again_at: Moment,
    interval: Duration,
}

#[derive(Debug)]
struct Stray {
    epoch: OwnershipEpoch,
    pid: Option<u32>,
    is_halted: bool,
    tell_at: Moment,
    reported: bool,
}

impl WatchedService {
    pub(super) fn stray_report_due(&self) -> Option<Moment> {
        self.stray.as_ref().filter(|stray| !stray.reported).map(|stray| stray.tell_at)
    }

    pub(super) fn has_halted_stray(&self) -> bool {
        self.stray.as_ref().is_some_and(|stray| stray.is_halted)
    }

    /// Whether the domain should run here: the state says so, or will when it receives this host's report.
    pub(super) fn expects(&self, assigned: &Assigned) -> bool {
        let reported = self.started == Some(assigned.epoch)
            && matches!(assigned.state, ServiceState::Starting | ServiceState::Recovering);
        assigned.mine && (assigned.state == ServiceState::Started || reported)
    }
}

/// Whether the state forbids a running copy on this host.
pub(super) fn must_not_run(assigned: &Assigned) -> bool {
    let may_run = assigned.mine && assigned.state.has_owner() || assigned.state == ServiceState::Migrating;
    !may_run
}

impl DomainMonitor {
    /// Reviews the service of a domain, if it is managed.
    pub(super) fn review_domain(&mut self, now: Moment, domain: &str) {
        let assignments = Arc::clone(&self.assignments);
        if let Some(assigned) = service_of(&assignments, &self.settings.kind, domain) {
            self.review(now, assigned);
        }
    }

    /// Updates whether a service's domain should run here, and whether it runs although it must not.
    pub(super) fn review(&mut self, now: Moment, assigned: &Assigned) {
        let domain = assigned.service.name();
        let uri = self.uri_of(assigned).to_owned();
        let Some(hypervisor) = self.hypervisors.get_mut(&uri) else { return };
        let known = hypervisor.domains.get(domain);
        let (running, pid) = known.map_or((false, None), |known| (known.running, known.pid));
        let (outgoing, received) = known.map_or((None, false), |known| (known.outgoing, known.received.is_some()));
        let known_why = known.and_then(|known| known.why);
        let has_work = self.worked_on.contains(&assigned.service);
        let watched = self.services.entry(assigned.service.clone()).or_default();
        let waits_until = watched.exit_report_due.take();
        if !watched.expects(assigned) {
            watched.expected = None;
            watched.misses = 0;
            // The cluster clears its "unknown" mark by itself when the service's state changes.
            watched.reported_unknown = false;
        } else if watched.expected.is_none_or(|(epoch, _)| epoch != assigned.epoch) {
            watched.expected = Some((assigned.epoch, self.clock));
            watched.misses = 0;
            if !running {
                hypervisor.list_now(now);
            }
        }
        if !running && watched.expected.is_some() {
            // Create a record, because `compare_with_list` goes through the recorded domains.
            hypervisor.record_mut(domain);
        }
        if !must_not_run(assigned) {
            watched.reported_copy = false;
        }
        // A guest that is paused for a migration may be the only copy. If libvirt has abandoned the migration, it
        // becomes a stray only once the service has another owner.
        let may_be_only_copy = match outgoing {
            Some(OutgoingMigration::UnderWay) => true,
            Some(OutgoingMigration::GivenUp) => !assigned.state.has_owner(),
            None => false,
        };
        if !running || watched.busy || has_work || may_be_only_copy || !must_not_run(assigned) {
            watched.stray = None;
            // Report the exit of a stray copy, because until then the cluster starts the service nowhere else.
            if !running && !watched.busy && !has_work && watched.reported_copy {
                let why = known_why.unwrap_or(GoneReason::Missing);
                // A list can overtake the event that says that the copy has migrated, and so may run elsewhere.
                let due = waits_until.unwrap_or(now + self.settings.settle);
                if why == GoneReason::Missing && now < due {
                    watched.exit_report_due = Some(due);
                    return hypervisor.list_after(now, self.settings.settle);
                }
                watched.reported_copy = false;
                self.observe(assigned, Observation::Gone { why });
            }
            return;
        }
        let is_halted = outgoing == Some(OutgoingMigration::GivenUp);
        let same = |stray: &Stray| {
            (stray.epoch, stray.is_halted) == (assigned.epoch, is_halted)
                && (stray.pid == pid || stray.pid.is_none() || pid.is_none())
        };
        if !watched.stray.as_ref().is_some_and(same) {
            let tell_at = now + if received { OWNER_REPORTS_WITHIN } else { self.settings.settle };
            watched.stray = Some(Stray { epoch: assigned.epoch, pid, is_halted, tell_at, reported: false });
            self.strays.insert(assigned.service.clone());
        }
    }

    /// Applies an event about a domain without a job.
    pub(super) fn apply_event(&mut self, now: Moment, uri: &str, domain: &str, event: AgentEvent) {
        let clock = self.clock;
        let Some(hypervisor) = self.hypervisors.get_mut(uri) else { return };
        if let AgentEvent::Gone { why, pid, .. } = event {
            return self.handle_exit(now, uri, domain, why, pid);
        }
        if let AgentEvent::Received { .. } = event {
            // The domain that has just started came by migration, so it is not a second copy. Restart the stray timer
            // with the longer delay for that case.
            let service = self.assigned(uri, domain).map(|assigned| assigned.service);
            if let Some(watched) = service.and_then(|service| self.services.get_mut(&service)) {
                watched.stray = None;
            }
            return self.review_domain(now, domain);
        }
        let known = hypervisor.record_mut(domain);
        let began = matches!(event, AgentEvent::Started { .. });
        let seen = match event {
            AgentEvent::Started { pid, .. } if pid.is_none() || pid != known.last_gone => {
                // A late event about a known process must not outdate a pending list, which may show its exit.
                if pid.is_none() || !known.running || pid != known.pid {
                    (known.changed, known.why) = (clock, None);
                }
                (known.running, known.pid, known.guest, known.outgoing) = (true, pid, Guest::default(), None);
                None
            }
            // The event's reason is unreliable, so take it from a list.
            AgentEvent::Paused { why, .. } => {
                if known.running && PauseReason::from(why) == PauseReason::Migration {
                    known.outgoing = Some(OutgoingMigration::UnderWay);
                }
                return hypervisor.list_now(now);
            }
            AgentEvent::Resumed { .. } => {
                known.outgoing = None;
                return hypervisor.list_now(now);
            }
            AgentEvent::Panicked { .. } => return known.guest.note_panic(),
            AgentEvent::Rebooted { .. } => Some(known.guest.rebooted()),
            AgentEvent::IoError { detail, .. } => match known.guest.disk_failed(detail.into()) {
                Some(seen) => Some(seen),
                None => return,
            },
            _ => return,
        };
        self.review_domain(now, domain);
        let Some(assigned) = self.assigned(uri, domain) else { return };
        let Some(watched) = self.services.get_mut(&assigned.service) else { return };
        if seen.is_none() {
            watched.misses = 0;
        }
        let ours = watched.expects(&assigned) || assigned.mine && assigned.state == ServiceState::Migrating;
        // The domain was reported as gone, but is back because an administrator has started it or migrated it here.
        let back = began && watched.gone.take().is_some_and(|reported| reported.epoch == assigned.epoch);
        let seen = if back { Some(Observation::Running) } else { seen };
        if ours && let Some(seen) = seen {
            self.observe(&assigned, seen);
        }
    }

    /// Whether the kernel has reported the exit of the domain's last known process. Held-back events are included.
    pub(in crate::vm) fn has_seen_exit(&self, uri: &str, service: &ServiceName) -> bool {
        let Some(known) = self.hypervisors.get(uri).and_then(|it| it.domains.get(service.name())) else { return false };
        let held = self.services.get(service).into_iter().flat_map(|watched| &watched.held_events);
        held.fold(!known.running && known.last_gone.is_some(), |has_exited, event| match event {
            AgentEvent::Gone { pid, .. } => has_exited || pid.is_some() && *pid == known.pid,
            AgentEvent::Started { .. } => false,
            _ => has_exited,
        })
    }

    /// Handles the exit of a domain's process. The event is conclusive only if its pid is the known one; without a pid
    /// to compare, a list must confirm it.
    fn handle_exit(&mut self, now: Moment, uri: &str, domain: &str, why: GoneReason, pid: Option<u32>) {
        let clock = self.clock;
        let assigned = self.assigned(uri, domain);
        let expected = assigned.as_ref().is_some_and(|assigned| self.expects(assigned));
        let watched = assigned.as_ref().and_then(|assigned| self.services.get(&assigned.service));
        let owes_report = watched.is_some_and(|watched| watched.reported_copy);
        let Some(hypervisor) = self.hypervisors.get_mut(uri) else { return };
        let known = hypervisor.record_mut(domain);
        let certain = match (known.running, known.pid, pid) {
            (true, Some(now_runs), Some(gone)) if now_runs != gone => return,
            (true, Some(_), Some(_)) => true,
            (true, _, _) => false,
            (false, _, _) if expected => false,
            // A list has shown the exit already, but not its reason.
            (false, _, _) if owes_report && known.why.is_none() => {
                known.why = Some(why);
                return self.review_domain(now, domain);
            }
            // A duplicate: the kernel and libvirt both report the same exit, or a job has reported it as its outcome.
            (false, _, _) => return,
        };
        known.why = Some(why);
        if certain {
            (known.running, known.pid, known.guest, known.changed) = (false, None, Guest::default(), clock);
            known.outgoing = None;
            known.last_gone = pid;
            hypervisor.processes.remove(domain);
        } else {
            hypervisor.list_now(now);
        }
        let (true, Some(assigned)) = (expected, assigned) else {
            return self.review_domain(now, domain);
        };
        if certain {
            self.report_gone(now, &assigned, why);
        } else if let Some(watched) = self.services.get_mut(&assigned.service) {
            watched.misses = watched.misses.max(1);
        }
        self.review_domain(now, domain);
    }

    fn report_gone(&mut self, now: Moment, assigned: &Assigned, why: GoneReason) {
        let watched = self.services.entry(assigned.service.clone()).or_default();
        let before = watched.gone.as_ref().filter(|reported| reported.epoch == assigned.epoch);
        let interval =
            before.map_or(self.settings.check_every, |reported| (reported.interval * 2).min(TELL_AGAIN_LONGEST));
        watched.gone = Some(ReportedGone { epoch: assigned.epoch, again_at: now + interval, interval });
        watched.misses = 0;
        self.observe(assigned, Observation::Gone { why });
    }

    /// Compares a complete list with the services of that hypervisor.
    pub(super) fn compare_with_list(&mut self, now: Moment, uri: &str, issued: u64, list: &BTreeMap<&str, &Domain>) {
        let assignments = Arc::clone(&self.assignments);
        let settings = Arc::clone(&self.settings);
        let here = |assigned: &Assigned| uri_of(assigned, &settings.hypervisor) == uri;
        // Skip the services whose domain has never run here and is not expected, since the list says nothing new about
        // them.
        let known = self.hypervisors.get(uri).into_iter().flat_map(|hypervisor| hypervisor.domains.keys());
        let mut names: BTreeSet<_> =
            known.filter_map(|domain| ServiceName::of_kind(&settings.kind, domain).ok()).collect();
        match &self.to_review {
            Some(more) => names.extend(more.iter().cloned()),
            None => names.extend(managed(&assignments, &settings.kind).map(|assigned| assigned.service.clone())),
        }
        for assigned in names.iter().filter_map(|name| assignments.services.get(name)).filter(|assigned| here(assigned))
        {
            let domain = assigned.service.name();
            let is_unchanged_since_request = |hypervisor: &super::Hypervisor| {
                hypervisor.domains.get(domain).is_none_or(|known| known.changed <= issued)
            };
            let list_is_current = self.hypervisors.get(uri).is_some_and(is_unchanged_since_request);
            let busy = self.services.get(&assigned.service).is_some_and(|watched| watched.busy);
            if list_is_current && !busy {
                match list.get(domain) {
                    Some(listed) if listed.state == DomainState::Halted => self.domain_halted(now, assigned),
                    Some(listed) => self.domain_listed(now, uri, assigned, listed),
                    None => self.domain_missing(now, uri, issued, domain, assigned),
                }
            } else if matches!(assigned.state, ServiceState::Starting | ServiceState::Started)
                && list.get(domain).is_some_and(|listed| listed.state == DomainState::Crashed)
                && let Some(hypervisor) = self.hypervisors.get_mut(uri)
            {
                // The guest has panicked while its start was finishing. This list cannot be used for it, and no further
                // event will come, so request another list.
                hypervisor.list_after(now, LOOK_AT_PANIC_AFTER);
            }
            self.review(now, assigned);
        }
        if let Some(hypervisor) = self.hypervisors.get_mut(uri) {
            if hypervisor.domains.values().any(|known| known.outgoing == Some(OutgoingMigration::UnderWay)) {
                hypervisor.list_after(now, LOOK_AT_MIGRATIONS_EVERY);
            }
            hypervisor.paused.retain(|name| hypervisor.domains.get(name).is_some_and(|known| known.guest.has_pause()));
            hypervisor.domains.retain(|name, known| {
                known.running || known.changed > issued || service_of(&assignments, &settings.kind, name).is_some()
            });
        }
    }

    fn domain_listed(&mut self, now: Moment, uri: &str, assigned: &Assigned, listed: &Domain) {
        let Some(watched) = self.services.get_mut(&assigned.service) else { return };
        watched.misses = 0;
        let back = watched.gone.take().is_some_and(|reported| reported.epoch == assigned.epoch);
        let expected = watched.expects(assigned);
        let was_unknown = std::mem::take(&mut watched.reported_unknown);
        if back && expected {
            self.observe(assigned, Observation::Running);
        }
        if let Some(size) = listed.size {
            self.sizes.set_domain(&listed.name, size);
        }
        if self.note_pause_state(now, uri, assigned, listed, was_unknown) && expected {
            self.observe(assigned, Observation::Resumed);
        }
    }

    /// Reports a guest that an abandoned migration has left paused. The cluster then finds out whether it is running on
    /// the target.
    fn domain_halted(&mut self, now: Moment, assigned: &Assigned) {
        let Some(watched) = self.services.get_mut(&assigned.service) else { return };
        watched.misses = 0;
        let reported = watched.gone.as_ref().filter(|reported| reported.epoch == assigned.epoch);
        if watched.expects(assigned) && reported.is_none_or(|reported| now >= reported.again_at) {
            self.report_gone(now, assigned, GoneReason::Halted);
        }
    }

    fn domain_missing(&mut self, now: Moment, uri: &str, issued: u64, domain: &str, assigned: &Assigned) {
        let why = why_gone(self.hypervisors.get(uri), domain);
        let Some(watched) = self.services.get_mut(&assigned.service) else { return };
        // Ignore a list that was requested before the domain was expected here, because it may predate the start.
        if watched.expected.is_none_or(|(_, since)| since >= issued) {
            return;
        }
        if let Some(reported) = watched.gone.as_ref().filter(|reported| reported.epoch == assigned.epoch) {
            if now >= reported.again_at {
                self.report_gone(now, assigned, why);
            }
            return;
        }
        watched.misses += 1;
        if watched.misses >= 2 {
            self.report_gone(now, assigned, why);
        } else if let Some(hypervisor) = self.hypervisors.get_mut(uri) {
            hypervisor.list_now(now);
        }
    }

    /// Reports, once per outage, that the state of an unresponsive hypervisor's services is unknown.
    pub(super) fn report_outages(&mut self, now: Moment) {
        let Self { settings, assignments, hypervisors, services, reports, .. } = self;
        for (uri, hypervisor) in hypervisors {
            let is_due = |outage: &&mut Outage| !outage.reported && now >= outage.since + settings.unknown_after;
            let Some(outage) = hypervisor.outage.as_mut().filter(is_due) else { continue };
            outage.reported = true;
            let here = |assigned: &&Assigned| uri_of(assigned, &settings.hypervisor) == uri;
            for assigned in managed(assignments, &settings.kind).filter(here) {
                if let Some(watched) = services.get_mut(&assigned.service).filter(|watched| watched.expects(assigned)) {
                    watched.reported_unknown = true;
                    reports.push_back(observation(assigned, Observation::Unknown { reason: outage.reason.clone() }));
                    // No list can show what became of a guest that has panicked. If libvirt had reset it, there would
                    // have been an event, so report it as still down.
                    let known = hypervisor.domains.get(assigned.service.name());
                    if known.is_some_and(|known| known.guest.has_panicked()) {
                        reports.push_back(observation(assigned, Observation::Panicked { restarted: false }));
                    }
                }
            }
        }
    }

    pub(super) fn report_strays(&mut self, now: Moment) {
        self.strays.retain(|service| self.services.get(service).and_then(WatchedService::stray_report_due).is_some());
        for assigned in self.strays.iter().filter_map(|service| self.assignments.services.get(service)) {
            let Some(watched) = self.services.get_mut(&assigned.service) else { continue };
            if let Some(stray) = watched.stray.as_mut().filter(|stray| !stray.reported && stray.tell_at <= now) {
                stray.reported = true;
                watched.reported_copy = true;
                let seen = if stray.is_halted { Observation::HaltedCopy } else { Observation::Running };
                self.reports.push_back(observation(assigned, seen));
            }
        }
    }
}
