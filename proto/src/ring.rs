//! The messages that members broadcast through the ring: entries of the replicated log, synchronisation, votes and
//! acknowledgements.
//!
//! After every membership change, the members hold a round (`Sync`, `Hello`) in which the most advanced state wins, and
//! those that are behind install a `Snapshot` of it. They then vote to open a term (`Quorate`), apply each `Entry`, and
//! acknowledge what they have stored (`Persisted`). `engine/src/node/replica/mod.rs` describes the protocol.

use crate::entry::{Entry, Member};
use crate::ids::{BootId, Incarnation, Index, NodeId, Term};
use crate::protocol::{Protocol, Software};
use crate::time::Timestamp;
use crate::witness::vote::Base;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::{fmt, io};

/// Identifies one membership of the ring, as corosync prints it: representative and sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RingId {
    /// The node whose id the ring carries.
    pub representative: NodeId,
    /// Grows with every ring.
    pub sequence: u64,
}

impl fmt::Display for RingId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:x}", self.representative, self.sequence)
    }
}

/// Identifies one round of synchronisation. Each round has its own id, so members recognise late answers to an earlier
/// round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RoundId {
    /// The member that started it.
    pub initiator: NodeId,
    /// The incarnation of the initiator's daemon.
    pub incarnation: Incarnation,
    /// The initiator's count of rounds.
    pub serial: u64,
}

impl fmt::Display for RoundId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.initiator, self.serial)
    }
}

/// How advanced a member's state is. The greater value is the more advanced state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Progress {
    /// The state's term.
    pub term: Term,
    /// The number of applied entries.
    pub index: Index,
    /// A hash of the state. It differs for different histories of the same length.
    pub hash: u64,
}

/// A message in the ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RingMessage {
    /// Starts a round.
    Sync {
        /// The new round.
        round: RoundId,
        /// The initiator's ring.
        ring: RingId,
        /// The hosts in the ring's own membership.
        hosts: Vec<NodeId>,
        /// Members of the ring that did not answer in the last round, and are excluded from this one.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        without: Vec<NodeId>,
    },
    /// A member's answer.
    Hello(Hello),
    /// A piece of the winner's state.
    Snapshot(SnapshotPart),
    /// A vote to open a term: the sender's ring has quorum, and its promise of this term is on disk.
    ///
    /// Corosync reports quorum on a separate channel, outside the order of messages. Sending the vote through the ring
    /// makes all members open the term at the same place in that order.
    Quorate {
        /// The round. In any other round the message has no effect.
        round: RoundId,
        /// The term to open. For any other term the message has no effect.
        #[serde(default)]
        term: Term,
        /// The sender's cluster clock.
        time: Timestamp,
        /// The sender's ring has been without quorum since its last term.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        after_outage: bool,
    },
    /// In a round with exactly half of the votes: the sender's promise of this term is on disk, so that the half may
    /// claim the witness's vote.
    ReadyToClaim {
        /// The round.
        round: RoundId,
        /// The term.
        term: Term,
        /// What the sender has on disk.
        stored: Base,
    },
    /// The sender has won the witness's vote for this term.
    ClaimWon {
        /// The round.
        round: RoundId,
        /// The term.
        term: Term,
    },
    /// The quorum service reported the loss of quorum without a new ring.
    QuorumLost {
        /// The round.
        round: RoundId,
    },
    /// A log entry, for the members of a quorate view to apply.
    Entry(Entry),
    /// A part of an entry that is too large for one message. Members apply the entry when its last part arrives.
    EntryPart {
        /// The round. In any other round the message has no effect.
        round: RoundId,
        /// The number of this part, from 0.
        part: u32,
        /// The number of parts.
        parts: u32,
        /// A piece of the entry's JSON.
        data: String,
    },
    /// Acknowledges all entries up to `index`. Members also send it as their heartbeat.
    Persisted {
        /// The round.
        round: RoundId,
        /// The last entry that the sender has stored.
        index: Index,
        /// Set if the sender acknowledges from memory because it cannot write: the last entry that is really on its
        /// disk.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        on_disk: Option<Index>,
    },
    /// A heartbeat for the watchdog lease. Members send it while any of them uses a watchdog, and after a stall to find
    /// out when they have caught up with the ring.
    Alive {
        /// When it sent this.
        sign: LifeSign,
        /// Echoes the last timestamp from each member in the sender's view. A host may feed its watchdog only while a
        /// majority echoes its timestamps.
        heard: BTreeMap<NodeId, LifeSign>,
    },
}

