//! `list`: the running domains, from libvirt and the process table. When libvirt does not answer, the list comes from
//! the process table alone, so a hung libvirt neither blocks a list nor makes a domain look stopped.

use super::CallHandler;
use crate::dispatcher::OpenCall;
use crate::link::{Connection, Link};
use crate::lock;
use crate::native::{self, Row};
use crate::sizes::Sizes;
use belay_proto::agent::{Answer, Fault, FaultKind};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};
use virt::error::Error;

/// How long libvirt may take to answer a list, unless the call's deadline is earlier.
const LIST_WITHIN: Duration = Duration::from_secs(2);

pub(super) fn list(handler: &CallHandler, open_call: &Arc<OpenCall>) -> Result<Answer, Fault> {
    let no_answer = |fault: &Fault| matches!(fault.kind, FaultKind::Unreachable | FaultKind::Deadline);
    match from_libvirt(handler, open_call) {
        Err(fault) if handler.domains.sees_processes() && no_answer(&fault) => {
            Ok(Answer::Domains(handler.domains.processes_alive()))
        }
        listed => listed,
    }
}

fn from_libvirt(handler: &CallHandler, open_call: &Arc<OpenCall>) -> Result<Answer, Fault> {
    let connection = handler.link.connection(open_call.left())?;
    // At most half of the time, so that there is time for an answer without libvirt.
    let at_most =
        if handler.domains.sees_processes() { LIST_WITHIN.min(open_call.left() / 2) } else { open_call.left() };
    let Some(listed) = handler.lister.list(&handler.link, &connection, at_most) else {
        handler.link.set_silent(&connection, true);
        let message = "libvirt does not answer, so the state of its domains is unknown".to_owned();
        return Err(Fault { kind: FaultKind::Deadline, message });
    };
    let (rows, asked) = listed.map_err(|error| handler.fault(&connection, &error))?;
    Ok(Answer::Domains(handler.domains.reconcile(&rows, asked, true)))
}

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
}

impl DomainLister {
    /// Returns `None` if libvirt does not answer in time.
    fn list(&self, link: &Arc<Link>, connection: &Arc<Connection>, at_most: Duration) -> Option<Listed> {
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
        crate::spawn("list", move || {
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
