//! Access to witnesses: the files and devices on the shared storage to which the hosts write their heartbeats.
//!
//! Any call here can hang with the storage, so callers use threads that they can abandon. Everyone who can write to the
//! storage can also write to a witness, so all that is read is untrusted.
//!
//! * `layout.rs` is the stored format.
//! * `file.rs` opens, reads and writes a witness, and `create.rs` makes a new one.
//! * `storage.rs` says which storage is suitable.
//! * `votes.rs` accesses the ballots and claims of a tie-breaker.
//! * `watch.rs` looks for running hosts, for commands that work without the cluster.
//! * `service/` is `belay-witness.service`, which runs as `belay witness serve`.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod create;
mod file;
#[doc(hidden)]
pub mod fuzzing;
mod layout;
pub mod service;
pub mod storage;
mod votes;
pub mod watch;

pub use file::is_device;
pub use layout::BYTES;
pub use votes::Votes;
