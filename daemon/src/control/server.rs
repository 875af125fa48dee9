//! Accepts clients and starts a task for each.

use super::connection::{CloseReason, serve_client};
use super::listener::ControlListener;
use super::message::{CallError, error};
use super::methods::Backend;
use super::peer::{Peer, group_id};
use super::query::ControlQuery;
use super::settings::Settings;
use super::slots::Slots;
use belay_system::lock;
use std::io;
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

/// How often the gid of the operators' group is refreshed.
const GROUP_EVERY: Duration = Duration::from_secs(30);

/// The minimum interval between log messages about refused connections.
///
/// A local user can cause thousands a second. journald would then rate-limit the service, and also drop important
/// messages, such as that a VM has crashed.
const REFUSALS_EVERY: Duration = Duration::from_secs(60);

/// How long the first lookup of the group may delay the start.
const FIRST_GROUP_LOOKUP: Duration = Duration::from_secs(2);

/// Serves the socket on a separate thread, so that clients take no time from the threads that recover VMs.
///
/// Until the sender of `loaded` is dropped, clients are told that the daemon is loading its state.
///
/// # Errors
/// When the thread or its runtime cannot be created.
pub fn spawn(
    listener: ControlListener,
    queries: mpsc::Sender<ControlQuery>,
    loaded: watch::Receiver<()>,
) -> io::Result<JoinHandle<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name("belay-control".to_owned()).spawn(move || {
        runtime.block_on(accept(listener, Server::new(queries, Settings::default(), Some(loaded))));
        // Do not wait for lookups in a directory service that hangs.
        runtime.shutdown_background();
    })
}

/// Serves the socket until the main loop drops its end of `queries`. Dropping the future ends every connection.
pub async fn serve(listener: ControlListener, queries: mpsc::Sender<ControlQuery>) {
    serve_with(listener, queries, Settings::default()).await;
}

/// Like [`serve`], with limits that a test chooses.
pub async fn serve_with(listener: ControlListener, queries: mpsc::Sender<ControlQuery>, settings: Settings) {
    accept(listener, Server::new(queries, settings, None)).await;
}

async fn accept(listener: ControlListener, server: Server) {
    let socket = match listener.socket.try_clone().and_then(UnixListener::from_std) {
        Ok(socket) => socket,
        Err(error) => {
            tracing::error!(%error, path = %listener.path.display(), "cannot serve the control socket");
            return;
        }
    };
    let server = Arc::new(server);
    let mut tasks = JoinSet::new();
    server.watch_group(&mut tasks, FIRST_GROUP_LOOKUP, group_id).await;
    let mut refusal_logged = None;
    let mut failing = false;
    loop {
        let accepted = tokio::select! {
            accepted = socket.accept() => accepted,
            Some(ended) = tasks.join_next() => {
                if let Err(error) = ended {
                    tracing::error!(%error, "a control connection's task failed");
                }
                continue;
            }
            () = server.backend.queries.closed() => return,
        };
        match accepted {
            Ok((stream, _)) => {
                failing = false;
                server.admit(stream, &mut tasks, &mut refusal_logged);
            }
            Err(error) => {
                // The daemon is short of descriptors or memory. Sleep, so that this loop does not spin.
                if !std::mem::replace(&mut failing, true) {
                    tracing::warn!(%error, "cannot accept control connections; trying again");
                }
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

struct Server {
    backend: Backend,
    settings: Settings,
    /// The gid of the operators' group, once it is known.
    operators: Mutex<Option<u32>>,
    slots: Arc<Slots>,
}

impl Server {
    fn new(queries: mpsc::Sender<ControlQuery>, settings: Settings, loaded: Option<watch::Receiver<()>>) -> Self {
        let (backend, slots) = (Backend::new(queries, settings.answer, loaded), Slots::new(&settings));
        Self { backend, settings, operators: Mutex::default(), slots }
    }

    /// Starts the task that refreshes the gid of the operators' group, and waits at most `patience` for its first
    /// result. A later result takes effect as soon as it arrives.
    async fn watch_group(
        self: &Arc<Self>,
        tasks: &mut JoinSet<()>,
        patience: Duration,
        look_up: fn(&str) -> Option<u32>,
    ) {
        let (server, (answered, mut answers)) = (self.clone(), watch::channel(()));
        tasks.spawn(async move {
            loop {
                let name = server.settings.group.clone();
                // Use a blocking thread, because a directory service may be slow.
                if let Ok(found) = spawn_blocking(move || look_up(&name)).await {
                    *lock(&server.operators) = found;
                }
                answered.send_replace(());
                sleep(GROUP_EVERY).await;
            }
        });
        if timeout(patience, answers.changed()).await.is_err() {
            tracing::warn!(
                group = self.settings.group,
                "the lookup of the operators' group is slow; until it finishes, only root may make changes"
            );
        }
    }

    /// Starts a task for the client, or tells it that there are too many connections.
    fn admit(self: &Arc<Self>, stream: UnixStream, tasks: &mut JoinSet<()>, refusal_logged: &mut Option<Instant>) {
        let operators = *lock(&self.operators);
        let peer = match Peer::of(stream.as_fd(), operators) {
            Ok(peer) => peer,
            Err(error) => {
                tracing::warn!(%error, "cannot read the user of a control connection");
                return;
            }
        };
        let Some(slot) = self.slots.take(peer) else {
            if refusal_logged.is_none_or(|at| at.elapsed() >= REFUSALS_EVERY) {
                *refusal_logged = Some(Instant::now());
                tracing::warn!(
                    "refused a control connection of uid {}: too many connections (logged once a minute)",
                    peer.uid
                );
            }
            let full = CallError::unavailable("too many connections to the daemon: try again when some have closed");
            // This normally fits into a new socket's buffer. If not, the client only sees the connection close.
            let _ = stream.try_write(&error(&full));
            return;
        };
        let server = self.clone();
        tasks.spawn(async move {
            let ending = serve_client(stream, &slot, &server.backend, &server.settings).await;
            drop(slot);
            match ending {
                CloseReason::Closed | CloseReason::Silent | CloseReason::Stopping => {
                    tracing::trace!(uid = peer.uid, %ending, "a control connection ended");
                }
                _ => tracing::debug!(uid = peer.uid, %ending, "the daemon closed a control connection"),
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::OnceLock;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[tokio::test]
    async fn the_first_lookup_of_the_group_counts_even_if_it_is_late() {
        static MAY_ANSWER: OnceLock<()> = OnceLock::new();
        static LOOKUPS: AtomicU32 = AtomicU32::new(1);
        let (server, mut tasks) =
            (Arc::new(Server::new(mpsc::channel(1).0, Settings::default(), None)), JoinSet::new());
        let look_up = |_: &str| {
            MAY_ANSWER.wait();
            Some(LOOKUPS.fetch_add(1, Ordering::Relaxed))
        };
        server.watch_group(&mut tasks, Duration::ZERO, look_up).await;
        MAY_ANSWER.set(()).unwrap();
        while server.operators.lock().unwrap().is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(*server.operators.lock().unwrap(), Some(1));
    }
}
