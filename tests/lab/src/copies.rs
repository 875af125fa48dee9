//! Detects split brain: a VM that runs twice at the same time.
//!
//! It samples this machine's process table, which contains the QEMU processes of all hosts, so it depends on neither
//! libvirt nor Belay. The PID namespace shows to which host a process belongs, and QEMU processes outside the lab are
//! ignored.

use crate::lab::Lab;
use crate::power::pid_namespace;
use crate::processes::{Processes, Qemu};
use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_millis(20);

/// A QEMU process of a VM.
#[derive(Clone, Debug)]
pub struct Copy {
    /// The VM.
    pub vm: String,
    /// The host it runs on.
    pub host: String,
    /// Its process id on this machine.
    pub pid: i32,
    /// Started to receive a migration.
    pub incoming: bool,
    /// When the watch first saw it.
    pub first: Instant,
    /// When the watch last saw it.
    pub last: Instant,
    /// Whether it still runs.
    pub alive: bool,
}

#[derive(Default)]
struct Seen {
    copies: Vec<Copy>,
    /// The highest number of copies of each VM at one time.
    most: BTreeMap<String, usize>,
    /// The VMs that a test is migrating, and that may therefore have a second, incoming process.
    migrating: BTreeSet<String>,
    violations: Vec<String>,
    samples: u64,
}

/// Samples the process table until it is dropped.
pub struct Watch {
    seen: Arc<Mutex<Seen>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Watch {
    /// Starts the watch.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn start(lab: &Lab) -> Result<Self> {
        let (seen, stop) = (Arc::new(Mutex::new(Seen::default())), Arc::new(AtomicBool::new(false)));
        let (notes, done, handle) = (Arc::clone(&seen), Arc::clone(&stop), lab.thread().handle());
        let thread = std::thread::Builder::new().name("lab-watch".to_owned()).spawn(move || {
            // Cache by process, not by namespace alone: a booting host may reuse a namespace inode that another lab has
            // freed.
            let mut hosts = BTreeMap::new();
            let mut host_of = |pid| {
                let namespace = pid_namespace(pid).ok()?;
                if let Some(host) = hosts.get(&(pid, namespace)) {
                    return Option::<String>::clone(host);
                }
                let host = handle.ask(|machines| Ok(machines.host_namespaces())).ok()?.remove(&namespace);
                hosts.insert((pid, namespace), host.clone());
                host
            };
            let mut processes = Processes::default();
            while !done.load(Ordering::Relaxed) {
                let found =
                    processes.guests().into_iter().filter_map(|qemu| Some((host_of(qemu.pid)?, qemu))).collect();
                note(&mut lock(&notes), found);
                std::thread::sleep(PERIOD);
            }
        })?;
        Ok(Self { seen, stop, thread: Some(thread) })
    }

    /// Allows a VM to have a second process that receives its migration, until [`Watch::migrated`].
    pub fn migrating(&self, vm: &str) {
        lock(&self.seen).migrating.insert(vm.to_owned());
    }

    /// Allows only one process of the VM again.
    pub fn migrated(&self, vm: &str) {
        lock(&self.seen).migrating.remove(vm);
    }

    /// The process of a VM, if there is exactly one.
    #[must_use]
    pub fn running(&self, vm: &str) -> Option<Copy> {
        let seen = lock(&self.seen);
        let mut alive = seen.copies.iter().filter(|copy| copy.alive && copy.vm == vm);
        let only = alive.next()?;
        alive.next().is_none().then(|| only.clone())
    }

    /// All processes of a VM so far, in order.
    #[must_use]
    pub fn history(&self, vm: &str) -> Vec<Copy> {
        lock(&self.seen).copies.iter().filter(|copy| copy.vm == vm).cloned().collect()
    }

    /// The longest time since `start` in which a VM had no process. A process that receives a migration counts.
    #[must_use]
    pub fn absence(&self, vm: &str, start: Instant) -> Duration {
        let mut copies = self.history(vm);
        copies.sort_by_key(|copy| copy.first);
        let (mut covered, mut longest) = (start, Duration::ZERO);
        for copy in copies.iter().filter(|copy| copy.last > start) {
            longest = longest.max(copy.first.saturating_duration_since(covered));
            covered = covered.max(copy.last);
        }
        longest
    }

    /// The VMs whose process is on a host now.
    #[must_use]
    pub fn on(&self, host: &str) -> Vec<Copy> {
        lock(&self.seen).copies.iter().filter(|copy| copy.alive && copy.host == host).cloned().collect()
    }

    /// The highest number of copies of any VM at one time, without processes that receive a migration.
    #[must_use]
    pub fn most(&self) -> usize {
        lock(&self.seen).most.values().copied().max().unwrap_or(0)
    }

    /// A line for each time when a VM ran twice.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        lock(&self.seen).violations.clone()
    }

    /// Forgets that a VM has run twice, after a test has started the second copy on purpose.
    pub fn excuse(&self, vm: &str) {
        let mut seen = lock(&self.seen);
        seen.violations.retain(|line| !line.starts_with(&format!("{vm} runs on ")));
        seen.most.remove(vm);
    }

    /// How often it has read the process table.
    #[must_use]
    pub fn samples(&self) -> u64 {
        lock(&self.seen).samples
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

fn note(seen: &mut Seen, found: Vec<(String, Qemu)>) {
    let now = Instant::now();
    seen.samples += 1;
    for copy in seen.copies.iter_mut().filter(|copy| copy.alive) {
        copy.alive = false;
    }
    for (host, Qemu { vm, pid, incoming }) in found {
        match seen.copies.iter_mut().find(|copy| copy.pid == pid && copy.vm == vm && copy.host == host) {
            Some(known) => (known.alive, known.last) = (true, now),
            None => seen.copies.push(Copy { vm, host, pid, incoming, first: now, last: now, alive: true }),
        }
    }
    let mut running: BTreeMap<String, Vec<&Copy>> = BTreeMap::new();
    for copy in seen.copies.iter().filter(|copy| copy.alive) {
        running.entry(copy.vm.clone()).or_default().push(copy);
    }
    for (vm, copies) in running {
        let receiving = seen.migrating.contains(&vm) && copies.iter().any(|copy| copy.incoming);
        let count = copies.len() - usize::from(receiving && copies.len() > 1);
        if count > 1 {
            let places: Vec<String> = copies.iter().map(|copy| format!("{} (pid {})", copy.host, copy.pid)).collect();
            seen.violations.push(format!("{vm} runs on {}", places.join(" and on ")));
        }
        let most = seen.most.entry(vm).or_default();
        *most = (*most).max(count);
    }
}
