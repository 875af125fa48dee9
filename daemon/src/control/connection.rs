//! Serves one client, one call at a time.
//!
//! The connection is closed if the client stalls in the middle of a message, sends something that is not a call, or
//! does not read its replies.

use super::frame::{CHUNK_BYTES, Frames, TooLong};
use super::message::{Call, CallError, error, reply};
use super::methods::{Answer, Backend, answer};
use super::query::EventFeed;
use super::settings::Settings;
use super::slots::Slot;
use belay_proto::control::{EventsParameters, EventsReply, Rights, SubmitParameters};
use belay_proto::history::HistoryEvent;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The maximum number of new events in one reply of a stream.
const BATCH_EVENTS: usize = 100;

/// How often to check whether the client has disconnected, while the server is not reading from it.
const DISCONNECT_CHECK_EVERY: Duration = Duration::from_millis(500);

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    #[error("the client closed the connection")]
    Closed,
    #[error("the client was silent for too long")]
    Silent,
    #[error("the client did not finish its message")]
    HalfMessage,
    #[error(transparent)]
    TooLong(#[from] TooLong),
    #[error("the message is not a Varlink call: {0}")]
    NoCall(serde_json::Error),
    #[error("the client does not read its replies")]
    DoesNotRead,
    #[error("the daemon closed the connection because another user needed one")]
    Evicted,
    #[error("the daemon is stopping")]
    Stopping,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Serves a client until its connection ends.
pub(super) async fn serve_client(
    stream: UnixStream,
    slot: &Slot,
    backend: &Backend,
    settings: &Settings,
) -> CloseReason {
    let mut connection = Connection::new(stream, slot, settings);
    let reason = tokio::select! {
        Err(reason) = connection.serve(backend) => reason,
        () = slot.evicted() => return CloseReason::Evicted,
    };
    let last_error = match &reason {
        CloseReason::TooLong(_) | CloseReason::NoCall(_) | CloseReason::HalfMessage => {
            Some(CallError::invalid_message(&reason.to_string()))
        }
        _ => None,
    };
    if let Some(last_error) = last_error {
        // Best effort: the connection is closed even if the client does not read this.
        let _ = connection.send(&error(&last_error)).await;
    }
    reason
}

/// An uninhabited type, because serving returns only with a [`CloseReason`].
enum NoReturn {}

struct Connection<'a> {
    stream: UnixStream,
    frames: Frames,
    chunk: Box<[u8]>,
    /// The client has shut down its sending side, but may still be reading.
    half_closed: bool,
    settings: &'a Settings,
    slot: &'a Slot,
}

impl<'a> Connection<'a> {
    fn new(stream: UnixStream, slot: &'a Slot, settings: &'a Settings) -> Self {
        let limit = match slot.peer.rights() {
            Rights::Configure => settings.submit_bytes_of_root,
            Rights::Operate => settings.message_bytes,
            Rights::Read => settings.message_bytes_of_others,
        };
        let chunk = vec![0; CHUNK_BYTES].into_boxed_slice();
        Self { stream, frames: Frames::new(limit), chunk, half_closed: false, settings, slot }
    }

    async fn serve(&mut self, backend: &Backend) -> Result<NoReturn, CloseReason> {
        loop {
            let message = self.next_message().await?;
            let call: Call = serde_json::from_slice(&message).map_err(CloseReason::NoCall)?;
            // Only `Submit` may use root's larger limit. Other calls pass their texts on to the libvirt agent, which
            // accepts only shorter lines.
            if message.len() > self.settings.message_bytes && !call.is::<SubmitParameters>() {
                return Err(TooLong { limit: self.settings.message_bytes }.into());
            }
            drop(message);
            let slot = &self.slot;
            let in_turn = async {
                let _turn = slot.turn().await;
                answer(&call, slot.peer, backend).await
            };
            let result = tokio::select! {
                result = in_turn => result,
                ending = self.until_disconnected() => return Err(ending),
            };
            if call.oneway {
                continue;
            }
            match result {
                Ok(Answer::Once(bytes)) => self.send(&bytes).await?,
                Ok(Answer::Stream(feed, filter)) => self.stream(feed, &filter).await?,
                Err(problem) => self.send(&error(&problem)).await?,
            }
        }
    }

