//! What libvirt keeps of each domain on this host: its present disks, the state of its TPM, its firmware's variables, its
//! snapshots and its checkpoints. The cluster carries them to the host that runs the domain next.
//!
//! ```text
//!   libvirt, QEMU, swtpm ── write files ──► changed files ──► AgentEvent::Carried, or ::Redefined for disks
//!                                 a domain has started ──► what it starts with, before the answer
//!                                 a domain ends ──► what has not been told yet, before its end
//!   Start ──► `restore`: the files that the domain had last
//! ```
//!
//! libvirt has no event for most of these changes. So this reads its files, which also works while libvirt hangs.
//!
//! What must never happen here: a report that a part is gone because libvirt forgot the domain; or of old files, while a
//! migration brings newer ones.

mod disks;
mod files;
mod folders;
mod links;
pub(crate) mod metadata;
mod reading;
mod restore;
mod tpm_file;

use crate::file_watch::FileWatch;
use crate::log::log;
use crate::output::Output;
use crate::paths::Paths;
use crate::same_storage;
use crate::threads::{lock, spawn};
use belay_proto::agent::AgentEvent;
use belay_proto::local_state::{Carried, Part};
use disks::SeenDisks;
use files::pack;
use folders::{Change, Folders, create_folder};
use reading::{Stamp, read, read_metadata};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, TryLockError, mpsc};
use std::time::{Duration, Instant};

/// libvirt writes the state of a domain once for each change, and another host must not start the domain from old disks.
const DISKS_QUIET: Duration = Duration::from_millis(5);
/// A TPM must not lose a key that its guest uses already.
const QUIET: Duration = Duration::from_millis(100);
/// While a guest boots, its firmware writes its variables again and again.
const FIRMWARE_QUIET: Duration = Duration::from_secs(1);
/// How long news about a domain waits for a read that is under way.
const READ_WITHIN: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct LocalStateFiles {
    folders: Folders,
    paths: Paths,
    output: Arc<Output>,
    /// Not set if inotify does not work.
    watch: OnceLock<Arc<FileWatch>>,
    domains: Mutex<BTreeMap<String, Arc<Mutex<Known>>>>,
}

/// What the daemon knows of a domain.
#[derive(Debug, Default)]
struct Known {
    /// The files of parts that libvirt reads at a start. For a TPM, its folder.
    locations: BTreeMap<Part, PathBuf>,
    read: BTreeMap<Part, Stamp>,
    told: BTreeMap<Part, Option<Carried>>,
    /// A migration is bringing it, so its files here are old.
    arrives: bool,
    /// It had no TPM before this start.
    new_tpm: bool,
    /// A thread reads its TPM regularly.
    is_polled: bool,
}

impl LocalStateFiles {
    /// Begins to watch libvirt's files. `None` for a hypervisor without files on this machine.
    pub(crate) fn start(uri: &str, paths: Paths, output: Arc<Output>) -> Option<Arc<Self>> {
        let folders = Folders::of(uri)?;
        let this = Arc::new(Self { folders, paths, output, watch: OnceLock::new(), domains: Mutex::default() });
        let (changes, changed) = mpsc::channel::<PathBuf>();
        let (watcher, reader, mut disks) = (Arc::clone(&this), Arc::clone(&this), SeenDisks::default());
        let watch = FileWatch::start(move |path| {
            watcher.tell_disks(path, &mut disks);
            let _ = changes.send(path.to_owned());
        });
        match watch {
            Ok(watch) => drop(this.watch.set(watch)),
            Err(error) => log!("error: cannot watch the disks, TPMs and snapshots of domains: {error}"),
        }
        // A thread of its own, because a TPM on storage that hangs must not delay the news about disks.
        spawn("local state", move || changed.iter().for_each(|path| reader.changed(&path)));
        Some(this)
    }

