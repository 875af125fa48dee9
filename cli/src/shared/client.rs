//! The client for the daemon's control socket, which speaks Varlink: JSON messages, each terminated by a NUL byte.
//!
//! Calls block, because a command does one thing at a time. Every call has a timeout, unless the caller opts out.

use super::paths::cluster_conf;
use belay_proto::control::{
    ControlError, DEFAULT_SOCKET, INTERFACE_NAME, Method, REPLY_TIMEOUT, Status, StatusParameters,
};
use belay_proto::text;
use belay_system::describe;
use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, UnixAddr, connect, setsockopt, socket, sockopt};
use nix::sys::time::TimeVal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::io::{self, Read, Write};
use std::marker::PhantomData;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Why a call to the daemon failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No daemon listens on the socket.
    #[error("cannot reach the daemon on {path}: {}; {}", describe(.error), first_step(.path, &cluster_conf(), .error))]
    Unreachable {
        /// The socket.
        path: PathBuf,
        /// The kernel's error.
        error: io::Error,
    },
    /// The connection broke before the reply.
    #[error("the connection to the daemon broke: {0}; it may be restarting, look with: systemctl status belayd")]
    Broken(String),
    /// The daemon did not reply in time.
    #[error("the daemon does not answer: it may hang, look with: journalctl -u belayd")]
    TimedOut,
    /// The daemon refused the call.
    #[error(transparent)]
    Refused(#[from] ControlError),
    /// The reply or error is unknown to this build.
    #[error("this command does not understand the daemon's answer ({0}): check that both have the same version")]
    Unexpected(String),
}

/// Opens a new connection, and returns the status of the cluster.
pub(crate) fn status_at(socket: &Path) -> Result<Status, ClientError> {
    Client::connect(socket)?.status()
}

/// The advice for an unreachable daemon.
///
/// On a host without `cluster.conf` the daemon would not start, so point to `belay init` instead of `systemctl`. That
/// holds only for the default socket, because any other one may be forwarded from another host.
fn first_step(socket: &Path, configuration: &Path, error: &io::Error) -> &'static str {
    if socket == Path::new(DEFAULT_SOCKET) && configuration.try_exists().is_ok_and(|exists| !exists) {
        "this host belongs to no cluster: belay init creates one, and belay join joins one"
    } else {
        advice(error)
    }
}

/// What the user should do after this error from connecting to the socket.
pub(crate) fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound => "start the daemon with: systemctl start belayd (or name its socket in BELAY_SOCKET)",
        io::ErrorKind::ConnectionRefused => "the daemon died, see why with: systemctl status belayd",
        io::ErrorKind::PermissionDenied => "you have no access to the socket or its folder: try as root",
        _ => "look at the daemon with: systemctl status belayd",
    }
}

#[derive(Serialize)]
struct Call<'a, P> {
    method: String,
    parameters: &'a P,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    more: bool,
}

#[derive(Deserialize)]
#[serde(bound = "P: Default + DeserializeOwned")]
struct Reply<P> {
    #[serde(default)]
    error: Option<String>,
    #[serde(default)]
    parameters: P,
    #[serde(default)]
    continues: bool,
}

/// A connection to the daemon.
#[derive(Debug)]
pub struct Client {
    stream: UnixStream,
    bytes: Vec<u8>,
}

/// A connection that is dedicated to one pending call. The caller reads the replies, and chooses the timeout for each.
#[derive(Debug)]
pub(crate) struct Replies<M>(Client, PhantomData<M>);

impl<M: Method> Replies<M> {
    /// Waits for the next reply, without a time limit if `timeout` is `None`. After a timeout the caller may wait
    /// again.
    pub(crate) fn next(&mut self, timeout: Option<Duration>) -> Result<M::Reply, ClientError> {
        Ok(self.0.receive(timeout, !M::VERBATIM)?.0)
    }
}

impl Client {
    /// Connects to the daemon.
    ///
    /// Fails if no daemon listens, or if it does not accept the connection in time.
    pub fn connect(path: &Path) -> Result<Self, ClientError> {
        let failed = |error: Errno| ClientError::Unreachable { path: path.to_owned(), error: error.into() };
        let address = UnixAddr::new(path).map_err(failed)?;
        let made = socket(AddressFamily::Unix, SockType::Stream, SockFlag::SOCK_CLOEXEC, None).map_err(failed)?;
        // The send timeout also applies to `connect`, which would otherwise block forever if the daemon is stalled and
        // its listen backlog is full.
        let seconds = i64::try_from(REPLY_TIMEOUT.as_secs()).unwrap_or(i64::MAX);
        setsockopt(&made, sockopt::SendTimeout, &TimeVal::new(seconds, 0)).map_err(failed)?;
        match connect(made.as_raw_fd(), &address) {
            Ok(()) => Ok(Self::of(UnixStream::from(made))),
            Err(Errno::EAGAIN) => Err(ClientError::TimedOut),
            Err(error) => Err(failed(error)),
        }
    }

    /// Uses an open connection.
    pub(crate) fn of(stream: UnixStream) -> Self {
        Self { stream, bytes: Vec::new() }
    }

    /// Returns the status of the cluster.
    pub(crate) fn status(&mut self) -> Result<Status, ClientError> {
        self.call(&StatusParameters {})
    }

    /// Calls a method and waits for its single reply.
    ///
    /// # Errors
    /// When the daemon refuses, or its answer does not come.
    pub fn call<M: Method>(&mut self, parameters: &M) -> Result<M::Reply, ClientError> {
        self.send(parameters, false)?;
        Ok(self.receive(M::TIME_LIMIT, !M::VERBATIM)?.0)
    }

