//! Makes QEMU's access to the images of a protected VM independent of their owner (decision 039).
//!
//! Whenever libvirt cleans up after a domain, it makes root the owner of its images, even if the guest is running on
//! another host by then. An NFS server checks the permissions at each read and write, so that guest would lose its disk.
//! The VM's host therefore gives QEMU's user an entry in the ACL of each image, which a change of the owner leaves alone.
//!
//! * The entry is never removed, because no host knows whether some libvirt has yet to clean up.
//! * Where the storage has no ACLs, the host polls the owner, and takes the image back.
//!
//! This follows libvirt's status files instead of its events, so it also works while libvirt hangs, and whoever has
//! started the VM or changed its disks. Each VM with work to do has one thread, so storage that hangs delays neither
//! another VM nor any call.

mod acl;
mod image;

use crate::domains::Domains;
use crate::file_watch::FileWatch;
use crate::log::log;
use crate::threads::spawn;
use belay_agent_libvirt::emulator::run_dir;
use belay_proto::hook;
use belay_system::lock;
use image::Image;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// The directory in which the daemon names the protected VMs.
const PROTECTED: &str = "/run/belay/vms";
/// libvirt replaces a status file in one step, so there is little to debounce.
const QUIET: Duration = Duration::from_millis(10);
/// How often to look at all VMs, because `chmod` disables the entry.
const LOOK_AGAIN: Duration = Duration::from_secs(300);
/// How often to try to watch a directory that does not exist yet.
const WATCH_AGAIN: Duration = Duration::from_secs(2);
/// How often to ask for the owner of an image that has no entry.
const POLL: Duration = Duration::from_millis(250);

struct ImageAccess {
    domains: Arc<Domains>,
    /// The VMs that have a thread, and whether it has to look at their images again.
    is_due: Mutex<BTreeMap<String, bool>>,
}

/// Starts to look after the images, unless the hypervisor has no local processes.
pub(crate) fn start(uri: &str, domains: &Arc<Domains>) {
    let Some(statuses) = run_dir(uri) else { return };
    let access = Arc::new(ImageAccess { domains: Arc::clone(domains), is_due: Mutex::default() });
    let notified = Arc::clone(&access);
    let changed = move |path: &Path| {
        let Some(file) = path.file_name().and_then(|file| file.to_str()) else { return };
        if let Some(name) = if path.starts_with(PROTECTED) { Some(file) } else { file.strip_suffix(".xml") } {
            notified.look_at(name);
        }
    };
    let watch = FileWatch::start(changed).inspect_err(|error| log!("warning: cannot watch for new images: {error}"));
    spawn("images", move || {
        loop {
            let add = |folder: &Path| watch.as_ref().is_ok_and(|watch| watch.add(folder, QUIET).is_ok());
            let are_watched = [&*statuses, Path::new(PROTECTED)].map(add) == [true; 2];
            for (name, _) in access.domains.processes() {
                access.look_at(&name);
            }
            thread::sleep(if are_watched { LOOK_AGAIN } else { WATCH_AGAIN });
        }
    });
}

fn is_protected(name: &str) -> bool {
    hook::file(Path::new(PROTECTED), name).is_some_and(|file| file.exists())
}

impl ImageAccess {
    /// Has the thread of a VM look at its images, if it is protected and runs here.
    fn look_at(self: &Arc<Self>, name: &str) {
        if !is_protected(name) || self.domains.drives_changed(name).is_none() {
            return;
        }
        let mut is_due = lock(&self.is_due);
        if is_due.insert(name.to_owned(), true).is_none() {
            let (this, vm) = (Arc::clone(self), name.to_owned());
            if !spawn("access", move || this.look_after(&vm)) {
                is_due.remove(name);
            }
        }
    }

    /// Runs until nothing is due, and QEMU has no image open that lacks the entry.
    fn look_after(&self, name: &str) {
        let mut exposed: Vec<Image> = Vec::new();
        loop {
            let mut is_due = lock(&self.is_due);
            if is_due.insert(name.to_owned(), false) == Some(true) {
                drop(is_due);
                exposed = self.grant(name, &exposed);
            } else if exposed.is_empty() {
                is_due.remove(name);
                return;
            } else {
                drop(is_due);
                exposed.retain(|image| image.take_back(name));
                thread::sleep(POLL);
            }
        }
    }

    /// Gives QEMU's user the entries, and returns the images for which that is impossible.
    fn grant(&self, name: &str, exposed: &[Image]) -> Vec<Image> {
        let emulators = &self.domains.emulators;
        let Some((emulator, status)) = emulators.named(name).zip(emulators.status(name)) else { return Vec::new() };
        let is_known = |image: &Image| exposed.iter().any(|known| known.is_same(image));
        let mut images = Image::all_of(&emulator.process, &status);
        // After a snapshot QEMU only reads the former image, but a libvirt that is late still takes it.
        images.retain(|image| image.is_written || is_known(image));
        images.retain(|image| {
            let Err(error) = image.grant() else { return false };
            if !is_known(image) {
                image.report_no_entry(name, &error);
            }
            true
        });
        images
    }
}
