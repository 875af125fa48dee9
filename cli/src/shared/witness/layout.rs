//! The stored format of a witness. Every later release must be able to use it, so change it only with a new `FORMAT`.
//!
//! A witness consists of blocks of 4 KiB, which every device can write by themselves. A record fills the first 512 bytes
//! of its block, so that no device tears it. Numbers are little-endian, and unused bytes are zero.
//!
//! | block | content |
//! |---|---|
//! | 0 | the header: `BELAYWIT`, the format (4 bytes), the witness's id (16) |
//! | 1 to 256 | the heartbeat of each slot: its kind, 1 (4 bytes), the node id (4), the boot (8), the counter (8) |
//! | 257 to 1280 | four blocks for each slot, reserved |
//!
//! The last 32 bytes of a heartbeat's record are an HMAC-SHA-256 of the format, the witness's id, the slot (2 bytes)
//! and the record's other 480 bytes. So a record cannot be forged, or be copied to another slot or witness.

use belay_proto::NodeId;
use belay_proto::witness::service::Beat;
use belay_proto::witness::{Key, SLOTS, WitnessId};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

pub(crate) const BLOCK: usize = 4096;
/// The size of a witness.
pub(crate) const BYTES: usize = (1 + 5 * SLOTS as usize) * BLOCK;

const MAGIC: &[u8; 8] = b"BELAYWIT";
const FORMAT: u32 = 1;
const HEARTBEAT: u32 = 1;
const RECORD: usize = 512;
const SIGNED: usize = RECORD - 32;

/// What the first block says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Header {
    Witness(WitnessId),
    /// A witness in the format of a later release.
    Newer,
    Foreign,
}

/// What the block of a heartbeat contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slot {
    Empty,
    Beat(NodeId, Beat),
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

/// Zeroes the places of the header and the heartbeats, in bytes that were read from the beginning of a witness.
pub(crate) fn erase_records(bytes: &mut [u8]) {
    for block in bytes.chunks_mut(BLOCK).take(1 + usize::from(SLOTS)) {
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

pub(crate) fn heartbeat(key: &Key, id: WitnessId, slot: u16, node: NodeId, beat: Beat) -> Vec<u8> {
    let (boot, counter) = (beat.boot.to_le_bytes(), beat.counter.to_le_bytes());
    let mut record = record(&[&HEARTBEAT.to_le_bytes(), &node.0.to_le_bytes(), &boot, &counter]);
    record.truncate(SIGNED);
    let signature = signature(key, id, slot, &record).map(|mac| mac.finalize().into_bytes());
    record.extend(signature.into_iter().flatten());
    record
}

/// Reads a slot's heartbeat from bytes that were read from the beginning of the witness.
pub(crate) fn read_heartbeat(key: &Key, id: WitnessId, slot: u16, bytes: &[u8]) -> Slot {
    let Some(record) = record_of(bytes, slot) else { return Slot::Invalid };
    if *record == [0; RECORD] {
        return Slot::Empty;
    }
    let (signed, claimed) = record.split_at(SIGNED);
    let fields = || {
        signature(key, id, slot, signed)?.verify_slice(claimed).ok()?;
        let (kind, node) = (u32::from_le_bytes(field(signed, 0)?), u32::from_le_bytes(field(signed, 4)?));
        let (boot, counter) = (u64::from_le_bytes(field(signed, 8)?), u64::from_le_bytes(field(signed, 16)?));
        (kind == HEARTBEAT).then_some(Slot::Beat(NodeId(node), Beat { boot, counter }))
    };
    fields().unwrap_or(Slot::Invalid)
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
        let record = heartbeat(&KEY, ID, 2, NodeId(3), BEAT);
        let content = "01000000030000008877665544332211005c260500000000";
        let signature = "11af716dc7d4aa550d1cfc864b068231a21ff2fbee9a61d639bab6180e993800";
        assert_eq!(hex(&record), format!("{content}{}{signature}", "00".repeat(456)));
        assert_eq!(read_heartbeat(&KEY, ID, 2, &witness_with(2, &record)), Slot::Beat(NodeId(3), BEAT));
    }

    #[test]
    fn a_record_is_valid_only_whole_in_its_own_place_and_with_its_own_key() {
        let record = heartbeat(&KEY, ID, 2, NodeId(3), BEAT);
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

    #[test]
    fn a_later_format_is_recognised() {
        assert_eq!(read_header(b"BELAYWIT\x02\0\0\0"), Header::Newer);
        assert_eq!(read_header(&[0; BLOCK]), Header::Foreign);
    }
}
