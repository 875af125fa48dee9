//! What outlives one agent process: the queue of calls, the status and the notices.

use super::client::{PendingCall, Status};
use super::settings::AgentSettings;
use belay_driver::vm::NoticeKind;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// An event about an agent or its hypervisor. An agent's notices are delivered in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The URI of the agent's hypervisor.
    pub uri: Arc<str>,
    /// The event.
    pub what: NoticeKind,
}

/// The state that is kept across restarts of the agent.
pub(super) struct Supervisor {
    pub(super) uri: Arc<str>,
    pub(super) settings: AgentSettings,
    pub(super) incoming: mpsc::Receiver<PendingCall>,
    pub(super) status: watch::Sender<Status>,
    pub(super) notices: mpsc::Sender<Notice>,
    /// How many connections to libvirt the agent processes have reported.
    pub(super) connections: u64,
}

impl Supervisor {
    /// Records that the agent has a new connection to libvirt.
    pub(super) fn connected(&mut self) {
        self.connections += 1;
        self.status.send_replace(Status::Up { connection: Some(self.connections) });
    }

    /// Sends a notice. A closed queue is ignored, because the daemon may still be using handles.
    pub(super) async fn tell(&self, what: NoticeKind) {
        let _ = self.notices.send(Notice { uri: Arc::clone(&self.uri), what }).await;
    }
}
