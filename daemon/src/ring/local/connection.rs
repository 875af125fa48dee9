//! The non-blocking socket between a member and the sequencer, and its framing.
//!
//! A frame has the length of its payload (4 bytes), its kind (1 byte), a node id (4 bytes), and the payload.

use belay_proto::NodeId;
use belay_proto::ring::RingId;
use nix::poll::{PollFd, PollFlags};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

const HEADER_BYTES: usize = 9;

/// The maximum size of a payload, with enough slack for the view of any cluster.
const MAX_PAYLOAD: usize = MAX_MESSAGE + 64 * 1024;

const READ_AT_ONCE: usize = 16 * 1024;

/// The maximum size of a message in bytes.
pub const MAX_MESSAGE: usize = 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Frame {
    /// The member asks to join.
    Join(NodeId),
    /// The member leaves.
    Leave,
    /// A liveness check from the sequencer, which the member echoes.
    Ping,
    Message {
        from: NodeId,
        bytes: Vec<u8>,
    },
    View(View),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct View {
    pub(super) ring: RingId,
    pub(super) members: Vec<NodeId>,
    pub(super) hosts: Vec<NodeId>,
}

impl Frame {
    pub(super) fn encode(&self) -> Vec<u8> {
        let view;
        let (kind, node, payload): (u8, NodeId, &[u8]) = match self {
            Self::Join(node) => (0, *node, &[]),
            Self::Leave => (1, NodeId::default(), &[]),
            Self::Ping => (2, NodeId::default(), &[]),
            Self::Message { from, bytes } => (3, *from, bytes),
            Self::View(plain) => {
                // Serializing numbers and lists of numbers cannot fail.
                view = serde_json::to_vec(plain).unwrap_or_default();
                (4, NodeId::default(), &view)
            }
        };
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        [&length.to_be_bytes(), &[kind][..], &node.0.to_be_bytes(), payload].concat()
    }

    /// Removes the first frame from `bytes` and decodes it. Returns `None` while it is incomplete.
    fn decode(bytes: &mut VecDeque<u8>) -> io::Result<Option<Self>> {
        let head: Vec<u8> = bytes.iter().take(HEADER_BYTES).copied().collect();
        let &[a, b, c, d, kind, e, f, g, h] = &head[..] else { return Ok(None) };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if length > MAX_PAYLOAD {
            return Err(io::Error::new(ErrorKind::InvalidData, "a frame is too long"));
        }
        if bytes.len() < HEADER_BYTES + length {
            return Ok(None);
        }
        let node = NodeId(u32::from_be_bytes([e, f, g, h]));
        let payload: Vec<u8> = bytes.drain(..HEADER_BYTES + length).skip(HEADER_BYTES).collect();
        match kind {
            0 => Ok(Some(Self::Join(node))),
            1 => Ok(Some(Self::Leave)),
            2 => Ok(Some(Self::Ping)),
            3 => Ok(Some(Self::Message { from: node, bytes: payload })),
            4 => Ok(Some(Self::View(serde_json::from_slice(&payload)?))),
            _ => Err(io::Error::new(ErrorKind::InvalidData, "a frame has an unknown kind")),
        }
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    stream: UnixStream,
    input: VecDeque<u8>,
    output: VecDeque<u8>,
}

impl Connection {
    pub(super) fn new(stream: UnixStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        Ok(Self { stream, input: VecDeque::new(), output: VecDeque::new() })
    }

    /// Queues an encoded frame for [`Self::write`].
    pub(super) fn push(&mut self, frame: &[u8]) {
        self.output.extend(frame);
    }

    /// Polls for input, and also for writability if output is queued.
    pub(super) fn poll_fd(&self) -> PollFd<'_> {
        let output = if self.output.is_empty() { PollFlags::empty() } else { PollFlags::POLLOUT };
        PollFd::new(self.stream.as_fd(), PollFlags::POLLIN | output)
    }

    /// Writes as much as the socket accepts.
    pub(super) fn write(&mut self) {
        while !self.output.is_empty() {
            match self.stream.write(self.output.as_slices().0) {
                Ok(count) => drop(self.output.drain(..count)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The socket is full or closed. If it is closed, `read` reports that after delivering what the peer had
                // sent.
                Err(_) => return,
            }
        }
    }

    /// Reads all frames that have arrived. Returns whether the peer is still connected.
    pub(super) fn read(&mut self, frames: &mut Vec<Frame>) -> bool {
        let mut buffer = vec![0; READ_AT_ONCE];
        loop {
            let open = match self.stream.read(&mut buffer) {
                Ok(count) => {
                    self.input.extend(&buffer[..count]);
                    count > 0
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => true,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
                Err(_) => false,
            };
            loop {
                match Frame::decode(&mut self.input) {
                    Ok(Some(frame)) => frames.push(frame),
                    Ok(None) => break,
                    Err(_) => return false,
                }
            }
            if !open {
                return false;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_frame_arrives_as_it_was_sent_in_pieces_of_any_size() {
        let nodes = vec![NodeId(1), NodeId(u32::MAX)];
        let ring = RingId { representative: NodeId(1), sequence: u64::MAX };
        let frames = [
            Frame::Join(NodeId(7)),
            Frame::Ping,
            Frame::Message { from: NodeId(7), bytes: (0..=255).collect() },
            Frame::Message { from: NodeId(7), bytes: vec![] },
            Frame::View(View { ring, members: nodes.clone(), hosts: nodes }),
            Frame::Leave,
        ];
        let bytes: Vec<u8> = frames.iter().flat_map(Frame::encode).collect();
        for size in [1, 7, bytes.len()] {
            let (mut input, mut read) = (VecDeque::new(), Vec::new());
            for piece in bytes.chunks(size) {
                input.extend(piece);
                while let Some(frame) = Frame::decode(&mut input).unwrap() {
                    read.push(frame);
                }
            }
            assert_eq!(read, frames);
        }
    }

    #[test]
    fn a_frame_that_is_too_long_or_unknown_is_an_error() {
        for head in [[255, 255, 255, 255, 3, 0, 0, 0, 0], [0, 0, 0, 0, 9, 0, 0, 0, 0]] {
            assert!(Frame::decode(&mut VecDeque::from(head.to_vec())).is_err());
        }
    }
}
