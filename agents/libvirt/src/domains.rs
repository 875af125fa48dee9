//! Thread-safe tracking of this hypervisor's running domains: the `Registry`, and the pidfds of their QEMU processes.
//!
//! All observations arrive here: libvirt's events, process exits from the `watch` thread, lists, and calls that have
//! started a domain. The resulting events are queued for the daemon under the same lock that protects the registry, so
//! the daemon gets them in the order in which the agent learned of them.

use crate::emulators::{Emulator, Emulators};
use crate::local_state::LocalStateFiles;
use crate::migration_deadline;
use crate::native::{self, Change, Notice, Row};
use crate::output::Output;
use crate::registry::{Registry, SeenDomain};
use belay_config::definition::{Drive, SignsOfLife};
use belay_proto::agent::{AgentEvent, Domain, DomainState};
use belay_proto::entry::GoneReason;
use belay_system::Waker;
use belay_system::lock;
use belay_system::process::Pidfd;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

/// How long `stop_reason_since` waits for the registry to notice that a domain has stopped.
const NOTICED_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Domains {
    inner: Mutex<Inner>,
    /// Notified whenever a domain may have stopped.
    changed: Condvar,
    pub(crate) emulators: Emulators,
    /// `None` if the hypervisor keeps no files on this machine.
    pub(crate) local_state: Option<Arc<LocalStateFiles>>,
    output: Arc<Output>,
    /// Wakes the `watch` thread, so that it rebuilds the set of pidfds that it polls.
    pub(crate) waker: Waker,
    /// The channel for libvirt's notices, needed to request a [`Notice::Flushed`] after a process has exited.
    notices: OnceLock<Sender<Notice>>,
}

#[derive(Debug, Default)]
struct Inner {
    registry: Registry,
    processes: BTreeMap<u32, Arc<Pidfd>>,
}

impl Domains {
    pub(crate) fn new(
        emulators: Emulators,
        local_state: Option<Arc<LocalStateFiles>>,
        output: Arc<Output>,
        waker: Waker,
    ) -> Self {
        let (inner, changed, notices) = (Mutex::default(), Condvar::new(), OnceLock::new());
        Self { inner, changed, emulators, local_state, output, waker, notices }
    }

    pub(crate) fn set_notices(&self, notices: &Sender<Notice>) {
        // `ConnectionManager` calls this only once, when it starts.
        let _ = self.notices.set(notices.clone());
    }

    /// Whether each running domain has a process on this machine. False for remote and test hypervisors.
    pub(crate) fn sees_processes(&self) -> bool {
        self.emulators.are_visible()
    }

    /// Finds a domain's running process by its pid file and its command line.
    pub(crate) fn emulator(&self, name: &str, uuid: &str) -> Option<Emulator> {
        self.emulators.find(name, uuid)
    }

    /// The running process of the domain with this name, even if libvirt does not know the domain.
    pub(crate) fn live_process(&self, name: &str) -> Option<Arc<Pidfd>> {
        let known = {
            let inner = lock(&self.inner);
            inner.registry.by_name(name).and_then(|(uuid, _)| inner.process(uuid))
        };
        known.filter(|process| !process.has_ended()).or_else(|| {
            let found = self.emulators.named(name)?;
            Some(found.process)
        })
    }

    /// Records that a domain is running. Returns its pid, if it has a process on this machine.
    pub(crate) fn note_started(&self, name: &str, uuid: &str, state: DomainState) -> Option<u32> {
        let found = self.emulators.find(name, uuid);
        if found.is_none() && self.sees_processes() {
            // The observation is stale: the domain's process has already exited.
            return None;
        }
        let mut inner = lock(&self.inner);
        let pid = inner.watch(found);
        let events = inner.registry.seen(&SeenDomain { name, uuid, pid, state }, Instant::now());
        self.send_events(&mut inner, events);
        self.waker.wake();
        pid
    }

    /// Handles a libvirt event about a domain.
    pub(crate) fn libvirt_event(&self, name: &str, uuid: &str, change: &Change) {
        if let Change::Started { arriving } = change {
            if *arriving && let Some(local_state) = &self.local_state {
                local_state.note_if_arriving(name);
            }
            if self
                .note_started(name, uuid, if *arriving { DomainState::Incoming } else { DomainState::Running })
                .is_some()
            {
                return;
            }
        }
        if matches!(change, Change::Paused { .. }) {
            migration_deadline::set_if_pause_lasts(&self.emulators, name);
        }
        let mut inner = lock(&self.inner);
        if *change == Change::Redefined {
            self.send_events(&mut inner, vec![AgentEvent::Redefined { name: name.to_owned() }]);
        }
        let alive = inner.alive(uuid);
        let events = inner.registry.libvirt_event(uuid, change, alive, Instant::now());
        self.send_events(&mut inner, events);
    }

    /// Sends an event that does not concern the registry.
    pub(crate) fn send(&self, event: AgentEvent) {
        self.output.event(event);
    }

    /// Records that a call has begun to migrate this domain, or that the migration has failed. During a migration, the
    /// exit of its process is not reported as a crash.
    pub(crate) fn set_migrating(&self, uuid: &str, migrating: bool) {
        lock(&self.inner).registry.set_migrating(uuid, migrating);
    }

