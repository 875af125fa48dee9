//! The demo: three hosts on one machine with real daemons and real QEMU VMs, and steps that cause faults.
//!
//! A host is a process tree here. `belay-demo-host` does the work of the hardware and of systemd: it starts `belayd`,
//! restarts it, and reaps orphans. `belay-demo` is the power supply and runs the steps. The demo makes no decision
//! about a VM. It causes faults and reads in the process table and in the daemons' history how the cluster reacts, and
//! prints and reports only that.

pub mod client;
pub mod console;
pub mod host;
pub mod layout;
pub mod power;
pub mod process;
pub mod reaper;
pub mod report;
pub mod sampler;
pub mod screen;
pub mod shared_files;
pub mod steps;
pub mod waiting;
