//! Counts how often libvirt has saved the definition of each domain.
//!
//! libvirt saves each change of a persistent definition before it answers, by renaming a new file over the old one. The
//! kernel queues the event at once, so the count includes every change that an answer of libvirt can have shown.

use crate::log::log;
use belay_system::lock;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::sync::Mutex;

#[derive(Debug)]
pub(super) struct Writes {
    /// An instance of its own, because the thread of the file watch reads its events with a delay.
    inotify: Inotify,
    counts: Mutex<BTreeMap<OsString, u64>>,
}

impl Writes {
    pub(super) fn new() -> Option<Self> {
        let inotify = Inotify::init(InitFlags::IN_CLOEXEC | InitFlags::IN_NONBLOCK)
            .inspect_err(|error| log!("error: cannot count the changes of definitions: {error}"));
        Some(Self { inotify: inotify.ok()?, counts: Mutex::default() })
    }

    /// A number that grows by one with each write of this domain's definition in `folder`.
    pub(super) fn count(&self, folder: &Path, name: &str) -> u64 {
        // The folder may have been recreated. Without `IN_MOVED_FROM` between them, the kernel merges equal events.
        let _ = self.inotify.add_watch(folder, AddWatchFlags::IN_MOVE);
        let mut counts = lock(&self.counts);
        while let Ok(events) = self.inotify.read_events() {
            let written = events.into_iter().filter(|event| event.mask.contains(AddWatchFlags::IN_MOVED_TO));
            written.filter_map(|event| event.name).for_each(|file| *counts.entry(file).or_default() += 1);
        }
        counts.get(OsStr::new(&format!("{name}.xml"))).copied().unwrap_or_default()
    }
}
