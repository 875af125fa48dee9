//! The calls that wait for each service's thread.

use crate::reply::Reply;
use belay_proto::resources::Call;
use belay_system::Waker;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, mpsc};

/// The queues of the worker threads, by service.
#[derive(Default)]
pub(crate) struct Queues(pub(super) Mutex<BTreeMap<String, Queue>>);

pub(super) struct Queue {
    pub(super) calls: mpsc::Sender<(Call, Reply)>,
    /// Cancels a probe of remains in progress, so that it does not delay a new order.
    pub(super) has_calls: Arc<Waker>,
}
