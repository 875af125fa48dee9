//! Executors carry out this host's work and report the outcomes.
//!
//! Each wraps a pure state machine from `belay_driver`, which decides every step. The executor adds the I/O: processes,
//! files and timers.

pub mod agent;
mod clock;
pub mod fence;
pub mod resources;
pub mod vm;
pub(crate) mod witness;
