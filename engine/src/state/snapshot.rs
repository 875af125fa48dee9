//! The state as text, which members store and send to members that are behind, and the hashes that tell states and
//! histories apart.

use super::State;
use super::belongings::AllBelongings;
use super::definitions::Definitions;
use crate::mutant::{self, Mutant};
use belay_proto::entry::Entry;
use belay_proto::ring::Progress;
use belay_proto::{Protocol, Software, hash};
use serde::de::IgnoredAny;
use serde_json::Value;

/// Why a text is not a valid snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The text is damaged.
    #[error("not a snapshot of the cluster's state: {0}")]
    Malformed(String),
    /// Another version of Belay wrote it.
    #[error(
        "another version of Belay wrote it, with protocol {0}, which this build does not know: install that version again"
    )]
    Protocol(Protocol),
    /// This build cannot accept the configuration in it.
    #[error("the configuration in the snapshot is not valid here: {0}")]
    Config(String),
}

#[derive(serde::Serialize)]
struct Out<'a> {
    protocol: Protocol,
    state: &'a State,
}

#[derive(serde::Deserialize)]
struct In<S> {
    /// Builds before the first protocol wrote a `version`.
    #[serde(alias = "version")]
    protocol: Protocol,
    state: S,
}

impl State {
    /// The whole state as text. All maps are sorted, so equal states give the same text on every member.
    #[must_use]
    pub fn snapshot(&self) -> String {
        let text = serde_json::to_string(&Out { protocol: self.context.protocol, state: self });
        // JSON allows only texts and numbers as keys. A map with other keys would make every snapshot empty.
        debug_assert!(text.is_ok(), "{text:?}");
        text.unwrap_or_default()
    }

    /// The same without the definitions and belongings of VMs. A simulation does not need them, and in a large cluster they
    /// take seconds to write.
    #[must_use]
    pub fn snapshot_for_simulation(&self) -> String {
        Self { definitions: Definitions::default(), belongings: AllBelongings::default(), ..self.clone() }.snapshot()
    }

    /// Reads a text that [`State::snapshot`] wrote.
    ///
    /// # Errors
    ///
    /// If the text is damaged, has a protocol that this build does not know, or contains a configuration that this build
    /// cannot accept.
    pub fn restore(text: &str) -> Result<Self, SnapshotError> {
        Self::new().restore_other(text)
    }

    /// The same. If the snapshot has the configuration of this state, that is not read again.
    ///
    /// # Errors
    ///
    /// As for [`State::restore`].
    pub fn restore_other(&self, text: &str) -> Result<Self, SnapshotError> {
        let malformed = |e: serde_json::Error| SnapshotError::Malformed(e.to_string());
        let read = serde_json::from_str::<In<Self>>(text);
        let protocol = match &read {
            Ok(read) => read.protocol,
            // The state of another protocol may have any form.
            Err(_) => serde_json::from_str::<In<IgnoredAny>>(text).map_err(malformed)?.protocol,
        };
        if protocol != Protocol::default() && !Software::this_build().follows(protocol) {
            return Err(SnapshotError::Protocol(protocol));
        }
        let mut state = read.map_err(malformed)?.state;
        state.context.protocol = protocol;
        let text = std::mem::take(&mut state.context.config_text);
        if text == self.context.config_text {
            state.context.configure_as(&self.context);
        } else if !text.is_empty() {
            let reading = belay_config::read("cluster.conf", &text);
            let refusal = reading.refusal().unwrap_or_default();
            state.context.configure(&text, reading.cluster.ok_or(SnapshotError::Config(refusal))?);
        }
        state.services.follow(&state.context);
        let is_mutant = mutant::is(Mutant::SnapshotForgetsFrozen) || mutant::is(Mutant::SnapshotLosesRestarts);
        state.services.change_where(
            |_| is_mutant,
            |record| {
                record.frozen &= !mutant::is(Mutant::SnapshotForgetsFrozen);
                if mutant::is(Mutant::SnapshotLosesRestarts) {
                    record.restarts.clear();
                }
            },
        );
        Ok(state)
    }

    /// The same snapshot without the passwords in its configuration, for `belay simulate`.
    ///
    /// # Errors
    ///
    /// If [`State::snapshot`] did not write the text.
    pub fn without_secrets(snapshot: &str) -> Result<String, SnapshotError> {
        let malformed = |e: serde_json::Error| SnapshotError::Malformed(e.to_string());
        let mut all: Value = serde_json::from_str(snapshot).map_err(malformed)?;
        let config = all.pointer_mut("/state/context/config_text");
        // Do not return a text whose configuration was not found: it may contain passwords.
        let config = config.ok_or_else(|| SnapshotError::Malformed("it has no configuration".to_owned()))?;
        if let Some(text) = config.as_str().filter(|text| !text.is_empty()) {
            let cleared = belay_config::without_secrets(text).map_err(|e| SnapshotError::Config(e.to_string()))?;
            *config = cleared.into();
        }
        // Definitions can contain passwords too, and a simulation starts no VM.
        if let Some(definitions) = all.pointer_mut("/state/definitions") {
            *definitions = serde_json::to_value(Definitions::default()).map_err(malformed)?;
        }
        // The state of a TPM contains keys.
        if let Some(belongings) = all.pointer_mut("/state/belongings") {
            *belongings = serde_json::to_value(AllBelongings::default()).map_err(malformed)?;
        }
        let services = all.pointer_mut("/state/services/records").and_then(Value::as_object_mut);
        for record in services.into_iter().flat_map(serde_json::Map::values_mut).filter_map(Value::as_object_mut) {
            record.remove("started_with");
        }
        serde_json::to_string(&all).map_err(malformed)
    }

    /// The position of this state, to compare it with other members.
    #[must_use]
    pub fn progress(&self) -> Progress {
        self.snapshot_with_progress().1
    }

    pub(crate) fn snapshot_with_progress(&self) -> (String, Progress) {
        let text = self.snapshot();
        let progress = Progress { term: self.term, index: self.context.index, hash: hash::of(text.as_bytes()) };
        (text, progress)
    }
}

/// The hash of a history after one more entry.
#[must_use]
pub(super) fn extend_hash(chain: u64, entry: &Entry) -> u64 {
    let bytes = serde_json::to_vec(entry).unwrap_or_default();
    hash::extend(hash::START ^ chain, &bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::entry::{View, What};
    use belay_proto::ring::{RingId, RoundId};
    use belay_proto::{Incarnation, NodeId, Term, Timestamp};

    /// With an empty text, the joining member would wait for ever, and all states would have the same hash.
    #[test]
    fn a_state_with_a_history_can_be_handed_to_a_member_that_joins() {
        let node = NodeId(1);
        let round = RoundId { initiator: node, incarnation: Incarnation(1), serial: 1 };
        let view = View {
            round,
            ring: RingId::default(),
            term: Term(0),
            members: vec![],
            hosts: vec![node],
            ..View::default()
        };
        let entry = Entry::new(node, Timestamp(1), What::View(view));
        let mut state = State::new();
        let events = state.apply(&entry);
        assert!(!events.is_empty(), "the test needs an entry with events");
        let restored = State::restore(&state.snapshot()).unwrap();
        assert_eq!(restored.snapshot(), state.snapshot());
        assert_ne!(restored.progress().hash, hash::START);
    }
}
