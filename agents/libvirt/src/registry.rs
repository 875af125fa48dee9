//! Tracks the running domains. It combines the reports of the kernel, libvirt and lists into one event for each thing
//! that happened.
//!
//! ```text
//!            started / adopted / listed              libvirt: shutdown by the guest, migration
//!  (unknown) ──────────────────────────► running ──────────────────────────────────────────► leaving
//!      │                                    ▲                                                    │
//!      └─ a migration brings it ► arriving ─┘ libvirt: its guest runs here                       │
//!      ▲                                    │ process died, the reason is unknown                │
//!      │                                    ▼                                                    │
//!      └──────────── Gone ◄──────── dying, for REASON_WAIT at most ◄── (no hold needed) ────────────────┘
//! ```
//!
//! This module is pure: the caller passes the time, and whether a process is alive. It never reports a domain as gone
//! while its process is alive: libvirt's notice about the end of a domain may arrive after the domain was started
//! again.

#[cfg(test)]
mod tests;

use crate::native::{Change, Stopped};
use belay_proto::agent::{AgentEvent, Domain, DomainState, Witness};
use belay_proto::entry::GoneReason;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long the report of a death waits for the reason. libvirt's events arrive on another thread, so the report also
/// waits until its event loop has delivered all earlier ones, but not longer than [`REASON_WAIT_MAX`].
pub(crate) const REASON_WAIT: Duration = Duration::from_millis(2);

/// The longest wait for libvirt's event loop, which may be slow on a busy machine, or hang.
const REASON_WAIT_MAX: Duration = Duration::from_millis(200);

/// How long the report waits for libvirt's own word about an end. On a busy machine that takes seconds. Two ends need it:
///
/// * A guest stood still. Only libvirt knows whether a migration was completed, and whether the guest has run here.
/// * A guest powered itself off. libvirt notes that in a file, ends the process, and only then sends its event.
const STOPPED_WAIT: Duration = Duration::from_secs(10);

