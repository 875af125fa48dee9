//! The lab: a cluster of real hosts in containers on one machine, for end-to-end tests.
//!
//! Each host is a Debian with systemd, journald, corosync and libvirtd, booted by `systemd-nspawn` from an overlay of
//! Debian 13 or of this machine's disk. It has a network card on a bridge, a BMC that really powers it off, and a shared directory
//! instead of a SAN. A test is called a *scene*, and the scenes of a *suite* share one cluster.
//!
//! ```text
//!   test ── Lab ── lab thread   : own network and mount namespace, controls all power
//!                    ├── bridge 10.77.0.1 ───┬──────────┬──────────┐
//!                    ├── systemd-nspawn      h1         h2         h3      (overlays, upper layer on a tmpfs)
//!                    └── ipmi_sim            623 of h1  of h2      of h3   (its script asks the lab thread)
//! ```
//!
//! The lab leaves nothing behind except empty control groups, which the next lab removes. The bridge, the overlays and
//! the tmpfs exist only in the namespaces of the lab's processes, and the kernel kills these processes when the lab's
//! thread exits, even after `kill -9`. So two labs can run side by side with the same addresses, and no packet leaves
//! the bridge.

pub mod bmc;
pub mod ceph;
pub mod cgroup;
pub mod clustat;
pub mod cluster;
pub mod command;
pub mod copies;
pub mod device;
pub mod disk;
pub mod expect;
pub mod guest;
pub mod host;
pub mod iscsi;
pub mod lab;
pub mod lease;
pub mod linux;
pub mod netns;
pub mod network;
mod old_cpu;
pub mod power;
mod processes;
pub mod released;
pub mod shop;
pub mod storage;
pub mod suite;
pub mod thread;
pub mod virt_install;
pub mod wait;
pub mod writes;

pub use copies::Watch;
pub use guest::Guest;
pub use host::Host;
pub use lab::Lab;
pub use wait::until;
