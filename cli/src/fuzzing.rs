//! Entry points for the fuzz targets. They call no daemon and read no file.

pub use crate::belay::{prints as belay_prints, understands as belay_understands};
pub use crate::old::clustat::prints as clustat_prints;
pub use crate::old::clusvcadm::asks_for as clusvcadm_asks_for;
use crate::shared::client::{Client, ClientError};
use belay_proto::control::REPLY_TIMEOUT;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

/// Parses these bytes as the client would if a daemon had sent them and then closed the connection.
///
/// # Errors
/// The same as with a real daemon.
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
        Client::of(ours).receive(Some(REPLY_TIMEOUT), true)
    })
}
