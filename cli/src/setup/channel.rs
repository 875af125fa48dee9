//! An authenticated, encrypted connection between `belay join` and `belay invite`.
//!
//! It uses the Noise pattern `NNpsk0` with the join code as the pre-shared key. Each side proves that it knows the
//! code, and ephemeral keys give forward secrecy: recorded traffic stays secret even if the code becomes known later.
//!
//! Messages are JSON. Noise limits a message to 65535 bytes, so each is sent as length-prefixed parts, followed by an
//! empty part.

use super::code::Code;
use serde::Serialize;
use serde::de::DeserializeOwned;
use snow::{Builder, HandshakeState, TransportState};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_SHA256";
/// Includes the version of the message format. The handshake fails unless both sides have the same prologue.
const PROLOGUE: &[u8] = b"belay join 1";
/// The longest part, without the 16 bytes that Noise adds.
const PART: usize = 65_535 - 16;
/// Leaves room for the largest `cluster.conf`, in which JSON escapes each quote with two bytes.
const MESSAGE_MAX: usize = 3 * belay_config::MAX_BYTES;
/// How long to wait for the other host's next step, which may include a change of the configuration.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The deadline for the whole handshake, so that a slow sender cannot block the invitation.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The size of the first message: a length prefix, an ephemeral public key, and the tag that proves knowledge of the
/// code.
pub(super) const FIRST_BYTES: usize = 2 + 32 + 16;

/// Why the connection failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChannelError {
    /// The other side does not know the code.
    #[error("the code is wrong, or it was used already")]
    Code,
    /// The connection broke.
    #[error("the connection broke: {}", reason(.0))]
    Broken(#[from] io::Error),
    /// The other side sent something that cannot be decoded, probably because it runs another version.
    #[error("the other host runs another version of Belay: install the same one on all hosts ({0})")]
    Version(String),
}

fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => "the other host did not answer in time".to_owned(),
        io::ErrorKind::UnexpectedEof => "the other host closed it".to_owned(),
        _ => belay_system::describe(error),
    }
}

/// A stream with one deadline for all reads and writes. A socket timeout alone would restart with each byte.
struct DeadlineStream {
    stream: TcpStream,
    until: Instant,
}

impl DeadlineStream {
    fn time_left(&self) -> io::Result<Option<Duration>> {
        let left = self.until.saturating_duration_since(Instant::now());
        if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(Some(left)) }
    }
}

impl Read for DeadlineStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(self.time_left()?)?;
        self.stream.read(buffer)
    }
}

impl Write for DeadlineStream {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(self.time_left()?)?;
        self.stream.write(buffer)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// The connection.
pub(crate) struct Channel {
    stream: DeadlineStream,
    noise: TransportState,
}

impl Channel {
    /// Performs the handshake as the joining host (the initiator).
    pub(crate) fn call(stream: TcpStream, code: &Code) -> Result<Self, ChannelError> {
        // Wait longer than the member does, because it may be busy with another host.
        Self::open(stream, code, TIMEOUT / 4, |builder| builder.build_initiator())
    }

    /// Performs the handshake as the inviting member (the responder), and returns the caller's first message too.
    ///
    /// An eavesdropper could replay the handshake message, so only the first encrypted message authenticates the
    /// caller. It must therefore arrive within the handshake's deadline.
    pub(crate) fn answer<T: DeserializeOwned>(stream: TcpStream, code: &Code) -> Result<(Self, T), ChannelError> {
        let mut channel = Self::open(stream, code, HANDSHAKE_TIMEOUT, |builder| builder.build_responder())?;
        let first = channel.receive_in_time()?;
        Ok((channel, first))
    }

    fn open(
        stream: TcpStream,
        code: &Code,
        within: Duration,
        side: fn(Builder<'_>) -> Result<HandshakeState, snow::Error>,
    ) -> Result<Self, ChannelError> {
        stream.set_nonblocking(false)?;
        let mut stream = DeadlineStream { stream, until: Instant::now() + within };
        let mut key = [0; 32];
        key[..code.letters().len()].copy_from_slice(code.letters().as_bytes());
        let builder = || Builder::new(PATTERN.parse()?).prologue(PROLOGUE)?.psk(0, &key);
        let version = |error: snow::Error| ChannelError::Version(error.to_string());
        let mut noise = builder().and_then(side).map_err(version)?;
        let mut buffer = vec![0; PART];
        while !noise.is_handshake_finished() {
            if noise.is_my_turn() {
                let length = noise.write_message(&[], &mut buffer).map_err(version)?;
                write_part(&mut stream, &buffer[..length])?;
            } else {
                // A member that cannot decrypt the first message just closes the connection, so that indicates a wrong
                // code.
                let part = read_part(&mut stream, FIRST_BYTES - 2).map_err(|error| match error.kind() {
                    io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                        ChannelError::Code
                    }
                    _ => error.into(),
                })?;
                noise.read_message(&part, &mut buffer).map_err(|_| ChannelError::Code)?;
            }
        }
        Ok(Self { stream, noise: noise.into_transport_mode().map_err(version)? })
    }

