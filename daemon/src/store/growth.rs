//! When the store needs a new snapshot.
//!
//! A snapshot costs as much as the state is large. So it is due when the entries since the last one have a fixed share of its size.
//! Then each entry pays the same for snapshots, however large the state is, and a daemon that starts has little to replay.

/// The entries may have this part of the snapshot's size.
const SHARE: usize = 4;

/// They may always have this many bytes, which are some hundred ordinary entries.
const LEAST_BYTES: usize = 128 * 1024;

/// The sizes of the snapshot and of the entries after it, as JSON.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Growth {
    pub(super) snapshot_bytes: usize,
    pub(super) entry_bytes: usize,
}

impl Growth {
    pub(super) fn needs_snapshot(self) -> bool {
        self.entry_bytes >= LEAST_BYTES.max(self.snapshot_bytes / SHARE)
    }
}
