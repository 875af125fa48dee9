//! The daemon's side of the agent protocol: one subprocess per hypervisor URI. When an agent hangs, exits or breaks the
//! protocol, the daemon replaces it, and the outcomes of its open calls are unknown.
//!
//! ```text
//!  Agent::call ──► supervisor ──► process ───stdin──►  belay-agent-libvirt
//!       ▲            │  ▲             │                        │
//!       └── answer ──┘  └─ back-off ──┤◄──────stdout───────────┘
//!                                     └──► Notice: Up, Event…, Down
//! ```
//!
//! This module must never guess. A call that was open when its agent ended fails with
//! [`FaultKind::Unreachable`](belay_proto::agent::FaultKind::Unreachable), which means "unknown", not "did not happen".
//! The end of an agent ends no VM: libvirt starts each emulator in a session of its own.

mod client;
#[doc(hidden)]
pub mod fuzzing;
mod lines;
mod process;
mod secrets;
mod supervisor;

pub use belay_driver::vm::{Listing, NoticeKind};
pub use client::{Agent, Status};

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// How long all agents together may take to exit when the daemon stops.
const ALL_EXIT_WITHIN: Duration = Duration::from_secs(6);

/// The program and the time limits of agents.
#[derive(Clone, Debug)]
pub struct AgentSettings {
    /// The program. Its first arguments are `--uri URI`.
    pub program: PathBuf,
    /// The arguments after `--uri URI`.
    pub arguments: Vec<OsString>,
    /// How long a new agent may take to write its hello.
    pub hello_within: Duration,
    /// An agent that does not answer within this time after a call's deadline counts as hung.
    pub hang_grace: Duration,
    /// The pause before the first restart. It doubles with each further one.
    pub pause_first: Duration,
    /// The longest pause between restarts.
    pub pause_longest: Duration,
    /// After an agent that ran for this long, the pause is [`Self::pause_first`] again.
    pub healthy_after: Duration,
}

impl AgentSettings {
    /// The usual settings for this program.
    #[must_use]
    pub fn new(program: impl Into<PathBuf>) -> Self {
        Self {
            program: program.into(),
            arguments: Vec::new(),
            hello_within: Duration::from_secs(10),
            hang_grace: Duration::from_secs(2),
            pause_first: Duration::from_millis(100),
            pause_longest: Duration::from_secs(5),
            healthy_after: Duration::from_secs(30),
        }
    }
}

/// Something that happened to an agent or its hypervisor. Notices keep the order of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The URI of the agent's hypervisor.
    pub uri: Arc<str>,
    /// The event.
    pub what: NoticeKind,
}

/// The agents of a host, one per hypervisor URI. Dropping this kills them; [`Agents::end`] lets them finish.
#[derive(Debug)]
pub struct Agents {
    settings: AgentSettings,
    notices: mpsc::Sender<Notice>,
    by_uri: BTreeMap<String, Agent>,
    supervisors: JoinSet<()>,
}

impl Agents {
    /// Starts no agent yet. All agents send their notices to `notices`. When that queue is full, their output is not
    /// read.
    #[must_use]
    pub fn new(settings: AgentSettings, notices: mpsc::Sender<Notice>) -> Self {
        Self { settings, notices, by_uri: BTreeMap::new(), supervisors: JoinSet::new() }
    }

    /// The agent for a URI. The first call for a URI starts it. Needs a tokio runtime.
    pub fn get(&mut self, uri: &str) -> Agent {
        if let Some(agent) = self.by_uri.get(uri) {
            return agent.clone();
        }
        let (agent, supervisor) = supervisor::prepare(uri, self.settings.clone(), self.notices.clone());
        self.supervisors.spawn(supervisor);
        self.by_uri.insert(uri.to_owned(), agent.clone());
        agent
    }

    /// Waits a few seconds until the agents have finished their calls: an interrupted start would leave half a domain.
    /// The caller must have dropped all other handles.
    pub async fn end(mut self) {
        self.by_uri.clear();
        let all = async { while self.supervisors.join_next().await.is_some() {} };
        // Dropping `supervisors` kills the agents that still run.
        let _ = tokio::time::timeout(ALL_EXIT_WITHIN, all).await;
    }
}
