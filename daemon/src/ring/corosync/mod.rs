//! The ring on corosync: a closed process group (CPG) with agreed ordering delivers the messages, and the quorum
//! service says whether the ring is quorate.
//!
//! ```text
//!   propose -> outbox -> send ------> corosync ------> arrivals -> view tracker -> events -> next
//!                        (again on TRY_AGAIN)          (callbacks)  (pure)
//! ```
//!
//! A single thread owns the connection, because corosync's libraries run their callbacks on the thread that dispatches.
//! If corosync exits, the ring is down, and the thread keeps reconnecting until corosync is back.

mod arrivals;
mod connection;
mod device;
mod paths;
mod pongs;
mod stats;
mod view_tracker;

use super::shared::Unsent;
use super::thread::{Ending, LEAVE_WITHIN, Ring, RingWorker};
use belay_proto::NodeId;
use connection::{Connection, Sent};
use device::Device;
pub(crate) use paths::{PathState, Sight, Watch};
pub use stats::{Broken, Links, TokenMeter, broken_redundancy, links};
use std::io;
use std::os::fd::AsFd;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use view_tracker::ViewTracker;

/// The maximum size of a message in bytes, unless corosync has a lower limit.
pub const MAX_MESSAGE: usize = super::local::MAX_MESSAGE;

/// How many events may wait for the main loop. When the queue is full, the thread stops reading, and corosync buffers
/// the rest.
const QUEUE: usize = 1024;

/// The queue space that is reserved before reading. One arrival causes at most this many events, except for the first
/// ring, which releases all held arrivals.
const EVENTS_PER_ARRIVAL: usize = 8;

/// The thread reads at least this often, so that its knowledge of quorum stays within `QUORUM_FRESH`.
const READ_EVERY: Duration = Duration::from_millis(250);

/// How often to reread corosync's timeouts while messages are arriving. The watchdog depends on these timeouts, and
/// heartbeats keep arriving while any watchdog is armed.
const REREAD_TIMEOUTS_EVERY: Duration = Duration::from_millis(400);

/// Knowledge of quorum that is older than this is not trusted, because this process may have been frozen.
const QUORUM_FRESH: Duration = Duration::from_secs(1);

/// How many messages the thread sends before it reads again.
const SEND_AT_ONCE: usize = 64;

/// The delay before retrying a message for which corosync was too busy.
const SEND_AGAIN: Duration = Duration::from_millis(2);

/// The settings for joining a corosync ring.
#[derive(Clone, Debug)]
pub struct CorosyncSettings {
    /// The name of the process group, `belay:<cluster>`, of at most 127 bytes.
    pub group: String,
    /// This host's node id in `cluster.conf`. If corosync has another one, the ring stays down and reports the
    /// mismatch.
    pub node: Option<NodeId>,
}

