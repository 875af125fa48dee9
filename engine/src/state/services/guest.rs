//! Tracks guest hangs and crash loops. `plan/hangs.rs` decides what to do about a hang.
//!
//! From the fifth crash in a row, restarts are delayed with exponential backoff: 5 s, 10 s, 20 s and so on, up to 2
//! minutes. The count starts over after 10 minutes without a crash.

use super::Services;
use super::managed::ManagedService;
use super::record::{PlacementAttempts, ServiceRecord};
use crate::life::Phase;
use crate::overview::Place;
use crate::reason::VmFault;
use crate::state::journal::Cause;
use belay_proto::guest::{Crashes, Hang, Hung, Screenshot};
use belay_proto::history::EventName;
use belay_proto::text::clean;
use belay_proto::{NodeId, ReplayRule, ServiceName, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The count of consecutive crashes starts over after this long without one.
const SERIES_ENDS_AFTER: Span = Span::seconds(600);
/// This many crashes in a row are a crash loop, which raises an alarm and delays each further restart.
const LOOP_FROM: u32 = 5;
/// The first delay in a crash loop. It doubles with each crash.
const FIRST_PAUSE: Span = Span::seconds(5);
const LONGEST_PAUSE: Span = Span::seconds(120);
/// The maximum number of restarts for hangs per day. Hang detection can be wrong, and each restart loses data.
pub(crate) const RESTARTS_A_DAY: usize = 3;
const DAY: Span = Span::seconds(24 * 3600);

/// The hangs and crashes of a VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestRecord {
    /// The hang that its host currently reports, if any.
    hang: Option<Hang>,
    /// The times of its restarts for hangs, during the day before the latest hang began.
    restarts: Vec<Timestamp>,
    /// The latest screenshot of its console.
    pub screenshot: Option<Screenshot>,
    /// Set since its first crash.
    pub crashes: Option<Crashes>,
    /// `belay patch` has restarted it, and is waiting for its `status_program` health check to pass.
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

    /// Its crashes, if it is in a crash loop.
    pub(crate) fn crash_loop(&self, now: Timestamp) -> Option<Crashes> {
        self.crashes.filter(|crashes| crashes.in_a_row >= LOOP_FROM && now.since(crashes.last) < SERIES_ENDS_AFTER)
    }

    /// The backoff after its last crash and the time at which that expires, if it is in a crash loop.
    pub(crate) fn backoff(&self) -> Option<(Span, Timestamp)> {
        let crashes = self.crashes?;
        let pause = super::orders::backoff(FIRST_PAUSE, crashes.in_a_row.checked_sub(LOOP_FROM)?).min(LONGEST_PAUSE);
        Some((pause, crashes.last + pause))
    }

    /// Resets the crash loop when an administrator starts the VM, since the cause may have been fixed.
    pub(super) fn end_series(&mut self) {
        self.crashes.iter_mut().for_each(|crashes| crashes.in_a_row = 0);
    }

    pub(super) fn process_ended(&mut self) {
        self.hang = None;
    }

    /// Clears the hang on a phase change, except across a migration.
    ///
    /// A hung guest is still hung on its new host, which could not detect that by itself. A hung QEMU is replaced by
    /// the migration, so that hang is kept only if the VM stays on the source.
    pub(super) fn changes_phase(&mut self, from: &Phase, to: &Phase) {
        self.hang = self.hang.filter(|hang| match (from, to) {
            (Phase::Migrating { from, .. }, Phase::Started { owner }) => from == owner || hang.what != Hung::Qemu,
            (_, to) => matches!(to, Phase::Migrating { .. }),
        });
    }
}

impl ServiceRecord {
    /// The current hang, if the VM's process is running but it or its guest is unresponsive.
    #[must_use]
    pub fn hang(&self) -> Option<Hang> {
        self.guest.hang
    }

    /// The current hang if QEMU itself is unresponsive, in which case the VM cannot migrate.
    pub(crate) fn hung_qemu(&self) -> Option<Hang> {
        self.hang().filter(|hang| hang.what == Hung::Qemu)
    }

    /// The error of a disk that QEMU has passed on to the guest.
    pub(crate) fn passed_disk_error(&self) -> Option<&str> {
        let VmFault::IoError(disk) = self.fault()? else { return None };
        (!disk.has_paused()).then(|| disk.error())
    }
}

