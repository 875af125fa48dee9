//! Guests that stand still although their processes run. The cluster hears of each pause that an administrator has to know
//! of. This host itself ends those that follow from a disk error.
//!
//! ```text
//!   libvirt saves, dumps or migrates it ──► ends by itself, and is reported only if it lasts
//!   a disk failed ──► the agent resumes it as soon as the storage has room ──► it runs, or is paused again: longer intervals
//!   it panicked ──► libvirt restarts or ends it. If libvirt keeps it, the cluster restarts it
//!   all else ──► reported
//! ```
//!
//! libvirt's events name the reason of a pause only roughly, so each of them makes the monitor list the domains.
//!
//! What must never happen here: a guest goes on although an administrator has paused or frozen it.

use super::DomainMonitor;
use crate::Moment;
use belay_engine::work::Assigned;
use belay_proto::OwnershipEpoch;
use belay_proto::agent::{Answer, Domain, DomainState, Fault};
use belay_proto::entry::Seen;
use belay_proto::pause::{DiskError, PauseReason};
use std::time::Duration;

/// The operations of libvirt's besides a migration that pause a guest, and end the pause themselves.
const OPERATIONS: [&str; 7] =
    ["save", "dump", "snapshot", "starting_up", "postcopy", "postcopy_failed", "shutting_down"];
/// An operation that lasts this long is reported.
const LONG: Duration = Duration::from_secs(600);
/// A shorter pause is not reported. In this time, libvirt restarts a guest that panicked, and the agent finds out whether a
/// disk is full.
const SETTLES: Duration = Duration::from_secs(2);
/// How often to look whether the storage has room. Also the shortest time between two attempts to resume a guest.
const LOOK_EVERY: Duration = Duration::from_secs(10);
const ATTEMPT_EVERY_MAX: Duration = Duration::from_secs(300);
/// A guest that runs for this long after its disk failed is reported as running.
const RUNS_AGAIN: Duration = Duration::from_secs(5);

/// What the monitor knows of the guest in a process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Guest {
    /// Set if it stands still, or did until a moment ago.
    pause: Option<Pause>,
    /// Its kernel panicked, and it has not restarted since.
    panicked: bool,
    /// The last error of a disk, in libvirt's words.
    disk_error: Option<DiskError>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Pause {
    /// libvirt's reason.
    why: PauseReason,
    /// The disk whose storage is full.
    full: Option<String>,
    /// When to report it, or what changed about it.
    report_at: Moment,
    /// What the cluster has heard last, and in which epoch.
    reported: Option<(OwnershipEpoch, Seen)>,
    /// When to try to resume the guest. `None` if this host does not end the pause, or waits for the agent's answer.
    resume_at: Option<Moment>,
    /// The time from the next attempt to the one after it.
    interval: Duration,
    /// The guest runs again since then. It may stop at the next write.
    runs_since: Option<Moment>,
}

impl Guest {
    pub(super) fn has_pause(&self) -> bool {
        self.pause.is_some()
    }

    pub(super) fn has_panicked(&self) -> bool {
        self.panicked
    }

    pub(super) fn panicked(&mut self) {
        self.panicked = true;
    }

    pub(super) fn rebooted(&mut self) -> Seen {
        self.pause.take_if(|pause| pause.why == PauseReason::Crashed);
        if std::mem::take(&mut self.panicked) { Seen::Panicked { restarted: true } } else { Seen::Rebooted }
    }

    /// A disk failed. Returns what the cluster has to hear.
    pub(super) fn disk_failed(&mut self, detail: DiskError) -> Option<Seen> {
        // Each attempt to resume the guest repeats the error.
        let is_known = self.pause.is_some() && self.disk_error.as_ref() == Some(&detail);
        self.disk_error = Some(detail.clone());
        (!is_known).then_some(Seen::IoError { detail })
    }

    /// What the cluster has to know now.
    fn seen(&self, pause: &Pause) -> Seen {
        match (&pause.full, &self.disk_error) {
            _ if pause.runs_since.is_some() => Seen::Resumed,
            _ if pause.why == PauseReason::Crashed => Seen::Panicked { restarted: false },
            (Some(file), _) => Seen::Paused { why: PauseReason::DiskFull(file.clone()) },
            (None, Some(detail)) if pause.why == PauseReason::IoError => Seen::IoError { detail: detail.clone() },
            (None, _) => Seen::Paused { why: pause.why.clone() },
        }
    }

