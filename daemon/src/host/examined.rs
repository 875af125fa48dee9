//! The host as a check sees it: the settings, the other hosts, and the programs that it can run.

use belay_proto::Span;
use belay_proto::agent::OtherHost;
use belay_proto::check::Finding;
use belay_system::lock;
use belay_system::program::{Cause, Program};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

/// The timeout of one program, within the 20 s that a whole check has.
pub(super) const PROGRAM_LIMIT: Duration = Duration::from_secs(8);

const CONFIRM_AFTER: Duration = Duration::from_secs(6);

/// What the checks need from the configuration.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Settings {
    pub(super) shutdown_timeout: Span,
    /// Whether the daemon itself has the watchdog's driver loaded if the device is missing.
    pub(super) loads_watchdog_driver: bool,
}

/// What the checks know of this host.
#[derive(Default)]
pub(super) struct Host {
    /// The other hosts that are online.
    pub(super) others: Vec<OtherHost>,
    /// Whether the cluster relies on its watchdog.
    pub(super) watchdog: bool,
    pub(super) settings: Settings,
    /// The path of the libvirt agent. Belay's other helper programs are in the same directory.
    pub(super) agent: PathBuf,
    /// The programs that have timed out.
    pub(super) timed_out: Mutex<BTreeSet<&'static str>>,
}

impl Host {
    /// Runs a program and returns its output, or `None` if it is missing, fails or times out.
    pub(super) fn output(&self, command: &[&'static str]) -> Option<String> {
        self.output_within(command, PROGRAM_LIMIT)
    }

    pub(super) fn output_within(&self, command: &[&'static str], limit: Duration) -> Option<String> {
        let ended = Program::of_words(command, limit).run();
        if ended.as_ref().is_err_and(|error| matches!(error.cause, Cause::TimedOut(_))) {
            lock(&self.timed_out).extend(command.first());
        }
        ended.ok().filter(|ended| ended.status.success()).map(|ended| ended.stdout)
    }
}

/// Runs a check, and repeats it after a delay if it finds anything. On a booting host, the links and the quorum device
/// need some seconds to come up.
pub(super) fn confirm_after_delay(check: impl Fn() -> Vec<Finding>) -> Vec<Finding> {
    if check().is_empty() {
        return Vec::new();
    }
    thread::sleep(CONFIRM_AFTER);
    check()
}
