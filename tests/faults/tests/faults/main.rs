//! Faults in a cluster of three real daemons with real VMs. Each test has its own cluster and ends with the check that
//! no VM ever ran twice.

#![allow(clippy::unwrap_used)]

mod clients;
mod configurations;
mod definitions;
mod fence_agents;
mod full_disk;
mod guests;
mod hypervisor;
mod killed_in_the_middle;
mod requests;
mod stores;
mod watchdogs;
mod whole_cluster;
