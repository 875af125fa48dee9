//! `belayd`, the I/O shell around the pure engine.
//!
//! The engine's `Node` makes all decisions, but does no I/O. This crate carries out its actions, and feeds the results
//! back to it as events. Start reading at the main loop in `shell`, which connects the other modules:
//!
//! * `ring`: totally ordered broadcast, membership and quorum, normally from corosync.
//! * `stalls`: takes this host out of a ring that a broken path keeps from forming.
//! * `store`: this host's copy of the replicated log, in SQLite.
//! * `executor`: starts, stops and migrates services, and runs fence agents.
//! * `control`: the Varlink server that the commands talk to.
//! * `watchdog` and `hook`: self-fencing, and the files that keep libvirt from starting a second copy of a VM.
//! * `nfs`: the calls that release the NFS locks of a fenced host.
//! * `health` and `host`: continuous monitoring of this host, and the checks of `belay doctor`.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod control;
mod delays;
pub mod executor;
mod health;
pub mod hook;
mod host;
pub mod nfs;
mod redundancy;
pub mod ring;
pub mod settings;
pub mod shell;
mod stalls;
pub mod store;
mod watchdog;

pub use watchdog::trial::test_watchdog;
