//! Entry points for the fuzz targets. They call no daemon and read no file.

use crate::belay;
use crate::old::{clustat, clusvcadm};
use crate::shared::client::{self, Client, ClientError};
use crate::shared::console::{Console, Failure};
use belay_proto::control::{EventsReply, Status, WhyReply};
use belay_proto::entry::Request;
use std::ffi::OsString;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

/// The request that `clusvcadm` would send in a cluster with this status.
pub fn clusvcadm_asks_for(status: &Status, arguments: &[String], console: &mut Console) -> Option<Request> {
    clusvcadm::asks_for(status, arguments, console)
}

/// Prints this status as `clustat` would with these arguments.
///
/// # Errors
/// As for the command.
pub fn clustat_prints(status: &Status, arguments: &[String], console: &mut Console) -> Result<Option<u8>, Failure> {
    clustat::prints(status, arguments, console)
}

/// Whether `belay` accepts a command line. The first element is its name.
#[must_use]
pub fn belay_understands(arguments: &[OsString]) -> bool {
    belay::understands(arguments)
}

/// The result of a client whose daemon sends these bytes and closes the connection.
///
/// # Errors
/// As for a real daemon.
pub fn receive_reply<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<(T, bool), ClientError> {
    let broken = |error: std::io::Error| ClientError::Broken(error.to_string());
    let (ours, mut theirs) = UnixStream::pair().map_err(broken)?;
    std::thread::scope(|scope| {
        // The socket's buffer is limited, so write while the client reads.
        scope.spawn(move || {
            // The client may close the connection early.
            let _ = std::io::Write::write_all(&mut theirs, bytes);
            let _ = theirs.shutdown(Shutdown::Both);
        });
        Client::of(ours).receive(Some(client::REPLY_TIMEOUT))
    })
}

/// Prints these replies as `belay` would.
///
/// # Errors
/// As for the command.
pub fn belay_prints(
    status: &Status,
    why: Option<&WhyReply>,
    events: Option<&EventsReply>,
    console: &mut Console,
) -> Result<(), Failure> {
    belay::prints(status, why, events, console)
}
