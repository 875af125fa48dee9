//! The stored format of a witness. Every later release must be able to use it, so change it only with a new `FORMAT`.
//!
//! A witness consists of blocks of 4 KiB, which every device can write by themselves. A record fills the first 512 bytes
//! of its block, so that no device tears it. Numbers are little-endian, and unused bytes are zero.
//!
//! | block | content |
//! |---|---|
//! | 0 | the header: `BELAYWIT`, the format (4 bytes), the witness's id (16) |
//! | 1 to 256 | the heartbeat of each slot: its kind, 1 (4 bytes), the node id (4), the boot (8), the counter (8), a message |
//! | 257 to 1280 | four blocks for each slot: two copies of its ballot, and two of its claim |
//!
//! A message begins with an answer: its progress (4 bytes: 0 for no answer, else its position in `PROGRESS` from 1), its
//! boot (8) and its index (8). Then come the number of requests (4), and for each one the node id (4), the boot (8), the
//! term (8), the index (8) and the hash of the services (8). If there is room, the term of the last request of an
//! administrator (8) or 0 follows, and then one bit for each slot (32), which revokes the lease of that slot's host. The
//! lowest bit of the first byte is that of slot 0.
//!
//! A ballot has its kind, 2 (4 bytes), the node id (4) and the term (8). A claim has the kind 3, and continues with the
//! term (8) and the index (8) of its base, the number of its voters (4), and their node ids (4 each). Until it is first
//! written, such a block contains `BELAYNIL` and the witness's id, so that one which was zeroed is not taken for unused.
//!
//! The last 32 bytes of a heartbeat, ballot or claim are an HMAC-SHA-256 of the format, the witness's id, the slot (2 bytes)
//! and the record's other 480 bytes. So a record cannot be forged, or be copied to another slot or witness.

use belay_proto::witness::hand_over::{Answer, Message, Progress, REQUESTS_MAX, Request};
use belay_proto::witness::service::Beat;
use belay_proto::witness::vote::{Ballot, Base, Claim, Record, Records, VOTERS_MAX};
use belay_proto::witness::{Key, SLOTS, WitnessId};
use belay_proto::{Index, NodeId, Term};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

pub(crate) const BLOCK: usize = 4096;
/// The size of a witness.
pub const BYTES: usize = (1 + 5 * SLOTS as usize) * BLOCK;

const MAGIC: &[u8; 8] = b"BELAYWIT";
const FORMAT: u32 = 1;
const UNUSED: &[u8; 8] = b"BELAYNIL";
const HEARTBEAT: u32 = 1;
const BALLOT: u32 = 2;
const CLAIM: u32 = 3;
/// No cluster gets this far. Hosts promise the terms that they read, and one at the end of the range would end all others.
const TERM_MAX: Term = Term(1 << 48);
const RECORD: usize = 512;
const SIGNED: usize = RECORD - 32;
const PROGRESS: [Progress; 5] =
    [Progress::Outdated, Progress::Frozen, Progress::Stopping, Progress::StopFails, Progress::Released];

/// What the first block says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Header {
    Witness(WitnessId),
    /// A witness in the format of a later release.
    Newer,
    Foreign,
}

/// What the block of a heartbeat contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Slot {
    Empty,
    Beat(NodeId, Beat, Message),
    Invalid,
}

fn record(parts: &[&[u8]]) -> Vec<u8> {
    let mut record = parts.concat();
    record.resize(RECORD, 0);
    record
}

fn field<const N: usize>(record: &[u8], at: usize) -> Option<[u8; N]> {
    record.get(at..)?.first_chunk().copied()
}

pub(crate) fn header(id: WitnessId) -> Vec<u8> {
    record(&[MAGIC, &FORMAT.to_le_bytes(), &id.0])
}

pub(crate) fn read_header(bytes: &[u8]) -> Header {
    match (field(bytes, 0), field(bytes, 8).map(u32::from_le_bytes), field(bytes, 12)) {
        (Some(magic), Some(FORMAT), Some(id)) if magic == *MAGIC => Header::Witness(WitnessId(id)),
        (Some(magic), Some(format), _) if magic == *MAGIC && format > FORMAT => Header::Newer,
        _ => Header::Foreign,
    }
}

/// All of a new witness after its header.
pub(crate) fn body(id: WitnessId) -> Vec<u8> {
    let mut unused = record(&[UNUSED, &id.0]);
    unused.resize(BLOCK, 0);
    [vec![0; votes_offset(0) - BLOCK], unused.repeat(4 * usize::from(SLOTS))].concat()
}