/// A permanent error that keeps the daemon from joining.
#[derive(Debug, thiserror::Error)]
pub enum CorosyncError {
    /// The group's name is too long for corosync.
    #[error("'{0}' is not a valid name for a corosync process group: use a cluster name of at most 120 bytes")]
    Group(String),
    /// The process cannot get another thread or descriptor.
    #[error("cannot start the ring's thread: {0}; raise the limits of belayd.service")]
    Thread(#[from] io::Error),
}

/// Starts the thread, which joins the group as soon as corosync answers. If corosync is not available yet, the first
/// event reports the ring as down.
///
/// # Errors
/// When the group's name is invalid, or the thread cannot be started.
pub fn join(settings: CorosyncSettings) -> Result<Ring, CorosyncError> {
    if settings.group.is_empty() || settings.group.len() > 127 || settings.group.contains('\0') {
        return Err(CorosyncError::Group(settings.group));
    }
    let connect = move |worker: &mut RingWorker| connect(&settings, worker);
    Ok(Ring::start("ring-corosync", MAX_MESSAGE, QUORUM_FRESH, QUEUE, connect)?)
}

fn connect(settings: &CorosyncSettings, worker: &mut RingWorker) -> Ending {
    let connection = Connection::open(&settings.group)
        .map_err(|reason| format!("corosync does not answer ({reason}); is it running?"))?;
    let node = connection.node();
    if let Some(configured) = settings.node.filter(|configured| *configured != node) {
        let advice = "correct the nodeid in cluster.conf or corosync.conf";
        return Err(format!("corosync says this is node {node}, cluster.conf says {configured}: {advice}"));
    }
    match connection.settles_within() {
        Ok(span) => worker.shared.set_settles_within(span),
        Err(error) => {
            tracing::warn!("cannot read corosync's timeouts, so this host does not use its watchdog: {error}")
        }
    }
    worker.limit.store(connection.limit().min(MAX_MESSAGE), Ordering::Relaxed);
    std::thread::scope(|scope| {
        let device = Device::start(scope).map_err(|error| CorosyncError::Thread(error).to_string())?;
        serve(worker, &connection, ViewTracker::new(node), device)
    })
}

fn serve(worker: &mut RingWorker, connection: &Connection, mut tracker: ViewTracker, mut device: Device) -> Ending {
    let lost = |reason| format!("corosync is gone ({reason})");
    let mut unsent = Unsent::default();
    let mut leaving = None;
    let mut timeouts_read_at = Instant::now();
    while !worker.stopping() {
        let now = Instant::now();
        let mut received_any = false;
        let has_read_all = match receive(worker, connection, &mut tracker, &mut received_any) {
            Ok(has_read_all) => has_read_all,
            Err(reason) => return reason.map(lost).map_or(Ok(()), Err),
        };
        if has_read_all {
            worker.shared.mark_caught_up(now);
        }
        if tracker.has_left() || leaving.is_some_and(|since| now.duration_since(since) > LEAVE_WITHIN) {
            return Ok(());
        }
        let taken = worker.shared.take_proposals();
        unsent.append(taken.proposals);
        if taken.shutdown_allowed {
            connection.allow_shutdown().map_err(lost)?;
        }
        let pause = send(connection, &mut unsent).map_err(lost)?;
        device.vote_in(taken.vote);
        if taken.leaving && unsent.front().is_none() && leaving.is_none() {
            connection.leave().map_err(lost)?;
            leaving = Some(now);
        }
        // This call would block the thread if corosync hangs, so make it only right after corosync has delivered
        // something.
        if received_any && now.duration_since(timeouts_read_at) >= REREAD_TIMEOUTS_EVERY {
            timeouts_read_at = now;
            if let Ok(span) = connection.settles_within() {
                worker.shared.set_settles_within(span);
            }
        }
        if has_read_all {
            connection.wait(worker.shared.waker.as_fd(), pause);
        } else {
            // Corosync's descriptors stay readable while the queue is full. Polling them would be a busy loop, which
            // takes CPU time from a main loop that is already behind.
            worker.sleep(pause);
        }
        worker.shared.waker.clear();
    }
    Ok(())
}

/// Sends messages until corosync is busy or it is time to read again. Returns how long to wait before the next call.
fn send(connection: &Connection, unsent: &mut Unsent) -> Result<Duration, String> {
    for _ in 0..SEND_AT_ONCE {
        let Some(message) = unsent.front() else { return Ok(READ_EVERY) };
        match connection.send(message)? {
            Sent::Yes => drop(unsent.next()),
            Sent::Later => return Ok(SEND_AGAIN),
        }
    }
    Ok(Duration::ZERO)
}

/// Forwards arrivals to the main loop. Returns `true` if it has read all of them, and `false` if the event queue is
/// full.
///
/// The error has the reason why the connection was lost, or is `None` if the daemon has dropped the ring.
fn receive(
    worker: &RingWorker,
    connection: &Connection,
    tracker: &mut ViewTracker,
    received_any: &mut bool,
) -> Result<bool, Option<String>> {
    loop {
        if !worker.has_room(EVENTS_PER_ARRIVAL) {
            return Ok(false);
        }
        let arrived = connection.receive().map_err(Some)?;
        if arrived.is_empty() {
            return Ok(true);
        }
        *received_any = true;
        for event in arrived.into_iter().flat_map(|arrival| tracker.take(arrival)).collect::<Vec<_>>() {
            worker.shared.set_quorate(tracker.quorate());
            if tracker.is_up() {
                worker.shared.mark_up();
            }
            // Space was reserved above, so this blocks only after the first ring, which may release more events than
            // that.
            worker.events.blocking_send(event).map_err(|_| None)?;
        }
        worker.shared.set_quorate(tracker.quorate());
    }
}
