//! What a record knows of a VM that hangs or dies again and again. `plan/hangs.rs` decides what follows from a hang.

use super::Services;
use super::managed::ManagedService;
use super::record::{Search, ServiceRecord};
use super::trouble::Trouble;
use crate::life::Phase;
use crate::overview::Place;
use crate::state::journal::Cause;
use belay_proto::guest::{Crashes, Hang, Hung, Screenshot};
use belay_proto::history::EventName;
use belay_proto::text::clean;
use belay_proto::{NodeId, Rule, ServiceName, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A series of crashes ends after this time without one.
const SERIES_ENDS_AFTER: Span = Span::seconds(600);
/// A series of this length is an alarm, and each further start follows a pause.
const LOOP_FROM: u32 = 5;
/// The first pause. It doubles with each crash.
const FIRST_PAUSE: Span = Span::seconds(5);
const LONGEST_PAUSE: Span = Span::seconds(120);
/// The most restarts for hangs within a day. The verdicts may be false, and each restart loses data.
pub(crate) const RESTARTS_A_DAY: usize = 3;
const DAY: Span = Span::seconds(24 * 3600);

/// The hangs and crashes of a VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestRecord {
    /// The last verdict of its host.
    hang: Option<Hang>,
    /// The restarts for hangs in the day before its last hang began.
    restarts: Vec<Timestamp>,
    /// The last picture of its screen.
    pub screenshot: Option<Screenshot>,
    /// Set since its first crash.
    pub crashes: Option<Crashes>,
    /// `belay patch` has restarted it, and waits for a success of its `status_program`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) awaits_pass: bool,
}

belay_proto::since! { struct GuestRecord { V0_3: hang, restarts, screenshot, crashes; V0_4: awaits_pass; } }

impl GuestRecord {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn has_restarts_left(&self) -> bool {
        self.restarts.len() < RESTARTS_A_DAY
    }

    /// Its crashes, if it dies again and again.
    pub(crate) fn crash_loop(&self, now: Timestamp) -> Option<Crashes> {
        self.crashes.filter(|crashes| crashes.in_a_row >= LOOP_FROM && now.since(crashes.last) < SERIES_ENDS_AFTER)
    }

    /// The pause after its last crash, and the end of that pause.
    pub(crate) fn pause(&self) -> Option<(Span, Timestamp)> {
        let crashes = self.crashes?;
        let pause = super::orders::pause(FIRST_PAUSE, crashes.in_a_row.checked_sub(LOOP_FROM)?).min(LONGEST_PAUSE);
        Some((pause, crashes.last + pause))
    }

    /// An administrator starts it, and may have removed the cause.
    pub(super) fn end_series(&mut self) {
        self.crashes.iter_mut().for_each(|crashes| crashes.in_a_row = 0);
    }

    pub(super) fn process_ended(&mut self) {
        self.hang = None;
    }

    /// A guest that hangs still does so after a migration, and its new host could not find that out.
    pub(super) fn changes_phase(&mut self, from: &Phase, to: &Phase) {
        self.hang = self.hang.filter(|hang| match (from, to) {
            (Phase::Migrating { from, .. }, Phase::Started { owner }) => from == owner || hang.what != Hung::Qemu,
            (_, to) => matches!(to, Phase::Migrating { .. }),
        });
    }
}

impl ServiceRecord {
    /// Set if its process runs, and it hangs.
    #[must_use]
    pub fn hang(&self) -> Option<Hang> {
        self.guest.hang
    }

    /// Set if it cannot migrate, because QEMU does not answer.
    pub(crate) fn hung_qemu(&self) -> Option<Hang> {
        self.hang().filter(|hang| hang.what == Hung::Qemu)
    }

    /// The error of a disk that QEMU has passed on to the guest.
    pub(crate) fn passed_disk_error(&self) -> Option<&str> {
        let Trouble::IoError(disk) = self.trouble.as_ref()? else { return None };
        (!disk.has_paused()).then(|| disk.error())
    }
}

/// What is wrong with a VM that hangs.
pub(crate) fn hang_words(what: Hung) -> &'static str {
    match what {
        Hung::Guest => "its guest has no heartbeat, and uses neither its disks nor its network",
        Hung::Qemu => "its QEMU does not answer",
        Hung::Program => "its status_program fails",
    }
}

