//! The event journal: records what happens while an entry is applied, and why.
//!
//! Each event can name the event that caused it. Each service also keeps its own copy of the chain of causes that led
//! to its current state, so that `belay why` can print it after those events have left the general history.

use crate::reason::EventText;
use belay_proto::history::{EventId, EventKind, EventName, Severity, SubjectState};
use belay_proto::{Index, NodeId, Protocol, ServiceName, Timestamp};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::VecDeque;

/// How many events the state keeps to look up causes.
const RECENT_KEPT: usize = 256;
/// How many events a service's chain keeps.
const CHAIN_KEPT: usize = 16;
/// The maximum number of causes that are copied into a service's chain from elsewhere, such as a host's fencing.
const FOREIGN_LINKS: usize = 6;

/// An event as the state has it: a [`HistoryEvent`](belay_proto::history::HistoryEvent) whose text may be data. The
/// other fields are the same, and have the same keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedEvent {
    /// The event's id.
    pub id: EventId,
    /// The wall-clock time.
    pub time: Timestamp,
    /// The kind.
    pub kind: EventKind,
    /// What happened, if all members know this name.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "name_if_known")]
    pub name: Option<EventName>,
    /// The severity.
    #[serde(serialize_with = "super::wording::field")]
    pub severity: Severity,
    /// The host that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// The service that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceName>,
    /// The state of the service, or else of the host, after the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<SubjectState>,
    /// The facts, or the sentence of an event that has not been converted to data.
    #[serde(serialize_with = "super::wording::field")]
    pub text: EventText,
    /// The event that led to this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<EventId>,
}

impl RecordedEvent {
    /// What an administrator has asked for is no failure, and so only a notice.
    pub(super) fn requested(self) -> Self {
        Self { severity: Severity::Notice, ..self }
    }
}

/// A command can still read the snapshot of a newer daemon, which may have names that it does not know.
fn name_if_known<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<EventName>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.and_then(|word| EventName::from_word(&word)))
}

/// What caused an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// No recorded event. It begins a new chain.
    Root,
    /// The last event about the same service or host.
    Before,
    /// This event.
    Event(EventId),
}

impl Cause {
    /// Resolves the cause to an event, given the `last` event about the same service or host.
    pub(super) fn or_last(self, last: Option<EventId>) -> Option<EventId> {
        match self {
            Self::Root => None,
            Self::Before => last,
            Self::Event(id) => Some(id),
        }
    }
}

impl From<Option<EventId>> for Cause {
    fn from(id: Option<EventId>) -> Self {
        id.map_or(Self::Root, Self::Event)
    }
}

/// A new event. The journal fills in its id, time and cause.
pub(crate) fn event(name: EventName, text: impl Into<EventText>) -> RecordedEvent {
    RecordedEvent {
        id: EventId { index: Index(0), part: 0 },
        time: Timestamp(0),
        kind: name.kind(),
        name: Some(name),
        severity: name.severity(),
        node: None,
        service: None,
        state: None,
        text: text.into(),
        cause: None,
    }
}

/// A new event about a host.
pub(crate) fn node_event(name: EventName, node: NodeId, text: impl Into<EventText>) -> RecordedEvent {
    RecordedEvent { node: Some(node), ..event(name, text) }
}

/// The newest events, and those of the entry that is being applied.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Journal {
    /// Ascending by id. Chains of causes are built from them.
    #[serde(deserialize_with = "belay_proto::since::known_items")]
    recent: VecDeque<RecordedEvent>,
    #[serde(skip)]
    index: Index,
    #[serde(skip)]
    time: Timestamp,
    #[serde(skip)]
    events: Vec<RecordedEvent>,
    #[serde(skip)]
    protocol: Protocol,
}

/// Compares only `recent`. The other fields are scratch space for the current entry, and are not in a snapshot.
impl PartialEq for Journal {
    fn eq(&self, other: &Self) -> bool {
        self.recent == other.recent
    }
}

impl Journal {
    /// Begins an entry.
    pub(super) fn open(&mut self, index: Index, time: Timestamp, protocol: Protocol) {
        // The state of an outdated store is raised before any other host sees it.
        self.protocol = protocol.max(Protocol::RELEASED);
        self.index = index;
        self.time = time;
        self.events.clear();
    }

    /// Sets the timestamp for the remaining events of this entry.
    pub(super) fn set_date(&mut self, date: Timestamp) {
        self.time = date;
    }