    /// The processes to watch.
    pub(crate) fn watched(&self) -> Vec<Arc<Pidfd>> {
        lock(&self.inner).processes.values().cloned().collect()
    }

    /// The names of the running domains, with their processes.
    pub(crate) fn processes(&self) -> Vec<(String, u32)> {
        let inner = lock(&self.inner);
        inner.registry.iter().filter_map(|(_, running)| Some((running.name.clone(), running.pid?))).collect()
    }

    /// The disks of a running domain.
    pub(crate) fn drives(&self, name: &str) -> Option<Vec<Drive>> {
        Some(Drive::all(&self.emulators.status(name)?))
    }

    /// The last time at which the domain's disks may have changed.
    pub(crate) fn drives_changed(&self, name: &str) -> Option<SystemTime> {
        self.emulators.status_written(name)
    }

    /// The devices of a running domain whose activity shows that its guest is alive.
    pub(crate) fn signs_of_life(&self, name: &str) -> Option<SignsOfLife> {
        SignsOfLife::read(&self.emulators.status(name)?)
    }

    /// Handles the exit of these processes.
    pub(crate) fn processes_died(&self, pids: &[u32]) {
        let now = Instant::now();
        let mut inner = lock(&self.inner);
        for pid in pids {
            inner.processes.remove(pid);
            inner.registry.suspect_revert(*pid, |name| self.emulators.has_snapshot_job(name));
            let events = inner.registry.process_died(*pid, |name| self.emulators.has_ceased_to_run(name), now);
            self.send_events(&mut inner, events);
        }
        let waiting = inner.registry.next_report().is_some();
        drop(inner);
        self.changed.notify_all();
        // An exit is waiting for its reason. Ask libvirt's event loop for a barrier: once that arrives, any event that
        // libvirt had already queued has been delivered.
        if let (true, Some(notices)) = (waiting, self.notices.get()) {
            native::flush(notices, now);
        }
    }

    /// Records that libvirt has delivered all events up to `asked`, so earlier exits need not wait for its event loop
    /// any longer.
    pub(crate) fn flushed(&self, asked: Instant) {
        lock(&self.inner).registry.flushed(asked);
        self.waker.wake();
    }

    /// Reports the exits whose reason did not arrive in time. Returns the time until this must be called again.
    pub(crate) fn report_deaths(&self) -> Option<Duration> {
        let mut inner = lock(&self.inner);
        let events = inner.registry.report_deaths(Instant::now());
        self.send_events(&mut inner, events);
        inner.registry.next_report().map(|at| at.saturating_duration_since(Instant::now()))
    }

    /// Reconciles the registry with a list that was requested from libvirt at `asked`, and returns all running domains.
    ///
    /// With `quietly`, newly found domains cause no `Started` event, because the daemon is listing the domains or is
    /// about to.
    pub(crate) fn reconcile(&self, rows: &[Row], asked: Instant, quietly: bool) -> Vec<Domain> {
        let mut domains = Vec::with_capacity(rows.len());
        let mut listed = BTreeSet::new();
        for row in rows {
            if let Some(pid) = self.reconcile_row(row, asked, quietly) {
                listed.insert(row.uuid.as_str());
                let (name, uuid, paused) = (row.name.clone(), row.uuid.clone(), row.paused.map(str::to_owned));
                domains.push(Domain { name, uuid, state: row.state, paused, pid, size: row.size });
            }
        }
        let unlisted: Vec<String> = {
            let inner = lock(&self.inner);
            inner.registry.iter().map(|(uuid, _)| uuid).filter(|u| !listed.contains(u.as_str())).cloned().collect()
        };
        for uuid in unlisted {
            let mut inner = lock(&self.inner);
            // A domain with a process is gone only when that process exits, whatever libvirt lists.
            if inner.registry.get(&uuid).is_some_and(|running| running.pid.is_none()) {
                let events = inner.registry.missing(&uuid, asked, Instant::now());
                self.send_events(&mut inner, events);
            }
        }
        let known: BTreeSet<String> = domains.iter().map(|d| d.uuid.clone()).collect();
        domains.extend(self.scan_processes().into_iter().filter(|d| !known.contains(&d.uuid)));
        lock(&self.inner).registry.add_reverting(&mut domains);
        domains
    }

    /// Returns `None` if the domain does not run, even if libvirt lists it. Otherwise returns its pid, if it has one on
    /// this machine.
    fn reconcile_row(&self, row: &Row, asked: Instant, quietly: bool) -> Option<Option<u32>> {
        let (known, gone) = {
            let inner = lock(&self.inner);
            (inner.process(&row.uuid), inner.registry.gone_since(&row.uuid, asked))
        };
        let known = known.filter(|process| !process.has_ended());
        // There is no process to check, and the domain stopped after the list was requested, so the row is stale.
        if known.is_none() && gone && !self.sees_processes() {
            return None;
        }
        let found = if known.is_none() { self.emulators.find(&row.name, &row.uuid) } else { None };
        if self.sees_processes() && known.is_none() && found.is_none() {
            // The process has exited, but libvirt has not released the domain yet.
            return None;
        }
        let mut inner = lock(&self.inner);
        let pid = known.map(|process| process.pid()).or_else(|| inner.watch(found));
        let seen_domain = SeenDomain { name: &row.name, uuid: &row.uuid, pid, state: row.state };
        let mut events = inner.registry.seen(&seen_domain, Instant::now());
        if quietly {
            events.retain(|event| !matches!(event, AgentEvent::Started { .. }));
        }
        self.send_events(&mut inner, events);
        self.waker.wake();
        Some(pid)
    }

