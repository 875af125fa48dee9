//! Inspects the host and runs programs on it. Nothing here knows about services.

pub(crate) mod events;
pub(crate) mod group;
pub(crate) mod kernel;
pub(crate) mod mounts;
pub(crate) mod neighbours;
pub(crate) mod network;
pub(crate) mod nfsd;
mod output;
pub(crate) mod processes;
pub(crate) mod program;
pub(crate) mod scope;
pub(crate) mod systemd;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::os::fd::BorrowedFd;
use std::time::Instant;

/// The search path of the programs that the agent runs.
pub(crate) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(crate) fn has_systemd() -> bool {
    sd_notify::booted().unwrap_or(false)
}

/// Waits until a descriptor is readable, and returns the position of the first such one. Returns `None` at the
/// deadline.
pub(crate) fn wait(descriptors: &[BorrowedFd], deadline: Option<Instant>) -> Option<usize> {
    loop {
        let mut polled: Vec<_> = descriptors.iter().map(|fd| PollFd::new(*fd, PollFlags::POLLIN)).collect();
        let left =
            deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()).as_micros().div_ceil(1000));
        let timeout = left.map_or(PollTimeout::NONE, |left| left.try_into().unwrap_or(PollTimeout::MAX));
        let _ = poll(&mut polled, timeout);
        let ready = polled.iter().position(|fd| fd.any() == Some(true));
        if ready.is_some() || left == Some(0) {
            return ready;
        }
    }
}