    /// Ends the entry and returns its events, each with the present state of its subject.
    pub(super) fn close(&mut self, state: impl Fn(&RecordedEvent) -> Option<SubjectState>) -> Vec<RecordedEvent> {
        for event in &mut self.events {
            event.state = state(event);
        }
        let events = std::mem::take(&mut self.events);
        for (recent, event) in self.recent.iter_mut().rev().zip(events.iter().rev()) {
            recent.state = event.state;
        }
        events
    }

    /// Gives an event its number and time.
    fn number(&self, mut event: RecordedEvent) -> RecordedEvent {
        // An entry that was opened again has events already.
        let last = self.events.last().or(self.recent.back()).filter(|last| last.id.index == self.index);
        let part = last.map_or(0, |last| last.id.part.saturating_add(1));
        event.id = EventId { index: self.index, part };
        event.time = self.time;
        event
    }

    /// Records an event that is not about one service.
    pub(super) fn note(&mut self, mut event: RecordedEvent, cause: Option<EventId>) -> EventId {
        event.cause = cause;
        self.write(self.number(event))
    }

    /// Records an event about a service, and adds it to the service's chain.
    pub(super) fn note_service(
        &mut self,
        name: &ServiceName,
        chain: &mut Vec<RecordedEvent>,
        mut event: RecordedEvent,
        cause: Cause,
    ) {
        event.service = Some(name.clone());
        event.cause = cause.or_last(chain.last().map(|last| last.id));
        let event = self.number(event);
        self.link(chain, &event);
        self.write(event);
    }

    /// The newest events, oldest first.
    pub(crate) fn recent(&self) -> impl Iterator<Item = &RecordedEvent> {
        self.recent.iter()
    }

    fn write(&mut self, event: RecordedEvent) -> EventId {
        let id = event.id;
        self.recent.push_back(self.copy_for_state(&event));
        self.events.push(event);
        while self.recent.len() > RECENT_KEPT {
            self.recent.pop_front();
        }
        id
    }

    /// The copy of an event for the replicated state, which has only a name that all members know. Each host's local
    /// history keeps a newer one.
    fn copy_for_state(&self, event: &RecordedEvent) -> RecordedEvent {
        RecordedEvent { name: event.name.filter(|name| self.protocol.carries(name)), ..event.clone() }
    }

    fn get(&self, id: EventId) -> Option<&RecordedEvent> {
        let position = self.recent.binary_search_by_key(&id, |event| event.id).ok()?;
        self.recent.get(position)
    }

    /// The chain that ends with this event, oldest first, as far as it is still known: the root cause and the newest
    /// events.
    fn causes_of(&self, last: EventId) -> Vec<RecordedEvent> {
        let mut chain = Vec::new();
        let mut next = Some(last);
        // A cause is always older than its effect, so there are no cycles. The limit guards against a corrupt state.
        while let Some(event) = next.and_then(|id| self.get(id))
            && chain.len() < RECENT_KEPT
        {
            chain.push(event.clone());
            next = event.cause;
        }
        // Shorten the middle and keep the root cause: after ten attempts to fence a host, the reader must still see
        // that it was lost.
        if chain.len() > FOREIGN_LINKS {
            chain.drain(FOREIGN_LINKS - 1..chain.len() - 1);
        }
        chain.reverse();
        chain
    }

    /// Adds an event to a service's chain, after those of its causes that the chain lacks.
    fn link(&self, chain: &mut Vec<RecordedEvent>, event: &RecordedEvent) {
        match event.cause {
            None => chain.clear(),
            Some(cause) if !chain.iter().any(|link| link.id == cause) => *chain = self.causes_of(cause),
            Some(_) => {}
        }
        self.push(chain, event);
    }

    /// Appends a recent event about another subject to a service's chain, as the cause of the service's next event.
    pub(super) fn add_cause(&self, chain: &mut Vec<RecordedEvent>, cause: EventId) {
        if let Some(cause) = self.get(cause).filter(|cause| chain.last().is_none_or(|last| last.id < cause.id)) {
            self.push(chain, cause);
        }
    }

    fn push(&self, chain: &mut Vec<RecordedEvent>, event: &RecordedEvent) {
        chain.push(self.copy_for_state(event));
        if chain.len() > CHAIN_KEPT {
            // Keep the first event, which is the root cause.
            chain.remove(1);
        }
    }
}

belay_proto::since! {
    struct RecordedEvent { FIRST: id, time, kind, severity, node, service, state, text, cause; V0_3: name; }
    struct Journal { FIRST: recent; [skipped: index, time, events, protocol] }
}
