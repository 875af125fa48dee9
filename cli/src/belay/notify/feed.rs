//! The stream of new events.

use super::deliver::hooks;
use crate::shared::client::{Client, ClientError, Replies};
use belay_proto::control::{EventsParameters, MAX_EVENTS};
use belay_proto::history::{EventKind, HistoryEvent};
use std::path::Path;
use std::time::Duration;

/// Events with shorter pauses between them are taken together.
const TOGETHER: Duration = Duration::from_millis(300);
/// At most this many, so that events without a pause are taken, too.
const TOGETHER_MAX: usize = 200;

/// How often to look for programs while there is no receiver of messages.
const HOOKS_EVERY: Duration = Duration::from_secs(5);

pub(super) struct Feed(Replies<EventsParameters>);

impl Feed {
    /// Returns the past events, too.
    pub(super) fn open(socket: &Path) -> Result<(Self, Vec<HistoryEvent>), ClientError> {
        let parameters = EventsParameters { last: Some(MAX_EVENTS), ..EventsParameters::default() };
        let (past, replies) = Client::connect(socket)?.stream(&parameters)?;
        Ok((Self(replies), past.events))
    }

    /// Waits for new events. Returns none if there are none for this long.
    pub(super) fn next(&mut self, longest: Duration) -> Result<Vec<HistoryEvent>, ClientError> {
        let mut events = Vec::new();
        let mut pause = longest;
        while events.len() < TOGETHER_MAX {
            match self.0.next(Some(pause)) {
                Ok(reply) => events.extend(reply.events),
                Err(ClientError::TimedOut) => break,
                Err(problem) => return Err(problem),
            }
            pause = TOGETHER;
        }
        Ok(events)
    }

    /// Waits until somebody may want messages: the configuration has changed, or there is a program to run.
    pub(super) fn until_configured(&mut self) -> Result<Vec<HistoryEvent>, ClientError> {
        loop {
            let events = self.next(HOOKS_EVERY)?;
            if events.iter().any(|event| event.kind == EventKind::Config) || !hooks().programs.is_empty() {
                return Ok(events);
            }
        }
    }
}