/// What is wrong with a VM that hangs.
pub(crate) fn describe_hang(what: Hung) -> &'static str {
    match what {
        Hung::Guest => "its guest has no heartbeat, and uses neither its disks nor its network",
        Hung::Qemu => "its QEMU does not answer",
        Hung::Program => "its status_program fails",
    }
}

impl Services {
    /// Sets whether the hosts of these VMs must report when their `status_program` health check passes.
    pub(in crate::state) fn await_passes(&mut self, names: &BTreeSet<ServiceName>, awaits: bool) {
        for name in names {
            self.change(name, |record| record.guest.awaits_pass = awaits);
        }
    }
}

impl ManagedService<'_> {
    /// The owner reports that the VM has begun or ceased to hang.
    pub(super) fn note_health(&mut self, owner: NodeId, hang: Option<Hang>, screenshot: Option<&String>) {
        if self.name.is_resource_group()
            || !matches!(self.record.phase, Phase::Started { .. } | Phase::Migrating { .. })
        {
            return;
        }
        let (host_name, time) = (self.host_name(owner), self.context.time);
        let guest = &mut self.record.guest;
        let former = std::mem::replace(&mut guest.hang, hang).map(|hang| hang.what);
        match hang.map(|hang| hang.what) {
            what if what == former => {}
            None => {
                self.observe(owner, EventName::RunsNormally, format!("hangs no more on {host_name}"), Cause::Before)
            }
            Some(what) => {
                guest.restarts.retain(|at| time.since(*at) < DAY);
                if let Some(file) = screenshot {
                    guest.screenshot = Some(Screenshot { node: owner, file: clean(file), time });
                }
                self.observe(
                    owner,
                    EventName::Hangs,
                    format!("hangs on {host_name}: {}", describe_hang(what)),
                    Cause::Root,
                );
            }
        }
    }

    /// The guest has rebooted. That remounts its file systems, so an earlier disk error is cleared.
    pub(super) fn rebooted(&mut self, owner: NodeId) {
        self.observe(owner, EventName::Rebooted, "the guest rebooted itself", Cause::Before);
        self.forget_cpu_of_boot();
        if self.record.passed_disk_error().is_some() && self.context.has(ReplayRule::GuestsAreWatched) {
            self.note_fault(owner, None);
        }
    }

    pub(super) fn recover_hung(&mut self) {
        if let Phase::Started { owner } = self.record.phase {
            self.record.guest.restarts.push(self.context.time);
            let text = format!("is ended on {}, because it hangs", self.host_name(owner));
            self.observe(owner, EventName::EndedForHang, text, Cause::Before);
            self.recover_living(owner, false);
        }
    }

    pub(super) fn count_crash(&mut self) {
        if !self.context.has(ReplayRule::CrashLoopsPause) {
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

    /// Whether the next start must be delayed because of a crash loop.
    ///
    /// A delayed start goes through placement, which has stricter conditions than a restart in place. The delay is
    /// skipped if placement would not choose the current host, because it would otherwise move the VM or keep it down.
    pub(super) fn needs_pause(&self, owner: NodeId) -> bool {
        let is_due = self.record.guest.backoff().is_some_and(|(_, until)| until > self.context.time);
        // Resource groups are not delayed here, because their driver does its own backoff.
        if !is_due || self.name.is_resource_group() || self.context.locked || self.record.has_requests() {
            return false;
        }
        let attempts = PlacementAttempts { prefer: Some(owner), ..PlacementAttempts::default() };
        let trial = ServiceRecord { phase: Phase::WAITING, attempts, last_owner: Some(owner), ..self.record.clone() };
        let place = self.overview().placement_input().map(|input| self.overview().place(self.name, &trial, &input).0);
        matches!(place, Some(Place::On(host)) if host == owner)
    }

    pub(super) fn begin_pause(&mut self) {
        if let Some(((pause, until), crashes)) = self.record.guest.backoff().zip(self.record.guest.crashes)
            && self.record.needs_host()
        {
            self.record.attempts.retry_at = Some(until);
            let text = format!("has crashed {} times in a row, and starts after a pause of {pause}", crashes.in_a_row);
            self.note(EventName::RestartPaused, text, Cause::Before);
        }
    }
}
