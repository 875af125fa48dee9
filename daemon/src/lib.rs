//! `belayd`, the shell around the engine: ring adapters, executors, checks of the host, store, control server, systemd.
//!
//! It carries out the actions of the engine's node and reports the results to it. It decides nothing.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod control;
mod delays;
pub mod executor;
mod health;
pub mod hook;
mod host;
mod redundancy;
pub mod ring;
pub mod settings;
pub mod shell;
pub mod store;
mod watchdog;

pub use watchdog::trial::test_watchdog;
