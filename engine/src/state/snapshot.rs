//! Snapshots: the state as JSON, which members store and send to members that are behind.
//!
//! This module also has the two hashes that detect divergence: one of the state, and a running one of the log. Both
//! are taken over serialized bytes, so they depend on the names and the order of fields.

mod secrets;

use super::State;

use belay_proto::entry::Entry;
use belay_proto::ring::{Progress, json_in_parts};
use belay_proto::{FeatureGate, Protocol, hash};
use serde::de::IgnoredAny;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

/// The size of one part of a large entry or a snapshot, in bytes. JSON escaping may double it, and a ring message is
/// limited to 1 MiB.
pub(crate) const PART_BYTES: usize = 256 * 1024;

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

#[derive(Serialize)]
struct Out<S> {
    protocol: Protocol,
    state: S,
}

/// Serializes only the parts of a state that a what-if simulation needs.
struct ForSimulation<'a>(&'a State);

impl Serialize for ForSimulation<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        // The pattern has no `..`, so a new field of `State` does not compile until it is added to one of the two
        // lists. A field that serde writes under another key needs that key here too.
        macro_rules! fields {
            ($($field:ident $(as $key:literal)?),+; without $($other:ident),+) => {
                let State { $($field,)+ $($other: _,)+ } = self.0;
                $(map.serialize_entry([$($key,)? stringify!($field)][0], $field)?;)+
            };
        }
        fields!(
            term, log_hash as "chain", rounds, outgoing_voters as "former_electorates", loss, context, membership, fencing, services, requests, corosync, checks,
            key_rotation as "renewal"; without definitions, local_state
        );
        map.end()
    }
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

    /// Like `snapshot`, but without the definitions and the local state of VMs. A what-if simulation does not need
    /// them, and in a large cluster they take seconds to serialize.
    #[must_use]
    pub fn snapshot_for_simulation(&self) -> String {
        serde_json::to_string(&Out { protocol: self.context.protocol, state: ForSimulation(self) }).unwrap_or_default()
    }

    /// Reads a text that [`State::snapshot`] wrote.
    ///
    /// # Errors
    ///
    /// If the text is damaged, has a protocol that this build does not know, or contains a configuration that this
    /// build cannot accept.
    pub fn restore(text: &str) -> Result<Self, SnapshotError> {
        Self::new().restore_reusing_config(text)
    }

    /// Like `restore`, but reuses this state's parsed configuration if the snapshot has the same one.
    ///
    /// # Errors
    ///
    /// As for [`State::restore`].
    pub fn restore_reusing_config(&self, text: &str) -> Result<Self, SnapshotError> {
        let malformed = |e: serde_json::Error| SnapshotError::Malformed(e.to_string());
        let read = serde_json::from_str::<In<Self>>(text);
        let protocol = match &read {
            Ok(read) => read.protocol,
            // A state of an unknown protocol may have any shape. Read only the protocol, so that the error names the
            // real cause.
            Err(_) => serde_json::from_str::<In<IgnoredAny>>(text).map_err(malformed)?.protocol,
        };
        if protocol != Protocol::default() && !protocol.is_replayed() {
            return Err(SnapshotError::Protocol(protocol));
        }
        let mut state = read.map_err(malformed)?.state;
        state.context.protocol = protocol;
        let text = std::mem::take(&mut state.context.config_text);
        if text == self.context.config_text && protocol == self.context.protocol {
            state.context.configure_as(&self.context);
        } else if !text.is_empty() {
            let config = super::resource_groups::read_in_force(&state.context, &text).map_err(SnapshotError::Config)?;
            state.context.configure(&text, config);
        }
        state.services.rebuild_index(&state.context);
        state.services.damage_if_mutant();
        Ok(state)
    }

    /// Puts the active configuration with its secrets into a copy that was made without them. Does nothing if `text` is
    /// another configuration.
    ///
    /// Without this, a simulated change of the configuration would appear to change the address of each fence device.
    pub fn restore_secrets(&mut self, text: &str) {
        if belay_config::without_secrets(text).is_ok_and(|cleared| cleared == self.context.config_text)
            && let Ok(config) = super::resource_groups::read_in_force(&self.context, text)
        {
            self.context.configure(text, config);
            self.services.rebuild_index(&self.context);
        }
    }

    /// Copies a snapshot without its secrets, for `belay simulate`.
    ///
    /// # Errors
    ///
    /// If [`State::snapshot`] did not write the text.
    pub fn without_secrets(snapshot: &str) -> Result<String, SnapshotError> {
        secrets::remove(snapshot)
    }

    /// The term, index and hash of this state, which members compare in a round.
    #[must_use]
    pub fn progress(&self) -> Progress {
        let mut hash = hash::START;
        if self.context.has(FeatureGate::WordingIsNotHashed) {
            hash = super::wording::hash_without(&Out { protocol: self.context.protocol, state: self });
        } else {
            self.snapshot_in_parts(|part| hash = hash::extend(hash, part.as_bytes()));
        }
        Progress { term: self.term, index: self.context.index, hash }
    }

    /// The text of [`State::snapshot`], in parts of at most [`PART_BYTES`].
    pub(crate) fn snapshot_in_parts(&self, take: impl FnMut(String)) {
        let written = json_in_parts(&Out { protocol: self.context.protocol, state: self }, PART_BYTES, take);
        debug_assert!(written.is_ok(), "{written:?}");
    }
}

/// Extends the running hash of the log by one entry.
#[must_use]
pub(super) fn extend_hash(chain: u64, entry: &Entry) -> u64 {
    let bytes = serde_json::to_vec(entry).unwrap_or_default();
    hash::extend(hash::START ^ chain, &bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use belay_proto::entry::{EntryPayload, Member, View};
    use belay_proto::ring::{RingId, RoundId};
    use belay_proto::{Incarnation, NodeId, ServiceRequest, Term, Timestamp};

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
        let entry = Entry::new(node, Timestamp(1), EntryPayload::View(view));
        let mut state = State::new();
        let events = state.apply(&entry);
        assert!(!events.is_empty(), "the test needs an entry with events");
        let restored = State::restore(&state.snapshot()).unwrap();
        assert_eq!(restored.snapshot(), state.snapshot());
        assert_eq!(restored.progress().hash, hash::of(state.snapshot().as_bytes()));
        assert_eq!(State::restore(&state.snapshot_for_simulation()).unwrap(), restored);
    }

    #[test]
    fn the_hash_covers_all_but_the_wording_of_events_and_answers() {
        let (node, mut state) = (NodeId(1), State::new());
        let members = vec![Member::new(node, "boot".parse().unwrap(), Incarnation(1))];
        let request = ServiceRequest::Freeze { service: "vm:a".parse().unwrap() }.into();
        let request = EntryPayload::Request { id: "r".parse().unwrap(), by: "root".into(), request };
        for what in [EntryPayload::View(View { members, ..View::default() }), request] {
            state.apply(&Entry::new(node, Timestamp(1), what));
        }
        for (from, to, counts) in [
            ("node 1 joined", "node 1 is here", false),
            (r#""severity":"notice""#, r#""severity":"warning""#, false),
            ("there is no service", "nobody knows", false),
            (r#""code":"no_service""#, r#""code":"failure""#, true),
            (r#""locked":false"#, r#""locked":true"#, true),
            (r#""kind":"member""#, r#""kind":"fence""#, true),
        ] {
            let changed = State::restore(&state.snapshot().replace(from, to)).unwrap();
            assert_ne!(changed, state, "{from}");
            assert_eq!(changed.progress() != state.progress(), counts, "{from}");
        }
    }
}