    /// Lists all domains that have a running process, without asking libvirt. Begins to watch any that are new.
    pub(crate) fn scan_processes(&self) -> Vec<Domain> {
        let known = {
            let inner = lock(&self.inner);
            let living = inner.registry.iter().filter(|(uuid, _)| inner.alive(uuid));
            living.map(|(_, running)| running.name.clone()).collect()
        };
        let found = self.emulators.all_but(&known);
        let mut inner = lock(&self.inner);
        for emulator in found {
            let pid = inner.watch(Some(emulator.clone()));
            let state = if emulator.starts { DomainState::Incoming } else { DomainState::Alive };
            let seen_domain = SeenDomain { name: &emulator.name, uuid: &emulator.uuid, pid, state };
            if inner.registry.get(&emulator.uuid).is_none() {
                let mut events = inner.registry.seen(&seen_domain, Instant::now());
                events.retain(|event| !matches!(event, AgentEvent::Started { .. }));
                self.send_events(&mut inner, events);
            }
        }
        self.waker.wake();
        let alive = inner.registry.iter().filter(|(uuid, _)| inner.alive(uuid));
        let domain = |(uuid, r): (&String, &crate::registry::Running)| Domain {
            name: r.name.clone(),
            uuid: uuid.clone(),
            // If libvirt is down, the event that completes an incoming migration may have been lost. So also check
            // whether the status file says that the guest is running.
            state: if r.arriving && self.emulators.find(&r.name, uuid).is_none_or(|found| !found.runs) {
                DomainState::Incoming
            } else {
                DomainState::Alive
            },
            paused: None,
            pid: r.pid,
            size: None,
        };
        let mut domains = alive.map(domain).collect();
        inner.registry.add_reverting(&mut domains);
        domains
    }

    /// Waits until the domain's process has exited or, if it has no local process, until libvirt reports that it has
    /// stopped. Returns whether that happened in time.
    pub(crate) fn wait_gone(&self, uuid: &str, process: Option<&Pidfd>, at_most: Duration) -> bool {
        let until = Instant::now() + at_most;
        let mut inner = lock(&self.inner);
        loop {
            let gone = process.map_or_else(|| inner.registry.get(uuid).is_none(), Pidfd::has_ended);
            if gone {
                return true;
            }
            let Some(left) = until.checked_duration_since(Instant::now()) else { return false };
            // Poll as well, because nothing notifies the condition variable about a process that is not watched.
            let slice = left.min(Duration::from_millis(250));
            inner = self.changed.wait_timeout(inner, slice).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Returns why a domain stopped that was running at `since`. The reason may arrive after the exit, so this waits
    /// for it, and returns `None` on timeout.
    pub(crate) fn stop_reason_since(&self, uuid: &str, since: Instant, at_most: Duration) -> Option<GoneReason> {
        let unknown = |inner: &mut Inner| inner.registry.stop_reason_since(uuid, since).is_none();
        let waited = self.changed.wait_timeout_while(lock(&self.inner), NOTICED_WITHIN, unknown);
        let (inner, left) = (waited.unwrap_or_else(PoisonError::into_inner).0, at_most.saturating_sub(NOTICED_WITHIN));
        let waited = self.changed.wait_timeout_while(inner, left, |inner| inner.registry.waits_for_reason(uuid));
        waited.unwrap_or_else(PoisonError::into_inner).0.registry.stop_reason_since(uuid, since)
    }

    fn send_events(&self, inner: &mut Inner, events: Vec<AgentEvent>) {
        for event in events {
            if let AgentEvent::Gone { name, pid, .. } = &event {
                if let Some(pid) = pid {
                    inner.processes.remove(pid);
                }
                // The daemon must get the final TPM state and UEFI variables before `Gone`, which may make the cluster
                // start the VM on another host.
                if let Some(local_state) = &self.local_state {
                    local_state.report_final_state(name);
                }
            }
            self.output.event(event);
        }
        self.changed.notify_all();
    }
}

impl Inner {
    fn watch(&mut self, found: Option<Emulator>) -> Option<u32> {
        let process = found?.process;
        let pid = process.pid();
        self.processes.entry(pid).or_insert(process);
        Some(pid)
    }

    fn process(&self, uuid: &str) -> Option<Arc<Pidfd>> {
        self.processes.get(&self.registry.get(uuid)?.pid?).cloned()
    }

    fn alive(&self, uuid: &str) -> bool {
        self.process(uuid).is_some_and(|process| !process.has_ended())
    }
}