    /// Sends a message.
    pub(crate) fn send<T: Serialize>(&mut self, message: &T) -> Result<(), ChannelError> {
        let version_error = |error: &dyn std::fmt::Display| ChannelError::Version(error.to_string());
        let bytes = serde_json::to_vec(message).map_err(|error| version_error(&error))?;
        let mut sealed = vec![0; PART + 16];
        self.stream.until = Instant::now() + TIMEOUT;
        // An empty part ends the message.
        for part in bytes.chunks(PART).chain([&[][..]]) {
            let length = self.noise.write_message(part, &mut sealed).map_err(|error| version_error(&error))?;
            write_part(&mut self.stream, &sealed[..length])?;
        }
        Ok(())
    }

    /// Waits for a message.
    pub(crate) fn receive<T: DeserializeOwned>(&mut self) -> Result<T, ChannelError> {
        self.stream.until = Instant::now() + TIMEOUT;
        self.receive_in_time()
    }

    fn receive_in_time<T: DeserializeOwned>(&mut self) -> Result<T, ChannelError> {
        let version_error = |error: &dyn std::fmt::Display| ChannelError::Version(error.to_string());
        let (mut message, mut opened) = (Vec::new(), vec![0; PART]);
        loop {
            let sealed = read_part(&mut self.stream, PART + 16)?;
            let length = self.noise.read_message(&sealed, &mut opened).map_err(|error| version_error(&error))?;
            if length == 0 {
                return serde_json::from_slice(&message).map_err(|error| version_error(&error));
            }
            message.extend_from_slice(&opened[..length]);
            if message.len() > MESSAGE_MAX {
                return Err(ChannelError::Version("a message is too long".to_owned()));
            }
        }
    }
}

fn write_part(stream: &mut DeadlineStream, part: &[u8]) -> io::Result<()> {
    let length = u16::try_from(part.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], part].concat())
}

fn read_part(stream: &mut DeadlineStream, longest: usize) -> io::Result<Vec<u8>> {
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let length = usize::from(u16::from_be_bytes(length));
    if length > longest {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut part = vec![0; length];
    stream.read_exact(&mut part)?;
    Ok(part)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use std::thread;

    fn connect(codes: [&Code; 2]) -> [Result<Channel, ChannelError>; 2] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("an address")).expect("a connection");
        let code = codes[0].clone();
        let caller = thread::spawn(move || {
            let mut channel = Channel::call(stream, &code)?;
            channel.send(&()).map(|()| channel)
        });
        let answer = Channel::answer(listener.accept().expect("a connection").0, codes[1]).map(|(channel, ())| channel);
        [caller.join().expect("no panic"), answer]
    }

    #[test]
    fn two_hosts_with_the_same_code_exchange_long_messages() {
        let code = Code::new().expect("chance");
        let [caller, member] = connect([&code, &code]);
        let (mut caller, mut member) = (caller.expect("a channel"), member.expect("a channel"));
        let text = "x".repeat(200_000);
        let sent = text.clone();
        let sender = thread::spawn(move || caller.send(&sent).map(|()| caller));
        assert_eq!(member.receive::<String>().expect("a message"), text);
        let mut caller = sender.join().expect("no panic").expect("sent");
        member.send(&7).expect("sent");
        assert_eq!(caller.receive::<u8>().expect("a message"), 7);
    }

    #[test]
    fn bytes_that_keep_coming_do_not_move_the_deadline() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut slow = TcpStream::connect(listener.local_addr().expect("an address")).expect("a connection");
        let stream = listener.accept().expect("a connection").0;
        let sender = thread::spawn(move || {
            while slow.write_all(&[255]).is_ok() {
                thread::sleep(Duration::from_millis(10));
            }
        });
        let mut stream = DeadlineStream { stream, until: Instant::now() + Duration::from_millis(100) };
        let error = read_part(&mut stream, PART + 16).expect_err("the part takes ten minutes");
        assert_eq!(reason(&error), "the other host did not answer in time");
        drop(stream);
        sender.join().expect("no panic");
    }

    #[test]
    fn a_host_with_another_code_learns_nothing() {
        let [caller, member] = connect([&Code::new().expect("chance"), &Code::new().expect("chance")]);
        assert!(matches!(member, Err(ChannelError::Code)));
        drop(member);
        assert!(matches!(caller, Err(ChannelError::Code)), "{:?}", caller.err());
    }
}
