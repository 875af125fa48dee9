//! Reports the *local state* of each domain, so that the cluster can replicate it to the host that runs the domain
//! next.
//!
//! Local state is what libvirt keeps on one host only: the TPM state, the UEFI variables, the metadata of snapshots and
//! checkpoints, and which images the disks currently use.
//!
//! ```text
//!   libvirt, QEMU or swtpm writes a file ──► AgentEvent::Carried, or ::Redefined for disks
//!   a domain has started ──────────────────► its initial state is reported before the answer
//!   a domain has stopped ──────────────────► unreported changes are sent before Gone
//!   the call Start ────────────────────────► `restore` writes the files that the domain had last
//! ```
//!
//! libvirt has no events for most of these changes, so the agent watches and reads its files, which also works while
//! libvirt hangs.
//!
//! A report replaces the cluster's copy, so two kinds must never be sent: that a part is gone, when libvirt has merely
//! deleted it together with the domain; and the stale files of this host, while an incoming migration is bringing newer
//! ones.

mod disks;
mod files;
mod folders;
mod links;
pub(crate) mod metadata;
mod reading;
mod restore;
mod tpm_file;
mod writes;

pub(crate) use folders::definition_in;

use crate::file_watch::FileWatch;
use crate::log::log;
use crate::output::Output;
use crate::paths::StorageProber;
use crate::same_storage;
use crate::threads::spawn;
use belay_proto::agent::AgentEvent;
use belay_proto::local_state::{LocalStateItem, Part};
use belay_system::lock;
use disks::SeenDisks;
use files::pack;
use folders::{Change, Folders, create_folder, state_of_tpm};
use reading::{Seen, Stamp, device_around, read, read_metadata};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Error, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, TryLockError, mpsc};
use std::time::{Duration, Instant};
use writes::Writes;

/// In bytes. That is far more than a definition needs, because other programs write meanwhile.
const ROOM_FOR_DEFINITION: u64 = 1 << 20;
/// The debounce time for status files and definitions. It is short, because libvirt writes one only once per change, and
/// another host must not start the domain from outdated disks or without an edit.
const DEFINITION_QUIET: Duration = Duration::from_millis(5);
/// The debounce time for TPMs and most other files. It is short, so that a failover does not lose a key that the guest
/// is already using.
const QUIET: Duration = Duration::from_millis(100);
/// The debounce time for UEFI variables, which the firmware rewrites many times during a boot.
const FIRMWARE_QUIET: Duration = Duration::from_secs(1);
/// How long `lock_with_timeout` waits for a read that is in progress. After that, a domain may restart on another host
/// without its last changes, so it has to suffice on an overloaded host.
const READ_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct LocalStateFiles {
    folders: Folders,
    paths: StorageProber,
    output: Arc<Output>,
    /// Not set if inotify does not work.
    watch: OnceLock<Arc<FileWatch>>,
    /// `None` if inotify does not work.
    writes: Option<Writes>,
    domains: Mutex<BTreeMap<String, Arc<Mutex<Known>>>>,
}

/// What has been read and reported of one domain.
#[derive(Debug, Default)]
struct Known {
    /// The paths of the parts that libvirt reads at a start: the UEFI variables, and the TPM's directory or file.
    locations: BTreeMap<Part, PathBuf>,
    read: BTreeMap<Part, Stamp>,
    /// The device of the directory in which each part was when it was last read.
    devices: BTreeMap<Part, u64>,
    told: BTreeMap<Part, Option<LocalStateItem>>,
    /// It is the target of a migration in progress, so its files on this host are stale.
    is_arriving: bool,
    /// It had no TPM before this start, so libvirt is creating one.
    new_tpm: bool,
    /// A thread polls its TPM (`poll_tpm`).
    is_polled: bool,
}

