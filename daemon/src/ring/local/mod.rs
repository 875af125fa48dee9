//! The local ring, which replaces corosync for a single host, or for several daemons on one machine as in the demo and
//! tests.
//!
//! All members connect to a [`sequencer`], which puts their messages into a total order and detects failed members. See
//! `docs/developers/decisions/003-local-ring-has-a-sequencer.md` for the reasons.

mod connection;
mod sequencer;

use super::event::RingEvent;
use super::shared::wait_for;
use super::thread::{Ending, Ring, RingWorker};
use belay_proto::NodeId;
pub use connection::MAX_MESSAGE;
use connection::{Connection, Frame, View};
use nix::poll::{PollFd, PollFlags};
pub use sequencer::start_sequencer;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How many events may wait for the main loop. The thread keeps further ones in its backlog.
const QUEUE: usize = 256;

/// How long joining is retried. The sequencer may be just starting, or may not have noticed yet that this node's
/// previous daemon has exited.
const JOIN_WITHIN: Duration = Duration::from_secs(1);

/// The settings for joining a local ring.
#[derive(Clone, Debug)]
pub struct LocalSettings {
    /// The ring's directory, which all members share. It is created if it is missing.
    pub dir: PathBuf,
    /// This member's node id.
    pub node: NodeId,
    /// Votes per node.
    pub votes: BTreeMap<NodeId, u32>,
    /// The votes that a view needs for quorum. With `two_node` this is 1, which is safe because one machine has no
    /// network partitions.
    pub quorum: u32,
    /// A member that is silent for this long is removed.
    pub token: Duration,
}

/// Why a daemon cannot join.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    /// The directory or its socket cannot be used.
    #[error("cannot use the ring directory {}: {source}; check --ring-dir, its owner and the length of its path", dir.display())]
    Directory {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Another daemon has already joined with this node id.
    #[error("node {node} already has a daemon on the ring in {}: stop that one, or give this one another node", dir.display())]
    Duplicate {
        /// The node.
        node: NodeId,
        /// The ring's directory.
        dir: PathBuf,
    },
    /// The sequencer does not answer, because its process is frozen.
    #[error("the process that orders the ring in {} does not answer: kill it (it has locked ring.lock)", dir.display())]
    Silent {
        /// The ring's directory.
        dir: PathBuf,
    },
}

/// Joins the ring. The first event is a view that contains this member.
///
/// This may block for a second, or for the token timeout if that is longer.
///
/// # Errors
/// When the directory cannot be used, another daemon has joined with this node id, or the sequencer does not answer.
pub fn join(settings: LocalSettings) -> Result<Ring, LocalError> {
    let (dir, token) = (settings.dir.clone(), settings.token);
    let mut first = Some(connect(&settings, token.max(JOIN_WITHIN))?);
    let serve = move |worker: &mut RingWorker| {
        let connected = first.take().map_or_else(|| connect(&settings, JOIN_WITHIN), Ok);
        let (connection, frames) = connected.map_err(|error| error.to_string())?;
        Member { settings: &settings, worker, connection, backlog: VecDeque::new() }.run(frames)
    };
    Ring::start("ring-local", MAX_MESSAGE, token, QUEUE, serve).map_err(|source| LocalError::Directory { dir, source })
}

/// Connects to the sequencer, starting it if none is running. Returns the connection and the frames received so far,
/// which include the first view.
fn connect(settings: &LocalSettings, answer_within: Duration) -> Result<(Connection, Vec<Frame>), LocalError> {
    let dir = &settings.dir;
    let failed = |source| LocalError::Directory { dir: dir.clone(), source };
    let deadline = Instant::now() + JOIN_WITHIN;
    loop {
        start_sequencer(dir, settings.token).map_err(failed)?;
        let error = match UnixStream::connect(sequencer::socket(dir)).and_then(Connection::new) {
            Err(error) => failed(error),
            Ok(mut connection) => {
                let asked = Instant::now();
                connection.push(&Frame::Join(settings.node).encode());
                connection.write();
                let mut frames = Vec::new();
                while connection.read(&mut frames) {
                    if frames.iter().any(|frame| matches!(frame, Frame::View(_))) {
                        return Ok((connection, frames));
                    }
                    if asked.elapsed() >= answer_within {
                        return Err(LocalError::Silent { dir: dir.clone() });
                    }
                    wait_for(&mut [connection.poll_fd()], JOIN_WITHIN);
                }
                // The sequencer closed the connection without a view, which is how it refuses a node id that is in use.
                LocalError::Duplicate { node: settings.node, dir: dir.clone() }
            }
        };
        if Instant::now() >= deadline {
            return Err(error);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// The ring thread's state for one connection to the sequencer.
struct Member<'a> {
    settings: &'a LocalSettings,
    worker: &'a mut RingWorker,
    connection: Connection,
    /// Events for which the main loop's queue has no space. Buffering them here lets the thread keep reading and
    /// answering pings.
    backlog: VecDeque<RingEvent>,
}

impl Member<'_> {
    fn run(mut self, mut frames: Vec<Frame>) -> Ending {
        // An upper bound for how long the sequencer takes to remove a silent member.
        self.worker.shared.set_settles_within(self.settings.token * 2);
        let mut leaving = false;
        while !self.worker.stopping() {
            let now = Instant::now();
            let connected = self.connection.read(&mut frames);
            frames.drain(..).for_each(|frame| self.on_frame(frame));
            if !connected {
                let reason = "the process that orders the local ring ended, or removed this member as silent";
                return if leaving { Ok(()) } else { Err(reason.to_owned()) };
            }
            self.worker.shared.mark_caught_up(now);
            while !self.backlog.is_empty() && self.worker.has_room(1) {
                // This fails only if the daemon has dropped the ring, which the loop condition checks.
                let _ = self.backlog.pop_front().map(|event| self.worker.events.try_send(event));
            }
            let taken = self.worker.shared.take_proposals();
            for bytes in taken.proposals {
                self.connection.push(&Frame::Message { from: self.settings.node, bytes }.encode());
            }
            if taken.leaving && !leaving {
                leaving = true;
                self.connection.push(&Frame::Leave.encode());
            }
            self.connection.write();
            let wake = PollFd::new(self.worker.shared.waker.as_fd(), PollFlags::POLLIN);
            wait_for(&mut [self.connection.poll_fd(), wake], self.settings.token / 4);
            self.worker.shared.waker.clear();
        }
        Ok(())
    }

    fn on_frame(&mut self, frame: Frame) {
        match frame {
            Frame::Ping => self.connection.push(&frame.encode()),
            Frame::Message { from, bytes } => self.backlog.push_back(RingEvent::Message { from, bytes }),
            Frame::View(View { ring, members, hosts }) => {
                let votes: u32 = members.iter().filter_map(|member| self.settings.votes.get(member)).sum();
                let quorate = votes >= self.settings.quorum.max(1);
                self.worker.shared.mark_up();
                self.worker.shared.set_quorate(quorate);
                self.backlog.extend([RingEvent::View { ring, members, hosts }, RingEvent::Quorum { ring, quorate }]);
            }
            Frame::Join(_) | Frame::Leave => {}
        }
    }
}
