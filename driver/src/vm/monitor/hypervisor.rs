//! One hypervisor: its domains, its outages, and when to list its domains again.

use super::pauses::Guest;
use super::received::Received;
use crate::Moment;
use crate::vm::job::Backoff;
use belay_proto::agent::{Domain, DomainState};
use belay_proto::entry::GoneReason;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A process counts as ended, although its end was not reported, when so many lists in a row have missed it. That takes a minute.
const MISSES_MAX: u8 = 12;

/// A domain whose guest stands still for a migration to another host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leaves {
    /// The migration is under way.
    UnderWay,
    /// libvirt has given it up. The guest may run at the target.
    GivenUp,
}

/// The last known state of a domain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DomainRecord {
    pub(super) running: bool,
    pub(super) pid: Option<u32>,
    pub(super) guest: Guest,
    /// Set while its guest stands still for a migration to another host.
    pub(super) leaves: Option<Leaves>,
    /// Set if a migration brought it here that Belay did not order.
    pub(super) received: Option<Received>,
    /// The monitor's logical clock at the last event or outcome. Lists requested earlier do not count.
    pub(super) changed: u64,
    /// Why the domain ended, if an event told.
    pub(super) why: Option<GoneReason>,
    /// The last process that ended. libvirt's `Started` event may arrive after the kernel reported the end of the
    /// process.
    pub(super) last_gone: Option<u32>,
}

/// A time in which the hypervisor does not answer.
#[derive(Clone, Debug)]
pub(super) struct Outage {
    pub(super) since: Moment,
    pub(super) reason: String,
    pub(super) reported: bool,
}

#[derive(Debug, Default)]
pub(super) struct Hypervisor {
    pub(super) domains: BTreeMap<String, DomainRecord>,
    /// The domains whose guests may stand still.
    pub(super) paused: BTreeSet<String>,
    /// Set at first, and from the first failure until the next complete list.
    pub(super) outage: Option<Outage>,
    /// The logical clock when the last complete list was requested.
    pub(super) listed: Option<u64>,
    requested: bool,
    wanted: bool,
    not_before: Moment,
    backoff: Backoff,
    /// The domains whose processes were seen before or in this outage, and how many lists in a row have missed each since.
    pub(super) processes: BTreeMap<String, u8>,
    /// Set if the cluster knows of the present outage: the processes that it knows of.
    pub(super) announced: Option<Vec<String>>,
}

impl Hypervisor {
    pub(super) fn new(now: Moment) -> Self {
        let outage =
            Outage { since: now, reason: "the libvirt agent has not answered yet".to_owned(), reported: false };
        Self { outage: Some(outage), wanted: true, not_before: now, ..Self::default() }
    }

    /// Returns the domain's record, and creates it if needed.
    pub(super) fn known(&mut self, domain: &str) -> &mut DomainRecord {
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

    /// Requests a list, after the pause if the last one failed.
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

    /// A list without libvirt's answer has these domains.
    pub(super) fn note_processes<'a>(&mut self, issued: u64, listed: impl Iterator<Item = &'a Domain>) {
        self.processes.retain(|_, misses| {
            *misses += 1;
            *misses < MISSES_MAX
        });
        for domain in listed {
            // So the end of such a process is certain when the kernel reports it.
            self.runs(issued, domain);
            if self.known(&domain.name).running {
                self.processes.insert(domain.name.clone(), 0);
            }
        }
    }

    /// The hypervisor stopped answering.
    pub(super) fn lost(&mut self, now: Moment, reason: String) {
        if self.outage.is_none() {
            // An agent that lists nothing says nothing about the guests. If they counted as gone, the host could be fenced with them.
            let running = self.domains.iter().filter(|(_, known)| known.running);
            self.processes = running.map(|(name, _)| (name.clone(), 0)).collect();
        }
        self.outage.get_or_insert(Outage { since: now, reason, reported: false });
        // A domain may come and go without an event.
        self.domains.values_mut().for_each(|known| known.received = None);
    }

    /// The hypervisor answered another call than a list, so the outage has not begun before this moment.
    pub(super) fn alive(&mut self, now: Moment) {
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
                (known.running, known.pid, known.guest, known.leaves) = (false, None, Guest::default(), None);
            }
        }
        list.values().for_each(|domain| self.runs(issued, domain));
        self.outage.take()
    }

    /// A list has this domain. A list without libvirt's answer proves that as well, and not that others are absent.
    pub(super) fn runs(&mut self, issued: u64, domain: &Domain) {
        let known = self.known(&domain.name);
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
        known.leaves = match domain.state {
            DomainState::Outgoing => Some(Leaves::UnderWay),
            DomainState::Halted => Some(Leaves::GivenUp),
            // Without libvirt's answer, nothing says that it has ended.
            DomainState::Alive if same => known.leaves,
            _ => None,
        };
    }
}
