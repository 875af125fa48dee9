//! Checks the contract of the ring for the corosync ring and the local ring.
//!
//! Each member is a process, so that the tests can kill and freeze it: this test program starts itself again
//! ([`process`]) and talks to its copies through pipes ([`member`]). [`contract`] has the tests for both rings. A
//! [`site::Site`] starts and freezes members on one kind of ring. Each ring also has tests of its own.

// All of this is test code.
#![allow(clippy::expect_used, clippy::panic)]

mod contract;
mod corosync;
mod large_texts;
mod local;
mod member;
mod process;
mod site;
mod stream;
