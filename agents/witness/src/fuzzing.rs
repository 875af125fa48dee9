//! What the fuzz targets call.

use crate::layout::{self, Header, Slot, read_header, read_heartbeat, read_votes};
use belay_proto::witness::{Key, SLOTS, WitnessId};

/// Reads these bytes as each part of a witness, and returns how many valid records they contain.
#[must_use]
pub fn records_in(bytes: &[u8]) -> usize {
    let id = if let Header::Witness(id) = read_header(bytes) { id } else { WitnessId([0; 16]) };
    let votes = read_votes(&Key([7; 32]), id, bytes).is_some_and(|records| records != Default::default());
    let beats = (0..SLOTS).filter(|slot| matches!(read_heartbeat(&Key([7; 32]), id, *slot, bytes), Slot::Beat(..)));
    beats.count() + usize::from(votes)
}

/// Reads these bytes as the content of a signed record of a witness, and returns how many kinds of record accept them.
#[must_use]
pub fn kinds_if_signed(bytes: &[u8]) -> usize {
    layout::kinds_if_signed(bytes)
}
