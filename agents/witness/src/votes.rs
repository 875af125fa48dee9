//! Reads and writes the ballots and claims on a witness that has a vote.

use crate::file::{WitnessFile, fault_of};
use crate::{layout, storage};
use belay_proto::witness::vote::{Call, Place, Records};
use belay_proto::witness::{Fault, SLOTS};

/// The open witness.
#[derive(Debug)]
pub struct Votes {
    file: WitnessFile,
}

impl Votes {
    /// Refuses storage on which a host could miss the other's write, or on which its own could be reordered.
    pub fn open(place: &Place) -> Result<Self, Fault> {
        storage::check_mount(&place.witness.path, true)?;
        let file = WitnessFile::open(&place.witness, true).map_err(|error| fault_of(&error))?;
        if !file.is_direct() {
            return Err(Fault::Fails("its file system has no direct I/O, which a vote needs".to_owned()));
        }
        Ok(Self { file })
    }

    pub(crate) fn is_current(&self, place: &Place) -> bool {
        self.file.is_current(&place.witness)
    }

    /// Carries out one step of a claim, and returns the records that it has read.
    pub fn call(&self, place: &Place, call: &Call) -> Result<Records, Fault> {
        if place.slot >= place.slots || place.slots > SLOTS {
            return Err(Fault::Fails("the witness has no slot for this host".to_owned()));
        }
        match call {
            Call::Read => {
                let bytes = self.file.read_votes(place.slots).map_err(|error| fault_of(&error))?;
                layout::read_votes(&place.key, place.witness.id, &bytes).ok_or(Fault::Damaged)
            }
            Call::Write(record) => {
                let (copies, bytes) = layout::vote(&place.key, place.witness.id, place.slot, record);
                let written = copies.into_iter().try_for_each(|offset| self.file.write_block(offset, &bytes));
                written.map(|()| Records::default()).map_err(|error| fault_of(&error))
            }
        }
    }
}