impl Services {
    /// Sets whether the hosts of these VMs have to report a success of their `status_program`.
    pub(in crate::state) fn await_passes(&mut self, names: &BTreeSet<ServiceName>, awaits: bool) {
        for name in names {
            self.change(name, |record| record.guest.awaits_pass = awaits);
        }
    }
}

impl ManagedService<'_> {
    /// Its host has another verdict.
    pub(super) fn note_health(&mut self, owner: NodeId, hang: Option<Hang>, screenshot: Option<&String>) {
        if self.name.is_tree() || !matches!(self.record.phase, Phase::Started { .. } | Phase::Migrating { .. }) {
            return;
        }
        let (place, time) = (self.place(owner), self.context.time);
        let guest = &mut self.record.guest;
        let former = std::mem::replace(&mut guest.hang, hang).map(|hang| hang.what);
        match hang.map(|hang| hang.what) {
            what if what == former => {}
            None => self.observe(owner, EventName::RunsNormally, format!("hangs no more on {place}"), Cause::Before),
            Some(what) => {
                guest.restarts.retain(|at| time.since(*at) < DAY);
                if let Some(file) = screenshot {
                    guest.screenshot = Some(Screenshot { node: owner, file: clean(file), time });
                }
                self.observe(owner, EventName::Hangs, format!("hangs on {place}: {}", hang_words(what)), Cause::Root);
            }
        }
    }

    /// A guest that has booted again has mounted its file systems anew.
    pub(super) fn rebooted(&mut self, owner: NodeId) {
        self.observe(owner, EventName::Rebooted, "the guest rebooted itself", Cause::Before);
        if self.record.passed_disk_error().is_some() && self.context.has(Rule::GuestsAreWatched) {
            self.show_trouble(owner, None);
        }
    }

    pub(super) fn recover_hung(&mut self) {
        if let Phase::Started { owner } = self.record.phase {
            self.record.guest.restarts.push(self.context.time);
            let text = format!("is ended on {}, because it hangs", self.place(owner));
            self.observe(owner, EventName::EndedForHang, text, Cause::Before);
            self.recover_living(owner, false);
        }
    }

    pub(super) fn count_crash(&mut self) {
        if !self.context.has(Rule::CrashLoopsPause) {
            return;
        }
        let (now, crashes) = (self.context.time, self.record.guest.crashes.get_or_insert_default());
        if crashes.in_a_row == 0 || now.since(crashes.last) >= SERIES_ENDS_AFTER {
            (crashes.in_a_row, crashes.first) = (0, now);
        }
        crashes.total = crashes.total.saturating_add(1);
        crashes.in_a_row = crashes.in_a_row.saturating_add(1);
        crashes.last = now;
    }

    /// Whether its next start has to follow a pause. After a pause, placement starts it, which has more conditions than a
    /// restart in place. So there is no pause if placement would not start it on its host.
    pub(super) fn needs_pause(&self, owner: NodeId) -> bool {
        let is_due = self.record.guest.pause().is_some_and(|(_, until)| until > self.context.time);
        // The driver makes the pauses of a service with resources.
        if !is_due || self.name.is_tree() || self.context.locked || self.record.has_requests() {
            return false;
        }
        let search = Search { prefer: Some(owner), ..Search::default() };
        let probe = ServiceRecord { phase: Phase::WAITING, search, last_owner: Some(owner), ..self.record.clone() };
        let place = self.overview().placement_input().map(|input| self.overview().place(self.name, &probe, &input).0);
        matches!(place, Some(Place::On(host)) if host == owner)
    }

    pub(super) fn begin_pause(&mut self) {
        if let Some(((pause, until), crashes)) = self.record.guest.pause().zip(self.record.guest.crashes)
            && self.record.needs_host()
        {
            self.record.search.retry_at = Some(until);
            let text = format!("has crashed {} times in a row, and starts after a pause of {pause}", crashes.in_a_row);
            self.note(EventName::RestartPaused, text, Cause::Before);
        }
    }
}
