//! The executor for trees of resources: carries out the decisions of [`ResourceDriver`] with the resource agent.
//!
//! The agent is a systemd unit of its own, because `belayd` may neither mount nor change the network. This module must never
//! make a call that needs quorum without checking quorum right before it (S3 in ARCHITECTURE.md).

mod connection;

use super::clock::Clock;
use belay_driver::resources::{ResourceAction, ResourceDriver, ResourceEvent};
use belay_engine::work::Assignments;
use belay_proto::BootId;
use belay_proto::check::Finding;
use belay_proto::entry::What;
use belay_proto::resources::{Answer, Call, Message, Order};
use belay_proto::tree::Tree;
use connection::Connection;
use nix::time::{ClockId, clock_gettime};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep_until, timeout};

/// How long after the check of quorum the agent may begin an order.
const BEGIN_WITHIN: Duration = Duration::from_secs(2);

/// Passes work to the executor. When this is dropped, the executor ends, and all resources stay as they are.
#[derive(Debug)]
pub struct ResourceExecutor {
    assignments: watch::Sender<Assignments>,
}

impl ResourceExecutor {
    /// Starts the executor for the agent with this folder. Needs a tokio runtime.
    #[must_use]
    pub fn spawn(
        folder: PathBuf,
        boot: BootId,
        reports: mpsc::UnboundedSender<What>,
        quorate: impl Fn() -> bool + Send + 'static,
    ) -> Self {
        let (assignments, incoming) = watch::channel(Assignments::default());
        tokio::spawn(run(folder, ResourceDriver::new(boot), incoming, reports, quorate));
        Self { assignments }
    }

    /// Replaces the list of this host's work. Never waits. A cluster without trees does not wake the executor.
    pub fn assign(&self, assignments: &Assignments) {
        if assignments.trees.is_some() || self.assignments.borrow().trees.is_some() {
            self.assignments.send_replace(assignments.clone());
        }
    }
}

async fn run(
    folder: PathBuf,
    mut driver: ResourceDriver,
    mut incoming: watch::Receiver<Assignments>,
    reports: mpsc::UnboundedSender<What>,
    quorate: impl Fn() -> bool,
) {
    let clock = Clock::start();
    let (mut connection, mut refused) = (None::<Connection>, VecDeque::new());
    loop {
        let wake_at = driver.wake_at();
        let from_agent = async {
            match &mut connection {
                Some(connection) => connection.next().await,
                None => std::future::pending().await,
            }
        };
        let event = tokio::select! {
            biased;
            Some(id) = async { refused.pop_front() } => ResourceEvent::NotQuorate(id),
            // What the agent has seen counts before new work.
            event = from_agent => event,
            changed = incoming.changed() => match changed {
                Ok(()) => ResourceEvent::Assigned(incoming.borrow_and_update().clone()),
                Err(_) => return,
            },
            () = sleep_until(clock.instant(wake_at.unwrap_or_default())), if wake_at.is_some() => ResourceEvent::Woken,
        };
        for action in driver.step(clock.now(), event) {
            match action {
                ResourceAction::Connect => connection = Some(Connection::new(folder.clone())),
                // Fails only when the main loop has ended.
                ResourceAction::Report(what) => drop(reports.send(what)),
                ResourceAction::Call { id, what, needs_quorum } => {
                    let begin_by_ms = needs_quorum.then(|| since_boot() + BEGIN_WITHIN);
                    let begin_by_ms = begin_by_ms.map(|by| u64::try_from(by.as_millis()).unwrap_or(u64::MAX));
                    match &mut connection {
                        Some(connection) if !needs_quorum || quorate() => {
                            connection.send(&Call { id, begin_by_ms, what })
                        }
                        _ => refused.push_back(id),
                    }
                }
            }
        }
    }
}

/// If the clock cannot be read, each order is late.
fn since_boot() -> Duration {
    clock_gettime(ClockId::CLOCK_BOOTTIME).map(Duration::from).unwrap_or_default()
}

/// Asks the agent with this folder what the host lacks for a tree.
///
/// # Errors
/// If the agent does not answer.
pub async fn check(folder: &Path, tree: Tree, within: Duration) -> Result<Vec<Finding>, String> {
    let mut connection = Connection::quiet(folder.to_owned());
    let call = Call { id: 1, begin_by_ms: None, what: Order::Check { tree } };
    let asking = async {
        loop {
            match connection.next().await {
                ResourceEvent::Said(Message::Hello { .. }) => connection.send(&call),
                ResourceEvent::Said(Message::Answer { answer: Answer::Checked(findings), .. }) => return Ok(findings),
                ResourceEvent::Said(Message::Answer { answer: Answer::Failed(reason), .. })
                | ResourceEvent::Down { reason, .. } => return Err(reason),
                _ => {}
            }
        }
    };
    timeout(within, asking).await.unwrap_or_else(|_| Err(format!("no answer within {within:?}")))
}
