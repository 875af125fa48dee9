//! What the threads of the service share.

use belay_proto::witness::hand_over::Message;
use belay_proto::witness::service::{News, Pace, Revoked, Setup};
use belay_system::lock;
use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// What the threads should be doing.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Wanted {
    pub(super) setup: Option<Arc<Setup>>,
    /// This boot has had quorum or a permit, and the host is not drained.
    pub(super) writes: bool,
    pub(super) pace: Pace,
    /// What the heartbeats say. A change is written at once.
    pub(super) message: Message,
    pub(super) revoked: Revoked,
}

/// What all threads share.
#[derive(Debug)]
pub(super) struct Service {
    pub(super) boot: String,
    /// The file that keeps `Wanted::writes` across a restart of the service.
    pub(super) marker: PathBuf,
    pub(super) wanted: Mutex<Wanted>,
    pub(super) changed: Condvar,
    pub(super) news: SyncSender<News>,
    pub(super) daemon: Mutex<Option<Arc<UnixStream>>>,
}

/// Writes a line to the journal.
pub(super) fn log(text: &str) {
    let _ = writeln!(io::stderr(), "{}", belay_proto::text::clean(text));
}

impl Service {
    pub(super) fn change(&self, change: impl FnOnce(&mut Wanted)) {
        change(&mut lock(&self.wanted));
        self.changed.notify_all();
    }

    /// Waits until something other than `known` is wanted, or at most for this long.
    pub(super) fn wait(&self, known: &Wanted, limit: Duration) -> Wanted {
        let waited = self.changed.wait_timeout_while(lock(&self.wanted), limit, |wanted| wanted == known);
        waited.unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    pub(super) fn tell(&self, news: News) {
        let _ = self.news.try_send(news);
    }
}

pub(super) fn spawn(
    name: &str,
    service: &Arc<Service>,
    work: impl FnOnce(&Arc<Service>) + Send + 'static,
) -> io::Result<thread::JoinHandle<()>> {
    let service = Arc::clone(service);
    thread::Builder::new().name(name.to_owned()).spawn(move || work(&service))
}
