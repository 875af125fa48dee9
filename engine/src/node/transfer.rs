//! The transfer of the winner's snapshot to the members that are behind.
//!
//! A snapshot may have hundreds of parts. The winner sends the next one when the ring has delivered an earlier one. So its other
//! messages do not wait behind the whole snapshot, a round that ends leaves only a few parts in the ring, and each step
//! compresses only one. The winner may apply entries meanwhile: the members that are behind keep them until they have the
//! snapshot.

use super::{Action, HEARTBEAT_MS, Node, Now};
use crate::state::snapshot::{PART_BYTES, SnapshotError};
use base64ct::{Base64, Encoding};
use belay_proto::ring::{RingMessage, SnapshotPart};
use belay_proto::{Index, NodeId, Protocol};
use miniz_oxide::deflate::compress_to_vec_zlib;
use miniz_oxide::inflate::decompress_to_vec_zlib_with_limit;
use std::collections::VecDeque;

/// How many parts may be sent and not delivered.
pub(super) const PARTS_UNDER_WAY: usize = 8;

/// A compressed part may be tiny. So many make 4 GiB, which is more than the store takes.
const PARTS_MAX: u32 = 16_384;

/// The fastest level of zlib, because the main loop waits for it.
const LEVEL: u8 = 1;

/// The parts that the winner has not sent yet.
#[derive(Debug, Default)]
pub(super) struct Unsent {
    texts: VecDeque<String>,
    sent: u32,
    parts: u32,
    compressed: bool,
}

/// An incomplete snapshot, and the messages that came after it.
#[derive(Debug)]
pub(super) struct Awaiting {
    winner: NodeId,
    text: String,
    parts: u32,
    /// When this host last told the others that it is alive, on the monotonic clock.
    told_ms: u64,
    pub(super) buffer: Vec<(NodeId, RingMessage)>,
}

impl From<NodeId> for Awaiting {
    fn from(winner: NodeId) -> Self {
        Self { winner, text: String::new(), parts: 0, told_ms: 0, buffer: Vec::new() }
    }
}

fn compress(text: &str) -> String {
    Base64::encode_string(&compress_to_vec_zlib(text.as_bytes(), LEVEL))
}

fn text_of(part: SnapshotPart) -> Option<String> {
    if !part.compressed {
        return Some(part.data);
    }
    let bytes = decompress_to_vec_zlib_with_limit(&Base64::decode_vec(&part.data).ok()?, PART_BYTES).ok()?;
    String::from_utf8(bytes).ok()
}

impl Node {
    pub(super) fn send_snapshot(&mut self) {
        let texts = self.snapshot_parts();
        let parts = u32::try_from(texts.len()).unwrap_or(u32::MAX);
        let compressed = parts > 1 && self.state.protocol() >= Protocol::SCALE;
        let Some(round) = self.sync.joined_mut() else { return };
        round.unsent = Unsent { texts, sent: 0, parts, compressed };
        (0..PARTS_UNDER_WAY).for_each(|_| self.send_next_part());
    }

    fn send_next_part(&mut self) {
        let Some(round) = self.sync.joined_mut() else { return };
        let (Some(id), Some(text)) = (round.id, round.unsent.texts.pop_front()) else { return };
        let Unsent { sent: part, parts, compressed, .. } = round.unsent;
        round.unsent.sent += 1;
        let data = if compressed { compress(&text) } else { text };
        let part = SnapshotPart { round: id, part, parts, data, compressed };
        self.actions.push(Action::Propose(RingMessage::Snapshot(part)));
    }

    /// The ring delivers the parts in the order in which the winner sent them, also to the winner itself.
    pub(super) fn snapshot_part(&mut self, now: Now, from: NodeId, part: SnapshotPart) {
        let (id, parts) = (part.round, part.parts);
        let Some(round) = self.sync.joined_mut().filter(|round| round.id == Some(id)) else { return };
        // An older build says nothing while it waits for a snapshot, and must not count as silent for that.
        for (id, hello) in round.hellos.iter().filter(|_| parts > 1) {
            if hello.software.newest < Protocol::SCALE && !self.commit.has_acknowledged(*id) {
                round.heard.insert(*id, now.mono_ms);
            }
        }
        let Some(awaiting) = &mut round.awaiting else { return self.send_next_part() };
        if from != awaiting.winner || part.part != awaiting.parts {
            return;
        }
        if parts > PARTS_MAX {
            return self.cannot_read_state(&SnapshotError::Malformed(format!("it has {parts} parts")));
        }
        let Some(text) = text_of(part) else {
            return self.cannot_read_state(&SnapshotError::Malformed("a part cannot be decompressed".to_owned()));
        };
        awaiting.text.push_str(&text);
        awaiting.parts += 1;
        if awaiting.parts >= parts {
            let restored = self.state.restore_other(&std::mem::take(&mut awaiting.text));
            match restored {
                Ok(state) => self.take_over(now, state),
                Err(error) => self.cannot_read_state(&error),
            }
        } else if now.mono_ms.saturating_sub(awaiting.told_ms) >= HEARTBEAT_MS {
            // Otherwise the others would take this host for silent, and fence it. It acknowledges no entry.
            awaiting.told_ms = now.mono_ms;
            self.actions.push(Action::Propose(RingMessage::Persisted { round: id, index: Index(0), on_disk: None }));
        }
    }
}