impl LocalStateFiles {
    /// Begins to watch libvirt's files. `None` for a hypervisor without files on this machine.
    pub(crate) fn start(uri: &str, paths: StorageProber, output: Arc<Output>) -> Option<Arc<Self>> {
        let folders = Folders::of(uri)?;
        let (watch, writes) = (OnceLock::new(), Writes::new());
        let this = Arc::new(Self { folders, paths, output, watch, writes, domains: Mutex::default() });
        let (changes, changed) = mpsc::channel::<PathBuf>();
        let (watcher, reader, mut disks) = (Arc::clone(&this), Arc::clone(&this), SeenDisks::default());
        let watch = FileWatch::start(move |path| {
            watcher.report_disks(path, &mut disks);
            let _ = changes.send(path.to_owned());
        });
        match watch {
            Ok(watch) => drop(this.watch.set(watch)),
            Err(error) => log!("error: cannot watch the disks, TPMs and snapshots of domains: {error}"),
        }
        // Read the files on another thread, because a TPM on hung storage must not delay the reports about disks.
        spawn("local state", move || changed.iter().for_each(|path| reader.changed(&path)));
        Some(this)
    }

    /// Sets up the watches and reads the state of all domains. Called after each connection to libvirt, when the daemon
    /// may know nothing yet, and libvirt's directories may have been recreated.
    pub(crate) fn report_all(self: &Arc<Self>) {
        let this = Arc::clone(self);
        spawn("all local state", move || {
            // libvirt creates these only with the first TPM or definition. Create them now, so that they can be watched
            // and that first change is not missed.
            let _ = create_folder(&this.folders.tpms, 0o711);
            let _ = create_folder(&this.folders.defined, 0o700);
            this.watch(&this.folders.running, DEFINITION_QUIET);
            this.watch(&this.folders.defined, DEFINITION_QUIET);
            for folder in this.folders.watched() {
                this.watch(&folder, QUIET);
            }
            for name in this.folders.domains().collect::<BTreeSet<String>>() {
                this.watch_and_report(&name);
            }
        });
    }

    fn watch(&self, path: &Path, quiet: Duration) {
        if let Some(Err(error)) =
            self.watch.get().map(|watch| links::resolve(path).and_then(|_| watch.add(path, quiet)))
            && error.kind() != ErrorKind::NotFound
        {
            log!("warning: changes of {} are not noticed: {error}", path.display());
        }
    }

    /// Sends `Redefined` if `path` is the status file of a running domain whose disks have changed.
    fn report_disks(&self, path: &Path, disks: &mut SeenDisks) {
        if let Change::Definition(name) = self.folders.what_changed(path)
            && path.starts_with(&self.folders.running)
            && disks.changed(&name, fs::read_to_string(path).ok().as_deref())
        {
            self.output.event(AgentEvent::Redefined { name });
        }
    }

    fn changed(self: &Arc<Self>, path: &Path) {
        match self.folders.what_changed(path) {
            Change::Definition(name) => {
                if path.starts_with(&self.folders.defined) {
                    // libvirt has events for only some changes of a persistent definition.
                    self.output.event(AgentEvent::Redefined { name: name.clone() });
                }
                self.watch_and_report(&name);
            }
            Change::Metadata(name, part) => self.report_metadata(&name, part),
            Change::Other => {
                let domains: Vec<_> =
                    lock(&self.domains).iter().map(|(name, known)| (name.clone(), Arc::clone(known))).collect();
                for (name, known) in domains {
                    let mut known = lock(&known);
                    let part =
                        known.locations.iter().find(|(_, location)| path.starts_with(location)).map(|(part, _)| *part);
                    if let Some(part) = part {
                        self.report_files(&name, &mut known, part);
                    }
                }
            }
        }
    }

    /// Whether the domain is the target of a migration in progress. If so, withdraws what was reported about it from
    /// this host, which is stale now.
    pub(crate) fn note_if_arriving(&self, name: &str) -> bool {
        if !self.folders.is_arriving(name) {
            return false;
        }
        let known = self.known(name);
        if let Some(mut known) = lock_with_timeout(&known).filter(|known| !known.is_arriving) {
            known.is_arriving = true;
            for part in [Part::Tpm, Part::Variables, Part::Snapshots, Part::Checkpoints] {
                self.report(name, &mut known, part, None);
            }
            // Clear the caches, so that every part is reported again once the migration has finished.
            known.read.clear();
            known.told.clear();
        }
        true
    }

