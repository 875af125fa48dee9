//! Makes a VM's last host compare its definition before it starts, stops or migrates the VM.
//!
//! A script may edit a VM and restart it in the same moment, and libvirt has no event for many edits. The start could
//! then overtake the report of the edit, and boot the old definition or an old image. So the work waits for a comparison
//! that has nothing more to report. For a VM that was off on purpose, the probe that precedes a start on another host
//! waits too.

use super::Definitions;
use crate::Moment;
use crate::vm::job::{Kind, WorkId};
use belay_proto::agent::CallKind;
use belay_proto::{DefinitionText, ServiceName};
use std::time::Duration;

/// How long work waits at most, which is enough for the pending call and the VM's own one to time out. A change that it
/// has missed is kept aside, with an alarm.
const WAIT: Duration = Duration::from_secs(20);
/// The same for a restart, because its VM is down meanwhile. It does not apply once a change has been found, or to a VM
/// that was off on purpose, whose disks may have been moved meanwhile.
const WAIT_OF_RESTART: Duration = Duration::from_secs(5);

/// Work that is waiting for a comparison.
#[derive(Debug)]
pub(super) struct Hold {
    work: WorkId,
    since: Moment,
    until: Moment,
    /// The pending call is about its VM, and was made after the work was listed.
    pub(super) is_asked: bool,
}

impl Definitions {
    /// Whether this work has to wait for a comparison, which then goes before all others.
    pub(in crate::vm) fn holds_back(&mut self, now: Moment, work: &WorkId) -> bool {
        let vm = &work.service;
        let Some(stored) = self.stored(vm).filter(|stored| stored.is_last_host) else { return false };
        let needs_comparison = match work.kind {
            Kind::Start | Kind::Stop => true,
            Kind::Migrate => !stored.in_file || stored.adopts_edits,
            Kind::Probe => stored.has_rested,
            Kind::HandOver | Kind::StopStray => false,
        };
        if !needs_comparison || self.compared_for.get(vm) == Some(work) {
            return false;
        }
        let until = now + if work.kind == Kind::Start && !stored.has_rested { WAIT_OF_RESTART } else { WAIT };
        if self.holds.get(vm).is_none_or(|hold| hold.work != *work) {
            self.holds.insert(vm.clone(), Hold { work: work.clone(), since: now, until, is_asked: false });
            self.due.insert(vm.clone());
        }
        true
    }

    /// Whether a call has to be put off, because work is waiting for this VM.
    ///
    /// A `Define` goes before a stop. Otherwise it would be made just after the stop, which is when a script edits the
    /// VM, and libvirt lets one definition overwrite the other without a trace.
    pub(super) fn gives_way(&self, vm: &ServiceName, call: &CallKind) -> bool {
        self.holds
            .get(vm)
            .is_some_and(|hold| !(hold.work.kind == Kind::Stop && matches!(call, CallKind::Define { .. })))
    }

    /// Ends the wait of a VM's work if the pending call was made for it. After a report it goes on waiting, for the
    /// comparison that follows the cluster's change.
    pub(super) fn note_comparison(&mut self, vm: &ServiceName, has_reported: bool) {
        let Some(hold) = self.holds.get_mut(vm) else { return };
        if std::mem::take(&mut hold.is_asked) && !has_reported {
            hold.until = Moment::default();
        }
    }

    /// Gives a change that has been found the time to take effect.
    pub(super) fn prolong_hold(&mut self, vm: &ServiceName) {
        self.holds.get_mut(vm).into_iter().for_each(|hold| hold.until = hold.since + WAIT);
    }

    /// Lets the work go whose wait is over. Returns whether there was any.
    pub(in crate::vm) fn release(&mut self, now: Moment) -> bool {
        let waiting = self.holds.len();
        self.holds.retain(|vm, hold| {
            if hold.until <= now {
                self.compared_for.insert(vm.clone(), hold.work.clone());
            }
            now < hold.until
        });
        self.holds.len() < waiting
    }

    /// When the next wait or the next sweep is due.
    pub(in crate::vm) fn wake_at(&self) -> Moment {
        self.holds.values().map(|hold| hold.until).fold(self.next_check, Moment::min)
    }

    /// The changes whose images a start must not ignore, including one whose report is still on its way.
    pub(in crate::vm) fn undecided(&self, vm: &ServiceName) -> Vec<DefinitionText> {
        let Some(stored) = self.stored(vm).filter(|stored| stored.has_rested) else { return Vec::new() };
        let latest = self.changes.get(vm).and_then(|record| record.latest.as_ref());
        let unreported = latest.filter(|text| stored.found.as_ref() != Some(text));
        unreported.into_iter().chain(&stored.undecided).cloned().collect()
    }
}
