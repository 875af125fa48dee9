//! Placement: chooses the host for a service. It is a pure function of a small input, and does not read the cluster
//! state.
//!
//! ```text
//!   Input: hosts, their free capacity, their services per affinity rule ─────┐
//!   PlacementRequest: the service's policy and size, the hosts that failed ──┼─► for each host: an obstacle, or a rank
//!   companions: services that must run on the same host ─────────────────────┘
//! ```
//!
//! Hard constraints filter the hosts, and preferences rank those that remain (`choice.rs`). Starts, migrations,
//! `belay simulate`, `belay check --survives` and `belay why` all use this function, and it gives the same answer on
//! every member. Only `overview` builds its input.
//!
//! Placement must never exceed a host's capacity limits or violate a required rule (invariant S13).

mod affinity;
mod balance;
mod choice;
mod domain;
mod input;
mod loads;
mod pools;
mod rules;

pub use balance::Threshold;
pub use choice::{Candidate, HealthPenalty, Obstacle, Penalties, best};
pub(crate) use domain::domain_of;
pub use domain::{Preference, Score, permits, preference};
pub(crate) use input::CpuComparison;
pub use input::{Host, HostLoad, Input, PlacementRequest};
pub(crate) use loads::{Demand, Loads};
pub use pools::PoolLimits;
pub use rules::{RuleIndex, makes_group};
