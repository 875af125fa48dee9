//! Asks libvirt for its running domains, without waiting for a libvirt that hangs.

use crate::link::{Connection, Link};
use crate::native::{self, Row};
use crate::sizes::Sizes;
use crate::threads::{lock, spawn};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};
use virt::error::Error;

type Listed = Result<(Vec<Row>, Instant), Error>;

/// Lists the domains of libvirt on a thread of its own. Each connection has at most one such thread, so a hung libvirt
/// blocks only one.
#[derive(Default)]
pub(crate) struct DomainLister {
    slot: Arc<(Mutex<Slot>, Condvar)>,
    sizes: Arc<Sizes>,
}

#[derive(Default)]
struct Slot {
    started: u64,
    /// The number of the running list, and its connection. Holding the connection keeps its address unique.
    asking: Option<(u64, Arc<Connection>)>,
    answered: Option<(u64, Listed)>,
    /// How long the last list took, also if no call waited for its end.
    took: Duration,
}

impl DomainLister {
    /// How long libvirt needed for the last list that it answered.
    pub(crate) fn last_took(&self) -> Duration {
        lock(&self.slot.0).took
    }

    /// Returns `None` if libvirt does not answer in time.
    pub(crate) fn list(&self, link: &Arc<Link>, connection: &Arc<Connection>, at_most: Duration) -> Option<Listed> {
        let until = Instant::now() + at_most;
        let (mutex, changed) = &*self.slot;
        let mut slot = lock(mutex);
        // A list that is running started too early to answer this call, so this waits for its end. It does not wait for
        // a list on an old connection, which may hang for ever.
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

    fn ask(&self, link: &Arc<Link>, connection: &Arc<Connection>, number: u64) {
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
            // Even if no call waits any more: this tells the daemon that libvirt answers again.
            if answers {
                link.set_silent(&connection, false);
            }
        });
    }
}
