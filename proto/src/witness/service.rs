//! The messages between `belayd` and `belay-witness.service`, one line of JSON each.
//!
//! Only the service accesses witnesses, because shared storage can hang. It keeps writing while `belayd` or corosync is
//! stopped, as the VMs do. It decides nothing: `belayd` says what to use, and judges what was read.

use super::hand_over::Message;
use super::vote::{Call, Place, Records};
use super::{Fault, Key, Slots, Witness, WitnessId};
use crate::{NodeId, Span, Term};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The service's socket, in the directory of the control socket.
pub const SOCKET: &str = "witness.sock";
/// The host writes heartbeats while this file exists in the same directory, which is empty after a boot. The service
/// creates it for [`Setup::writes`], and `belay vm permit` does for a host without quorum.
pub const WRITES: &str = "witness.writes";
/// The file in the state directory in which the service keeps its last [`Setup`].
pub const SAVED: &str = "witness.json";
/// The longest line that either side accepts.
pub const LINE_BYTES: usize = 2 << 20;

/// What a host needs to write and read heartbeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    /// The witnesses.
    pub witnesses: Vec<Witness>,
    /// The key of the heartbeats.
    pub key: Key,
    /// The slots of all hosts.
    pub slots: Slots,
    /// This host.
    pub me: NodeId,
    /// Corosync's token timeout. A host writes four times in this period.
    pub token: Span,
    /// False while the host is drained. It then keeps no file open, so that the storage can be unmounted.
    pub writes: bool,
    /// Where this host claims the witness's vote. The service only saves this, for `belay witness take-over`.
    #[serde(default)]
    pub vote: Option<Place>,
    /// With `two_node`, the last term in which an administrator has changed something. Each heartbeat has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_request: Option<Term>,
}

/// How often the service reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pace {
    /// Not at all. This also applies while `belayd` is not connected.
    #[default]
    Never,
    /// Once per token timeout.
    Routine,
    /// At once, and then every [`Pace::URGENT`].
    Urgent,
}

impl Pace {
    /// The interval of reads while the cluster waits for proof that a host is off, or this host's lease depends on them.
    pub const URGENT: Span = Span(100);

    /// The pause between two reads.
    #[must_use]
    pub fn interval(self, token: Span) -> Option<Span> {
        match self {
            Self::Never => None,
            Self::Routine => Some(token),
            Self::Urgent => Some(Self::URGENT.min(token)),
        }
    }
}

/// A message from `belayd`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// Use these witnesses, or none, for the rest of this boot. `belayd` sends this only with quorum, so a host that
    /// was fenced, has booted and is still cut off does not veto the proof of its fencing.
    Use(Option<Setup>),
    /// Read this often.
    Read(Pace),
    /// Put this into the heartbeats, for as long as the connection lasts.
    Say(Message),
    /// Put these revocations into the heartbeats instead of the former ones, for as long as the connection lasts. While
    /// the pace is urgent, answer each write that has any with [`News::Wrote`].
    Revoke(Revoked),
    /// Access the ballots and claims, after all earlier orders of this kind, and answer with [`News::Vote`].
    Vote {
        /// The answer repeats it.
        id: u64,
        /// Where. A host without quorum has no current [`Setup`].
        place: Box<Place>,
        /// What to do.
        call: Call,
    },
    /// Answer with [`News::Key`].
    MakeKey,
    /// Create a witness on the shared file system that has the most disks, and answer with [`News::Created`]. Do
    /// nothing if none is suitable.
    Create {
        /// The directories with disks of VMs, each with the number of disks.
        folders: BTreeMap<String, u32>,
        /// How long a file system must have been suitable. This differs between hosts, so that they rarely race.
        after: Span,
    },
    /// Delete the file of this witness, which the cluster does not use.
    Delete(Witness),
}

/// The hosts whose leases a member revokes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revoked {
    /// The number of this order, which grows throughout the boot.
    pub order: u64,
    /// The hosts' slots.
    pub slots: BTreeSet<u16>,
}

/// A write of a heartbeat with revocations, which the storage has acknowledged. The times are as in a [`Scan`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// The witness.
    pub witness: WitnessId,
    /// See [`Revoked::order`].
    pub order: u64,
    /// When the write began.
    pub began_ms: u64,
    /// When it returned.
    pub ended_ms: u64,
}

/// One heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    /// A hash of the writer's boot id.
    pub boot: u64,
    /// A number that grows throughout the boot.
    pub counter: u64,
}

/// One read of all heartbeats on a witness. The times are those of the monotonic clock that `belayd` uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    /// The witness.
    pub witness: WitnessId,
    /// When the read began.
    pub began_ms: u64,
    /// When it returned.
    pub ended_ms: u64,
    /// Each host's heartbeat, or `None` if it has never written one. A host with an invalid record is left out.
    pub beats: BTreeMap<NodeId, Option<Beat>>,
    /// What these heartbeats say, if anything.
    pub messages: BTreeMap<NodeId, Message>,
    /// A hash of each invalid record.
    #[serde(default)]
    pub invalid: BTreeMap<NodeId, u64>,
    /// Whether the read has bypassed this host's cache.
    #[serde(default)]
    pub is_direct: bool,
}

/// A message for the engine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum News {
    /// `belayd` has connected to the service, or has lost the connection.
    Connected(bool),
    /// A read has returned.
    Scan(Scan),
    /// See [`Order::Revoke`].
    Wrote(Written),
    /// Opening or reading a witness has failed.
    ReadFailed(WitnessId, Fault),
    /// Opening or writing a witness has failed.
    WriteFailed(WitnessId, Fault),
    /// The answer to [`Order::Vote`].
    Vote {
        /// The order's id.
        id: u64,
        /// What was read, which is nothing after a write.
        result: Result<Records, Fault>,
    },
    /// A new random key.
    Key(Key),
    /// A new witness, which nobody uses yet.
    Created(Witness),
}
