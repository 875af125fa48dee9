//! Lists libvirt's running domains with a timeout, so that a hung libvirt does not block the caller.

use crate::link::{Connection, ConnectionManager};
use crate::native::{self, Row};
use crate::sizes::Sizes;
use crate::threads::spawn;
use belay_system::lock;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};
use virt::error::Error;

/// The active domains, and the time at which the query began.
type Listed = Result<(Vec<Row>, Instant), Error>;

/// Runs each list on a separate thread. There is at most one such thread per connection, so threads do not pile up
/// while libvirt hangs.
#[derive(Default)]
pub(crate) struct DomainLister {
    slot: Arc<(Mutex<Slot>, Condvar)>,
    /// Caches the memory size and CPU count of each domain, which take extra libvirt calls to read.
    sizes: Arc<Sizes>,
}

#[derive(Default)]
struct Slot {
    /// The sequence number of the list that was started last.
    started: u64,
    /// The sequence number of the list in progress, and its connection. Connections are compared by address, and
    /// holding the `Arc` keeps that address from being reused.
    asking: Option<(u64, Arc<Connection>)>,
    /// The result with the highest sequence number so far. A late answer to an older list does not replace it.
    answered: Option<(u64, Listed)>,
    /// How long the last list took, even if its caller had timed out by then.
    took: Duration,
}

impl DomainLister {
    /// How long libvirt needed for the last list that it answered.
    pub(crate) fn last_took(&self) -> Duration {
        lock(&self.slot.0).took
    }

    /// Returns `None` if libvirt does not answer in time.
    pub(crate) fn list(
        &self,
        link: &Arc<ConnectionManager>,
        connection: &Arc<Connection>,
        at_most: Duration,
    ) -> Option<Listed> {
        let until = Instant::now() + at_most;
        let (mutex, changed) = &*self.slot;
        let mut slot = lock(mutex);
        // A list that is already in progress could miss changes from just before this call, so wait for it to finish
        // and then start another. Do not wait for a list on an old connection, which may hang forever.
        while slot.asking.as_ref().is_some_and(|(_, asked)| Arc::ptr_eq(asked, connection)) {
            let left = until.checked_duration_since(Instant::now())?;
            slot = changed.wait_timeout(slot, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        slot.started += 1;
        let mine = slot.started;
        slot.asking = Some((mine, Arc::clone(connection)));
        self.ask(link, connection, mine);
        loop {
            if let Some((_, result)) = slot.answered.as_ref().filter(|(number, _)| *number >= mine) {
                return Some(result.clone());
            }
            let left = until.checked_duration_since(Instant::now())?;
            slot = changed.wait_timeout(slot, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    fn ask(&self, link: &Arc<ConnectionManager>, connection: &Arc<Connection>, number: u64) {
        let (shared, link, connection) = (Arc::clone(&self.slot), Arc::clone(link), Arc::clone(connection));
        let sizes = Arc::clone(&self.sizes);
        spawn("list", move || {
            let asked = Instant::now();
            let result = native::active_domains(connection.connect()).map(|mut rows| {
                sizes.fill(connection.connect(), &mut rows);
                (rows, asked)
            });
            let answers = result.is_ok();
            let (mutex, changed) = &*shared;
            let mut slot = lock(mutex);
            slot.asking.take_if(|(asking, _)| *asking == number);
            if slot.answered.as_ref().is_none_or(|(last, _)| *last < number) {
                slot.answered = Some((number, result));
                slot.took = asked.elapsed();
            }
            drop(slot);
            changed.notify_all();
            // Do this even if the caller has timed out: it tells the daemon that libvirt is responding again.
            if answers {
                link.set_silent(&connection, false);
            }
        });
    }
}
