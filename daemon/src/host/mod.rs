//! The daemon checks this host and its connections to the others, whatever kinds of service it runs (`belay doctor`).
//!
//! Each check is one file and one row of [`CHECKS`]. A check may wait for a program, a file or a name server, so each has a
//! thread and a time limit. The libvirt agent adds what it finds about libvirt.

mod after_fencing;
mod clock;
mod gfs2;
mod links;
mod names;
mod power_button;
mod program_folders;
mod quorum_device;
mod storage;
#[cfg(test)]
mod tests;
mod updates;
mod watchdog;

pub(crate) use after_fencing::FENCED_FAILURES;
use belay_proto::agent::{Answer, Fault, OtherHost};
use belay_proto::check::{Finding, FindingKind, Found};
use belay_system::program::{Cause, Program};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, timeout_at};

/// What a check looks at, and its function.
type Check = (&'static str, fn(&Host) -> Vec<Finding>);

const CHECKS: &[Check] = &[
    ("the names of the other hosts", names::findings),
    ("its links", links::broken),
    ("full-sized packets", links::large_packets),
    ("the quorum device", quorum_device::findings),
    ("its clock", clock::findings),
    ("its lock manager", gfs2::findings),
    ("the programs of fenced.d", after_fencing::findings),
    ("its program folders", program_folders::findings),
    ("its automatic updates", updates::findings),
    ("its power button", power_button::findings),
    ("its watchdog", watchdog::findings),
];

/// An older libvirt agent finds these too, perhaps in other words. Only the daemon's findings count.
const OF_OLDER_AGENTS: [FindingKind; 8] = {
    use FindingKind::{Clock, Link, LockManager, Name, PowerButton, QuorumDevice, Updates, Watchdog};
    [Name, Link, QuorumDevice, Clock, LockManager, Updates, PowerButton, Watchdog]
};

/// The time limit of one program. A check has 20 s.
const PROGRAM_LIMIT: Duration = Duration::from_secs(8);
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(6);

/// What the checks know of this host.
#[derive(Default)]
struct Host {
    /// The other hosts that are online.
    others: Vec<OtherHost>,
    /// Whether the cluster relies on its watchdog.
    watchdog: bool,
    /// The libvirt agent. Belay's other helper programs are in the same folder.
    agent: PathBuf,
    /// The programs that have not answered in time.
    silent: Mutex<BTreeSet<&'static str>>,
}

impl Host {
    /// What a program prints. `None` if it is missing, fails or hangs.
    fn output(&self, command: &[&'static str]) -> Option<String> {
        self.output_within(command, PROGRAM_LIMIT)
    }

    fn output_within(&self, command: &[&'static str], limit: Duration) -> Option<String> {
        let ended = Program::of_words(command, limit).run();
        if ended.as_ref().is_err_and(|error| matches!(error.cause, Cause::TimedOut(_))) {
            self.silent.lock().unwrap_or_else(PoisonError::into_inner).extend(command.first());
        }
        ended.ok().filter(|ended| ended.status.success()).map(|ended| ended.stdout)
    }
}

/// Runs the checks.
#[derive(Clone, Debug)]
pub(crate) struct HostChecks {
    checks: &'static [Check],
    agent: PathBuf,
    /// Nothing can end a thread that hangs. So its check does not begin again before it has ended.
    overdue: Arc<Mutex<Vec<Running>>>,
    /// Runs for each VM, and not once for the host.
    pub(crate) storage: storage::StorageChecks,
}

type Running = (&'static str, JoinHandle<Vec<Finding>>);

impl HostChecks {
    pub(crate) fn new(agent: PathBuf) -> Self {
        Self { checks: CHECKS, agent, overdue: Arc::default(), storage: storage::StorageChecks::default() }
    }

    /// All findings: those of the checks, and those of the agent's call, which runs at the same time.
    pub(crate) async fn beside(
        &self,
        call: impl Future<Output = Result<Answer, Fault>>,
        others: Vec<OtherHost>,
        watchdog: bool,
        within: Duration,
    ) -> Answer {
        let host = Arc::new(Host { others, watchdog, agent: self.agent.clone(), ..Host::default() });
        let (own, answer) = tokio::join!(self.findings(host, within), call);
        let of_host = |finding| Found::new(finding, Vec::new());
        let mut found = match answer {
            Ok(Answer::HostChecked(found)) => found,
            // The agent of the last release answers so.
            Ok(Answer::Checked(findings)) => findings.into_iter().map(of_host).collect(),
            Ok(_) => Vec::new(),
            Err(fault) => vec![of_host(Finding::new(FindingKind::NotChecked, fault.message))],
        };
        found.retain(|found| !OF_OLDER_AGENTS.contains(&found.finding.kind));
        found.extend(own.into_iter().map(of_host));
        Answer::HostChecked(found)
    }

    async fn findings(&self, host: Arc<Host>, within: Duration) -> Vec<Finding> {
        let until = Instant::now() + within;
        let overdue = || self.overdue.lock().unwrap_or_else(PoisonError::into_inner);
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
        let silent = host.silent.lock().unwrap_or_else(PoisonError::into_inner);
        let silent =
            silent.iter().map(|program| format!("{program} did not answer within {} s", PROGRAM_LIMIT.as_secs()));
        let texts = unfinished.into_iter().map(text).chain(silent);
        found.extend(texts.map(|text| Finding::new(FindingKind::NotChecked, text)));
        found
    }
}

/// Looks again before it reports something: on a host that boots, links and the quorum device work some seconds later.
fn lasting(check: impl Fn() -> Vec<Finding>) -> Vec<Finding> {
    if check().is_empty() {
        return Vec::new();
    }
    thread::sleep(LOOK_AGAIN_AFTER);
    check()
}
