//! The fence executor: runs fence agents for [`FenceDriver`], which makes all
//! decisions.
//!
//! Each run of an agent is a separate task, with a timeout and a bound on its output. The driver relies on these
//! guarantees:
//!
//! * An agent succeeds only with exit status 0 (`program`, `run`).
//! * If a run needs quorum, that is checked right before the agent starts (`run`).
//! * A victim that still answers on the network is not reported as off, if the driver asks for that check (`answers`).
//! * No password reaches the log or the history (`mask`).
//! * No agent outlives the daemon (`starter`).

mod answers;
mod capture;
#[doc(hidden)]
pub mod fuzzing;
mod mask;
mod program;
mod run;
mod settings;
mod starter;
#[cfg(test)]
mod tests;

use super::clock::Clock;
use crate::ring::QuorumProbe;
use crate::ring::corosync::Links;
pub(crate) use answers::first_echo;
use belay_driver::fence::{self, FenceAction, FenceDriver, FenceEvent, RunEnd, RunId, Task, Wanted};
use belay_engine::work::{Assignments, DeviceOrder};
use belay_proto::NodeId;
use belay_proto::entry::{EntryPayload, SignOfLife};
use belay_proto::history::Severity;
pub use settings::FenceSettings;
use starter::Starter;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio::task::{self, JoinError, JoinSet};
use tokio::time::sleep_until;

/// The handle of the executor. Dropping it kills all running agents.
#[derive(Debug)]
pub struct FenceExecutor {
    wanted: watch::Sender<Wanted>,
    devices: watch::Sender<Option<Arc<DeviceOrder>>>,
}

impl FenceExecutor {
    /// Starts the executor. Needs a tokio runtime. Outcomes go to `reports`.
    #[must_use]
    pub fn spawn(settings: FenceSettings, reports: mpsc::UnboundedSender<EntryPayload>, quorate: QuorumProbe) -> Self {
        let (wanted, list) = watch::channel(Wanted::new());
        let (devices, order) = watch::channel(None);
        let actor = Actor {
            clock: Clock::start(),
            driver: FenceDriver::new(settings.driver.clone()),
            starter: Arc::new(Starter::new(settings.mark.clone())),
            settings: Arc::new(settings),
            reports,
            quorate,
            wanted: list,
            devices: order,
            links_reported_for: None,
            tasks: JoinSet::new(),
            runs: BTreeMap::new(),
        };
        tokio::spawn(actor.run());
        Self { wanted, devices }
    }

    /// Replaces the work list without blocking. The driver sees only the newest list.
    pub fn assign(&self, assignments: &Assignments) {
        replace(&self.wanted, fence::wanted(assignments));
        replace(&self.devices, assignments.devices.clone());
    }
}

fn replace<T: PartialEq>(sender: &watch::Sender<T>, new: T) {
    sender.send_if_modified(|old| {
        let changed = *old != new;
        *old = new;
        changed
    });
}

struct Running {
    run: RunId,
    cancel: watch::Sender<bool>,
}

struct Actor {
    clock: Clock,
    driver: FenceDriver,
    settings: Arc<FenceSettings>,
    starter: Arc<Starter>,
    reports: mpsc::UnboundedSender<EntryPayload>,
    quorate: QuorumProbe,
    wanted: watch::Receiver<Wanted>,
    devices: watch::Receiver<Option<Arc<DeviceOrder>>>,
    /// The last victim and attempt whose links were reported.
    links_reported_for: Option<(NodeId, u32)>,
    tasks: JoinSet<RunEnd>,
    runs: BTreeMap<task::Id, Running>,
}

impl Actor {
    async fn run(mut self) {
        loop {
            let now = self.clock.now();
            let wake_at = self.driver.wake_at();
            let woken = sleep_until(self.clock.instant(wake_at.unwrap_or(now)));
            let event = tokio::select! {
                changed = self.wanted.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    FenceEvent::Wanted(self.newest_work())
                }
                Ok(()) = self.devices.changed() => FenceEvent::Devices(self.devices.borrow_and_update().clone()),
                Some(ended) = self.tasks.join_next_with_id() => match self.ended(ended) {
                    Some(event) => event,
                    None => continue,
                },
                () = woken, if wake_at.is_some() => FenceEvent::Woken,
            };
            for action in self.driver.step(self.clock.now(), event) {
                self.carry_out(action);
            }
        }
    }

    fn newest_work(&mut self) -> Wanted {
        let mut wanted = self.wanted.borrow_and_update().clone();
        for task in wanted.values_mut() {
            if let Task::Fence(work) = task {
                // The local ring keeps listing the host of a daemon that has exited, so being in that ring is no sign
                // of life.
                work.checks.in_ring &= self.settings.links.is_some();
            }
        }
        wanted
    }

    fn carry_out(&mut self, action: FenceAction) {
        match action {
            FenceAction::Run(run) => {
                // Every member monitors the devices of all others, so a report for each query would flood the ring.
                if run.attempt != fence::NO_ATTEMPT {
                    self.report_links(run.victim, run.attempt);
                }
                let (cancel, cancelled) = watch::channel(false);
                let (id, settings, quorate) = (run.id, Arc::clone(&self.settings), Arc::clone(&self.quorate));
                let (starter, reports) = (Arc::clone(&self.starter), self.reports.clone());
                let task = self
                    .tasks
                    .spawn(async move { run::run(run, &settings, &starter, quorate, &reports, cancelled).await });
                self.runs.insert(task.id(), Running { run: id, cancel });
            }
            FenceAction::Stop(run) => {
                for running in self.runs.values().filter(|running| running.run == run) {
                    running.cancel.send_replace(true);
                }
            }
            // This fails only if the main loop has exited.
            FenceAction::Report(what) => drop(self.reports.send(what)),
            FenceAction::Log { severity, victim, attempt, text } => match severity {
                Severity::Critical | Severity::Error => tracing::error!(belay_node = %victim, attempt, "{text}"),
                Severity::Warning => tracing::warn!(belay_node = %victim, attempt, "{text}"),
                Severity::Notice | Severity::Info => tracing::info!(belay_node = %victim, attempt, "{text}"),
            },
        }
    }

    /// Reports on which links the victim's corosync still answers, once for each attempt. Fencing does not wait for
    /// this.
    fn report_links(&mut self, victim: NodeId, attempt: u32) {
        let Some(query_links) = self.settings.links else { return };
        if self.links_reported_for.replace((victim, attempt)) == Some((victim, attempt)) {
            return;
        }
        let reports = self.reports.clone();
        task::spawn_blocking(move || {
            let (up, down): (Vec<_>, Vec<_>) = query_links(victim).into_iter().partition(|(_, answers)| *answers);
            if up.is_empty() && down.is_empty() {
                return;
            }
            let numbers = |links: Links| links.into_iter().map(|(number, _)| number).collect();
            let sign = SignOfLife::Links { up: numbers(up), down: numbers(down) };
            // This fails only if the main loop has exited.
            let _ = reports.send(EntryPayload::SignOfLife { victim, attempt, sign });
        });
    }

    fn ended(&mut self, ended: Result<(task::Id, RunEnd), JoinError>) -> Option<FenceEvent> {
        let (task, how) = match ended {
            Ok(ended) => ended,
            // The task has panicked, which is a bug in belayd. Report a failure, so that the driver tries the next
            // method.
            Err(error) => {
                let why = format!("belayd failed while it ran the fence agent: {error}");
                (error.id(), RunEnd::Failed { why, fault: None })
            }
        };
        let run = self.runs.remove(&task)?.run;
        Some(FenceEvent::Ended { run, how })
    }
}
