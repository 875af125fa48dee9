//! Keeps two services from working on the same part at once.

use belay_system::lock;
use std::collections::BTreeSet;
use std::sync::{Condvar, Mutex, PoisonError};

/// A lock for each part identity, which serialises the starts and stops of services that share a part.
#[derive(Default)]
pub(crate) struct PartLocks {
    pub(super) taken: Mutex<BTreeSet<String>>,
    pub(super) freed: Condvar,
}

impl PartLocks {
    pub(super) fn with<T>(&self, identity: &str, work: impl FnOnce() -> T) -> T {
        let free = self.freed.wait_while(lock(&self.taken), |taken| taken.contains(identity));
        free.unwrap_or_else(PoisonError::into_inner).insert(identity.to_owned());
        let result = work();
        lock(&self.taken).remove(identity);
        self.freed.notify_all();
        result
    }
}