    /// The daemon knows nothing yet, or libvirt's folders may be new.
    pub(crate) fn tell_all(self: &Arc<Self>) {
        let this = Arc::clone(self);
        spawn("all local state", move || {
            // libvirt creates them with the first TPM and the first definition, which would be missed.
            let _ = create_folder(&this.folders.tpms, 0o711);
            let _ = create_folder(&this.folders.defined, 0o700);
            this.watch(&this.folders.running, DISKS_QUIET);
            for folder in this.folders.watched() {
                this.watch(&folder, QUIET);
            }
            for name in this.folders.domains().collect::<BTreeSet<String>>() {
                this.look_at(&name);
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

    /// Tells the daemon to look at the disks of a running domain, if this is its state and they have changed.
    fn tell_disks(&self, path: &Path, disks: &mut SeenDisks) {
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
                    // libvirt has events for some of these changes only.
                    self.output.event(AgentEvent::Redefined { name: name.clone() });
                }
                self.look_at(&name);
            }
            Change::Metadata(name, part) => self.tell_metadata(&name, part),
            Change::Other => {
                let domains: Vec<_> =
                    lock(&self.domains).iter().map(|(name, known)| (name.clone(), Arc::clone(known))).collect();
                for (name, known) in domains {
                    let mut known = lock(&known);
                    let part =
                        known.locations.iter().find(|(_, location)| path.starts_with(location)).map(|(part, _)| *part);
                    if let Some(part) = part {
                        self.tell_files(&name, &mut known, part);
                    }
                }
            }
        }
    }

    /// Whether a migration is bringing a domain. What was told of it here is old then.
    pub(crate) fn arrives(&self, name: &str) -> bool {
        if !self.folders.is_arriving(name) {
            return false;
        }
        let known = self.known(name);
        if let Some(mut known) = lock_soon(&known).filter(|known| !known.arrives) {
            known.arrives = true;
            for part in [Part::Tpm, Part::Variables, Part::Snapshots, Part::Checkpoints] {
                self.tell(name, &mut known, part, None);
            }
            // All that it has in the end is new.
            known.read.clear();
            known.told.clear();
        }
        true
    }

    /// Finds out where the domain has its files, and reads them.
    pub(crate) fn look_at(self: &Arc<Self>, name: &str) {
        let Some(domain) = self.folders.definition(name) else {
            if !self.folders.has(name) {
                lock(&self.domains).remove(name);
            }
            return;
        };
        if self.arrives(name) {
            return;
        }
        let variables = domain.nvram.as_ref().map(|_| (Part::Variables, self.folders.variables(&domain)));
        let tpm = self.folders.tpm(&domain).map(|location| (Part::Tpm, location));
        let locations: BTreeMap<Part, PathBuf> = variables.into_iter().chain(tpm).collect();
        let known = self.known(name);
        let mut known = lock(&known);
        for (part, location) in &locations {
            // A file that was replaced has to be watched again.
            self.watch(location, if *part == Part::Variables { FIRMWARE_QUIET } else { QUIET });
        }
        (known.locations, known.arrives) = (locations, false);
        for part in known.locations.keys().copied().collect::<Vec<Part>>() {
            self.tell_files(name, &mut known, part);
        }
        if domain.tpm.is_some_and(|tpm| tpm.in_file) && !known.is_polled {
            known.is_polled = self.poll_tpm(name);
        }
        let lists_are_told = known.told.contains_key(&Part::Snapshots);
        drop(known);
        if !lists_are_told {
            self.tell_lists(name);
        }
    }

    /// Whether other hosts may see the files of a domain's TPM.
    pub(crate) fn shares_tpm(&self, name: &str) -> bool {
        let location = self.folders.definition(name).and_then(|domain| self.folders.tpm(&domain));
        location.is_some_and(|location| same_storage::shared_identity(&self.paths, &location).is_some())
    }

    /// Tells the daemon what a domain had at its end, unless it knows. Other hosts start the domain from it.
    pub(crate) fn tell_last(&self, name: &str) {
        let Some(known) = lock(&self.domains).get(name).cloned() else { return };
        let Some(mut known) = lock_soon(&known) else { return };
        for part in known.locations.keys().copied().collect::<Vec<Part>>() {
            // What lies on shared storage may hang too, and other hosts read it there.
            let shared = known.told.get(&part).and_then(Option::as_ref).is_some_and(|told| told.storage.is_some());
            if !shared {
                self.tell_files(name, &mut known, part);
            }
        }
    }

    fn tell_files(&self, name: &str, known: &mut Known, part: Part) {
        let (Some(location), mut last) = (known.locations.get(&part).cloned(), known.read.get(&part).cloned()) else {
            return;
        };
        if known.arrives {
            return;
        }
        if part == Part::Tpm {
            if known.is_polled {
                // Its time says nothing.
                last = None;
            }
            known.new_tpm &= !self.folders.runs(name);
            if known.new_tpm {
                // libvirt is making it, and it has no certificates yet. Another host would keep it so.
                return;
            }
        }
        let at = location.clone();
        let read = self.paths.within_time(&location, move || read(&at, last.as_ref()));
        let files = match read {
            Some(Ok(Some((stamp, files)))) => {
                known.read.insert(part, stamp);
                files.and_then(|files| pack(&files))
            }
            // It has not changed, or libvirt has deleted it with the domain.
            Some(Ok(None)) => return,
            failed => {
                // The next look reads it, also if it has not changed.
                known.read.remove(&part);
                Err(match failed {
                    Some(Err(error)) => format!("{} cannot be read: {error}", location.display()),
                    _ => format!("the storage of {} does not answer", location.display()),
                })
            }
        };
        let storage = same_storage::shared_identity(&self.paths, &location);
        self.tell(name, known, part, Some(Carried { files, storage }));
    }

    /// Tells the daemon the lists of snapshots and checkpoints, if they have changed.
    pub(crate) fn tell_lists(&self, name: &str) {
        self.tell_metadata(name, Part::Snapshots);
        self.tell_metadata(name, Part::Checkpoints);
    }

    fn tell_metadata(&self, name: &str, part: Part) {
        let known = self.known(name);
        let mut known = lock(&known);
        let files = read_metadata(&self.folders, name, part);
        // libvirt deletes the list together with the domain.
        if known.arrives || !self.folders.has(name) {
            return;
        }
        let carried = match files {
            Ok(files) if files.is_empty() => None,
            files => Some(files.and_then(|files| pack(&files))),
        };
        self.tell(name, &mut known, part, carried.map(|files| Carried { files, storage: None }));
    }

    fn tell(&self, name: &str, known: &mut Known, part: Part, carried: Option<Carried>) {
        if known.told.get(&part) != Some(&carried) {
            known.told.insert(part, carried.clone());
            self.output.event(AgentEvent::Carried { name: name.to_owned(), part, carried });
        }
    }

    fn known(&self, name: &str) -> Arc<Mutex<Known>> {
        Arc::clone(lock(&self.domains).entry(name.to_owned()).or_default())
    }
}

/// Its storage may hang, which must not delay the news about this domain and others.
fn lock_soon<T>(mutex: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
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
