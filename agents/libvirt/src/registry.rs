//! The state machine of running domains. It merges the observations of the kernel, of libvirt's events and of lists
//! into exactly one event for each start and each stop.
//!
//! ```text
//!            started / adopted / listed              libvirt: shutdown by the guest, migration
//!  (unknown) ──────────────────────────► running ──────────────────────────────────────────► leaving
//!      │                                    ▲                                                    │
//!      └─ incoming migration ──► arriving ──┘ libvirt: its guest runs here                       │
//!      ▲                                    │ process exited, the reason is unknown              │
//!      │                                    ▼                                                    │
//!      └──────────── Gone ◄──────── waiting for the reason (`report_at`) ◄───────────────────────┘
//! ```
//!
//! The pidfd is the first to show that QEMU has exited, but only libvirt knows why: a crash, a shutdown by the guest,
//! or a completed migration. The difference matters, because the cluster restarts a crashed VM, while a migrated one is
//! already running elsewhere. So `Gone` is held back until the reason arrives or a timeout expires:
//!
//! | situation when the process exits | longest wait |
//! |---|---|
//! | libvirt has announced a shutdown by the guest | none |
//! | the guest was running, and libvirt's event loop has delivered all earlier events | `REASON_WAIT` |
//! | the guest was running, and the event loop has not confirmed that yet | `REASON_WAIT_MAX` |
//! | an event or libvirt's status file shows that the guest was paused, migrating or being stopped | `STOPPED_WAIT` |
//! | a snapshot revert is suspected, or confirmed | `STOPPED_WAIT`, or `REVERT_WAIT` |
//!
//! Without libvirt's reason, an exit is reported as `Died` only if the event loop has caught up and the guest was running
//! to the end. libvirt pauses a guest before it completes a migration or a save, so neither can look like that.
//!
//! A signal to QEMU is no reason. libvirt sends one itself at the end of a migration, a save and a revert, and its newer
//! versions then report it exactly as they report an administrator's `kill`.
//!
//! A domain is never reported as gone while its process is alive, because libvirt's event about a stop may arrive after
//! the domain has been started again. This module is pure: the caller passes the time, and whether a process is alive.

#[cfg(test)]
mod tests;

use crate::native::{Change, Stopped};
use belay_proto::agent::{AgentEvent, Domain, DomainState, Witness};
use belay_proto::entry::GoneReason;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The minimum time for which the report of an exit waits for the reason. libvirt's events arrive on another thread, so
/// the report also waits until the event loop has delivered all earlier ones, up to [`REASON_WAIT_MAX`].
pub(crate) const REASON_WAIT: Duration = Duration::from_millis(2);

/// The longest wait for libvirt's event loop, which may be slow on a busy machine, or hang.
const REASON_WAIT_MAX: Duration = Duration::from_millis(200);

/// How long the report waits for libvirt's `Stopped` event, which can take seconds on a busy machine. These cases
/// need it:
///
/// * The guest was paused. Only libvirt knows whether an outgoing migration has completed, or whether the guest of an
///   incoming one has run here.
/// * The guest powered itself off. libvirt records that in the status file, kills the process, and only then sends its
///   event.
/// * QEMU got a signal, and only that event says who sent it, and why.
const STOPPED_WAIT: Duration = Duration::from_secs(10);

/// How long a stopped domain is remembered, so that a stale list cannot make it look alive again.
const REMEMBER_GONE_FOR: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(crate) struct Running {
    pub(crate) name: String,
    pub(crate) pid: Option<u32>,
    /// It is the target of a migration, and its guest has not run here yet. The daemon has not been told that it
    /// started.
    pub(crate) arriving: bool,
    /// Only its process has been seen so far, so it may still turn out to be the target of a migration.
    unclear: bool,
    since: Instant,
    paused: bool,
    leaving: Option<Leaving>,
    /// When its process exited, if `Gone` is still waiting for the reason.
    died: Option<Instant>,
    /// When the process exited, libvirt's status file did not show a running guest, although the events about that may
    /// still be on their way.
    had_ceased_to_run: bool,
    /// QEMU is exiting because of a signal. libvirt calls that a shutdown too, but it is not one by the guest.
    signalled: bool,
    revert: Option<Revert>,
}

