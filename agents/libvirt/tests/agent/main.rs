//! The agent's real binary, driven over its pipes as the daemon drives it: against libvirt's own fake hypervisor,
//! against real QEMU in an embedded hypervisor, and against a real libvirtd.
// All of this is test code.
#![allow(clippy::expect_used, clippy::panic)]

mod agent;
mod by_hand;
mod check;
mod choices;
mod definitions;
mod embedded;
mod foreign_jobs;
mod guest;
mod guest_events;
mod hang;
mod image_access;
mod image_locks;
mod left_images;
mod libvirtd;
mod local_state;
mod network_disks;
mod protocol;
mod standstill;
mod start_stop;
mod takeover;
mod tpm_files;
mod vitals;
