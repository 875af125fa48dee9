//! Where a service should run, as a function of a small input without the cluster's state.
//!
//! ```text
//!   Input:  hosts, what is free on each, how many services of each rule it runs ──┐
//!   Wanted: a service's policy and size, and the hosts that failed                ├─► for each host: an obstacle, or a rank
//!   companions: services that must run on the same host ──────────────────────────┘
//! ```
//!
//! Starts, migrations, `belay simulate`, `belay check --survives` and `belay why` all use this function. Its answer is
//! the same on every member. Only `overview` builds its input.
//!
//! What must never happen here: a host gets more than it has room for, or a required rule is broken.

mod affinity;
mod balance;
mod choice;
mod domain;
mod input;
mod loads;
mod rules;

pub use balance::Threshold;
pub use choice::{Doubts, Obstacle, Weakness, Weighed, best};
pub(crate) use domain::domain_of;
pub use domain::{Preference, Score, permits, preference};
pub use input::{Host, HostLoad, Input, Wanted};
pub(crate) use loads::{Demand, Loads};
pub use rules::{Rules, makes_group};
