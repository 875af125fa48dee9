//! One hypervisor: its domains, its outages, and when to list its domains again.

use super::pauses::Guest;
use super::received::Received;
use crate::Moment;
use crate::vm::job::Backoff;
use belay_proto::agent::{Domain, DomainState};
use belay_proto::entry::GoneReason;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// During an outage, a process whose exit was never reported is taken as gone after this many partial lists in a row
/// have lacked it. That takes about a minute.
const MISSES_MAX: u8 = 12;

/// The state of an outgoing migration for which the guest is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutgoingMigration {
    /// The migration is under way.
    UnderWay,
    /// libvirt has abandoned the migration. The guest may be running on the target.
    GivenUp,
}

/// The last known state of a domain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DomainRecord {
    pub(super) running: bool,
    pub(super) pid: Option<u32>,
    pub(super) guest: Guest,
    /// Set while the guest is paused for a migration to another host.
    pub(super) outgoing: Option<OutgoingMigration>,
    /// Set if a migration brought it here that Belay did not order.
    pub(super) received: Option<Received>,
    /// The monitor's logical clock at the last event or outcome. Lists requested earlier are stale for this domain.
    pub(super) changed: u64,
    /// Why the domain exited, if an event gave a reason.
    pub(super) why: Option<GoneReason>,
    /// The pid that exited last. libvirt's `Started` event for it may arrive after the kernel has reported the exit,
    /// and must then be ignored.
    pub(super) last_gone: Option<u32>,
}

/// A period in which the hypervisor is unresponsive.
#[derive(Clone, Debug)]
pub(super) struct Outage {
    pub(super) since: Moment,
    pub(super) reason: String,
    pub(super) reported: bool,
}

#[derive(Debug, Default)]
pub(super) struct Hypervisor {
    pub(super) domains: BTreeMap<String, DomainRecord>,
    /// The domains whose guests may be paused, so that the timers need not scan all domains.
    pub(super) paused: BTreeSet<String>,
    /// The targets of incoming migrations in the last complete list, which are not among `domains`.
    pub(super) incoming: Vec<String>,
    /// Set until the first complete list, and from any failure until the next complete list.
    pub(super) outage: Option<Outage>,
    /// The logical clock when the last complete list was requested.
    pub(super) listed: Option<u64>,
    /// Whether a list request is pending. There is at most one.
    requested: bool,
    wanted: bool,
    not_before: Moment,
    backoff: Backoff,
    /// The domains whose processes were seen just before or during this outage, each with the number of partial lists
    /// in a row that have lacked it.
    pub(super) processes: BTreeMap<String, u8>,
    /// The processes in the last report of the current outage, once that has been reported.
    pub(super) announced: Option<Vec<String>>,
}

impl Hypervisor {
    pub(super) fn new(now: Moment) -> Self {
        let outage =
            Outage { since: now, reason: "the libvirt agent has not answered yet".to_owned(), reported: false };
        Self { outage: Some(outage), wanted: true, not_before: now, ..Self::default() }
    }

    /// Returns the domain's record, and creates it if needed.
    pub(super) fn record_mut(&mut self, domain: &str) -> &mut DomainRecord {
        self.domains.entry(domain.to_owned()).or_default()
    }

    /// Requests a list at once, even after failures.
    pub(super) fn list_now(&mut self, now: Moment) {
        self.wanted = true;
        self.not_before = self.not_before.min(now);
        self.backoff = Backoff::default();
    }

    /// Requests a list after this time, unless one is wanted earlier.
    pub(super) fn list_after(&mut self, now: Moment, pause: Duration) {
        if !self.wanted {
            (self.wanted, self.not_before) = (true, now + pause);
        }
    }

    /// Requests a list, which still waits for the backoff if the last one failed.
    pub(super) fn list_soon(&mut self) {
        self.wanted = true;
    }

    /// When to request the next list.
    pub(super) fn next_list_at(&self) -> Option<Moment> {
        (self.wanted && !self.requested).then_some(self.not_before)
    }

    /// Whether to request a list now. If so, marks it as requested.
    pub(super) fn begin_list(&mut self, now: Moment) -> bool {
        if self.next_list_at().is_none_or(|at| at > now) {
            return false;
        }
        self.wanted = false;
        self.requested = true;
        true
    }

    /// The list failed or was incomplete.
    pub(super) fn list_failed(&mut self, now: Moment) {
        self.requested = false;
        self.wanted = true;
        self.not_before = now + self.backoff.next();
    }

    /// Applies a partial list, which the agent has built from the process table because libvirt did not answer.
    pub(super) fn note_processes<'a>(&mut self, issued: u64, listed: impl Iterator<Item = &'a Domain>) {
        self.processes.retain(|_, misses| {
            *misses += 1;
            *misses < MISSES_MAX
        });
        for domain in listed {
            // Record the pid, so that an exit event from the kernel is conclusive even without libvirt.
            self.note_running(issued, domain);
            if self.record_mut(&domain.name).running {
                self.processes.insert(domain.name.clone(), 0);
            }
        }
    }

    /// The hypervisor stopped answering.
    pub(super) fn lost(&mut self, now: Moment, reason: String) {
        if self.outage.is_none() {
            // Assume that the known guests are still running, since an agent that cannot list says nothing about them.
            // If the host looked empty, the cluster could fence it and kill them.
            let running = self.domains.iter().filter(|(_, known)| known.running);
            self.processes = running.map(|(name, _)| (name.clone(), 0)).collect();
        }
        self.outage.get_or_insert(Outage { since: now, reason, reported: false });
        // During an outage, a domain may arrive and exit without an event, so the migration records cannot be trusted.
        self.domains.values_mut().for_each(|known| known.received = None);
    }

    /// Postpones the report of an outage, because the hypervisor has just answered a call other than a list.
    pub(super) fn postpone_outage_report(&mut self, now: Moment) {
        if let Some(outage) = self.outage.as_mut().filter(|outage| !outage.reported) {
            outage.since = now;
        }
    }

    /// Applies a complete list. Returns the outage that it ends.
    pub(super) fn apply_list(&mut self, issued: u64, list: &BTreeMap<&str, &Domain>, now: Moment) -> Option<Outage> {
        self.requested = false;
        self.announced = None;
        self.processes.clear();
        self.backoff = Backoff::default();
        self.not_before = now;
        self.listed = Some(issued);
        for (name, known) in &mut self.domains {
            if known.changed <= issued && !list.contains_key(name.as_str()) {
                (known.running, known.pid, known.guest, known.outgoing) = (false, None, Guest::default(), None);
            }
        }
        list.values().for_each(|domain| self.note_running(issued, domain));
        self.outage.take()
    }

    /// Records that a list contains this domain. A partial list proves that too, although it does not prove that other
    /// domains are absent.
    pub(super) fn note_running(&mut self, issued: u64, domain: &Domain) {
        let known = self.record_mut(&domain.name);
        if known.changed > issued {
            return;
        }
        let same = known.running && (domain.pid.is_none() || known.pid.is_none() || known.pid == domain.pid);
        if !same {
            known.guest = Guest::default();
            known.pid = None;
        }
        known.pid = domain.pid.or(known.pid);
        (known.running, known.why) = (true, None);
        known.outgoing = match domain.state {
            DomainState::Outgoing => Some(OutgoingMigration::UnderWay),
            DomainState::Halted => Some(OutgoingMigration::GivenUp),
            // Without libvirt's answer there is no evidence that the migration is over.
            DomainState::Alive if same => known.outgoing,
            _ => None,
        };
    }
}
