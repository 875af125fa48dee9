//! The transfer of the winner's snapshot to the members that are behind.
//!
//! A snapshot may have hundreds of parts. The winner sends the next one when the ring has delivered an earlier one. So its other
//! messages do not wait behind the whole snapshot, a round that ends leaves only a few parts in the ring, and each step
//! compresses only one. The winner may apply entries meanwhile: the members that are behind keep them until they have the
//! snapshot.

use super::cached::CachedState;
use crate::node::{HEARTBEAT_MS, Step};
use crate::state::snapshot::{PART_BYTES, SnapshotError};
use base64ct::{Base64, Encoding};
use belay_proto::ring::{RingMessage, RoundId, SnapshotPart};
use belay_proto::{Index, NodeId, Rule};
use miniz_oxide::deflate::compress_to_vec_zlib;
use miniz_oxide::inflate::decompress_to_vec_zlib_with_limit;
use std::collections::VecDeque;

/// How many parts may be sent and not delivered.
pub(crate) const PARTS_UNDER_WAY: usize = 8;

/// A compressed part may be tiny. So many make 4 GiB, which is more than the store takes.
const PARTS_MAX: u32 = 16_384;

/// The fastest level of zlib, because the main loop waits for it.
const LEVEL: u8 = 1;

/// The parts that the winner has not sent yet.
#[derive(Debug)]
pub(super) struct Outgoing {
    round: RoundId,
    texts: VecDeque<String>,
    sent: u32,
    parts: u32,
    compressed: bool,
}

impl Outgoing {
    /// Sends the first parts.
    pub(super) fn begin(step: &mut Step, round: RoundId, state: &CachedState) -> Self {
        let texts = state.snapshot_parts();
        let parts = u32::try_from(texts.len()).unwrap_or(u32::MAX);
        let compressed = parts > 1 && state.protocol().has(Rule::SnapshotsAreCompressed);
        let mut outgoing = Self { round, texts, sent: 0, parts, compressed };
        (0..PARTS_UNDER_WAY).for_each(|_| outgoing.send_next_part(step));
        outgoing
    }

    pub(super) fn send_next_part(&mut self, step: &mut Step) {
        let Some(text) = self.texts.pop_front() else { return };
        let Self { round, sent: part, parts, compressed, .. } = *self;
        self.sent += 1;
        let data = if compressed { compress(&text) } else { text };
        step.broadcast(RingMessage::Snapshot(SnapshotPart { round, part, parts, data, compressed }));
    }
}

/// An incomplete snapshot, and the messages that came after it.
#[derive(Debug)]
pub(super) struct Incoming {
    winner: NodeId,
    text: String,
    parts: u32,
    /// When this host last told the others that it is alive, on the monotonic clock.
    told_ms: u64,
    held: Vec<(NodeId, RingMessage)>,
}

impl Incoming {
    pub(super) fn from(winner: NodeId) -> Self {
        Self { winner, text: String::new(), parts: 0, told_ms: 0, held: Vec::new() }
    }

    /// Keeps a message that depends on the state.
    pub(super) fn hold(&mut self, from: NodeId, message: RingMessage) {
        self.held.push((from, message));
    }

    pub(super) fn into_held(self) -> Vec<(NodeId, RingMessage)> {
        self.held
    }

    /// Adds a part. After the last one, returns the whole snapshot.
    pub(super) fn add(
        &mut self,
        step: &mut Step,
        from: NodeId,
        part: SnapshotPart,
    ) -> Result<Option<String>, SnapshotError> {
        let (round, parts) = (part.round, part.parts);
        if from != self.winner || part.part != self.parts {
            return Ok(None);
        }
        if parts > PARTS_MAX {
            return Err(SnapshotError::Malformed(format!("it has {parts} parts")));
        }
        let text = text_of(part).ok_or_else(|| SnapshotError::Malformed("a part cannot be decompressed".to_owned()))?;
        self.text.push_str(&text);
        self.parts += 1;
        if self.parts >= parts {
            return Ok(Some(std::mem::take(&mut self.text)));
        }
        if step.now.ms_since(self.told_ms) >= HEARTBEAT_MS {
            // Otherwise the others would take this host for silent, and fence it. It acknowledges no entry.
            self.told_ms = step.now.mono_ms;
            step.broadcast(RingMessage::Persisted { round, index: Index(0), on_disk: None });
        }
        Ok(None)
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
