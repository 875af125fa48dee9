//! The facts of an event. A new kind of event gets a variant here, and its sentence in `show/events.rs`.

use super::{RoutineEvent, VmFault, WaitReason};
use belay_proto::Span;
use belay_proto::disk_lock::HeldLock;
use belay_proto::migration::ForeignJob;
use belay_proto::witness::Pulse;
use serde::{Deserialize, Serialize};

/// What an event says about its service, its host or the cluster.
///
/// Hosts are stored by name, because an event can outlast its host, and a new host can get the same id. `Waits` is the
/// exception: its reason has ids, which are shown with the names of the current configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventDetail {
    /// It has begun to wait.
    Waits(WaitReason),
    /// A host has reported a fault of it.
    Fault {
        /// The host.
        host: String,
        /// The fault.
        fault: VmFault,
    },
    /// Its start has failed because of this lock.
    DiskLocked(HeldLock),
    /// A host has removed the lock of an earlier copy from a Ceph image.
    LockRemoved {
        /// The host.
        host: String,
        /// The image.
        image: String,
        /// The address of the client that held the lock.
        holder: String,
    },
    /// A host has failed to remove such a lock.
    LockNotRemoved {
        /// The host.
        host: String,
        /// The image.
        image: String,
        /// The host's error.
        error: String,
    },
    /// Its migration is waiting for a libvirt job.
    MigrationPostponed {
        /// The target.
        to: String,
        /// The job.
        job: ForeignJob,
    },
    /// A libvirt job was aborted, because the host is shutting down.
    JobAborted {
        /// The host.
        host: String,
        /// The job.
        job: ForeignJob,
    },
    /// Its stop did not reach libvirt, so it keeps running.
    StopWithdrawn {
        /// Its owner.
        host: String,
        /// The host's error.
        error: String,
    },
    /// Belay has created a witness.
    WitnessCreated {
        /// Its directory.
        path: String,
    },
    /// Belay has stopped using a witness that it had created.
    WitnessRetired {
        /// Its directory.
        path: String,
    },
    /// What the heartbeat of a lost host shows.
    Heartbeat {
        /// The host.
        host: String,
        /// The members' verdict.
        pulse: Pulse,
    },
    /// The NFS locks of a fenced host stay until its lease expires.
    NfsLocksKept {
        /// The host.
        host: String,
        /// Why its restart is not announced.
        doubt: NfsDoubt,
    },
    /// A host has kept writing its heartbeat after it was declared off.
    ProofVetoed {
        /// The host.
        host: String,
        /// Who declared it off.
        claim: Vetoed,
    },
    /// The members revoke a victim's lease on the witnesses.
    LeaseRevoked {
        /// The host.
        host: String,
        /// For how long the revocation must stand.
        within: Span,
    },
    /// The members ask a host to hand its services over.
    HandOverRequested {
        /// The host.
        host: String,
    },
    /// A host has confirmed that it runs no service.
    HandedOver {
        /// The host.
        host: String,
        /// The time since it became a victim.
        took: Span,
    },
    /// The cluster needs proof that a host which has handed over is off.
    HandOverDoubted {
        /// The host.
        host: String,
    },
    /// An event that releases before 0.5 have stored as a sentence.
    Routine(RoutineEvent),
}

/// The source of a claim that a heartbeat has refuted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Vetoed {
    /// The fence method of this name.
    Method(String),
    /// The host's watchdog.
    Watchdog,
    /// This user.
    Administrator(String),
}

/// Why a host that is proven down may still be using its NFS locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NfsDoubt {
    /// It may have booted since its watchdog or an administrator switched it off.
    MayHaveBooted,
    /// No witness has seen its heartbeat stop.
    MayStillWrite,
}

belay_proto::since! {
    enum EventDetail {
        V0_4: Waits(reason), Fault { host, fault }, DiskLocked(lock), LockRemoved { host, image, holder },
            LockNotRemoved { host, image, error }, MigrationPostponed { to, job }, JobAborted { host, job },
            StopWithdrawn { host, error }, WitnessCreated { path }, WitnessRetired { path }, Heartbeat { host, pulse },
            ProofVetoed { host, claim }, HandOverRequested { host }, HandedOver { host, took }, HandOverDoubted { host };
        V0_5: NfsLocksKept { host, doubt }, Routine(event);
        V0_6: LeaseRevoked { host, within };
    }
    enum NfsDoubt { V0_5: MayHaveBooted, MayStillWrite; }
    enum Vetoed { V0_4: Method(name), Watchdog, Administrator(user); }
}
