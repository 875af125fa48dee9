//! The process of one member: reads instructions from standard input, and prints the events of its ring as JSON lines.

use belay_proto::NodeId;
use belay_proto::ring::RingId;
use belayd::ring::corosync::{self, CorosyncSettings};
use belayd::ring::local::{self, LocalError, LocalSettings};
use belayd::ring::{Ring, RingEvent};
use nix::sys::signal::Signal;
use nix::time::{ClockId, clock_gettime};
use rust_corosync::votequorum;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io::{BufRead, Write};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::mpsc;

/// The environment variable that makes this program a member.
pub(crate) const VARIABLE: &str = "BELAY_TEST_RING_MEMBER";

/// The settings of a member's process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Role {
    pub(crate) node: u32,
    pub(crate) ring: RingKind,
}

/// The ring that the member joins.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RingKind {
    Local { dir: PathBuf, nodes: u32, token_ms: u64 },
    Corosync { group: String },
}

/// An instruction from the test.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Instruction {
    /// Propose `count` messages `<prefix>.<number>`, each padded to `size` bytes, `at_once` of them every `every_ms`.
    Burst { prefix: String, count: u64, size: usize, at_once: u64, every_ms: u64 },
    /// Report the result of the quorum probe.
    AskQuorate,
    /// Report the state of corosync's links to this host.
    AskLinks { to: u32 },
    /// Leave the ring.
    Leave,
    /// Stop or continue to read events from the ring.
    PauseReading(bool),
    /// Answer corosync about this ring, as a quorum device without a vote.
    AnswerAsDevice { ring: (u32, u64) },
    /// Give corosync the witness's vote in this ring.
    Vote { ring: (u32, u64) },
}

/// A report to the test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Report {
    View { ring: (u32, u64), members: Vec<u32>, hosts: Vec<u32> },
    Message { from: u32, text: String, size: usize },
    Quorum { ring: (u32, u64), quorate: bool },
    Down { reason: String },
    Proposed { text: String },
    Refused { text: String, why: String },
    Quorate(bool),
    Links(corosync::Links),
    CannotJoin { why: String },
    Left,
}

/// The time of the clock that all processes share.
pub(crate) fn now_ns() -> u64 {
    let time = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC).expect("the clock exists"));
    u64::try_from(time.as_nanos()).expect("the machine is younger than 500 years")
}

fn send_report(report: &Report) {
    let line = serde_json::to_string(&(now_ns(), report)).expect("plain data");
    // Not `println`, which the test harness captures. Fails when the test has ended.
    if writeln!(std::io::stdout(), "{line}").is_err() {
        std::process::exit(0);
    }
}

/// The bytes of a message: its text, and padding with bytes that an encoding might get wrong.
fn payload(text: &str, size: usize) -> Vec<u8> {
    let mut bytes = text.as_bytes().to_vec();
    bytes.push(b' ');
    bytes.extend((0..).map(|n: usize| [b'\n', b'\\', 0, 255, b'n'][n % 5]).take(size.saturating_sub(bytes.len())));
    bytes
}

fn describe(bytes: &[u8]) -> Report {
    let text = bytes.split(|byte| *byte == b' ').next().map(String::from_utf8_lossy).unwrap_or_default().into_owned();
    assert_eq!(payload(&text, bytes.len()), bytes, "altered on the way");
    Report::Message { from: 0, text, size: bytes.len() }
}

fn on_event(event: RingEvent) {
    let number = |nodes: Vec<NodeId>| nodes.into_iter().map(|node| node.0).collect();
    send_report(&match event {
        RingEvent::View { ring, members, hosts } => Report::View {
            ring: (ring.representative.0, ring.sequence),
            members: number(members),
            hosts: number(hosts),
        },
        RingEvent::Message { from, bytes } => match describe(&bytes) {
            Report::Message { text, size, .. } => Report::Message { from: from.0, text, size },
            other => other,
        },
        RingEvent::Quorum { ring, quorate } => Report::Quorum { ring: (ring.representative.0, ring.sequence), quorate },
        // No test stops corosync in order.
        RingEvent::ShutdownRequested => return,
        RingEvent::Down { reason } => Report::Down { reason },
    });
}

/// Messages to propose.
struct Burst {
    prefix: String,
    next: u64,
    count: u64,
    size: usize,
    at_once: u64,
    every: Duration,
}