    async fn next_message(&mut self) -> Result<Vec<u8>, CloseReason> {
        let mut deadline = Instant::now() + self.settings.idle;
        loop {
            if let Some(message) = self.frames.next()? {
                return Ok(message);
            }
            if self.half_closed {
                return Err(if self.frames.has_begun() { CloseReason::HalfMessage } else { CloseReason::Closed });
            }
            let begun = self.frames.has_begun();
            match timeout_at(deadline, self.stream.read(&mut self.chunk)).await {
                Ok(read) => self.received(read?),
                Err(_) if begun => return Err(CloseReason::HalfMessage),
                Err(_) => return Err(CloseReason::Silent),
            }
            if !begun {
                // The timeout for a message runs from its first byte, so that a client cannot hold the connection by
                // trickling bytes.
                deadline = Instant::now() + self.settings.idle;
            }
        }
    }

    fn received(&mut self, count: usize) {
        self.half_closed |= count == 0;
        self.frames.push(&self.chunk[..count]);
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<(), CloseReason> {
        self.slot.set_unread_bytes(bytes.len());
        match timeout(self.settings.write, self.stream.write_all(bytes)).await {
            Ok(written) => written?,
            Err(_) => return Err(CloseReason::DoesNotRead),
        }
        self.slot.set_unread_bytes(0);
        Ok(())
    }

    /// Returns when the client has disconnected. Meanwhile it buffers what the client sends, up to a limit.
    ///
    /// A client that has only shut down its sending side, as `socat` and `nc -N` do, still gets its answer.
    async fn until_disconnected(&mut self) -> CloseReason {
        loop {
            if self.half_closed || self.frames.len() >= CHUNK_BYTES {
                sleep(DISCONNECT_CHECK_EVERY).await;
                match self.stream.ready(Interest::WRITABLE).await {
                    Ok(ready) if ready.is_write_closed() => return CloseReason::Closed,
                    Ok(_) => {}
                    Err(error) => return error.into(),
                }
            } else {
                match self.stream.read(&mut self.chunk).await {
                    Ok(count) => self.received(count),
                    Err(error) => return error.into(),
                }
            }
        }
    }

    /// Sends the past events, and then each batch of new ones. A client that falls too far behind gets an error and is
    /// disconnected, and can then ask for the history again.
    async fn stream(&mut self, (events, mut feed): EventFeed, filter: &EventsParameters) -> Result<(), CloseReason> {
        self.send(&reply(&EventsReply { events }, true)).await?;
        loop {
            let first = tokio::select! {
                event = feed.recv() => event,
                ending = self.until_disconnected() => return Err(ending),
            };
            let first = match first {
                Ok(event) => event,
                Err(RecvError::Lagged(_)) => return self.fell_behind().await,
                Err(RecvError::Closed) => {
                    let stopping = CallError::unavailable("the daemon is stopping: follow again when it is back");
                    self.send(&error(&stopping)).await?;
                    return Err(CloseReason::Stopping);
                }
            };
            match batch(first, &mut feed, filter) {
                Some(events) if events.is_empty() => {}
                Some(events) => self.send(&reply(&EventsReply { events }, true)).await?,
                None => return self.fell_behind().await,
            }
        }
    }

    async fn fell_behind(&mut self) -> Result<(), CloseReason> {
        let behind = CallError::unavailable("this client reads events too slowly: ask again to get the missed ones");
        self.send(&error(&behind)).await?;
        Err(CloseReason::DoesNotRead)
    }
}

/// Collects `first` and the events queued behind it, and filters them. Returns `None` if the feed has dropped events.
fn batch(
    first: Arc<HistoryEvent>,
    feed: &mut broadcast::Receiver<Arc<HistoryEvent>>,
    filter: &EventsParameters,
) -> Option<Vec<HistoryEvent>> {
    let mut events = vec![first];
    while events.len() < BATCH_EVENTS {
        match feed.try_recv() {
            Ok(event) => events.push(event),
            Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            Err(TryRecvError::Lagged(_)) => return None,
        }
    }
    Some(events.into_iter().filter(|event| filter.matches(event)).map(|event| HistoryEvent::clone(&event)).collect())
}