/// Zeroes the places of all records, in whole blocks that were read from this position of a witness.
pub(crate) fn erase_records(bytes: &mut [u8], offset: usize) {
    for block in bytes.chunks_mut(BLOCK).take(BYTES.saturating_sub(offset) / BLOCK) {
        block.iter_mut().take(RECORD).for_each(|byte| *byte = 0);
    }
}

/// The position of a slot's heartbeat.
pub(crate) fn offset(slot: u16) -> usize {
    (1 + usize::from(slot)) * BLOCK
}

/// The record of a slot's heartbeat, in bytes that were read from the beginning of the witness.
pub(crate) fn record_of(bytes: &[u8], slot: u16) -> Option<&[u8; RECORD]> {
    bytes.get(offset(slot)..)?.first_chunk()
}

fn signature(key: &Key, id: WitnessId, slot: u16, signed: &[u8]) -> Option<Hmac<Sha256>> {
    let mac = Hmac::<Sha256>::new_from_slice(&key.0).ok()?;
    Some(
        mac.chain_update(FORMAT.to_le_bytes()).chain_update(id.0).chain_update(slot.to_le_bytes()).chain_update(signed),
    )
}

fn sign(key: &Key, id: WitnessId, slot: u16, mut record: Vec<u8>) -> Vec<u8> {
    record.resize(SIGNED, 0);
    let signature = signature(key, id, slot, &record).map(|mac| mac.finalize().into_bytes());
    record.extend(signature.into_iter().flatten());
    record
}

/// The fields of a record, which are taken in order.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    /// `None` unless the record's signature is valid.
    fn verified(key: &Key, id: WitnessId, slot: u16, record: &'a [u8; RECORD]) -> Option<Self> {
        let (signed, claimed) = record.split_at(SIGNED);
        signature(key, id, slot, signed)?.verify_slice(claimed).ok()?;
        Some(Self(signed))
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (field, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*field)
    }

    fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }
}

pub(crate) fn heartbeat(key: &Key, id: WitnessId, slot: u16, node: NodeId, beat: Beat, message: &Message) -> Vec<u8> {
    let mut record = [HEARTBEAT, node.0].map(u32::to_le_bytes).concat();
    record.extend([beat.boot, beat.counter].map(u64::to_le_bytes).concat());
    let code = |answer: Answer| (1..).zip(PROGRESS).find(|(_, it)| *it == answer.progress).map(|(code, _)| code);
    record.extend(u32::to_le_bytes(message.answer.and_then(code).unwrap_or(0)));
    record.extend(message.answer.map_or([0, 0], |it| [it.boot, it.index.0]).map(u64::to_le_bytes).concat());
    let requests = message.requests.iter().take(REQUESTS_MAX);
    record.extend(u32::try_from(requests.len()).unwrap_or(0).to_le_bytes());
    for (host, it) in requests {
        record.extend(host.0.to_le_bytes());
        record.extend([it.boot, it.term.0, it.index.0, it.services].map(u64::to_le_bytes).concat());
    }
    record.extend(message.last_request.unwrap_or_default().0.to_le_bytes());
    let bits =
        |first: u16| (0..8).filter(|bit| message.revoked.contains(&(first + bit))).map(|bit| 1_u8 << bit).sum::<u8>();
    record.extend((0..SLOTS).step_by(8).map(bits));
    sign(key, id, slot, record)
}

/// Reads a slot's heartbeat from bytes that were read from the beginning of the witness.
pub(crate) fn read_heartbeat(key: &Key, id: WitnessId, slot: u16, bytes: &[u8]) -> Slot {
    match record_of(bytes, slot) {
        Some(record) if *record == [0; RECORD] => Slot::Empty,
        Some(record) => Fields::verified(key, id, slot, record).and_then(parse_heartbeat).unwrap_or(Slot::Invalid),
        None => Slot::Invalid,
    }
}

