//! `belay-witness.service`: writes this host's heartbeat, and reads those of the others for `belayd`.
//!
//! It is a process of its own because it must keep writing while `belayd` is stopped, and because a thread that waits
//! for hanging storage cannot be killed. Each witness has one thread that writes and one that reads (`workers.rs`), so
//! a witness that hangs holds up nothing else. The main thread only takes orders, and never touches any storage.

mod choice;
mod threads;
mod votes;
mod workers;

use belay_proto::witness::hand_over::Message;
use belay_proto::witness::service::{LINE_BYTES, News, Order, Pace, Revoked, SAVED, SOCKET, Setup, WRITES};
use belay_proto::witness::{Fault, Key};
use belay_system::file::{Access, replace};
use belay_system::{describe, lock, random_bytes};
use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;
use threads::{Service, Wanted, log, spawn};

/// How many messages may wait for a `belayd` that does not read them. Later ones are dropped.
const NEWS_QUEUE: usize = 64;
const SAVE_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// Why the service has ended.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// Another process has its socket.
    #[error("belay-witness.service is running already")]
    AlreadyRunning,
    /// This step has failed.
    #[error("cannot {0}: {cause}", cause = describe(.1))]
    Io(String, io::Error),
}

/// The last setup that `belayd` has given to the service, in this boot or an earlier one.
#[must_use]
pub fn saved_setup(state_dir: &Path) -> Option<Setup> {
    serde_json::from_slice(&fs::read(state_dir.join(SAVED)).ok()?).ok()?
}

/// Runs the service for the daemon with this socket and state directory.
///
/// # Errors
/// It returns only if it cannot start, or cannot accept the daemon's connections.
pub fn run(control_socket: &Path, state_dir: &Path) -> Result<Infallible, ServiceError> {
    let socket = control_socket.with_file_name(SOCKET);
    // systemd runs one instance. The socket of the previous one stays open while a thread of it waits for a hanging LUN.
    if std::env::var_os("INVOCATION_ID").is_none() && UnixStream::connect(&socket).is_ok() {
        return Err(ServiceError::AlreadyRunning);
    }
    let listener =
        listen(&socket).map_err(|error| ServiceError::Io(format!("listen on {}", socket.display()), error))?;
    let boot = belay_system::boot_id().map_err(|error| ServiceError::Io("read the boot id".to_owned(), error))?;
    let marker = control_socket.with_file_name(WRITES);
    let wanted = Mutex::new(Wanted {
        setup: saved_setup(state_dir).map(Arc::new),
        writes: marker.exists(),
        ..Wanted::default()
    });
    let (news, outbox) = mpsc::sync_channel(NEWS_QUEUE);
    let service = Service { boot, marker, wanted, changed: Condvar::new(), news, daemon: Mutex::new(None) };
    serve(&listener, &Arc::new(service), outbox, state_dir.join(SAVED))
        .map_err(|error| ServiceError::Io("serve belayd".to_owned(), error))
}

fn listen(socket: &Path) -> io::Result<UnixListener> {
    // An earlier run has left its socket behind.
    let _ = fs::remove_file(socket);
    let listener = UnixListener::bind(socket)?;
    fs::set_permissions(socket, Permissions::from_mode(0o600))?;
    Ok(listener)
}

fn serve(
    listener: &UnixListener,
    service: &Arc<Service>,
    outbox: Receiver<News>,
    saved: PathBuf,
) -> io::Result<Infallible> {
    // A request to create a witness is repeated, so one that arrives while the storage hangs can be dropped.
    let (upkeep, requests) = mpsc::sync_channel(4);
    let (save, setups) = mpsc::channel();
    let (vote, calls) = mpsc::sync_channel(4);
    spawn("votes", service, move |service| votes::serve(service, &calls))?;
    spawn("supervisor", service, workers::supervise)?;
    spawn("news", service, move |service| send_news(service, &outbox))?;
    spawn("upkeep", service, move |service| choice::serve(service, &requests))?;
    spawn("saver", service, move |_| save_setups(&setups, &saved))?;
    loop {
        let stream = Arc::new(listener.accept()?.0);
        *lock(&service.daemon) = Some(Arc::clone(&stream));
        let mut lines = BufReader::new(&*stream);
        while let Some(order) = next_order(&mut lines) {
            match order {
                Order::Use(setup) => {
                    let _ = save.send(setup.clone());
                    service.change(|wanted| {
                        wanted.writes = setup.as_ref().is_some_and(|setup| setup.writes);
                        wanted.setup = setup.map(Arc::new);
                        // Without the marker, a restarted service does not write until `belayd` has quorum.
                        let _ = if wanted.writes {
                            fs::write(&service.marker, "")
                        } else {
                            fs::remove_file(&service.marker)
                        };
                    });
                }
                Order::Read(pace) => service.change(|wanted| wanted.pace = pace),
                Order::Say(message) => service.change(|wanted| wanted.message = message),
                Order::Revoke(revoked) => service.change(|wanted| wanted.revoked = revoked),
                Order::Vote { id, place, call } => {
                    if vote.try_send((id, place, call)).is_err() {
                        service.tell(News::Vote { id, result: Err(Fault::Hangs) });
                    }
                }
                Order::MakeKey => service.tell(News::Key(Key(random_bytes()?))),
                Order::Create { .. } | Order::Delete(_) => drop(upkeep.try_send(order)),
            }
        }
        let _ = stream.shutdown(std::net::Shutdown::Both);
        *lock(&service.daemon) = None;
        // Without its daemon this host could not start the services that it has asked another host to stop.
        service.change(|wanted| {
            (wanted.pace, wanted.message, wanted.revoked) = (Pace::Never, Message::default(), Revoked::default());
        });
    }
}

/// `None` when the connection has ended, or if a `belayd` of another version has sent an unknown order.
fn next_order(lines: &mut impl BufRead) -> Option<Order> {
    let mut line = Vec::new();
    lines.take(LINE_BYTES as u64).read_until(b'\n', &mut line).ok().filter(|bytes| *bytes > 0)?;
    serde_json::from_slice(&line).inspect_err(|_| log("belayd has sent an unknown order; restart this service")).ok()
}

fn send_news(service: &Service, outbox: &Receiver<News>) {
    for news in outbox {
        let daemon = lock(&service.daemon).clone();
        if let (Some(daemon), Ok(json)) = (daemon, serde_json::to_string(&news)) {
            // The main thread notices a broken connection too.
            let _ = (&*daemon).write_all((json + "\n").as_bytes());
        }
    }
}

/// The local disk can hang too, so this has its own thread. A save that fails, as on a full disk, is retried.
fn save_setups(setups: &Receiver<Option<Setup>>, file: &Path) {
    let mut unsaved = None;
    loop {
        let is_retry = match setups.recv_timeout(SAVE_AGAIN_AFTER) {
            Ok(first) => {
                unsaved = Some(setups.try_iter().last().unwrap_or(first));
                false
            }
            Err(RecvTimeoutError::Timeout) => true,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let Some(setup) = unsaved.take().filter(|setup| setup.is_some() || file.exists()) else { continue };
        let json = serde_json::to_vec(&setup).map_err(io::Error::from);
        if let Err(error) = json.and_then(|json| replace(file, json, Access::PRIVATE)) {
            if !is_retry {
                log(&format!(
                    "cannot write {}, so the heartbeat needs belayd after a restart: {error}",
                    file.display()
                ));
            }
            unsaved = Some(setup);
        }
    }
}
