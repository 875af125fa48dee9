//! Handles a store that only a newer version of Belay can read, as after a downgrade.
//!
//! The file is left untouched, so that the newer version can continue from it. A daemon that refused to start would get
//! its host fenced, and one that began with an empty state would start disabled VMs if all hosts were downgraded. So
//! the daemon runs on an empty stand-in store, and takes no part in the cluster.
//!
//! Every future layout must keep the key `version` in the table `meta`, so that older builds can name the version that
//! is needed.

use super::error::StoreError;
use super::file::Store;
use super::load::Loaded;
use nix::fcntl::Flock;
use std::fs::File;
use std::path::Path;

/// The subdirectory with the empty stand-in store.
const STAND_IN: &str = "stand-in";

impl Store {
    /// Opens an empty stand-in store, which takes over the lock on the state directory.
    pub(super) fn stand_in(dir: &Path, lock: Flock<File>) -> Result<(Self, Loaded), StoreError> {
        remove_stand_in(dir);
        let (store, loaded) = Self::open(&dir.join(STAND_IN))?;
        Ok((Self { lock, ..store }, loaded))
    }
}

pub(super) fn remove_stand_in(dir: &Path) {
    // Usually there is none, and a leftover one does no harm.
    let _ = std::fs::remove_dir_all(dir.join(STAND_IN));
}
