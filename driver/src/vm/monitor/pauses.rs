//! Handles guests that are paused although their QEMU process is running.
//!
//! The monitor reports each pause that an administrator needs to know about, and itself resumes guests that QEMU has
//! paused after a disk error. What happens depends on the reason:
//!
//! ```text
//!   save, dump, snapshot, migration ──► libvirt resumes the guest itself; reported only after 10 minutes
//!   save, dump, snapshot, but libvirt has no such job ──► resumed after a crash of libvirt, and otherwise reported
//!   disk error ──► reported, and resumed as soon as the storage has space; if it pauses again, retried with backoff
//!   kernel panic ──► libvirt restarts or destroys the guest; if libvirt preserves it, the cluster restarts it
//!   anything else ──► reported
//! ```
//!
//! The reason in libvirt's events is unreliable, so each event only triggers a list, which has the right one.
//!
//! A guest that an administrator has paused, or whose service is frozen, must never be resumed here.

use super::DomainMonitor;
use crate::Moment;
use belay_engine::work::Assigned;
use belay_proto::OwnershipEpoch;
use belay_proto::agent::{Answer, Domain, DomainState, Fault};
use belay_proto::entry::Observation;
use belay_proto::pause::{COPYING, DiskError, PauseReason};
use std::time::Duration;

/// The libvirt operations, besides a migration and [`COPYING`], that pause a guest only temporarily.
const OPERATIONS: [&str; 4] = ["starting_up", "postcopy", "postcopy_failed", "shutting_down"];
/// A pause for such an operation is reported only if it lasts this long.
const REPORT_OPERATION_AFTER: Duration = Duration::from_secs(600);
/// A shorter pause is not reported. In this time, libvirt restarts a guest that panicked, and the agent finds out
/// whether a disk is full.
const REPORT_PAUSE_AFTER: Duration = Duration::from_secs(2);
/// How often to check whether full storage has space again. This is also the initial backoff between attempts to resume
/// a guest.
const ATTEMPT_EVERY_MIN: Duration = Duration::from_secs(10);
const ATTEMPT_EVERY_MAX: Duration = Duration::from_secs(300);
/// After a disk error, a resumed guest is reported as running only once it has stayed so for this long.
const REPORT_RESUMED_AFTER: Duration = Duration::from_secs(5);

/// What the monitor knows of the guest in a process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Guest {
    /// Set while the guest is paused. After a disk error it is kept for a while longer, to preserve the backoff.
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
    /// libvirt's operation has ended, so only an administrator will resume the guest.
    is_left: bool,
    /// The disk whose storage is full.
    full: Option<String>,
    /// When to report it, or what changed about it.
    report_at: Moment,
    /// The last observation that was reported, and its epoch.
    reported: Option<(OwnershipEpoch, Observation)>,
    /// When to try to resume the guest. `None` if Belay does not resume this kind of pause, or if an attempt is
    /// pending.
    resume_at: Option<Moment>,
    /// The backoff that follows the next attempt.
    interval: Duration,
    /// When the guest was first seen running again. It may be paused again at its next write.
    runs_since: Option<Moment>,
}

impl Guest {
    pub(super) fn has_pause(&self) -> bool {
        self.pause.is_some()
    }

    pub(super) fn has_panicked(&self) -> bool {
        self.panicked
    }

    pub(super) fn note_panic(&mut self) {
        self.panicked = true;
    }

    pub(super) fn rebooted(&mut self) -> Observation {
        self.pause.take_if(|pause| pause.why == PauseReason::Crashed);
        if std::mem::take(&mut self.panicked) {
            Observation::Panicked { restarted: true }
        } else {
            Observation::Rebooted
        }
    }

    /// Records a disk error. Returns the observation to report, unless the error is a repeat.
    pub(super) fn disk_failed(&mut self, detail: DiskError) -> Option<Observation> {
        // Each attempt to resume the guest repeats the error.
        let is_known = self.pause.is_some() && self.disk_error.as_ref() == Some(&detail);
        self.disk_error = Some(detail.clone());
        (!is_known).then_some(Observation::IoError { detail })
    }

