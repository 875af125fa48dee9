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

/// Reads these bytes as each part of a witness, and returns how many valid records they contain.
#[must_use]
pub fn witness_records_in(bytes: &[u8]) -> usize {
    use crate::shared::witness::layout::{Header, Slot, read_header, read_heartbeat, read_votes};
    use belay_proto::witness::{Key, SLOTS, WitnessId};
    let id = if let Header::Witness(id) = read_header(bytes) { id } else { WitnessId([0; 16]) };
    let votes = read_votes(&Key([7; 32]), id, bytes).is_some_and(|records| records != Default::default());
    let beats = (0..SLOTS).filter(|slot| matches!(read_heartbeat(&Key([7; 32]), id, *slot, bytes), Slot::Beat(..)));
    beats.count() + usize::from(votes)
}

/// Reads these bytes as the content of a signed record of a witness, and returns how many kinds of record accept them.
#[must_use]
pub fn witness_kinds_if_signed(bytes: &[u8]) -> usize {
    crate::shared::witness::layout::kinds_if_signed(bytes)
}
