//! The pure part of Belay that decides everything: the replicated [`state`]; the plans, which decide what follows from it; the
//! [`work`] that it gives each host; the [`node`], which is one host's part; [`placement`], which ranks hosts for a service; and
//! [`rehearsal`], which plays an event on a copy of the state.
//!
//! This crate has no I/O, clock, randomness, task or thread. Time arrives with entries and events, so the same input
//! gives the same result on every host, in the simulator and in `belay simulate`.

mod abilities;
pub mod life;
pub mod mutant;
pub mod node;
mod overview;
pub mod placement;
mod plan;
pub mod rehearsal;
mod show;
pub mod state;
pub mod work;
