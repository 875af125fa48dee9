//! Entries that do not fit into one message of the ring, and the limits of a change of the configuration.
//!
//! A large entry travels in parts, and takes its place in the order with the last one. The parts belong to one round. All members
//! of the round get the same parts, so all apply the entry or none does. A change of membership ends the round and drops its
//! parts. The sender then proposes the whole entry again, like any other that the ring has not delivered.

use super::{Action, Node, Now};
use crate::state::snapshot::PART_BYTES;
use belay_config::MAX_BYTES;
use belay_proto::entry::{ClusterRequest, Entry, Request};
use belay_proto::ring::{RingMessage, RoundId};
use belay_proto::{DefinitionText, NodeId, Protocol};
use serde::Serialize;

/// The longest JSON that members before [`Protocol::TRUST`] take.
const WHOLE_MAX: usize = 1_000_000;

/// The parts of a member's entry that have arrived.
#[derive(Debug, Default)]
pub(super) struct PartialEntry {
    parts: u32,
    json: String,
}

/// Cuts a text into parts: the number of each, the number of all, and its text.
fn parts(text: &str) -> impl Iterator<Item = (u32, u32, String)> {
    let mut pieces = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let mut cut = rest.len().min(PART_BYTES);
        while !rest.is_char_boundary(cut) {
            cut -= 1;
        }
        let (piece, after) = rest.split_at(cut);
        pieces.push(piece);
        rest = after;
    }
    let parts = u32::try_from(pieces.len()).unwrap_or(u32::MAX);
    (0..).zip(pieces).map(move |(part, piece)| (part, parts, piece.to_owned()))
}

/// Why a cluster with this protocol does not take a request of this size, and what to do.
#[must_use]
pub fn too_large(request: &Request, protocol: Protocol) -> Option<String> {
    let above = |what: &str, bytes: usize, limit: usize, advice: &str| {
        (bytes > limit).then(|| format!("{what} {bytes} bytes, and {limit} are allowed: {advice}"))
    };
    let reason = match request {
        Request::Cluster(ClusterRequest::Configure { text, definitions, .. }) => {
            let added = definitions.iter().map(|(vm, text)| vm.as_str().len() + text.len()).sum();
            above("cluster.conf has", text.len(), MAX_BYTES, "shorten it, for example its comments")
                .or_else(|| above("the new definitions have", added, MAX_BYTES, "add fewer VMs at a time"))
        }
        Request::Cluster(ClusterRequest::Define { text, .. }) => {
            above("the definition has", text.len(), DefinitionText::MAX_BYTES, "shorten it")
        }
        _ => None,
    };
    reason.or_else(|| too_large_for_older_members(request, protocol))
}

/// Why members with an older build of Belay cannot get this content.
pub(super) fn too_large_for_older_members(content: &impl Serialize, protocol: Protocol) -> Option<String> {
    if protocol >= Protocol::TRUST {
        return None;
    }
    let bytes = serde_json::to_vec(content).map_or(0, |json| json.len());
    (bytes > WHOLE_MAX).then(|| {
        format!(
            "Belay is older on some hosts, and takes only {WHOLE_MAX} bytes in one change, but this one needs {bytes}: \
             upgrade it there first, or make the change smaller"
        )
    })
}

impl Node {
    /// Sends an entry, in parts if it is large and all members can read them.
    pub(super) fn send_entry(&mut self, entry: Entry) {
        let round = self.sync.round_id().filter(|_| self.state.protocol() >= Protocol::TRUST);
        if let Some(round) = round
            && let Ok(json) = serde_json::to_string(&entry)
            && json.len() > PART_BYTES
        {
            let message = |(part, parts, data)| Action::Propose(RingMessage::EntryPart { round, part, parts, data });
            return self.actions.extend(parts(&json).map(message));
        }
        self.actions.push(Action::Propose(RingMessage::Entry(entry)));
    }

    /// The ring keeps the order of each sender, so the parts of two entries of one member do not mix.
    pub(super) fn entry_part(&mut self, now: Now, from: NodeId, id: RoundId, (part, parts): (u32, u32), data: &str) {
        let Some(round) = self.sync.joined_mut().filter(|round| round.id == Some(id)) else { return };
        let mut partial = round.partial_entries.remove(&from).filter(|_| part > 0).unwrap_or_default();
        if partial.parts != part {
            return;
        }
        partial.parts += 1;
        partial.json.push_str(data);
        if partial.parts < parts {
            round.partial_entries.insert(from, partial);
            return;
        }
        match serde_json::from_str(&partial.json) {
            Ok(entry) => self.entry(now, from, &entry),
            Err(error) => self.cannot_read(now, from, &error.to_string()),
        }
    }
}