/// Why the domain's process is expected to exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leaving {
    GuestShutdown,
    /// An outgoing migration is in progress.
    Migrated,
}

/// A domain that libvirt, a list or a pid file shows as running.
#[derive(Clone, Debug)]
pub(crate) struct SeenDomain<'a> {
    pub(crate) name: &'a str,
    pub(crate) uuid: &'a str,
    pub(crate) pid: Option<u32>,
    pub(crate) state: DomainState,
}

impl SeenDomain<'_> {
    fn is_paused(&self) -> bool {
        !matches!(self.state, DomainState::Running | DomainState::ShuttingDown | DomainState::Alive)
    }
}

/// All running domains, by UUID.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    running: BTreeMap<String, Running>,
    gone: BTreeMap<String, (Instant, GoneReason)>,
    /// libvirt has delivered all events up to this time.
    flushed: Option<Instant>,
}

impl Registry {
    pub(crate) fn get(&self, uuid: &str) -> Option<&Running> {
        self.running.get(uuid).filter(|r| r.died.is_none())
    }

    /// The domain with this name, and its UUID.
    pub(crate) fn by_name(&self, name: &str) -> Option<(&String, &Running)> {
        self.running.iter().find(|(_, r)| r.name == name && r.died.is_none())
    }

    /// All domains and their UUIDs.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Running)> {
        self.running.iter().filter(|(_, r)| r.died.is_none())
    }

    /// Records a running domain. Returns [`AgentEvent::Started`] if the daemon does not know it as running yet.
    pub(crate) fn seen(&mut self, seen: &SeenDomain<'_>, now: Instant) -> Vec<AgentEvent> {
        let mut events = Vec::new();
        if let Some(known) = self.running.get_mut(seen.uuid) {
            if let Some(events) = known.seen_in_revert(seen) {
                return events;
            }
            let same = known.died.is_none() && (seen.pid.is_none() || known.pid.is_none() || known.pid == seen.pid);
            if same {
                known.pid = known.pid.or(seen.pid);
                if seen.state == DomainState::Alive {
                    // `Alive` only says that the process exists, so keep what is known about the guest.
                    return events;
                }
                known.paused = seen.is_paused();
                known.arriving |= std::mem::take(&mut known.unclear) && seen.state == DomainState::Incoming;
                if seen.state != DomainState::Incoming && std::mem::take(&mut known.arriving) {
                    events.push(AgentEvent::Started { name: known.name.clone(), pid: known.pid });
                }
                return events;
            }
            // The domain has a new process, so report the exit of the old one first.
            events.extend(self.end(seen.uuid, GoneReason::Died, Witness::Pidfd, now));
        }
        let (name, since) = (seen.name.to_owned(), now);
        let (arriving, paused) = (seen.state == DomainState::Incoming, seen.is_paused());
        let unclear = seen.state == DomainState::Alive;
        let running = Running {
            name,
            pid: seen.pid,
            arriving,
            unclear,
            since,
            paused,
            leaving: None,
            died: None,
            had_ceased_to_run: false,
            signalled: false,
            revert: None,
        };
        self.running.insert(seen.uuid.to_owned(), running);
        if !arriving {
            events.push(AgentEvent::Started { name: seen.name.to_owned(), pid: seen.pid });
        }
        events
    }

    /// Whether the domain stopped after `asked`, in which case a list requested at that time is stale for it.
    pub(crate) fn gone_since(&self, uuid: &str, asked: Instant) -> bool {
        self.gone.get(uuid).is_some_and(|(gone, _)| *gone >= asked)
    }

    /// Why a domain stopped that was running at `since`. `None` while it is running or the reason is not known yet.
    pub(crate) fn stop_reason_since(&self, uuid: &str, since: Instant) -> Option<GoneReason> {
        self.gone.get(uuid).filter(|(gone, _)| *gone >= since && !self.running.contains_key(uuid)).map(|(_, why)| *why)
    }

    /// Whether the domain's process has exited, and `Gone` has not been reported yet.
    pub(crate) fn waits_for_reason(&self, uuid: &str) -> bool {
        self.running.get(uuid).is_some_and(|running| running.died.is_some())
    }

    /// Records that a list requested at `asked` lacks this domain, which has no local process. Ignored if the domain
    /// started after that.
    pub(crate) fn missing(&mut self, uuid: &str, asked: Instant, now: Instant) -> Vec<AgentEvent> {
        let predates_list = self.running.get(uuid).is_some_and(|r| r.since < asked);
        if predates_list { self.end(uuid, GoneReason::Missing, Witness::List, now) } else { Vec::new() }
    }

    /// Records the exit of a process. Returns `Gone` at once if the reason is known; otherwise a libvirt event or
    /// [`Registry::report_deaths`] does so later.
    ///
    /// `has_ceased_to_run` tells whether libvirt has noted that the guest with the given name is paused or stopping.
    pub(crate) fn process_died(
        &mut self,
        pid: u32,
        has_ceased_to_run: impl FnOnce(&str) -> bool,
        now: Instant,
    ) -> Vec<AgentEvent> {
        let Some((uuid, running)) = self.running.iter_mut().find(|(_, r)| r.pid == Some(pid)) else {
            return Vec::new();
        };
        match running.leaving {
            Some(Leaving::GuestShutdown) => {
                let uuid = uuid.clone();
                self.end(&uuid, GoneReason::Died, Witness::Pidfd, now)
            }
            Some(Leaving::Migrated) | None => {
                running.died.get_or_insert(now);
                running.had_ceased_to_run = has_ceased_to_run(&running.name);
                Vec::new()
            }
        }
    }

    /// Records that libvirt has delivered all events up to `asked`.
    pub(crate) fn flushed(&mut self, asked: Instant) {
        self.flushed = self.flushed.max(Some(asked));
    }

    /// When to report an exit even if no reason has arrived.
    fn report_at(&self, running: &Running, died: Instant) -> Instant {
        died + match () {
            () if running.revert == Some(Revert::Certain) => REVERT_WAIT,
            () if running.revert.is_some() => STOPPED_WAIT,
            () if running.may_have_moved() => STOPPED_WAIT,
            () if self.events_flushed_until(died) => REASON_WAIT,
            () => REASON_WAIT_MAX,
        }
    }

    /// Whether libvirt's event loop has delivered all events up to the time of the exit.
    fn events_flushed_until(&self, died: Instant) -> bool {
        self.flushed.is_some_and(|flushed| flushed >= died)
    }

    /// Reports the exits that have waited long enough for a reason. If libvirt had no chance to deliver the reason, the
    /// domain may have migrated, so it is reported as `Missing` rather than `Died`.
    pub(crate) fn report_deaths(&mut self, now: Instant) -> Vec<AgentEvent> {
        let due = self.running.iter().filter_map(|(uuid, running)| {
            let died = running.died.filter(|died| now >= self.report_at(running, *died))?;
            let certain = self.events_flushed_until(died) && !running.may_have_moved();
            Some((uuid.clone(), if certain { GoneReason::Died } else { GoneReason::Missing }))
        });
        let due: Vec<(String, GoneReason)> = due.collect();
        due.iter().flat_map(|(uuid, why)| self.end(uuid, *why, Witness::Pidfd, now)).collect()
    }

    /// When to call [`Registry::report_deaths`] next.
    pub(crate) fn next_report(&self) -> Option<Instant> {
        self.running.values().filter_map(|running| Some(self.report_at(running, running.died?))).min()
    }

    /// Handles a libvirt event, except for the start of a new process, which goes to `seen`. `alive` tells whether the
    /// domain's process is alive.
    pub(crate) fn libvirt_event(&mut self, uuid: &str, change: &Change, alive: bool, now: Instant) -> Vec<AgentEvent> {
        let Some(running) = self.running.get_mut(uuid) else { return Vec::new() };
        let name = running.name.clone();
        match change {
            // libvirt finishes a revert by defining the domain from the snapshot. If no process has started before
            // that, the guest was off in the snapshot.
            Change::Redefined if running.waits_for_process() => {
                self.end(uuid, GoneReason::GuestShutdown, Witness::Libvirt, now)
            }
            // libvirt sends `Started` even if the revert has failed to start a process.
            Change::Started { .. } if running.waits_for_process() => {
                self.end(uuid, GoneReason::Died, Witness::Libvirt, now)
            }
            Change::Started { .. } | Change::Redefined => Vec::new(),
            // The target of a migration is paused until the switchover, and the daemon does not know it as running yet.
            Change::Paused { .. } if running.arriving => Vec::new(),
            Change::Paused { why } => {
                running.paused = true;
                if *why == "migration" {
                    running.leaving = Some(Leaving::Migrated);
                }
                vec![AgentEvent::Paused { name, why: (*why).to_owned() }]
            }
            Change::Resumed if std::mem::take(&mut running.arriving) => {
                (running.leaving, running.paused) = (None, false);
                let received = AgentEvent::Received { name: name.clone(), runs: true };
                vec![AgentEvent::Started { name, pid: running.pid }, received]
            }
            Change::Resumed => {
                (running.leaving, running.signalled) = (None, false);
                // libvirt also sends this event at every start.
                if std::mem::take(&mut running.paused) { vec![AgentEvent::Resumed { name }] } else { Vec::new() }
            }
            Change::Panicked { paused } => {
                running.paused |= paused;
                let paused = paused.then(|| AgentEvent::Paused { name: name.clone(), why: "crashed".to_owned() });
                std::iter::once(AgentEvent::Panicked { name }).chain(paused).collect()
            }
            Change::ShuttingDown { by_guest: false } => {
                running.signalled = true;
                Vec::new()
            }
            Change::ShuttingDown { by_guest: true } => {
                running.leaving = Some(Leaving::GuestShutdown);
                let mut events = vec![AgentEvent::ShuttingDown { name }];
                if running.died.is_some() {
                    events.extend(self.end(uuid, GoneReason::Died, Witness::Pidfd, now));
                }
                events
            }
            // A late event about an earlier process of this domain, or one that precedes the exit. The pidfd reports
            // the exit of the current process.
            Change::Stopped { .. } if alive => Vec::new(),
            Change::Stopped { why: Stopped::Reverted } => {
                (running.revert, running.died) = (Some(Revert::Certain), Some(now));
                Vec::new()
            }
            Change::Stopped { why } => {
                let witness = if running.died.is_some() { Witness::Pidfd } else { Witness::Libvirt };
                let why = match why {
                    Stopped::Migrated => GoneReason::Migrated,
                    Stopped::Saved => GoneReason::Saved,
                    _ if running.leaving == Some(Leaving::Migrated) => GoneReason::Interrupted,
                    Stopped::Shutdown if !running.signalled => GoneReason::GuestShutdown,
                    Stopped::Shutdown | Stopped::Otherwise | Stopped::Reverted => GoneReason::Died,
                };
                self.end(uuid, why, witness, now)
            }
            Change::Rebooted => {
                running.leaving = None;
                vec![AgentEvent::Rebooted { name }]
            }
            Change::IoError { detail } => vec![AgentEvent::IoError { name, detail: detail.clone() }],
        }
    }

    /// Records that a migration has started or failed. libvirt's events are not enough for this, because it reports no
    /// pause for the migration of a guest that was paused already.
    pub(crate) fn set_migrating(&mut self, uuid: &str, migrating: bool) {
        let Some(running) = self.running.get_mut(uuid) else { return };
        match (migrating, running.leaving) {
            (true, None) => running.leaving = Some(Leaving::Migrated),
            (false, Some(Leaving::Migrated)) => running.leaving = None,
            _ => {}
        }
    }

    /// Removes a domain and returns the event for that. A reason that libvirt announced earlier (`leaving`) overrides
    /// `why`.
    fn end(&mut self, uuid: &str, why: GoneReason, witness: Witness, now: Instant) -> Vec<AgentEvent> {
        let Some(running) = self.running.remove(uuid) else { return Vec::new() };
        self.gone.retain(|_, (gone, _)| now.duration_since(*gone) < REMEMBER_GONE_FOR);
        let why = match running.leaving {
            _ if running.arriving => why,
            Some(Leaving::GuestShutdown) => GoneReason::GuestShutdown,
            Some(Leaving::Migrated) if why != GoneReason::Interrupted => GoneReason::Migrated,
            Some(Leaving::Migrated) | None => why,
        };
        if running.arriving {
            self.gone.insert(uuid.to_owned(), (now, GoneReason::Missing));
            // Report a failed incoming migration only if that is certain. If libvirt has said nothing, the guest may
            // have run here for a moment.
            let certain = why != GoneReason::Missing;
            return certain.then_some(AgentEvent::Received { name: running.name, runs: false }).into_iter().collect();
        }
        self.gone.insert(uuid.to_owned(), (now, why));
        vec![AgentEvent::Gone { name: running.name, why, pid: running.pid, witness }]
    }
}