/// How long the end of a domain is remembered. An older list must not make the domain look alive again.
const REMEMBER_GONE_FOR: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(crate) struct Running {
    pub(crate) name: String,
    pub(crate) pid: Option<u32>,
    /// A migration brings it here, and its guest has not run here yet. The daemon does not know it as running.
    pub(crate) arriving: bool,
    /// Only its process is known so far. A migration may be bringing it.
    unclear: bool,
    since: Instant,
    paused: bool,
    leaving: Option<Leaving>,
    died: Option<Instant>,
    /// libvirt knew of the end when the process died, so its event is on the way.
    end_is_noted: bool,
    revert: Option<Revert>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leaving {
    GuestShutdown,
    Told,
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
    /// libvirt has delivered all events until this moment.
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

    /// Notes a running domain. Returns [`AgentEvent::Started`] if it was not known.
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
                    // libvirt does not answer, so the guest counts as before.
                    return events;
                }
                known.paused = seen.is_paused();
                known.arriving |= std::mem::take(&mut known.unclear) && seen.state == DomainState::Incoming;
                if seen.state != DomainState::Incoming && std::mem::take(&mut known.arriving) {
                    events.push(AgentEvent::Started { name: known.name.clone(), pid: known.pid });
                }
                return events;
            }
            // It has a new process, so this first reports the end of the old one.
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
            end_is_noted: false,
            revert: None,
        };
        self.running.insert(seen.uuid.to_owned(), running);
        if !arriving {
            events.push(AgentEvent::Started { name: seen.name.to_owned(), pid: seen.pid });
        }
        events
    }

    /// Whether the domain ended after `asked`, so that a list from that moment is too old for it.
    pub(crate) fn gone_since(&self, uuid: &str, asked: Instant) -> bool {
        self.gone.get(uuid).is_some_and(|(gone, _)| *gone >= asked)
    }

    /// Why a domain ended that ran at `since`. `None` while it runs or the reason is not known yet.
    pub(crate) fn end_since(&self, uuid: &str, since: Instant) -> Option<GoneReason> {
        self.gone.get(uuid).filter(|(gone, _)| *gone >= since && !self.running.contains_key(uuid)).map(|(_, why)| *why)
    }

    /// Whether the domain's process is dead, and its end is not reported yet.
    pub(crate) fn waits_for_reason(&self, uuid: &str) -> bool {
        self.running.get(uuid).is_some_and(|running| running.died.is_some())
    }

    /// Notes that a list from `asked` does not contain this domain, which has no process on this machine.
    pub(crate) fn missing(&mut self, uuid: &str, asked: Instant, now: Instant) -> Vec<AgentEvent> {
        let judged = self.running.get(uuid).is_some_and(|r| r.since < asked);
        if judged { self.end(uuid, GoneReason::Missing, Witness::List, now) } else { Vec::new() }
    }

    /// Notes the end of a process. Reports the end of its domain at once if the reason is known, and otherwise in
    /// [`Registry::report_deaths`]. `end_is_noted` says whether libvirt knows of the end of the domain with that name.
    pub(crate) fn process_died(
        &mut self,
        pid: u32,
        end_is_noted: impl FnOnce(&str) -> bool,
        now: Instant,
    ) -> Vec<AgentEvent> {
        let Some((uuid, running)) = self.running.iter_mut().find(|(_, r)| r.pid == Some(pid)) else {
            return Vec::new();
        };
        match running.leaving {
            Some(Leaving::GuestShutdown | Leaving::Told) => {
                let uuid = uuid.clone();
                self.end(&uuid, GoneReason::Died, Witness::Pidfd, now)
            }
            Some(Leaving::Migrated) | None => {
                running.died.get_or_insert(now);
                running.end_is_noted = end_is_noted(&running.name);
                Vec::new()
            }
        }
    }

    /// Notes that libvirt has delivered all events until `asked`.
    pub(crate) fn flushed(&mut self, asked: Instant) {
        self.flushed = self.flushed.max(Some(asked));
    }

    /// When to report a death even without a reason.
    fn report_at(&self, running: &Running, died: Instant) -> Instant {
        died + match () {
            () if running.revert == Some(Revert::Certain) => REVERT_WAIT,
            () if running.revert.is_some() => STOPPED_WAIT,
            () if running.may_have_moved() || running.end_is_noted => STOPPED_WAIT,
            () if self.heard(died) => REASON_WAIT,
            () => REASON_WAIT_MAX,
        }
    }

    /// Whether libvirt has delivered all its events about a death at that moment.
    fn heard(&self, died: Instant) -> bool {
        self.flushed.is_some_and(|flushed| flushed >= died)
    }

    /// Reports the deaths that have waited long enough for a reason. If libvirt had no chance to deliver the reason,
    /// the domain may have migrated, so this reports it as missing, not as dead.
    pub(crate) fn report_deaths(&mut self, now: Instant) -> Vec<AgentEvent> {
        let due = self.running.iter().filter_map(|(uuid, running)| {
            let died = running.died.filter(|died| now >= self.report_at(running, *died))?;
            let certain = self.heard(died) && !running.may_have_moved();
            Some((uuid.clone(), if certain { GoneReason::Died } else { GoneReason::Missing }))
        });
        let due: Vec<(String, GoneReason)> = due.collect();
        due.iter().flat_map(|(uuid, why)| self.end(uuid, *why, Witness::Pidfd, now)).collect()
    }

    /// When to call [`Registry::report_deaths`] next.
    pub(crate) fn next_report(&self) -> Option<Instant> {
        self.running.values().filter_map(|running| Some(self.report_at(running, running.died?))).min()
    }

    /// Handles an event of libvirt, except the start of a process. `alive` says whether the domain's process is alive.
    pub(crate) fn libvirt_event(&mut self, uuid: &str, change: &Change, alive: bool, now: Instant) -> Vec<AgentEvent> {
        let Some(running) = self.running.get_mut(uuid) else { return Vec::new() };
        let name = running.name.clone();
        match change {
            // libvirt ends a revert with the snapshot's definition. Without a start before, the guest was off then.
            Change::Redefined if running.waits_for_process() => {
                self.end(uuid, GoneReason::GuestShutdown, Witness::Libvirt, now)
            }
            // libvirt also reports the start if it has failed.
            Change::Started { .. } if running.waits_for_process() => {
                self.end(uuid, GoneReason::Died, Witness::Libvirt, now)
            }
            Change::Started { .. } | Change::Redefined => Vec::new(),
            // Its guest has not run here yet.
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
                running.leaving = None;
                // libvirt also sends this event at every start.
                if std::mem::take(&mut running.paused) { vec![AgentEvent::Resumed { name }] } else { Vec::new() }
            }
            Change::Panicked { paused } => {
                running.paused |= paused;
                let paused = paused.then(|| AgentEvent::Paused { name: name.clone(), why: "crashed".to_owned() });
                std::iter::once(AgentEvent::Panicked { name }).chain(paused).collect()
            }
            Change::ShuttingDown { by_guest } => {
                running.leaving = Some(if *by_guest { Leaving::GuestShutdown } else { Leaving::Told });
                let mut events = if *by_guest { vec![AgentEvent::ShuttingDown { name }] } else { Vec::new() };
                if running.died.is_some() {
                    events.extend(self.end(uuid, GoneReason::Died, Witness::Pidfd, now));
                }
                events
            }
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
                    Stopped::Shutdown => GoneReason::GuestShutdown,
                    Stopped::Otherwise | Stopped::Reverted => GoneReason::Died,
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

    /// Notes that a migration has started or failed. For a domain that was already paused, libvirt sends no event about
    /// it.
    pub(crate) fn set_migrating(&mut self, uuid: &str, migrating: bool) {
        let Some(running) = self.running.get_mut(uuid) else { return };
        match (migrating, running.leaving) {
            (true, None) => running.leaving = Some(Leaving::Migrated),
            (false, Some(Leaving::Migrated)) => running.leaving = None,
            _ => {}
        }
    }

    /// Removes a domain and reports its end. A reason that libvirt announced before counts more than `why`.
    fn end(&mut self, uuid: &str, why: GoneReason, witness: Witness, now: Instant) -> Vec<AgentEvent> {
        let Some(running) = self.running.remove(uuid) else { return Vec::new() };
        self.gone.retain(|_, (gone, _)| now.duration_since(*gone) < REMEMBER_GONE_FOR);
        let why = match running.leaving {
            _ if running.arriving => why,
            Some(Leaving::GuestShutdown) => GoneReason::GuestShutdown,
            Some(Leaving::Told) => GoneReason::Died,
            Some(Leaving::Migrated) if why != GoneReason::Interrupted => GoneReason::Migrated,
            Some(Leaving::Migrated) | None => why,
        };
        if running.arriving {
            self.gone.insert(uuid.to_owned(), (now, GoneReason::Missing));
            // Without libvirt's word, its guest may have run.
            let certain = why != GoneReason::Missing;
            return certain.then_some(AgentEvent::Received { name: running.name, runs: false }).into_iter().collect();
        }
        self.gone.insert(uuid.to_owned(), (now, why));
        vec![AgentEvent::Gone { name: running.name, why, pid: running.pid, witness }]
    }
}

