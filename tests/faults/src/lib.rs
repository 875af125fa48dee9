//! Tests faults in a cluster of three real daemons on this machine. Each host has a libvirt of its own with real QEMU
//! VMs.
//!
//! The hosts are those of the demo: a supervisor starts `belayd` again as systemd would, a power supply switches the
//! hosts, and a thread reads the process table all the time. A test causes a fault, waits for the right reaction, and
//! in the end checks that no VM ever ran twice.

mod actions;
mod cluster;
mod configuration;
mod folder;
pub mod scenario;
mod waiting;

pub use actions::Asked;
pub use cluster::Cluster;
pub use configuration::{Configuration, STOP_SECONDS, fence_script};
pub use waiting::{PATIENCE, until};