/// A moment on the clock of one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LifeSign {
    /// The boot id of the host, because the monotonic clock restarts with each boot.
    pub boot: BootId,
    /// The monotonic clock, in milliseconds.
    pub at_ms: u64,
}

/// A member's answer to `Sync`: who it is, and how advanced its state is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The round it answers.
    pub round: RoundId,
    /// The boot id of its host.
    pub boot: BootId,
    /// The incarnation of its daemon.
    pub incarnation: Incarnation,
    /// The progress of its state.
    pub progress: Progress,
    /// The round that opened its state's term, which shows whether its history has diverged from the winner's.
    ///
    /// `None` if it has never been quorate. If the host has installed a snapshot from a diverged history and has not
    /// been quorate since, this is the last round of its own history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorate_round: Option<RoundId>,
    /// The highest term that this member has promised. The next term gets a higher number, even if that one was never
    /// opened.
    #[serde(default)]
    pub promised: Term,
    /// With `two_node`: its evidence for having survived the other host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outlived: Option<SurvivorEvidence>,
    /// The active protocol of its state.
    pub protocol: Protocol,
    /// Its build of Belay.
    pub software: Software,
    /// With a tie-breaker: its store accepts no writes, so the others must do without its vote.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stalls: bool,
}

impl Hello {
    /// The sender as a member of the view.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Member {
        let (boot, incarnation, software) = (self.boot.clone(), self.incarnation, self.software.clone());
        Member { node, boot, incarnation, diverged: false, software }
    }
}

/// The evidence that decides whose state wins after a split brain in a two-node cluster.
///
/// `engine/src/node/replica/survivor.rs` evaluates it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurvivorEvidence {
    /// The boot id of this host when it last applied entries.
    pub life: BootId,
    /// The boot ids of hosts that are proven down and have not returned since.
    pub others: BTreeMap<NodeId, BootId>,
    /// The rounds that opened the earlier terms of this state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passed: Vec<RoundId>,
}

/// A part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotPart {
    /// The round.
    pub round: RoundId,
    /// The number of this part, from 0.
    pub part: u32,
    /// The number of parts.
    pub parts: u32,
    /// The text.
    pub data: String,
    /// Whether `data` is the text compressed with zlib, in Base64.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compressed: bool,
}

/// Passes the JSON of a value to `take` in parts of at most `bytes`, so that the whole text is never in memory.
///
/// # Errors
/// If the value has a map with keys that are not text.
pub fn json_in_parts(value: &impl Serialize, bytes: usize, take: impl FnMut(String)) -> serde_json::Result<()> {
    let mut cutter = Cutter { part: Vec::new(), bytes, take };
    serde_json::to_writer(&mut cutter, value)?;
    io::Write::flush(&mut cutter).map_err(serde_json::Error::io)
}

struct Cutter<F> {
    part: Vec<u8>,
    bytes: usize,
    take: F,
}

impl<F: FnMut(String)> io::Write for Cutter<F> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.write_all(text).map(|()| text.len())
    }

    fn write_all(&mut self, mut text: &[u8]) -> io::Result<()> {
        while self.part.len() + text.len() > self.bytes {
            let begins_a_character = |byte: &u8| byte & 0xc0 != 0x80;
            let cut = text.iter().take(self.bytes - self.part.len() + 1).rposition(begins_a_character);
            let (fits, rest) = text.split_at(cut.unwrap_or_default());
            self.part.extend_from_slice(fits);
            if self.part.is_empty() {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.flush()?;
            text = rest;
        }
        self.part.extend_from_slice(text);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let mut part = String::from_utf8(std::mem::take(&mut self.part)).map_err(io::Error::other)?;
        part.shrink_to_fit();
        (self.take)(part);
        Ok(())
    }
}

