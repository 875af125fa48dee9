//! The ring: totally ordered broadcast with membership views, on which the replication protocol is built.
//!
//! [`corosync`] implements it for real clusters and [`local`] for a single machine, each on its own thread. The
//! simulator has a third implementation.
//!
//! `tests/ring_contract` checks that both keep this contract, known as virtual synchrony:
//!
//! * Members of the same view deliver the same messages in the same order.
//! * They deliver a view change at the same position in that order.
//! * A message from a member that has died is delivered to all other members or to none.
//! * The messages of one sender arrive once, in the order in which it proposed them, except that urgent ones may
//!   overtake.

pub mod corosync;
mod event;
pub mod local;
mod shared;
mod thread;

pub use event::{QuorumProbe, RingError, RingEvent};
pub use thread::Ring;
