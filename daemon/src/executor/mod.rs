//! Executors carry out this host's work and report the outcomes. The pure drivers of `belay_driver` decide each step;
//! the executors add processes, files and clocks.

pub mod agent;
mod clock;
pub mod fence;
pub mod resources;
pub mod vm;
