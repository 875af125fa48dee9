//! Keeps one agent running, and restarts it with exponential backoff.

use super::client::{Agent, Status, unreachable_fault};
use super::process::{AgentProcess, End};
use super::settings::AgentSettings;
use super::state::{Notice, Supervisor};
use belay_driver::vm::NoticeKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

/// How many calls may wait to be written. Further callers wait in `Agent::call`.
const QUEUE: usize = 256;

/// Creates the handle of an agent, and the task that keeps the agent running until the last handle is dropped.
pub(super) fn prepare(
    uri: &str,
    settings: AgentSettings,
    notices: mpsc::Sender<Notice>,
) -> (Agent, impl Future<Output = ()> + Send + 'static) {
    let uri: Arc<str> = uri.into();
    let (calls, incoming) = mpsc::channel(QUEUE);
    let (status, watched) = watch::channel(Status::Down);
    let supervisor = Supervisor { uri: Arc::clone(&uri), settings, incoming, status, notices, connections: 0 };
    (Agent { uri, calls, status: watched }, supervisor.run())
}

impl Supervisor {
    async fn run(mut self) {
        let mut pause = self.settings.backoff_initial;
        loop {
            let started = Instant::now();
            let reason = match AgentProcess::start(&self.uri, &self.settings) {
                Err(error) => {
                    format!("cannot be started from {}: {error}", self.settings.program.display())
                }
                Ok(process) => match process.run(&mut self).await {
                    End::Released => return,
                    End::Died { reason } => reason,
                },
            };
            if started.elapsed() >= self.settings.healthy_after {
                pause = self.settings.backoff_initial;
            }
            tracing::warn!(agent = %self.uri, "the libvirt agent {reason}; belayd restarts it in {pause:?}");
            self.status.send_replace(Status::Down);
            self.tell(NoticeKind::Down { reason: reason.clone() }).await;
            if !self.refuse_calls(&reason, pause).await {
                return;
            }
            pause = (pause * 2).min(self.settings.backoff_max);
        }
    }

    /// Waits out the backoff, and fails all calls immediately meanwhile. Returns `false` if the last handle was
    /// dropped.
    async fn refuse_calls(&mut self, reason: &str, pause: Duration) -> bool {
        let until = Instant::now() + pause;
        loop {
            match timeout_at(until, self.incoming.recv()).await {
                Err(_) => return true,
                Ok(None) => return false,
                Ok(Some(call)) => {
                    let _ = call.answer.send(Err(unreachable_fault(&self.uri, reason)));
                }
            }
        }
    }
}