fn parse_heartbeat(mut fields: Fields<'_>) -> Option<Slot> {
    if fields.u32()? != HEARTBEAT {
        return None;
    }
    let (node, beat) = (NodeId(fields.u32()?), Beat { boot: fields.u64()?, counter: fields.u64()? });
    let (code, boot, index) = (fields.u32()?, fields.u64()?, Index(fields.u64()?));
    // An answer of a later release is ignored. The heartbeat is still a sign of life.
    let answer =
        (1..).zip(PROGRESS).find(|(known, _)| *known == code).map(|(_, progress)| Answer { boot, index, progress });
    let mut message = Message { answer, ..Message::default() };
    for _ in 0..fields.u32()? {
        let (host, boot, term) = (NodeId(fields.u32()?), fields.u64()?, Term(fields.u64()?));
        message.requests.insert(host, Request { boot, term, index: Index(fields.u64()?), services: fields.u64()? });
    }
    message.last_request = fields.u64().map(Term).filter(|term| (Term(1)..=TERM_MAX).contains(term));
    let bits = fields.take::<{ SLOTS as usize / 8 }>().unwrap_or_default();
    message.revoked = (0..SLOTS).filter(|slot| bits[usize::from(slot / 8)] >> (slot % 8) & 1 == 1).collect();
    Some(Slot::Beat(node, beat, message))
}

/// The position of a slot's ballot and claim.
pub(crate) fn votes_offset(slot: u16) -> usize {
    offset(SLOTS) + 4 * usize::from(slot) * BLOCK
}

/// The positions of both copies of a ballot or claim, and their content.
pub(crate) fn vote(key: &Key, id: WitnessId, slot: u16, vote: &Record) -> ([usize; 2], Vec<u8>) {
    let (kind, ballot, block) = match vote {
        Record::Ballot(ballot) => (BALLOT, ballot, 0),
        Record::Claim(claim) => (CLAIM, &claim.ballot, 2),
    };
    let mut record = [kind, ballot.node.0].map(u32::to_le_bytes).concat();
    record.extend(ballot.term.0.to_le_bytes());
    if let Record::Claim(Claim { base, voters, .. }) = vote {
        let voters = voters.iter().take(VOTERS_MAX);
        record.extend([base.term.0, base.index.0].map(u64::to_le_bytes).concat());
        record.extend(u32::try_from(voters.len()).unwrap_or(0).to_le_bytes());
        record.extend(voters.flat_map(|voter| voter.0.to_le_bytes()));
    }
    ([block, block + 1].map(|block| votes_offset(slot) + block * BLOCK), sign(key, id, slot, record))
}

/// Reads the ballots and claims in bytes that were read from `votes_offset(0)`. `None` if any block is invalid, because
/// it may have held the newest record.
pub(crate) fn read_votes(key: &Key, id: WitnessId, bytes: &[u8]) -> Option<Records> {
    let (unused, mut records) = (record(&[UNUSED, &id.0]), Records::default());
    for (slot, blocks) in (0..SLOTS).zip(bytes.chunks(4 * BLOCK)) {
        for (block, kind) in [BALLOT, BALLOT, CLAIM, CLAIM].into_iter().enumerate() {
            let record: &[u8; RECORD] = blocks.get(block * BLOCK..)?.first_chunk()?;
            if record.as_slice() != unused {
                records.add(parse_vote(Fields::verified(key, id, slot, record)?, kind)?);
            }
        }
    }
    Some(records)
}

fn parse_vote(mut fields: Fields<'_>, kind: u32) -> Option<Record> {
    if fields.u32()? != kind {
        return None;
    }
    let ballot = Ballot { node: NodeId(fields.u32()?), term: Term(fields.u64()?) };
    if ballot.term > TERM_MAX {
        return None;
    } else if kind == BALLOT {
        return Some(Record::Ballot(ballot));
    }
    let base = Base { term: Term(fields.u64()?), index: Index(fields.u64()?) };
    let voters = (0..fields.u32()?).map(|_| fields.u32().map(NodeId)).collect::<Option<_>>()?;
    Some(Record::Claim(Claim { ballot, voters, base }))
}

