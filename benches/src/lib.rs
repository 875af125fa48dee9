//! Benchmarks for the numbers in `docs/developers/budget.md`: the engine with thousands of VMs, the commands
//! against a real daemon, the time from a VM's death to its replacement, and large clusters of real daemons.
//!
//! A benchmark never fails because a machine is slow. It prints its measurements beside the budget, and how much the
//! machine's speed varied. It fails only if the measured operation did not succeed.

pub mod cluster;
pub mod daemon;
pub mod death;
pub mod engine;
pub mod guests;
pub mod idle;
pub mod large;
pub mod noise;
pub mod ring_of_one;
pub mod sample;
pub mod status;
pub mod table;