    /// When the cluster has to hear something.
    fn news_at(&self, assigned: &Assigned) -> Option<Moment> {
        let pause = self.pause.as_ref()?;
        let seen = self.seen(pause);
        let is_known = match &pause.reported {
            Some((epoch, last)) => *epoch == assigned.epoch && *last == seen,
            None => seen == Seen::Resumed && !assigned.paused,
        };
        (!is_known).then_some(pause.report_at)
    }

    /// What the cluster has to hear now.
    fn news(&mut self, now: Moment, assigned: &Assigned) -> Option<Seen> {
        self.news_at(assigned).filter(|at| *at <= now)?;
        let seen = self.seen(self.pause.as_ref()?);
        self.pause.as_mut()?.reported = Some((assigned.epoch, seen.clone()));
        Some(seen)
    }

    /// When to try to resume it.
    fn attempt_at(&self, assigned: &Assigned) -> Option<Moment> {
        let pause = self.pause.as_ref().filter(|pause| pause.runs_since.is_none() && !assigned.frozen)?;
        pause.resume_at
    }

    /// A list shows the guest running. Returns whether its pause is over.
    fn runs(&mut self, now: Moment) -> bool {
        let Some(pause) = self.pause.as_mut().filter(|pause| pause.why == PauseReason::IoError) else {
            self.pause = None;
            return true;
        };
        let since = *pause.runs_since.get_or_insert_with(|| {
            pause.report_at = now + RUNS_AGAIN;
            now
        });
        // Until then it is remembered, so that a guest that stops again soon is resumed less and less often.
        if now >= since + ATTEMPT_EVERY_MAX * 2 {
            (self.pause, self.disk_error) = (None, None);
        }
        false
    }

    /// A list shows that the guest stands still.
    fn stands_still(&mut self, now: Moment, why: PauseReason) {
        match self.pause.as_mut().filter(|pause| pause.why == why) {
            Some(pause) => {
                if pause.runs_since.take().is_some() {
                    pause.report_at = now + SETTLES;
                }
            }
            None => self.pause = Some(Pause::new(now, why)),
        }
    }
}

impl Pause {
    fn new(now: Moment, why: PauseReason) -> Self {
        let ends_by_itself = match &why {
            PauseReason::Migration => true,
            PauseReason::Other(word) => OPERATIONS.contains(&word.as_str()),
            _ => false,
        };
        Self {
            full: None,
            report_at: now + if ends_by_itself { LONG } else { SETTLES },
            reported: None,
            resume_at: (why == PauseReason::IoError).then_some(now),
            interval: LOOK_EVERY,
            runs_since: None,
            why,
        }
    }
}

/// Why a listed domain stands still. `Some(None)` if it runs, and `None` if its state does not say.
fn standstill(listed: &Domain) -> Option<Option<PauseReason>> {
    match listed.state {
        DomainState::Running => Some(None),
        DomainState::Paused => Some(Some(listed.paused.as_deref().map_or(PauseReason::Unknown, PauseReason::from))),
        DomainState::Suspended => Some(Some(PauseReason::Sleeps)),
        DomainState::Crashed => Some(Some(PauseReason::Crashed)),
        DomainState::Outgoing => Some(Some(PauseReason::Migration)),
        DomainState::ShuttingDown | DomainState::Alive | DomainState::Incoming | DomainState::Halted => None,
    }
}

impl DomainMonitor {
    /// Notes whether a listed domain stands still. Returns whether the cluster has to hear at once that it runs.
    /// `was_unknown` says whether the cluster takes its state as unknown.
    pub(super) fn runs_again(
        &mut self,
        now: Moment,
        uri: &str,
        assigned: &Assigned,
        listed: &Domain,
        was_unknown: bool,
    ) -> bool {
        let Some(hypervisor) = self.hypervisors.get_mut(uri) else { return false };
        if matches!(standstill(listed), Some(Some(_))) {
            hypervisor.paused.insert(listed.name.clone());
        }
        let guest = &mut hypervisor.known(&listed.name).guest;
        if let Some(pause) = &mut guest.pause
            && was_unknown
        {
            pause.reported = None;
        }
        match standstill(listed) {
            None => was_unknown,
            Some(Some(why)) => {
                guest.stands_still(now, why);
                if let Some(pause) = &mut guest.pause
                    && was_unknown
                {
                    pause.report_at = now;
                }
                false
            }
            Some(None) => {
                let reported = guest.pause.as_ref().is_some_and(|pause| pause.reported.is_some());
                guest.runs(now) && (reported || assigned.paused) || was_unknown
            }
        }
    }

