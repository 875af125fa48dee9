//! The state of the agent.

use crate::host::events::Events;
use crate::service::locks::PartLocks;
use crate::service::queue::Queues;
use crate::status::StatusTable;
use belay_system::Waker;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// What all threads share.
pub(crate) struct Agent {
    pub(crate) folder: PathBuf,
    pub(crate) status: StatusTable,
    pub(crate) events: Events,
    pub(crate) services: Queues,
    pub(crate) locks: PartLocks,
    /// Triggers an early search for unmanaged programs.
    pub(crate) programs_changed: Waker,
    /// The number of calls whose answer has not been written yet.
    pub(crate) open_calls: Arc<Mutex<usize>>,
}
