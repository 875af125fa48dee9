//! Transfers the winner's snapshot to the members that are behind, with a sliding window for flow control.
//!
//! A snapshot may have hundreds of parts. The winner keeps at most `PARTS_UNDER_WAY` of them in flight, and sends the
//! next one when the ring delivers one back to it. That way its heartbeats and votes do not queue behind the whole
//! snapshot, an abandoned round leaves only a few parts in the ring, and the compression is spread over many steps.
//!
//! If the members that are up to date are a majority, they may open the term and apply entries during the transfer. The
//! receivers buffer these messages until they have installed the snapshot.

use crate::node::{HEARTBEAT_MS, Step};
use crate::state::State;
use crate::state::snapshot::{PART_BYTES, SnapshotError};
use base64ct::{Base64, Encoding};
use belay_proto::ring::{RingMessage, RoundId, SnapshotPart};
use belay_proto::{Index, NodeId};
use miniz_oxide::deflate::compress_to_vec_zlib;
use miniz_oxide::inflate::decompress_to_vec_zlib_with_limit;
use std::collections::VecDeque;

/// The size of the window: how many parts may be sent but not yet delivered.
pub(crate) const PARTS_UNDER_WAY: usize = 8;

/// Limits the memory that a snapshot can take, because a tiny compressed part may expand to `PART_BYTES`. This many
/// parts make 4 GiB, which is more than the store accepts.
const PARTS_MAX: u32 = 16_384;

/// The fastest level of zlib, because compression blocks the main loop.
const LEVEL: u8 = 1;

/// The parts that the winner has not sent yet.
#[derive(Debug)]
pub(super) struct Outgoing {
    round: RoundId,
    texts: VecDeque<String>,
    sent: u32,
    parts: u32,
}

impl Outgoing {
    /// Sends the first parts.
    pub(super) fn begin(step: &mut Step, round: RoundId, state: &State) -> Self {
        let mut texts = VecDeque::new();
        state.snapshot_in_parts(|part| texts.push_back(part));
        let parts = u32::try_from(texts.len()).unwrap_or(u32::MAX);
        let mut outgoing = Self { round, texts, sent: 0, parts };
        (0..PARTS_UNDER_WAY).for_each(|_| outgoing.send_next_part(step));
        outgoing
    }

    pub(super) fn send_next_part(&mut self, step: &mut Step) {
        let Some(text) = self.texts.pop_front() else { return };
        let Self { round, sent: part, parts, .. } = *self;
        let compressed = parts > 1;
        self.sent += 1;
        let data = if compressed { compress(&text) } else { text };
        step.broadcast(RingMessage::Snapshot(SnapshotPart { round, part, parts, data, compressed }));
    }
}

/// A partly received snapshot, and the messages that must wait until it is installed.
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

    /// Buffers a message whose effect depends on the state.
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
            // Send a heartbeat, or the others would consider this host unresponsive during a long transfer, and fence
            // it. Index 0 acknowledges no entry.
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
