//! Work on trees of resources: starts, stops, recovery of single resources, and reports of what the resource agent sees.
//!
//! ```text
//!   Assigned, Connected, Said, Down, Woken ──► ResourceDriver::step ──► Connect, Call, Report
//!                                               │          │
//!                                   `work` from the list   `supervision`: where the agent and the state differ
//! ```
//!
//! The agent reports whole conditions and the state says what it knows, so each step compares the two. No event can be missed.
//!
//! The driver must never report "stopped" because the agent answered "done": only [`Presence::Absent`] says that (S8 in ARCHITECTURE.md).
//!
//! [`Presence::Absent`]: belay_proto::resources::Presence::Absent

mod driver;
mod link;
mod recovery;
mod service;
mod supervision;
#[cfg(test)]
mod tests;
mod work;

pub use driver::ResourceDriver;

use belay_engine::work::Assignments;
use belay_proto::entry::What;
use belay_proto::resources::{Message, Order};
use std::collections::BTreeSet;

/// An input of the driver.
#[derive(Clone, Debug)]
pub enum ResourceEvent {
    /// The host's complete new list of work and services.
    Assigned(Assignments),
    /// A line from the agent. `Hello` begins each connection.
    Said(Message),
    /// The connection has ended, or could not be made. The results of open calls are unknown. The shell tries again, and says this
    /// after each attempt.
    Down {
        /// The error.
        reason: String,
        /// The services that the agent has records of at this moment; none if they cannot be listed.
        records: Option<BTreeSet<String>>,
    },
    /// The shell did not make this call, because the host has no quorum.
    NotQuorate(u64),
    /// The time that [`ResourceDriver::wake_at`] named has come.
    Woken,
}

/// An output of the driver, for the shell to carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResourceAction {
    /// Keep a connection to the agent from now on.
    Connect,
    /// Send a call. Without a connection, drop it.
    Call {
        /// The answer repeats it.
        id: u64,
        /// The order.
        what: Order,
        /// Whether the shell must check quorum right before, and limit the time in which the agent may begin (S3 in ARCHITECTURE.md).
        needs_quorum: bool,
    },
    /// Propose this to the cluster. The order of reports matters.
    Report(What),
}
