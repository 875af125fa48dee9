//! The faults of a service that has an owner.

use belay_proto::pause::{DiskError, PauseReason};
use serde::{Deserialize, Serialize};

/// A fault of a running service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VmFault {
    /// Its guest is paused.
    Paused(PauseReason),
    /// A disk failed.
    IoError(DiskError),
    /// Its hypervisor is unresponsive, with this error.
    Unknown(String),
    /// It left its owner in a migration that Belay did not order, and is being located.
    MigratedByHand,
    /// It has disappeared from its owner, and is being located.
    Missing,
    /// A stored text that only another version writes.
    Other(String),
}

belay_proto::since! {
    enum VmFault { V0_4: Paused(why), IoError(disk), Unknown(error), MigratedByHand, Missing, Other(text); }
}