impl Running {
    /// Whether the guest is not known to have been running until its process exited. It may then be running on another
    /// host now or, as the target of a migration, have run here for a moment.
    fn may_have_moved(&self) -> bool {
        self.paused || self.had_ceased_to_run || self.signalled || self.leaving == Some(Leaving::Migrated)
    }
}

/// How long a domain may be without a process while libvirt reverts its disks. A timeout is needed because libvirt
/// sends no event if that fails.
const REVERT_WAIT: Duration = Duration::from_secs(120);

/// A snapshot revert in progress. `virsh snapshot-revert` kills the domain's process and starts another one. The daemon
/// is told only of the new process, so that the cluster neither counts a crash nor starts the VM elsewhere meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Revert {
    /// When the process exited, libvirt had a job that could be a revert.
    Possible,
    /// libvirt's event has confirmed the revert.
    Certain,
}

impl Registry {
    /// Marks the domain of an exited process as possibly being reverted, if `may_revert` says so for its name.
    pub(crate) fn suspect_revert(&mut self, pid: u32, may_revert: impl FnOnce(&str) -> bool) {
        if let Some(running) = self.running.values_mut().find(|running| running.pid == Some(pid))
            && !running.arriving
            && may_revert(&running.name)
        {
            running.revert.get_or_insert(Revert::Possible);
        }
    }

