//! A thread of the store, which ends when its queue is closed.

use super::error::StoreError;
use std::path::Path;
use std::thread::JoinHandle;

/// A thread and its queue. Dropping this closes the queue, and waits until the thread has drained it.
#[derive(Debug)]
pub(super) struct StoreThread<Q> {
    pub(super) queue: Option<Q>,
    pub(super) thread: Option<JoinHandle<()>>,
}

impl<Q> StoreThread<Q> {
    pub(super) fn spawn(
        name: &str,
        file: &Path,
        queue: Q,
        work: impl FnOnce() + Send + 'static,
    ) -> Result<Self, StoreError> {
        let failed = |e| StoreError::Refused { file: file.to_owned(), detail: format!("cannot start a thread: {e}") };
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(work).map_err(failed)?;
        Ok(Self { queue: Some(queue), thread: Some(thread) })
    }
}

impl<Q> Drop for StoreThread<Q> {
    fn drop(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
