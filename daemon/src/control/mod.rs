//! The control server: answers `clustat`, `clusvcadm`, `belay` and other Varlink clients on a Unix socket.
//!
//! The server holds no cluster state. It turns each call into a [`ControlQuery`] for the main loop and waits for the
//! answer, or tells the client if none arrives in time.
//!
//! The kernel reports the client's uid and groups, which determine its rights ([`peer`]). Root and the members of the
//! group `belay` are *operators* and may make changes. All other local users may connect and read, so they must not be
//! able to delay recovery:
//!
//! * The number of connections, the length of a message, and the time to send a message or read a reply are limited.
//! * Each connection has its own task, so a slow client delays no other.
//! * All tasks share one thread, which recovery does not use ([`spawn`]).
//! * Calls of users other than operators are rate-limited, so that they get only a small share of the main loop's time
//!   ([`methods`]).

mod connection;
mod files;
mod frame;
#[doc(hidden)]
pub mod fuzzing;
mod listener;
mod message;
mod methods;
mod peer;
mod query;
mod server;
mod settings;
mod slots;

pub use files::HostFiles;
pub use listener::{ControlListenError, ControlListener, bind};
pub use query::{Busy, ControlQuery, EventFeed};
pub use server::{serve, serve_with, spawn};
pub use settings::Settings;