/// Gives these bytes to the parser of each kind of record, and returns how many accept them. This is only for the
/// fuzzer, which cannot forge a signature.
pub(crate) fn kinds_if_signed(bytes: &[u8]) -> usize {
    let fields = || Fields(bytes.get(..SIGNED).unwrap_or(bytes));
    let votes = [BALLOT, CLAIM].into_iter().filter_map(|kind| parse_vote(fields(), kind));
    votes.count() + usize::from(parse_heartbeat(fields()).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Key = Key([7; 32]);
    const ID: WitnessId = WitnessId(*b"0123456789abcdef");
    const BEAT: Beat = Beat { boot: 0x1122_3344_5566_7788, counter: 86_400_000 };

    fn witness_with(slot: u16, record: &[u8]) -> Vec<u8> {
        [&vec![0; offset(slot)], record].concat()
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The signature was computed with Python's `hmac` from the module's description.
    #[test]
    fn format_1_stays_as_it_is() {
        assert_eq!((BYTES, offset(0), offset(255)), (5_246_976, 4096, 1_048_576));
        assert_eq!(header(ID), [&b"BELAYWIT\x01\0\0\x000123456789abcdef"[..], &[0; 484]].concat());
        assert_eq!(read_header(&header(ID)), Header::Witness(ID));
        let record = heartbeat(&KEY, ID, 2, NodeId(3), BEAT, &Message::default());
        let content = "01000000030000008877665544332211005c260500000000";
        let signature = "11af716dc7d4aa550d1cfc864b068231a21ff2fbee9a61d639bab6180e993800";
        assert_eq!(hex(&record), format!("{content}{}{signature}", "00".repeat(456)));
        assert_eq!(
            read_heartbeat(&KEY, ID, 2, &witness_with(2, &record)),
            Slot::Beat(NodeId(3), BEAT, Message::default())
        );
    }

    #[test]
    fn the_message_of_format_1_stays_as_it_is() {
        let request = Request { boot: 5, term: Term(6), index: Index(7), services: 8 };
        let answer = Some(Answer { boot: 10, index: Index(9), progress: Progress::Released });
        let mut message = Message { requests: [(NodeId(4), request)].into(), answer, ..Message::default() };
        let record = heartbeat(&KEY, ID, 2, NodeId(3), BEAT, &message);
        let expected = "05000000 0a00000000000000 0900000000000000 01000000 \
                        04000000 0500000000000000 0600000000000000 0700000000000000 0800000000000000";
        assert_eq!(hex(&record[24..84]), expected.replace(' ', ""));

        message.requests = (1..).map(|host| (NodeId(host), request)).take(REQUESTS_MAX).collect();
        (message.last_request, message.revoked) = (Some(Term(11)), (0..SLOTS).collect());
        let full = witness_with(2, &heartbeat(&KEY, ID, 2, NodeId(3), BEAT, &message));
        assert_eq!(read_heartbeat(&KEY, ID, 2, &full), Slot::Beat(NodeId(3), BEAT, message));
    }

    #[test]
    fn each_revocation_is_the_bit_of_its_slot() {
        let message = Message { revoked: [0, 10, 255].into(), ..Message::default() };
        let record = heartbeat(&KEY, ID, 2, NodeId(3), BEAT, &message);
        assert_eq!(hex(&record[56..88]), format!("0104{}80", "00".repeat(29)));
        assert_eq!(read_heartbeat(&KEY, ID, 2, &witness_with(2, &record)), Slot::Beat(NodeId(3), BEAT, message));
    }

    #[test]
    fn a_record_that_is_filled_with_requests_revokes_nothing() {
        let mut record = heartbeat(&KEY, ID, 2, NodeId(3), BEAT, &Message::default());
        record[44] = 12;
        record[48..].fill(0xff);
        let read = read_heartbeat(&KEY, ID, 2, &witness_with(2, &sign(&KEY, ID, 2, record)));
        assert!(matches!(read, Slot::Beat(.., message) if message.revoked.is_empty()));
    }

    #[test]
    fn a_signed_record_with_more_requests_than_fit_is_invalid() {
        let mut record = heartbeat(&KEY, ID, 2, NodeId(3), BEAT, &Message::default());
        record[44..48].fill(0xff);
        assert_eq!(read_heartbeat(&KEY, ID, 2, &witness_with(2, &sign(&KEY, ID, 2, record))), Slot::Invalid);
    }

    #[test]
    fn a_record_is_valid_only_whole_in_its_own_place_and_with_its_own_key() {
        let record = heartbeat(&KEY, ID, 2, NodeId(3), BEAT, &Message::default());
        assert_eq!(read_heartbeat(&KEY, ID, 1, &witness_with(1, &record)), Slot::Invalid);
        assert_eq!(read_heartbeat(&KEY, WitnessId([1; 16]), 2, &witness_with(2, &record)), Slot::Invalid);
        assert_eq!(read_heartbeat(&Key([8; 32]), ID, 2, &witness_with(2, &record)), Slot::Invalid);
        for at in 0..RECORD {
            let mut changed = record.clone();
            changed[at] ^= 1 << (at % 8);
            assert_eq!(read_heartbeat(&KEY, ID, 2, &witness_with(2, &changed)), Slot::Invalid, "changed at {at}");
            assert_eq!(read_heartbeat(&KEY, ID, 2, &witness_with(2, &record[..at])), Slot::Invalid, "cut at {at}");
        }
        assert_eq!(read_heartbeat(&KEY, ID, 1, &witness_with(2, &record)), Slot::Empty);
    }

    fn claim() -> Claim {
        let base = Base { term: Term(6), index: Index(7) };
        Claim { ballot: Ballot { term: Term(8), node: NodeId(3) }, voters: vec![NodeId(3), NodeId(4)], base }
    }

    #[test]
    fn the_ballots_and_claims_of_format_1_stay_as_they_are() {
        let (offsets, record) = vote(&KEY, ID, 2, &Record::Ballot(claim().ballot));
        assert_eq!(
            (offsets, hex(&record[..17])),
            ([1_085_440, 1_089_536], "0200000003000000080000000000000000".into())
        );
        let (offsets, record) = vote(&KEY, ID, 2, &Record::Claim(claim()));
        let expected =
            "03000000 03000000 0800000000000000 0600000000000000 0700000000000000 02000000 03000000 04000000";
        assert_eq!((offsets, hex(&record[..44])), ([1_093_632, 1_097_728], expected.replace(' ', "")));
        assert_eq!(body(ID).len() + BLOCK, BYTES);
        assert!(body(ID)[votes_offset(255) - BLOCK..].starts_with(b"BELAYNIL0123456789abcdef\0"));
    }

    #[test]
    fn one_copy_of_a_claim_counts_and_one_invalid_block_fails_the_read() {
        let first = votes_offset(0);
        let mut bytes = body(ID)[first - BLOCK..][..12 * BLOCK].to_vec();
        assert_eq!(read_votes(&KEY, ID, &bytes), Some(Records::default()));
        let ([_, second], record) = vote(&KEY, ID, 2, &Record::Claim(claim()));
        bytes[second - first..][..RECORD].copy_from_slice(&record);
        assert_eq!(read_votes(&KEY, ID, &bytes), Some(Records { ballot: None, claim: Some(claim()) }));
        assert_eq!(read_votes(&Key([8; 32]), ID, &bytes), None);
        for block in 0..12 {
            // The claim itself is out of place in a block for ballots, and in another slot.
            for content in [vec![0; RECORD]].into_iter().chain((block < 10).then(|| record.clone())) {
                let mut damaged = bytes.clone();
                damaged[block * BLOCK..][..RECORD].copy_from_slice(&content);
                assert_eq!(read_votes(&KEY, ID, &damaged), None, "block {block}");
            }
        }
    }

    #[test]
    fn a_ballot_cannot_use_up_the_terms() {
        let mut bytes = body(ID)[votes_offset(0) - BLOCK..][..4 * BLOCK].to_vec();
        let (_, record) = vote(&KEY, ID, 0, &Record::Ballot(Ballot { term: Term(u64::MAX), node: NodeId(1) }));
        bytes[..RECORD].copy_from_slice(&record);
        assert_eq!(read_votes(&KEY, ID, &bytes), None);
    }

    #[test]
    fn the_witness_of_release_0_4_0_opens_whole() {
        opens_whole("f2beb3b");
    }

    #[test]
    fn the_witness_of_release_0_5_0_opens_whole() {
        opens_whole("2d70453");
    }

    fn opens_whole(commit: &str) {
        let stored = format!("{}/../../tests/data/stores/{commit}", env!("CARGO_MANIFEST_DIR"));
        let settings = std::fs::read(format!("{stored}/node1/witness.json")).unwrap();
        let settings: serde_json::Value = serde_json::from_slice(&settings).unwrap();
        let key: Key = serde_json::from_value(settings["key"].clone()).unwrap();
        let id: WitnessId = serde_json::from_value(settings["witnesses"][0]["id"].clone()).unwrap();
        let mut tar = std::process::Command::new("tar");
        let bytes = tar.args(["-xzOf", &format!("{stored}/witness.tar.gz")]).output().unwrap().stdout;

        assert_eq!((bytes.len(), read_header(&bytes)), (BYTES, Header::Witness(id)));
        for (slot, host) in [(0, 1), (1, 2), (2, 3)] {
            let heartbeat = read_heartbeat(&key, id, slot, &bytes);
            assert!(matches!(heartbeat, Slot::Beat(node, ..) if node == NodeId(host)), "{heartbeat:?}");
        }
        assert_eq!(read_heartbeat(&key, id, 3, &bytes), Slot::Empty);
        assert_eq!(read_votes(&key, id, &bytes[votes_offset(0)..]), Some(Records::default()));
    }

    #[test]
    fn a_later_format_is_recognised() {
        assert_eq!(read_header(b"BELAYWIT\x02\0\0\0"), Header::Newer);
        assert_eq!(read_header(&[0; BLOCK]), Header::Foreign);
    }
}
