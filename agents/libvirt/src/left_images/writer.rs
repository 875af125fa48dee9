//! Keeps the notes up to date with the disks of running domains.
//!
//! The notes are written on a separate thread, because a disk is often moved away from storage that is failing, and
//! writing there must not delay the report of the new disk to the cluster. A note that cannot be written is retried
//! when the daemon next reads the domain's definition, which it does periodically.

use super::note::{Image, Note, Successor};
use crate::emulators::Emulators;
use crate::local_state::definition_in;
use crate::log::log;
use crate::paths::StorageProber;
use crate::threads::spawn;
use crate::{lookup, open_images, storage};
use belay_config::definition::{Drive, Switch, VmDefinition};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use virt::connect::Connect;

/// On slow storage, the daemon may read definitions faster than their notes can be checked. Updates beyond this limit
/// are dropped, and the daemon's next read repeats them.
const QUEUED_MAX: usize = 2048;

pub(crate) struct NoteWriter(mpsc::SyncSender<Update>);

enum Update {
    /// A domain has these drives.
    Drives(Box<VmDefinition>, Vec<Drive>),
    /// libvirt cannot be asked about the domain with this name and process, which is known to have made these switches.
    Process(String, u32, Vec<Switch>),
}

impl NoteWriter {
    pub(crate) fn start(emulators: Emulators) -> Self {
        let (sender, updates) = mpsc::sync_channel(QUEUED_MAX);
        spawn("left images", move || {
            // With the agent's other `StorageProber`, a slow write would mark its folder as hanging, and fail the
            // starts there.
            let (paths, mut domains) = (StorageProber::default(), BTreeMap::<_, Tracked>::new());
            let seen = |update| match update {
                Update::Drives(vm, drives) => Some((*vm, drives)),
                Update::Process(name, pid, known) => of_process(&paths, &emulators, &name, pid, &known),
            };
            for (vm, drives) in updates.into_iter().filter_map(seen) {
                domains.entry(vm.uuid.clone()).or_default().update(&paths, &vm, &drives);
            }
        });
        Self(sender)
    }

    /// Queues an update from the live XML of a running domain. Does not wait for the storage.
    pub(crate) fn observe(&self, connect: &Connect, live: &str) {
        if let Ok(vm) = VmDefinition::read(live) {
            let _ = self.0.try_send(Update::Drives(Box::new(vm), lookup::resolved(connect, Drive::all(live))));
        }
    }

    /// Queues an update for a domain whose libvirt is down or has forgotten it. If its process ends before libvirt can
    /// be asked again, the notes are all that says where it wrote last.
    pub(crate) fn observe_process(&self, name: &str, pid: u32, known: Vec<Switch>) {
        let _ = self.0.try_send(Update::Process(name.to_owned(), pid, known));
    }
}

fn of_process(
    paths: &StorageProber,
    emulators: &Emulators,
    name: &str,
    pid: u32,
    known: &[Switch],
) -> Option<(VmDefinition, Vec<Drive>)> {
    // A process that has ended has no files, and a note that an earlier update wrote must stay.
    let written = Some(storage::written_files(pid)).filter(|files| !files.is_empty())?;
    let status = emulators.status(name)?;
    let (mut drives, mut switches) = (Drive::all(&status), open_images::possible_switches(paths, &written, &status));
    switches.retain(|switch| known.iter().all(|known| known.target != switch.target));
    switches.iter().chain(known).for_each(|switch| open_images::apply(switch, &mut drives));
    Some((VmDefinition::read(definition_in(&status)?).ok()?, drives))
}

/// What is remembered of a domain, also while it is off, because it may start again with another image.
#[derive(Default)]
struct Tracked {
    /// The images that the domain was seen writing to and that have no note yet, each with the target name of its disk.
    written: BTreeMap<String, String>,
    /// The images for which a failure was logged.
    warned: BTreeSet<String>,
}

enum Role {
    /// The domain writes to the image, so any note is obsolete.
    Active,
    /// The domain was seen writing to the image, and no longer does.
    Left(Successor),
    /// The image is in a backing chain. This also finds snapshots that were made while no agent ran.
    Backing(Successor),
}

impl Tracked {
    /// Compares the domain's drives with those of the last update. Writes a note beside each image that the domain has
    /// stopped writing to and each backing file, and removes the notes of the images that it is writing to now.
    fn update(&mut self, paths: &StorageProber, vm: &VmDefinition, drives: &[Drive]) {
        let active = || drives.iter().filter(|drive| drive.writable && !drive.shareable);
        let successor = |target: &str| {
            let drive = active().find(|drive| drive.target == target)?;
            let image = drive.path().map(str::to_owned).or_else(|| Some(drive.network_disk()?.to_string()))?;
            Some(Successor { vm: vm.name.clone(), uuid: vm.uuid.clone(), image, format: drive.format.clone() })
        };
        let now: BTreeMap<String, String> =
            active().filter_map(|drive| Some((drive.path()?.to_owned(), drive.target.clone()))).collect();
        for (path, target) in std::mem::replace(&mut self.written, now.clone()) {
            if !now.contains_key(&path)
                && let Some(successor) = successor(&target)
                && !self.record(paths, vm, &path, Role::Left(successor))
            {
                self.written.insert(path, target);
            }
        }
        for drive in drives.iter().filter(|drive| !drive.writable) {
            if let Some((path, successor)) = drive.path().zip(successor(&drive.target)) {
                self.record(paths, vm, path, Role::Backing(successor));
            }
        }
        // Clear the notes of active images last. A path that the domain has left may be a symlink to one of them, and
        // would just have given it a note.
        for path in now.keys() {
            self.record(paths, vm, path, Role::Active);
        }
    }

    /// Returns whether the note is up to date now.
    fn record(&mut self, paths: &StorageProber, vm: &VmDefinition, path: &str, role: Role) -> bool {
        // Warn only about an image that the VM has left. Backing files are often templates on read-only storage, and
        // other checks report the storage of an active image.
        let (owned_path, is_worth_a_warning) = (PathBuf::from(path), matches!(role, Role::Left(_)));
        let why = match paths.with_timeout(Path::new(path), move || write(&owned_path, role)) {
            Some(Ok(())) => {
                self.warned.remove(path);
                return true;
            }
            Some(Err(error)) => error.to_string(),
            None => "its storage does not answer".to_owned(),
        };
        if is_worth_a_warning && self.warned.insert(path.to_owned()) {
            log!(
                "warning: cannot note beside {path} that {} no longer uses this image: {why}. After a restore of an \
                 older cluster backup, the VM would start from the outdated image. To make a new backup, run: belay \
                 backup",
                vm.name
            );
        }
        false
    }
}

fn write(path: &Path, role: Role) -> io::Result<()> {
    let image = Image::at(path)?;
    let Some(stamp) = image.stamp else { return Ok(()) };
    let belongs_to_another = |own: &Successor| {
        image.note.as_ref().is_some_and(|note| note.successor.uuid != own.uuid && note.stamp.written == stamp.written)
    };
    match role {
        Role::Active => image.set_note(None),
        // A template backs many VMs, which would otherwise overwrite each other's note forever.
        Role::Backing(successor) if belongs_to_another(&successor) => Ok(()),
        Role::Left(successor) | Role::Backing(successor) => image.set_note(Some(&Note { successor, stamp })),
    }
}
