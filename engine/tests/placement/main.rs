//! Where services start and move to, in examples and in properties of random clusters.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)] // The test helpers stop a test that cannot continue.

mod affinity;
mod balance;
mod cluster;
mod cpus;
mod depend;
mod domains;
mod long_queues;
mod pools;
mod properties;
mod room;
mod storm;
mod waits;