    /// The observation that describes the guest's current state.
    fn seen(&self, pause: &Pause) -> Observation {
        match (&pause.full, &self.disk_error) {
            _ if pause.runs_since.is_some() => Observation::Resumed,
            _ if pause.is_left => Observation::Paused { why: PauseReason::Unknown },
            _ if pause.why == PauseReason::Crashed => Observation::Panicked { restarted: false },
            (Some(file), _) => Observation::Paused { why: PauseReason::DiskFull(file.clone()) },
            (None, Some(detail)) if pause.why == PauseReason::IoError => {
                Observation::IoError { detail: detail.clone() }
            }
            (None, _) => Observation::Paused { why: pause.why.clone() },
        }
    }

    /// When the next report is due. `None` if the cluster already has the current state.
    fn next_report_at(&self, assigned: &Assigned) -> Option<Moment> {
        let pause = self.pause.as_ref()?;
        let seen = self.seen(pause);
        let is_known = match &pause.reported {
            Some((epoch, last)) => *epoch == assigned.epoch && *last == seen,
            None => seen == Observation::Resumed && !assigned.paused,
        };
        (!is_known).then_some(pause.report_at)
    }

    /// Returns the report that is due, if any, and marks it as sent.
    fn take_report(&mut self, now: Moment, assigned: &Assigned) -> Option<Observation> {
        self.next_report_at(assigned).filter(|at| *at <= now)?;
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
    fn note_running(&mut self, now: Moment) -> bool {
        let Some(pause) = self.pause.as_mut().filter(|pause| pause.why == PauseReason::IoError) else {
            self.pause = None;
            return true;
        };
        let since = *pause.runs_since.get_or_insert_with(|| {
            pause.report_at = now + REPORT_RESUMED_AFTER;
            now
        });
        // Keep the record for 10 minutes, so that the backoff keeps growing for a guest that is soon paused again.
        if now >= since + ATTEMPT_EVERY_MAX * 2 {
            (self.pause, self.disk_error) = (None, None);
        }
        false
    }

    /// Records that a list shows the guest as paused.
    fn note_paused(&mut self, now: Moment, why: PauseReason) {
        match self.pause.as_mut().filter(|pause| pause.why == why) {
            Some(pause) => {
                if pause.runs_since.take().is_some() {
                    pause.report_at = now + REPORT_PAUSE_AFTER;
                }
            }
            None => self.pause = Some(Pause::new(now, why)),
        }
    }
}

impl Pause {
    fn new(now: Moment, why: PauseReason) -> Self {
        let is_for = |words: &[&str]| matches!(&why, PauseReason::Other(word) if words.contains(&word.as_str()));
        let ends_by_itself = why == PauseReason::Migration || is_for(&COPYING) || is_for(&OPERATIONS);
        let after_operation = is_for(&COPYING).then_some(now + ATTEMPT_EVERY_MIN);
        Self {
            is_left: false,
            full: None,
            report_at: now + if ends_by_itself { REPORT_OPERATION_AFTER } else { REPORT_PAUSE_AFTER },
            reported: None,
            resume_at: (why == PauseReason::IoError).then_some(now).or(after_operation),
            interval: ATTEMPT_EVERY_MIN,
            runs_since: None,
            why,
        }
    }
}

/// Why a listed domain is paused: `Some(None)` if it is running, and `None` if its state does not tell.
fn pause_reason(listed: &Domain) -> Option<Option<PauseReason>> {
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
    /// Records whether a listed domain is paused. Returns whether it must be reported as running immediately.
    ///
    /// `was_unknown` says that its state was last reported as unknown, so that the cluster needs the real state again.
    pub(super) fn note_pause_state(
        &mut self,
        now: Moment,
        uri: &str,
        assigned: &Assigned,
        listed: &Domain,
        was_unknown: bool,
    ) -> bool {
        let Some(hypervisor) = self.hypervisors.get_mut(uri) else { return false };
        if matches!(pause_reason(listed), Some(Some(_))) {
            hypervisor.paused.insert(listed.name.clone());
        }
        let guest = &mut hypervisor.record_mut(&listed.name).guest;
        if let Some(pause) = &mut guest.pause
            && was_unknown
        {
            pause.reported = None;
        }
        match pause_reason(listed) {
            None => was_unknown,
            Some(Some(why)) => {
                guest.note_paused(now, why);
                if let Some(pause) = &mut guest.pause
                    && was_unknown
                {
                    pause.report_at = now;
                }
                false
            }
            Some(None) => {
                let reported = guest.pause.as_ref().is_some_and(|pause| pause.reported.is_some());
                guest.note_running(now) && (reported || assigned.paused) || was_unknown
            }
        }
    }

    /// Ends the backoff for the guests that wait for an operation, because a libvirt that has restarted has no jobs.
    pub(super) fn look_for_jobs_again(&mut self, now: Moment, uri: &str) {
        let domains = self.hypervisors.get_mut(uri).into_iter().flat_map(|hypervisor| hypervisor.domains.values_mut());
        for pause in domains.filter_map(|known| known.guest.pause.as_mut()) {
            if let (PauseReason::Other(_), Some(at)) = (&pause.why, &mut pause.resume_at) {
                (*at, pause.interval) = (now, ATTEMPT_EVERY_MIN);
            }
        }
    }

    /// Causes all pauses to be reported again, because the cluster may have lost the earlier reports.
    pub(super) fn forget_reported_pauses(&mut self) {
        let domains = self.hypervisors.values_mut().flat_map(|hypervisor| hypervisor.domains.values_mut());
        domains.filter_map(|known| known.guest.pause.as_mut()).for_each(|pause| pause.reported = None);
    }

    /// The guests with a pause record that should be running here, have no job, and whose hypervisor is answering.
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

    /// When to call [`DomainMonitor::report_pauses`] or [`DomainMonitor::due_resumes`] next.
    pub(super) fn pauses_due(&self) -> Option<Moment> {
        let due = |guest: &Guest, assigned: &Assigned| {
            guest.next_report_at(assigned).into_iter().chain(guest.attempt_at(assigned)).min()
        };
        self.pauses().filter_map(|(_, _, guest, assigned)| due(guest, &assigned)).min()
    }

    pub(super) fn report_pauses(&mut self, now: Moment) {
        let is_due = |guest: &Guest, assigned: &Assigned| guest.next_report_at(assigned).is_some_and(|at| at <= now);
        let due = self.pauses().filter(|(_, _, guest, assigned)| is_due(guest, assigned));
        let due: Vec<_> = due.map(|(uri, domain, _, assigned)| (uri.clone(), domain.clone(), assigned)).collect();
        for (uri, domain, assigned) in due {
            if let Some(seen) = self.guest(&uri, &domain).and_then(|guest| guest.take_report(now, &assigned)) {
                self.observe(&assigned, seen);
            }
        }
    }

    /// The guests that the agent has to resume now, with their hypervisors.
    pub(in crate::vm) fn due_resumes(&mut self, now: Moment) -> Vec<(String, String)> {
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

    /// Handles the result of an attempt to resume a guest, and schedules the next attempt.
    pub(in crate::vm) fn resume_answered(
        &mut self,
        now: Moment,
        uri: &str,
        domain: &str,
        answer: Result<Answer, Fault>,
    ) {
        let Some(pause) = self.guest(uri, domain).and_then(|guest| guest.pause.as_mut()) else { return };
        match answer {
            Ok(Answer::StorageFull { file }) => {
                (pause.full, pause.report_at) = (Some(file), now);
                pause.resume_at = Some(now + ATTEMPT_EVERY_MIN);
                return;
            }
            Ok(Answer::LeftPaused) => {
                (pause.is_left, pause.report_at) = (true, now);
                return;
            }
            Ok(_) => (pause.full, pause.report_at) = (None, now + REPORT_PAUSE_AFTER),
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