    /// The cluster may have lost what this host has reported.
    pub(super) fn forget_reported_pauses(&mut self) {
        let domains = self.hypervisors.values_mut().flat_map(|hypervisor| hypervisor.domains.values_mut());
        domains.filter_map(|known| known.guest.pause.as_mut()).for_each(|pause| pause.reported = None);
    }

    /// The guests that stand still, if their services run here and no job works on them.
    fn pauses(&self) -> impl Iterator<Item = (&String, &String, &Guest, Assigned)> {
        let answering = self.hypervisors.iter().filter(|(_, hypervisor)| hypervisor.outage.is_none());
        answering.flat_map(move |(uri, hypervisor)| {
            let paused = hypervisor.paused.iter().filter_map(|domain| hypervisor.domains.get_key_value(domain));
            paused.filter(|(_, known)| known.guest.has_pause()).filter_map(move |(domain, known)| {
                let assigned = self.assigned(uri, domain)?;
                let watched = self.services.get(&assigned.service)?;
                (!watched.busy && watched.expects(&assigned)).then_some((uri, domain, &known.guest, assigned))
            })
        })
    }

    /// When to call [`DomainMonitor::report_pauses`] or [`DomainMonitor::due_attempts`] next.
    pub(super) fn pauses_due(&self) -> Option<Moment> {
        let due = |guest: &Guest, assigned: &Assigned| {
            guest.news_at(assigned).into_iter().chain(guest.attempt_at(assigned)).min()
        };
        self.pauses().filter_map(|(_, _, guest, assigned)| due(guest, &assigned)).min()
    }

    pub(super) fn report_pauses(&mut self, now: Moment) {
        let is_due = |guest: &Guest, assigned: &Assigned| guest.news_at(assigned).is_some_and(|at| at <= now);
        let due = self.pauses().filter(|(_, _, guest, assigned)| is_due(guest, assigned));
        let due: Vec<_> = due.map(|(uri, domain, _, assigned)| (uri.clone(), domain.clone(), assigned)).collect();
        for (uri, domain, assigned) in due {
            if let Some(seen) = self.guest(&uri, &domain).and_then(|guest| guest.news(now, &assigned)) {
                self.observe(&assigned, seen);
            }
        }
    }

    /// The guests that the agent has to resume now, with their hypervisors.
    pub(in crate::vm) fn due_attempts(&mut self, now: Moment) -> Vec<(String, String)> {
        let is_due = |guest: &Guest, assigned: &Assigned| guest.attempt_at(assigned).is_some_and(|at| at <= now);
        let due = self.pauses().filter(|(_, _, guest, assigned)| is_due(guest, assigned));
        let due: Vec<_> = due.map(|(uri, domain, ..)| (uri.clone(), domain.clone())).collect();
        for (uri, domain) in &due {
            if let Some(pause) = self.guest(uri, domain).and_then(|guest| guest.pause.as_mut()) {
                pause.resume_at = None;
            }
        }
        due
    }

    /// The agent has resumed a guest, or says why not.
    pub(in crate::vm) fn attempted(&mut self, now: Moment, uri: &str, domain: &str, answer: Result<Answer, Fault>) {
        let Some(pause) = self.guest(uri, domain).and_then(|guest| guest.pause.as_mut()) else { return };
        match answer {
            Ok(Answer::StorageFull { file }) => {
                (pause.full, pause.report_at) = (Some(file), now);
                pause.resume_at = Some(now + LOOK_EVERY);
                return;
            }
            Ok(_) => (pause.full, pause.report_at) = (None, now + SETTLES),
            Err(_) => {}
        }
        pause.resume_at = Some(now + pause.interval);
        pause.interval = (pause.interval * 2).min(ATTEMPT_EVERY_MAX);
        if let Some(hypervisor) = self.hypervisors.get_mut(uri) {
            hypervisor.list_now(now);
        }
    }

    fn guest(&mut self, uri: &str, domain: &str) -> Option<&mut Guest> {
        Some(&mut self.hypervisors.get_mut(uri)?.domains.get_mut(domain)?.guest)
    }
}
