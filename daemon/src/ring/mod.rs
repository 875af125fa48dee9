//! The ring: delivers messages and views to all members in one order. [`corosync`] and [`local`] each serve it
//! on a thread; the simulator has a ring of its own.
//!
//! `tests/ring_contract` checks this contract for both:
//!
//! * Members of the same view deliver the same messages in the same order.
//! * They deliver a change of the view at the same place in that order.
//! * A message of a member that died is delivered to all other members or to none.
//! * The messages of one sender arrive once, and in the order in which it proposed them. Only urgent ones may arrive earlier.

pub mod corosync;
pub mod local;
mod shared;
mod thread;

use belay_proto::NodeId;
use belay_proto::ring::RingId;
use std::sync::Arc;
pub use thread::Ring;

/// An event from the ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RingEvent {
    /// The membership from now on. Also sent when only the ring id or the hosts changed.
    View {
        /// The ring id of this membership.
        ring: RingId,
        /// The members, ascending, including this one.
        members: Vec<NodeId>,
        /// The hosts that are alive, ascending, also those without a running daemon.
        hosts: Vec<NodeId>,
    },
    /// A proposed message, also one of this member.
    Message {
        /// The member that proposed it.
        from: NodeId,
        /// The message.
        bytes: Vec<u8>,
    },
    /// A result of the quorum service. It has no order with the other events.
    Quorum {
        /// The ring that the result is about.
        ring: RingId,
        /// The result.
        quorate: bool,
    },
    /// The ring is about to end in order, and waits a few seconds for [`Ring::release`].
    Ends,
    /// The ring is down. Messages since the last view may be lost. The ring connects again by itself and then sends a
    /// view.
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
