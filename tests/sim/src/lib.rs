//! Simulates whole clusters in one thread. The daemons' real nodes and drivers run on a simulated ring, with simulated
//! disks, hypervisors, resource agents and fence devices. A seed decides every fault.
//!
//! ```text
//!              ┌─────────────────── one queue of events, ordered by time ──────────────────┐
//!  chaos, ───► │ power, freezing, splits │ ring: order, views, quorum │ disks │ hypervisors  │
//!  admins      └──────────┬──────────────┴──────────┬─────────────────┴───┬───┴──────┬──────┘
//!                         ▼                         ▼                     ▼          ▼
//!                  one a daemon: belay_engine::node::Node, and the drivers for VMs, trees and fencing
//!                         └────────────► truth: the promises in ARCHITECTURE.md, after every step
//! ```
//!
//! [`checks`] compares what the daemons do with what really runs in the simulated world. Nothing here reads a clock or
//! a random device, so a seed always gives the same run.

mod administrator;
pub mod chaos;
mod checks;
pub mod cut;
mod queue;
mod requests;
pub mod rng;
pub mod scenario;
pub mod seed;
pub mod service_shape;
pub mod shape;
pub mod shrink;
pub mod sim;
mod tables;
pub mod trace;
pub mod upgrades;
mod world;
