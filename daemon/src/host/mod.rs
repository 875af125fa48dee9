//! The checks of `belay doctor` that concern the host itself and its connections to the other hosts.
//!
//! Each check is a file here and a row of [`CHECKS`]. A check may block on a program, a file or a name server, so each
//! runs on its own thread with a timeout. The libvirt agent adds the findings about libvirt.

mod after_fencing;
mod bridges;
mod clock;
mod drop_ins;
mod examined;
mod gfs2;
mod links;
mod names;
mod power_button;
mod program_folders;
mod quorum_device;
mod shutdown_delay;
mod storage;
#[cfg(test)]
mod tests;
mod updates;
mod watchdog;
mod watchdog_driver;

pub(crate) use after_fencing::FENCED_FAILURES;
use belay_config::model::{Cluster, WatchdogUse};
use belay_proto::agent::{Answer, Fault, OtherHost};
use belay_proto::check::{Finding, FindingKind, Found};
use belay_system::lock;
use examined::{Host, PROGRAM_LIMIT, Settings};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, timeout_at};

/// A check's subject, as messages name it, and its function.
type Check = (&'static str, fn(&Host) -> Vec<Finding>);

const CHECKS: &[Check] = &[
    ("the names of the other hosts", names::findings),
    ("its links", links::broken),
    ("full-sized packets", links::large_packets),
    ("its bridges", bridges::findings),
    ("the quorum device", quorum_device::findings),
    ("its clock", clock::findings),
    ("its lock manager", gfs2::findings),
    ("the programs of fenced.d", after_fencing::findings),
    ("its program folders", program_folders::findings),
    ("its 'fenceable' hooks", program_folders::fenceable),
    ("its automatic updates", updates::findings),
    ("its power button", power_button::findings),
    ("its shutdown delay", shutdown_delay::findings),
    ("its watchdog", watchdog::findings),
    ("its watchdog driver", watchdog_driver::findings),
];

/// Runs the checks.
#[derive(Clone, Debug)]
pub(crate) struct HostChecks {
    checks: &'static [Check],
    agent: PathBuf,
    settings: Settings,
    /// The checks that timed out. A hung thread cannot be cancelled, so its check is not started again until it has
    /// returned.
    overdue: Arc<Mutex<Vec<Running>>>,
    /// These run once for each VM, and not once for the host.
    pub(crate) storage: storage::StorageChecks,
}

type Running = (&'static str, JoinHandle<Vec<Finding>>);

impl HostChecks {
    pub(crate) fn new(agent: PathBuf) -> Self {
        let (settings, storage) = (Settings::default(), storage::StorageChecks::default());
        Self { checks: CHECKS, agent, settings, overdue: Arc::default(), storage }
    }

    /// Sets the configuration for the following checks.
    pub(crate) fn configure(&mut self, config: &Cluster) {
        self.storage.timeout = config.fence_daemon.storage_timeout;
        self.settings = Settings {
            shutdown_timeout: config.placement.shutdown_timeout,
            loads_watchdog_driver: config.fence_daemon.watchdog == WatchdogUse::Fallback,
        };
    }

    /// Runs the checks concurrently with the agent's `call`, and merges the findings of both.
    pub(crate) async fn run_with_agent(
        &self,
        call: impl Future<Output = Result<Answer, Fault>>,
        others: Vec<OtherHost>,
        watchdog: bool,
        within: Duration,
    ) -> Answer {
        let host =
            Arc::new(Host { others, watchdog, settings: self.settings, agent: self.agent.clone(), ..Host::default() });
        let (own, answer) = tokio::join!(self.findings(host, within), call);
        let of_host = |finding| Found::new(finding, Vec::new());
        let mut found = match answer {
            Ok(Answer::HostChecked(found)) => found,
            Ok(_) => Vec::new(),
            Err(fault) => vec![of_host(Finding::new(FindingKind::NotChecked, fault.message))],
        };
        found.extend(own.into_iter().map(of_host));
        Answer::HostChecked(found)
    }

    async fn findings(&self, host: Arc<Host>, within: Duration) -> Vec<Finding> {
        let until = Instant::now() + within;
        let overdue = || lock(&self.overdue);
        overdue().retain(|(_, thread)| !thread.is_finished());
        let mut unfinished: Vec<&str> = overdue().iter().map(|(subject, _)| *subject).collect();
        let start = |&(subject, check): &Check| {
            let host = Arc::clone(&host);
            (subject, spawn_blocking(move || check(&host)))
        };
        let running: Vec<Running> =
            self.checks.iter().filter(|check| !unfinished.contains(&check.0)).map(start).collect();
        let mut found = Vec::new();
        for (subject, mut thread) in running {
            if let Ok(Ok(findings)) = timeout_at(until, &mut thread).await {
                found.extend(findings);
            } else {
                unfinished.push(subject);
                overdue().push((subject, thread));
            }
        }
        let text = |subject| format!("the check of {subject} has not finished: see journalctl -u belayd, and dmesg");
        let timed_out = lock(&host.timed_out);
        let timed_out =
            timed_out.iter().map(|program| format!("{program} did not answer within {} s", PROGRAM_LIMIT.as_secs()));
        let texts = unfinished.into_iter().map(text).chain(timed_out);
        found.extend(texts.map(|text| Finding::new(FindingKind::NotChecked, text)));
        found
    }
}