impl Running {
    /// Whether its guest stood still, so that it may run on another host now, or has run here for a moment.
    fn may_have_moved(&self) -> bool {
        self.paused || self.leaving == Some(Leaving::Migrated)
    }
}

/// How long a domain may be without a process, while libvirt reverts its disks. libvirt has no event if that fails.
const REVERT_WAIT: Duration = Duration::from_secs(120);

/// `virsh snapshot-revert` ends the process of a domain and starts another one. The daemon hears only of the new process, so that
/// the cluster neither counts a crash nor starts the VM elsewhere meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Revert {
    /// libvirt had such a job when the process ended.
    Possible,
    /// libvirt has said so.
    Certain,
}

impl Registry {
    /// A process has ended. `may_revert` says whether libvirt may be reverting the domain with that name.
    pub(crate) fn suspect_revert(&mut self, pid: u32, may_revert: impl FnOnce(&str) -> bool) {
        if let Some(running) = self.running.values_mut().find(|running| running.pid == Some(pid))
            && !running.arriving
            && may_revert(&running.name)
        {
            running.revert.get_or_insert(Revert::Possible);
        }
    }

    /// Makes a list show the domains as alive that libvirt reverts.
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
            // The list is older than the end of that process.
            return Some(Vec::new());
        }
        (self.pid, self.paused, self.end_is_noted) = (seen.pid, seen.is_paused(), false);
        // The new process can take minutes to load the guest's memory.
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
