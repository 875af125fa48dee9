//! What a ring reports to its user.

use belay_proto::NodeId;
use belay_proto::ring::RingId;
use std::sync::Arc;

/// An event from the ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RingEvent {
    /// A new membership. This is also sent when only the ring id or the set of hosts has changed.
    View {
        /// The ring id of this membership.
        ring: RingId,
        /// The hosts whose daemon has joined, including this one, in ascending order.
        members: Vec<NodeId>,
        /// The hosts that are alive, including those without a running daemon, in ascending order.
        hosts: Vec<NodeId>,
    },
    /// A delivered message. A member also receives its own.
    Message {
        /// The member that proposed it.
        from: NodeId,
        /// The message.
        bytes: Vec<u8>,
    },
    /// A report of the quorum service. It is not ordered relative to the other events.
    Quorum {
        /// The ring that the report is about.
        ring: RingId,
        /// Whether that ring has quorum.
        quorate: bool,
    },
    /// Corosync was asked to stop, and waits a few seconds for this daemon to agree with
    /// [`Ring::allow_shutdown`](super::Ring::allow_shutdown).
    ShutdownRequested,
    /// The connection to the ring is lost, and messages since the last view may be lost with it. The ring reconnects by
    /// itself and then sends a view.
    Down {
        /// The cause, for the log.
        reason: String,
    },
}

/// Why a message was not proposed.
#[derive(Debug, thiserror::Error)]
pub enum RingError {
    /// The ring is down.
    #[error("the ring is down: {0}")]
    Down(String),
    /// The message is larger than the ring can carry.
    #[error("message of {size} bytes is larger than the ring's limit of {limit}")]
    TooLarge {
        /// Its size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
}

/// Tells whether this host is quorate at this moment.
pub type QuorumProbe = Arc<dyn Fn() -> bool + Send + Sync>;