    /// Lists each domain that is being reverted as `Alive`, although it may have no process at the moment.
    pub(crate) fn add_reverting(&self, list: &mut Vec<Domain>) {
        for (uuid, running) in self.running.iter().filter(|(_, running)| running.revert.is_some()) {
            list.retain(|domain| domain.uuid != *uuid);
            let (name, uuid, pid) = (running.name.clone(), uuid.clone(), running.pid);
            list.push(Domain { name, uuid, state: DomainState::Alive, paused: None, pid, size: None });
        }
    }
}

impl Running {
    fn waits_for_process(&self) -> bool {
        self.revert == Some(Revert::Certain) && self.died.is_some()
    }

    /// The events for a domain that is seen during its revert. `None` if there is no revert.
    fn seen_in_revert(&mut self, seen: &SeenDomain<'_>) -> Option<Vec<AgentEvent>> {
        self.revert?;
        if self.died.is_some() && seen.pid.is_some() && seen.pid == self.pid {
            // A stale list, which still shows the process that has exited.
            return Some(Vec::new());
        }
        (self.pid, self.paused) = (seen.pid, seen.is_paused());
        (self.had_ceased_to_run, self.signalled) = (false, false);
        // The new process can take minutes to load the guest's memory, and looks like an incoming migration meanwhile.
        // The revert lasts until then.
        self.revert = (seen.state == DomainState::Incoming).then_some(Revert::Certain);
        Some(
            self.died
                .take()
                .map(|_| AgentEvent::Started { name: self.name.clone(), pid: self.pid })
                .into_iter()
                .collect(),
        )
    }
}