impl Burst {
    fn propose(&mut self, ring: &Ring) {
        for _ in 0..self.at_once.min(self.count - self.next) {
            self.next += 1;
            let text = format!("{}.{}", self.prefix, self.next);
            // Reported first, because the other members may deliver the message at once.
            send_report(&Report::Proposed { text: text.clone() });
            if let Err(error) = ring.propose(payload(&text, self.size)) {
                send_report(&Report::Refused { text, why: error.to_string() });
            }
        }
    }
}

fn open(role: &Role) -> Result<Ring, String> {
    match role.ring.clone() {
        RingKind::Local { dir, nodes, token_ms } => {
            let settings = LocalSettings {
                dir,
                node: NodeId(role.node),
                votes: (1..=nodes).map(|node| (NodeId(node), 1)).collect(),
                quorum: nodes / 2 + 1,
                token: Duration::from_millis(token_ms),
            };
            // If the sequencer has stalled, systemd would start the daemon again.
            let mut tries = (0..20).map(|_| local::join(settings.clone()));
            let joined = tries.find(|joined| !matches!(joined, Err(LocalError::Silent { .. })));
            joined.ok_or("the sequencer never answers")?.map_err(|error| error.to_string())
        }
        RingKind::Corosync { group } => {
            let settings = CorosyncSettings { group, node: Some(NodeId(role.node)) };
            corosync::join(settings).map_err(|error| error.to_string())
        }
    }
}

fn answer_as_device((node, seq): (u32, u64)) {
    let callbacks = votequorum::Callbacks {
        quorum_notification_fn: None,
        nodelist_notification_fn: None,
        expectedvotes_notification_fn: None,
    };
    let handle = votequorum::initialize(&callbacks).expect("corosync runs");
    // On a busy machine the ring may have changed again. corosync then waits for the device until its timeout, or not
    // at all.
    let _ = votequorum::qdevice_register(&handle, "test");
    let _ = votequorum::qdevice_poll(&handle, "test", false, &votequorum::RingId { nodeid: node.into(), seq });
}

async fn live(role: Role, mut instructions: mpsc::UnboundedReceiver<Instruction>) {
    let mut ring = match open(&role) {
        Ok(ring) => ring,
        Err(why) => return send_report(&Report::CannotJoin { why }),
    };
    let mut bursts: VecDeque<Burst> = VecDeque::new();
    let mut paused = false;
    loop {
        let every = bursts.front().map_or(Duration::from_secs(3600), |burst| burst.every);
        tokio::select! {
            event = ring.next(), if !paused => {
                let is_up = matches!(event, RingEvent::View { .. });
                // Healthy hosts must not be reset by their watchdogs while the ring notices a lost one.
                assert!(!is_up || ring.settles_within().is_some_and(|span| span > Duration::ZERO), "no time is known");
                on_event(event);
            }
            order = instructions.recv() => match order {
                None => return,
                Some(Instruction::Burst { prefix, count, size, at_once, every_ms }) => {
                    let every = Duration::from_millis(every_ms);
                    bursts.push_back(Burst { prefix, next: 0, count, size, at_once, every });
                }
                Some(Instruction::AskQuorate) => send_report(&Report::Quorate(ring.quorum_probe()())),
                Some(Instruction::AskLinks { to }) => send_report(&Report::Links(corosync::links(NodeId(to)))),
                Some(Instruction::PauseReading(pause)) => paused = pause,
                Some(Instruction::AnswerAsDevice { ring }) => answer_as_device(ring),
                Some(Instruction::Vote { ring: (node, sequence) }) => {
                    ring.vote_in(Some(RingId { representative: NodeId(node), sequence }));
                }
                Some(Instruction::Leave) => {
                    ring.leave().await;
                    send_report(&Report::Left);
                }
            },
            () = tokio::time::sleep(every) => {
                if let Some(burst) = bursts.front_mut() {
                    burst.propose(&ring);
                    if burst.next == burst.count {
                        bursts.pop_front();
                    }
                }
            }
        }
    }
}

#[test]
#[ignore = "no test: the tests start this as the process of a member"]
fn member_process() {
    let Ok(role) = std::env::var(VARIABLE) else { return };
    // The kernel kills this process when the test ends, even if it is frozen.
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL).expect("a right every process has");
    let role: Role = serde_json::from_str(&role).expect("the tests wrote it");
    let (sender, instructions) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            let order = serde_json::from_str(&line).expect("the tests wrote it");
            if sender.send(order).is_err() {
                break;
            }
        }
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(live(role, instructions));
    std::process::exit(0);
}
