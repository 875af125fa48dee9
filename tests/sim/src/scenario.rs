//! Scenarios: files that describe a cluster, what happens to it, and the expected results.
//!
//! No random faults are injected, but all invariants are checked after every step, as in a seed.
//! `tests/data/scenarios/README.md` describes the format.

mod ask;
mod event;
mod expect;
mod file;
mod host_health;
mod nfs;
mod play;
pub mod rules;
mod services;
mod setup;
mod simulated;
mod verify;
mod words;

pub use ask::{Answer, Command};
pub use event::{Event, GuestEvent};
pub use expect::{Expect, Expectation};
pub use file::{Action, Scenario, Step, When};
pub use play::{Failure, Options, play, store_with_protocol};
pub use services::ResourceEvent;
pub use setup::{Environment, Setup};
pub use verify::{ClusterUnderTest, check, lines};
pub use words::ScenarioError;
