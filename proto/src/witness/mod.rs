//! Witnesses: files or devices on the shared storage, to which every host writes a heartbeat.
//!
//! A host whose heartbeat advances is not off, whatever a fence device or an administrator says. This file has what the
//! members agree on. [`service`] has the messages between `belayd` and the program that accesses the storage.

mod bytes;
pub mod hand_over;
pub mod service;
pub mod vote;

use crate::{Index, NodeId, Span, Timestamp};
pub use bytes::{Key, NotHex, WitnessId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The number of hosts for which a witness has room.
pub const SLOTS: u16 = 256;

/// The slot to which each host writes, on every witness.
pub type Slots = BTreeMap<NodeId, u16>;

/// One witness.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    /// Its random id, which its header repeats.
    pub id: WitnessId,
    /// The block device, or the directory that contains `.belay-witness/ID`.
    pub path: String,
    /// If Belay has created it by itself: the mount point of the file system with VM disks on which it lies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mount: Option<String>,
}

/// What the heartbeat of an absent host shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pulse {
    /// It has advanced since the host left the cluster, and has not stopped. The host is running.
    Writes,
    /// It has stopped. That proves nothing, because the host may only have lost its storage.
    Silent,
    /// A witness cannot be read, or the host has not been seen writing to any.
    Unchecked,
}

/// What one member has read about one absent host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    /// `None` while the member has not watched the heartbeat for long enough.
    pub pulse: Option<Pulse>,
    /// A moment after which the host has certainly written, if that is after it left the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wrote_after: Option<Timestamp>,
    /// The last entry that the member had applied. The ring may deliver a report late or twice, and this orders them.
    pub as_of: Index,
}

/// For how long one member's heartbeat has revoked the lease of a lost host, without an interruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stood {
    /// The lost host.
    pub host: NodeId,
    /// The entry that decided the revocation.
    pub asked: Index,
    /// The witness with the heartbeat.
    pub witness: WitnessId,
    /// The time from the acknowledgement of the first write to the beginning of the last one.
    pub time: Span,
}

/// Why a host cannot use a witness.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// `belay-witness.service` is not running.
    NoService,
    /// The directory is not on a shared file system on this host.
    NotMounted,
    /// The file or device does not exist.
    Missing,
    /// It has the wrong type or header.
    Damaged,
    /// Reads do not return.
    Hangs,
    /// A call failed with this error of the operating system.
    Fails(String),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoService => "belay-witness.service is not running",
            Self::NotMounted => "its file system is not mounted",
            Self::Missing => "it does not exist",
            Self::Damaged => "it has been overwritten or replaced",
            Self::Hangs => "it does not respond",
            Self::Fails(error) => error,
        })
    }
}

/// How well a witness works for one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// Why the member cannot use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<Fault>,
    /// The member has seen another host's heartbeat advance there, so the witness is really shared.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
    /// The members that should be writing to it, but whose heartbeats are invalid or do not advance.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub misses: BTreeSet<NodeId>,
}

/// A member's report about witnesses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Report {
    /// It has created a witness beside the disks of VMs.
    Created(Witness),
    /// A witness that Belay had created is no longer needed, or is lost for good.
    Retired(WitnessId),
    /// It offers a new key for the heartbeats.
    Key(Key),
    /// How well each witness works for it. This replaces its last report.
    Access(BTreeMap<WitnessId, Access>),
    /// What it has read about absent hosts.
    Read(BTreeMap<NodeId, Reading>),
    /// It has read an absent host's answer to the request for a hand-over.
    Answered {
        /// The host.
        host: NodeId,
        /// The answer.
        answer: hand_over::Answer,
    },
    /// Its revocation of a lease has stood for so long that the host must have reset itself.
    Revoked(Stood),
}

/// A witness in the status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessStatus {
    /// Its id.
    pub id: WitnessId,
    /// Its device or directory.
    pub path: String,
    /// Whether Belay has created it by itself.
    pub automatic: bool,
    /// Whether hosts have seen each other's heartbeats there.
    pub shared: bool,
    /// Whether it breaks the tie between two halves of the cluster.
    #[serde(default)]
    pub votes: bool,
    /// The online hosts that write to it.
    pub writers: Vec<String>,
    /// Why other online hosts do not, as one sentence for each cause.
    pub problems: Vec<String>,
}

crate::since! {
    struct Witness { V0_4: id, path, mount; }
    enum Pulse { V0_4: Writes, Silent, Unchecked; }
    struct Reading { V0_4: pulse, wrote_after, as_of; }
    struct Stood { V0_6: host, asked, witness, time; }
    enum Fault { V0_4: NoService, NotMounted, Missing, Damaged, Hangs, Fails(error); }
    struct Access { V0_4: fault, is_shared, misses; }
    enum Report {
        V0_4: Created(witness), Retired(id), Key(key), Access(access), Read(readings), Answered { host, answer };
        V0_6: Revoked(stood);
    }
}