/// Why a message cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum RingMessageError {
    /// Only newer builds know it.
    #[error("it needs protocol {0}, which this build does not know: upgrade Belay on this host")]
    Newer(Protocol),
    /// The bytes are not a valid message.
    #[error("not a ring message: {0}")]
    Malformed(String),
}

impl RingMessage {
    /// The first protocol with this kind of message.
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        match self {
            Self::Entry(entry) => entry.protocol,
            Self::EntryPart { .. } => Protocol::TRUST,
            Self::Snapshot(part) if part.compressed => Protocol::SCALE,
            _ => Protocol::FIRST,
        }
    }

    /// Encodes the message: its protocol in two bytes, then JSON.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.protocol().0.to_be_bytes().to_vec();
        // Serialising to memory fails only for maps with keys that are not text. These types have none.
        if let Ok(json) = serde_json::to_vec(self) {
            bytes.extend(json);
        }
        bytes
    }

    /// Decodes the output of [`RingMessage::encode`].
    ///
    /// If the message needs a protocol that this build does not know, or the bytes are not a valid message.
    pub fn decode(bytes: &[u8]) -> Result<Self, RingMessageError> {
        let Some((protocol, json)) = bytes.split_first_chunk::<2>() else {
            return Err(RingMessageError::Malformed("fewer than two bytes".into()));
        };
        let protocol = Protocol(u16::from_be_bytes(*protocol));
        if !Software::this_build().newest.includes(protocol) {
            return Err(RingMessageError::Newer(protocol));
        }
        serde_json::from_slice(json).map_err(|e| RingMessageError::Malformed(e.to_string()))
    }
}

crate::since! {
    struct RingId { FIRST: representative, sequence; }
    struct RoundId { FIRST: initiator, incarnation, serial; }
    struct Progress { FIRST: term, index, hash; }
    enum RingMessage {
        FIRST: Sync { round, ring, hosts, without }, Hello(hello), Snapshot(part), Quorate { round, term, time; V0_4: after_outage },
            QuorumLost { round }, Entry(entry), Persisted { round, index, on_disk }, Alive { sign, heard };
        TRUST: EntryPart { round, part, parts, data };
        V0_4: ReadyToClaim { round, term, stored }, ClaimWon { round, term };
    }
    struct LifeSign { FIRST: boot, at_ms; }
    struct Hello { FIRST: round, boot, incarnation, progress, quorate_round, promised, outlived, protocol, software; V0_4: stalls; }
    struct SurvivorEvidence { FIRST: life, others; TRUST: passed; }
    struct SnapshotPart { FIRST: round, part, parts, data; SCALE: compressed; }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::EntryPayload;
    use proptest::prelude::*;

    #[test]
    fn a_decoded_message_equals_the_encoded_one() {
        let entry = Entry::new(NodeId(2), Timestamp(7), EntryPayload::Tick);
        let message = RingMessage::Entry(entry);
        assert_eq!(RingMessage::decode(&message.encode()).ok(), Some(message));
    }

    #[test]
    fn a_message_of_a_newer_protocol_is_refused_with_its_number() {
        let mut bytes = RingMessage::Persisted { round: RoundId::default(), index: Index(1), on_disk: None }.encode();
        bytes[1] = 99;
        assert!(matches!(RingMessage::decode(&bytes), Err(RingMessageError::Newer(Protocol(99)))));
    }

    proptest! {
        #[test]
        fn the_parts_of_a_value_are_its_json(texts in proptest::collection::vec(".*", 0..5), bytes in 4usize..40) {
            let mut parts = Vec::new();
            json_in_parts(&texts, bytes, |part| parts.push(part)).unwrap();
            prop_assert!(parts.iter().all(|part| (1..=bytes).contains(&part.len())));
            prop_assert_eq!(parts.concat(), serde_json::to_string(&texts).unwrap());
        }

        #[test]
        fn any_bytes_are_read_or_refused_without_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = RingMessage::decode(&bytes);
        }
    }
}
