//! Follows the daemon's events, and fetches the status after each batch of them. Reconnects after a restart of the
//! daemon.

use super::view::Event;
use crate::shared::client::{Client, ClientError};
use crate::shared::load::Meter;
use belay_proto::control::{EventsParameters, EventsReply};
use std::path::{Path, PathBuf};
use std::sync::mpsc::Sender;
use std::thread;
use std::time::{Duration, Instant};

/// The refresh interval without events. Some changes, such as the progress of fencing, produce none.
const WITHOUT_EVENT: Duration = Duration::from_secs(3);
/// A batch ends after a gap of this length. Events often come in bursts, and one status is enough for each burst.
const BATCH_PAUSE: Duration = Duration::from_millis(50);
const BATCH_MAX: Duration = Duration::from_millis(300);
/// The gap grows with the number of services. A status costs the daemon time for each of them, which it cannot spare
/// while thousands are starting.
const PAUSE_PER_SERVICE: Duration = Duration::from_micros(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
const RECONNECT_AFTER: Duration = Duration::from_millis(500);
/// The events to fetch at the beginning.
const PAST_EVENTS: u32 = 50;

/// Spawns the thread that sends the status, the events and the measured load to the view.
pub(super) fn start(socket: PathBuf, sender: Sender<Event>) {
    thread::spawn(move || {
        let mut meter = Meter::default();
        while let Err(problem) = follow(&socket, &sender, &mut meter) {
            if sender.send(Event::Disconnected(problem.to_string())).is_err() {
                return;
            }
            thread::sleep(RECONNECT_AFTER);
        }
    });
}

/// Feeds the view until the connection fails. Returns `Ok` when the view has been closed.
fn follow(socket: &Path, sender: &Sender<Event>, meter: &mut Meter) -> Result<(), ClientError> {
    let parameters = EventsParameters { last: Some(PAST_EVENTS), ..EventsParameters::default() };
    let (EventsReply { mut events }, mut replies) = Client::connect(socket)?.stream(&parameters)?;
    loop {
        let status = Client::connect(socket)?.status()?;
        let loads = sender.clone();
        meter.measure(socket, &status, &move |load| drop(loads.send(Event::Load(load))));
        let services = u32::try_from(status.services.len()).unwrap_or(u32::MAX);
        let pause = PAUSE_PER_SERVICE.saturating_mul(services).clamp(BATCH_PAUSE, LONGEST_PAUSE);
        if sender.send(Event::Update { status: Box::new(status), events: std::mem::take(&mut events) }).is_err() {
            return Ok(());
        }
        let mut timeout = WITHOUT_EVENT;
        let mut batch_ends: Option<Instant> = None;
        while batch_ends.is_none_or(|end| Instant::now() < end) {
            match replies.next(Some(timeout)) {
                Ok(reply) => events.extend(reply.events),
                Err(ClientError::TimedOut) => break,
                Err(problem) => return Err(problem),
            }
            batch_ends.get_or_insert(Instant::now() + BATCH_MAX.max(pause));
            timeout = pause;
        }
    }
}