    /// Locates the domain's files, watches them, and reports any changes.
    pub(crate) fn watch_and_report(self: &Arc<Self>, name: &str) {
        let Some(domain) = self.folders.definition(name) else {
            if !self.folders.has(name) {
                lock(&self.domains).remove(name);
            }
            return;
        };
        if self.note_if_arriving(name) {
            return;
        }
        let variables = domain.nvram.as_ref().map(|_| (Part::Variables, self.folders.variables(&domain)));
        let tpm = self.folders.tpm(&domain).map(|location| (Part::Tpm, location));
        let locations: BTreeMap<Part, PathBuf> = variables.into_iter().chain(tpm).collect();
        // Add the watches each time, because they do not survive a replacement of the file. That can hang with the
        // storage, so do it without the lock, for which the report of the domain's end waits.
        for (part, location) in &locations {
            self.watch(location, if *part == Part::Variables { FIRMWARE_QUIET } else { QUIET });
        }
        let known = self.known(name);
        let mut known = lock(&known);
        // What was read at another location says nothing about a file that is missing at the new one.
        for part in [Part::Tpm, Part::Variables] {
            if known.locations.get(&part) != locations.get(&part) {
                known.told.remove(&part);
                known.read.remove(&part);
            }
        }
        (known.locations, known.is_arriving) = (locations, false);
        for part in known.locations.keys().copied().collect::<Vec<Part>>() {
            self.report_files(name, &mut known, part);
        }
        if domain.tpm.is_some_and(|tpm| tpm.in_file) && !known.is_polled {
            known.is_polled = self.poll_tpm(name);
        }
        let metadata_is_reported = known.told.contains_key(&Part::Snapshots);
        drop(known);
        if !metadata_is_reported {
            self.report_snapshots_and_checkpoints(name);
        }
    }

    /// Whether other hosts may see the files of a domain's TPM.
    pub(crate) fn shares_tpm(&self, name: &str) -> bool {
        let location = self.folders.definition(name).and_then(|domain| self.folders.tpm(&domain));
        location.is_some_and(|location| same_storage::shared_identity(&self.paths, &location).is_some())
    }

    /// Reports the final state of a domain that has stopped, if it has changed. Other hosts start the domain from that
    /// state.
    pub(crate) fn report_final_state(&self, name: &str) {
        let Some(known) = lock(&self.domains).get(name).cloned() else { return };
        let Some(mut known) = lock_with_timeout(&known) else { return };
        for part in known.locations.keys().copied().collect::<Vec<Part>>() {
            // Skip parts on shared storage: reading them might hang, and other hosts use those files directly.
            let shared = known.told.get(&part).and_then(Option::as_ref).is_some_and(|told| told.storage.is_some());
            if !shared {
                self.report_files(name, &mut known, part);
            }
        }
    }

    /// Reads the TPM state or the UEFI variables, and reports the packed file or the reason why it cannot be
    /// replicated. Reports nothing if the file is unchanged, during an incoming migration, or while libvirt
    /// is still creating the TPM.
    fn report_files(&self, name: &str, known: &mut Known, part: Part) {
        let (Some(location), mut last) = (known.locations.get(&part).cloned(), known.read.get(&part).cloned()) else {
            return;
        };
        if known.is_arriving {
            return;
        }
        if part == Part::Tpm {
            if known.is_polled {
                // swtpm writes this file through a shared mapping, so its modification time is unreliable. Always read
                // it.
                last = None;
            }
            known.new_tpm &= !self.folders.runs(name);
            if known.new_tpm {
                // libvirt is still creating the TPM, which has no certificates yet. Another host that got this state
                // would never add them.
                return;
            }
        }
        let at = location.clone();
        let read =
            self.paths.with_timeout(&location, move || Ok::<_, Error>((read(&at, last.as_ref())?, device_around(&at))));
        let (files, changed) = match read {
            Some(Ok((Some(Seen { stamp, changed, files }), device))) => {
                known.read.insert(part, stamp);
                known.devices.extend(device.map(|device| (part, device)));
                (files.and_then(|files| pack(&files)), changed)
            }
            // The file is unchanged or missing.
            Some(Ok((None, device))) if device.is_some() && device.as_ref() == known.devices.get(&part) => {
                return self.report_deletion(name, known, part, &location);
            }
            // Its storage is not mounted.
            Some(Ok((None, _))) => return,
            failed => {
                // Forget the stamp, so that the next attempt reads the file even if it is unchanged.
                known.read.remove(&part);
                let why = match failed {
                    Some(Err(error)) => format!("{} cannot be read: {error}", location.display()),
                    _ => format!("the storage of {} does not answer", location.display()),
                };
                (Err(why), None)
            }
        };
        let storage = same_storage::shared_identity(&self.paths, &location);
        self.report(name, known, part, Some(LocalStateItem { files, storage, changed, deleted: false }));
    }

