//! The deterministic core of Belay, which makes all decisions.
//!
//! * [`state`] is the replicated state machine, to which every member applies the same log entries.
//! * The plans decide after each entry what to start, stop, migrate or fence.
//! * [`reason`] has wait reasons, faults and events as data, which is put into words only when it is shown.
//! * [`placement`] ranks the hosts for a service.
//! * [`work`] derives from the state what each host has to do.
//! * [`node`] is one host's side of the replication protocol.
//! * [`what_if`] runs what-if simulations on a copy of the state.
//!
//! This crate is sans-I/O: it has no I/O, clock, randomness, tasks or threads. Time arrives with entries and events, so
//! the same input gives the same result on every host, in the simulator and in `belay simulate`.

mod abilities;
mod apply;
pub mod life;
pub mod mutant;
pub mod node;
mod overview;
pub mod placement;
mod plan;
pub mod reason;
mod show;
pub mod state;
pub mod what_if;
pub mod work;

pub use show::{DrainForecast, Fate};
