//! The open file of a store. The other files of the module add its methods.

use super::growth::Growth;
use belay_proto::Index;
use nix::fcntl::Flock;
use rusqlite::Connection;
use std::fs::File;
use std::path::PathBuf;

/// Where a snapshot comes from, which determines the entries that it replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotSource {
    /// This host's own state. It replaces the entries up to its index, and later entries stay.
    Own,
    /// A state installed from another member. It replaces all entries, because this host's log may have diverged.
    Peer,
}

/// The store, open for writing. Its methods block, so the daemon uses it through
/// [`StoreHandle`](super::StoreHandle).
#[derive(Debug)]
pub struct Store {
    pub(super) conn: Connection,
    pub(super) file: PathBuf,
    /// The index of the last entry on disk, or of the snapshot if no entry follows it.
    pub(super) last: Index,
    /// Whether the file has the flag that this host has lost its state.
    pub(super) lost: bool,
    pub(super) history_limit: u64,
    pub(super) growth: Growth,
    /// This must be the last field, so that the connection is closed before the lock is released.
    pub(super) lock: Flock<File>,
}