    /// Reports that a file which this agent has read is gone, if only an administrator can have deleted it.
    ///
    /// libvirt deletes such files together with their domain, and on any host in the case of a shared TPM.
    fn report_deletion(&self, name: &str, known: &mut Known, part: Part, location: &Path) {
        let Some(told) = known.told.get(&part).cloned().flatten().filter(|told| !told.deleted) else { return };
        if !self.folders.has(name) || self.folders.runs(name) || part == Part::Tpm && told.storage.is_some() {
            return;
        }
        let at = location.to_owned();
        if self.paths.with_timeout(location, move || matches!(state_of_tpm(&at), Ok(None))) == Some(true) {
            known.read.remove(&part);
            self.report(name, known, part, Some(LocalStateItem { deleted: true, ..told }));
        }
    }

    /// Tells the daemon the lists of snapshots and checkpoints, if they have changed.
    pub(crate) fn report_snapshots_and_checkpoints(&self, name: &str) {
        self.report_metadata(name, Part::Snapshots);
        self.report_metadata(name, Part::Checkpoints);
    }

    /// A number that grows by one each time that libvirt saves the definition of this domain.
    pub(crate) fn writes_of_definition(&self, name: &str) -> Option<u64> {
        Some(self.writes.as_ref()?.count(&self.folders.defined, name))
    }

    /// libvirt's directory for definitions, if that has no room for another one.
    pub(crate) fn full_definition_folder(&self) -> Option<&Path> {
        let folder = self.folders.defined.as_path();
        let space = nix::sys::statvfs::statvfs(folder).ok()?;
        // A file system that allocates its inodes dynamically reports none.
        let lacks_inodes = space.files() > 0 && space.files_free() == 0;
        (lacks_inodes || space.blocks_free().saturating_mul(space.fragment_size()) < ROOM_FOR_DEFINITION)
            .then_some(folder)
    }

    fn report_metadata(&self, name: &str, part: Part) {
        let known = self.known(name);
        let mut known = lock(&known);
        let files = read_metadata(&self.folders, name, part);
        // Check this after reading. libvirt deletes the metadata together with the domain, and that empty list must not
        // be reported.
        if known.is_arriving || !self.folders.has(name) {
            return;
        }
        let carried = match files {
            Ok(files) if files.is_empty() => None,
            files => Some(files.and_then(|files| pack(&files))),
        };
        self.report(name, &mut known, part, carried.map(LocalStateItem::new));
    }

    fn report(&self, name: &str, known: &mut Known, part: Part, carried: Option<LocalStateItem>) {
        if known.told.get(&part) != Some(&carried) {
            known.told.insert(part, carried.clone());
            self.output.event(AgentEvent::Carried { name: name.to_owned(), part, carried });
        }
    }

    fn known(&self, name: &str) -> Arc<Mutex<Known>> {
        Arc::clone(lock(&self.domains).entry(name.to_owned()).or_default())
    }
}

/// Locks a mutex with a timeout. Its holder may be reading from hung storage, which must not hold up the events about
/// this domain and others for long.
fn lock_with_timeout<T>(mutex: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
    let until = Instant::now() + READ_WITHIN;
    loop {
        match mutex.try_lock() {
            Ok(guard) => return Some(guard),
            Err(TryLockError::Poisoned(guard)) => return Some(guard.into_inner()),
            Err(TryLockError::WouldBlock) if Instant::now() > until => return None,
            Err(TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}