    /// Calls a streaming method. Returns the first reply, and a handle from which to read the later ones.
    pub(crate) fn stream<M: Method>(mut self, parameters: &M) -> Result<(M::Reply, Replies<M>), ClientError> {
        self.send(parameters, true)?;
        let mut replies = Replies(self, PhantomData);
        Ok((replies.next(M::TIME_LIMIT)?, replies))
    }

    /// Sends a call that has a single reply without waiting for it, so that the caller can show progress meanwhile.
    pub(crate) fn begin<M: Method>(mut self, parameters: &M) -> Result<Replies<M>, ClientError> {
        self.send(parameters, false)?;
        Ok(Replies(self, PhantomData))
    }

    fn send<M: Method>(&mut self, parameters: &M, more: bool) -> Result<(), ClientError> {
        let call = Call { method: format!("{INTERFACE_NAME}.{}", M::NAME), parameters, more };
        let mut bytes = serde_json::to_vec(&call).map_err(|error| ClientError::Unexpected(error.to_string()))?;
        bytes.push(0);
        match self.stream.write_all(&bytes) {
            // The daemon closed the connection without reading the call. It may have sent the reason first, so let the
            // caller read the reply instead of reporting a broken pipe.
            Err(error) if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => Ok(()),
            Err(error) if timed_out(&error) => Err(ClientError::TimedOut),
            other => other.map_err(|error| ClientError::Broken(describe(&error))),
        }
    }

    /// Returns the next reply, and whether more will follow. With `safe_to_print`, its strings are sanitised for a
    /// terminal; those of an error always are.
    pub(crate) fn receive<T: DeserializeOwned>(
        &mut self,
        timeout: Option<Duration>,
        safe_to_print: bool,
    ) -> Result<(T, bool), ClientError> {
        let message = self.message(timeout)?;
        // Fast path: if nothing needs sanitising, deserialize directly into `T`. Going through a `Value` would allocate
        // for each field of each VM.
        if is_clean(&message)
            && let Ok(Reply { parameters: Some(parameters), error: None, continues }) = serde_json::from_slice(&message)
        {
            return Ok((parameters, continues));
        }
        let unexpected = |error: serde_json::Error| ClientError::Unexpected(error.to_string());
        let mut reply: Reply<Value> = serde_json::from_slice(&message).map_err(unexpected)?;
        if safe_to_print || reply.error.is_some() {
            clean(&mut reply.parameters);
        }
        let Some(name) = reply.error else {
            return Ok((T::deserialize(reply.parameters).map_err(unexpected)?, reply.continues));
        };
        let parameters =
            if reply.parameters.is_null() { Value::Object(serde_json::Map::new()) } else { reply.parameters };
        let known = serde_json::json!({ "error": name, "parameters": parameters });
        match ControlError::deserialize(known) {
            Ok(error) => Err(error.into()),
            Err(_) => Err(ClientError::Unexpected(format!("{name} {parameters}"))),
        }
    }

    fn message(&mut self, timeout: Option<Duration>) -> Result<Vec<u8>, ClientError> {
        // `set_read_timeout` rejects a timeout of zero.
        let timeout = timeout.map(|timeout| timeout.max(Duration::from_millis(1)));
        let broken = |error: io::Error| ClientError::Broken(describe(&error));
        self.stream.set_read_timeout(timeout).map_err(broken)?;
        let mut chunk = vec![0; 64 * 1024];
        let mut searched = 0;
        loop {
            if let Some(end) = self.bytes[searched..].iter().position(|byte| *byte == 0) {
                let rest = self.bytes.split_off(searched + end + 1);
                let mut message = std::mem::replace(&mut self.bytes, rest);
                message.pop();
                return Ok(message);
            }
            searched = self.bytes.len();
            match self.stream.read(&mut chunk) {
                Ok(0) => return Err(ClientError::Broken("it was closed before the answer came".to_owned())),
                Ok(count) => self.bytes.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if timed_out(&error) => return Err(ClientError::TimedOut),
                Err(error) => return Err(broken(error)),
            }
        }
    }
}

/// Sanitises all strings of a reply, so that they cannot inject control sequences into a terminal. They may come from
/// fence agents, libvirt or users of other hosts.
fn clean(value: &mut Value) {
    match value {
        Value::String(text) if text.bytes().all(is_plain) => {}
        Value::String(text) => *text = text::clean(text),
        Value::Array(items) => items.iter_mut().for_each(clean),
        Value::Object(fields) => fields.values_mut().for_each(clean),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn is_plain(byte: u8) -> bool {
    (b' '..=b'~').contains(&byte)
}

/// Whether [`clean`] is certain to leave this JSON unchanged: it is printable ASCII, and its only escape is `\"`.
fn is_clean(json: &[u8]) -> bool {
    json.iter().copied().all(is_plain) && json.windows(2).all(|pair| pair[0] != b'\\' || pair[1] == b'"')
}

fn timed_out(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_host_is_sent_to_init_and_not_to_systemctl() {
        let folder = tempfile::tempdir().unwrap();
        let step = |file: &Path| first_step(Path::new(DEFAULT_SOCKET), file, &io::ErrorKind::NotFound.into());
        assert!(step(&folder.path().join("cluster.conf")).contains("belay init"));
        assert!(step(folder.path()).contains("systemctl start belayd"));
    }
}
