//! Announces the restarts of fenced hosts to their NFS servers, each on a thread of its own.

use crate::nfs::calls;
use belay_driver::Moment;
use belay_driver::nfs_locks::{Announcement, Announcements};
use belay_engine::work::FencedHost;
use belay_proto::Timestamp;
use belay_proto::text::clean;
use belay_system::lock;
use std::sync::{Arc, Mutex};

/// The driver, which the main loop updates and the threads ask before each call.
#[derive(Clone, Default)]
pub(super) struct Announcer(Arc<Mutex<Announcements>>);

impl Announcer {
    /// Returns the announcements to begin. Those that are no longer listed send no further call.
    pub(super) fn assign(&self, fenced: &[FencedHost], time: Timestamp) -> Vec<Announcement> {
        lock(&self.0).assign(fenced, time, now())
    }

    /// Blocks until the server has answered. A failure only costs time, so it raises no alarm: the status of a VM shows
    /// that it waits for a lock, and another member's announcement may have worked.
    pub(super) fn run(&self, announcement: &Announcement) {
        let may_send = || lock(&self.0).allows(announcement, now());
        let (server, owner) = (announcement.identity.server.address, clean(&announcement.identity.owner));
        match calls::announce_restart(&announcement.identity, calls::LIMIT, &may_send) {
            Ok(()) => {
                tracing::info!("told the NFS server {server} to release the locks of the fenced client '{owner}'")
            }
            Err(error) => tracing::warn!(
                "the NFS server {server} may keep the locks of the fenced client '{owner}' until its lease expires: {error}"
            ),
        }
    }
}

/// This clock keeps running while the host is suspended, so that no call is sent late after a resume.
fn now() -> Moment {
    Moment(belay_system::boot_time_ms())
}
