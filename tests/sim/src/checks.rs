//! The invariants of ARCHITECTURE.md, checked against the facts of the simulated world.
//!
//! The checks compare decisions and actions of the daemons with what really runs. They ask a daemon for its state only where
//! that state is what they check.

pub(crate) mod answers;
pub(crate) mod decisions;
pub(crate) mod executors;
pub(crate) mod facts;
mod harm;
pub(crate) mod health;
pub(crate) mod modes;
pub(crate) mod placement;
pub(crate) mod released;
pub(crate) mod rest;
pub(crate) mod services;
