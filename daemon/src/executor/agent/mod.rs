//! Supervises the libvirt agents and makes calls to them.
//!
//! libvirt calls can hang, so the daemon makes them through a subprocess, one for each hypervisor URI. If an agent
//! hangs, exits or violates the protocol, it is killed and restarted with exponential backoff. That does not affect
//! running VMs, because libvirt starts each emulator in its own session.
//!
//! ```text
//!  Agent::call ──► supervisor ──► process ───stdin──►  belay-agent-libvirt
//!       ▲            │  ▲             │                        │
//!       └── answer ──┘  └─ backoff ───┤◄──────stdout───────────┘
//!                                     └──► Notice: Up, Event…, Down
//! ```
//!
//! This module must never guess an outcome. A call that was in flight when its agent died fails with
//! [`FaultKind::Unreachable`](belay_proto::agent::FaultKind::Unreachable), which means "unknown" and not "did not
//! happen": the VM may well have started.

mod client;
#[doc(hidden)]
pub mod fuzzing;
mod lines;
mod process;
mod secrets;
mod settings;
mod state;
mod supervisor;

pub use belay_driver::vm::{Listing, NoticeKind};
pub use client::{Agent, Status};
pub use settings::AgentSettings;
pub use state::Notice;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// How long all agents together may take to exit when the daemon stops.
const ALL_EXIT_WITHIN: Duration = Duration::from_secs(6);

/// The agents of this host, one for each hypervisor URI. Dropping this kills them, while [`Agents::end`] lets them
/// finish their calls.
#[derive(Debug)]
pub struct Agents {
    settings: AgentSettings,
    notices: mpsc::Sender<Notice>,
    by_uri: BTreeMap<String, Agent>,
    supervisors: JoinSet<()>,
}

impl Agents {
    /// Creates the set without starting an agent. All agents send their notices to `notices`, and their output is not
    /// read while that queue is full.
    #[must_use]
    pub fn new(settings: AgentSettings, notices: mpsc::Sender<Notice>) -> Self {
        Self { settings, notices, by_uri: BTreeMap::new(), supervisors: JoinSet::new() }
    }

    /// Returns the agent for a URI, starting it on first use. Needs a tokio runtime.
    pub fn get(&mut self, uri: &str) -> Agent {
        if let Some(agent) = self.by_uri.get(uri) {
            return agent.clone();
        }
        let (agent, supervisor) = supervisor::prepare(uri, self.settings.clone(), self.notices.clone());
        self.supervisors.spawn(supervisor);
        self.by_uri.insert(uri.to_owned(), agent.clone());
        agent
    }

    /// Shuts the agents down, and gives them a few seconds to finish their calls, because an interrupted start would
    /// leave a half-created domain.
    ///
    /// The caller must have dropped all other handles.
    pub async fn end(mut self) {
        self.by_uri.clear();
        let all = async { while self.supervisors.join_next().await.is_some() {} };
        // After the timeout, dropping `supervisors` kills the agents that are still running.
        let _ = tokio::time::timeout(ALL_EXIT_WITHIN, all).await;
    }
}
