//! What the agent can do with each kind of part.

use crate::host::events::Topic;
use crate::host::program::Runner;
use crate::step::StepResult;
use belay_proto::tree::{Check, Claim};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The grace period between SIGTERM and SIGKILL for processes that a stop has left behind.
pub(super) const LEFTOVERS_END_WITHIN: Duration = Duration::from_secs(2);

/// What the agent does with each kind of part.
pub(crate) trait Actions {
    /// A key that is equal for parts that are the same thing on the host. It may contain passwords. It must not change
    /// between versions, because the notes of process groups are named after its hash.
    fn identity(&self) -> String;

    /// Checks the preconditions of a start. If this fails, the part is not recorded, and so is not stopped either.
    fn ensure_startable(&self, _runner: &Runner) -> StepResult {
        Ok(())
    }

    fn start(&self, runner: &Runner) -> StepResult;

    /// Stops the part. Success is decided by [`Self::ensure_gone`]; an error from here only helps to explain a failure
    /// of that.
    fn stop(&self, runner: &Runner, context: StopContext) -> StepResult;

    /// Probes the host, and fails unless nothing of the part is left. Changes nothing.
    fn ensure_gone(&self, runner: &Runner, context: StopContext) -> StepResult;

    /// A periodic health check.
    fn check(&self, runner: &Runner, _check: Check) -> StepResult {
        self.quick_check(runner)
    }

    /// A cheap check, after an event of [`Self::topic`].
    fn quick_check(&self, _runner: &Runner) -> StepResult {
        Ok(())
    }

    /// Whether a part that has failed its check appears to have been stopped on purpose, by an administrator or a
    /// package, rather than to have crashed.
    fn was_stopped_cleanly(&self, _runner: &Runner) -> bool {
        false
    }

    /// If the part's program is running, returns the message for the administrator. Called only for parts that the
    /// agent has not started.
    fn describe_if_unmanaged(&self, _runner: &Runner) -> Option<String> {
        None
    }

    fn topic(&self) -> Option<Topic> {
        None
    }

    fn claim(&self) -> Option<Claim> {
        None
    }

    fn mountpoint(&self) -> Option<&Path> {
        None
    }
}

/// The circumstances in which a part is stopped.
#[derive(Clone, Copy, Default)]
pub(crate) struct StopContext<'a> {
    /// Whether its start succeeded.
    pub(crate) started: bool,
    /// Whether another resource of the service still has the same claim, as two subvolumes of one device do.
    pub(crate) claim_still_needed: bool,
    /// Whether it is an NFS export whose file system stays mounted while the service keeps running. The clients' locks
    /// must then survive the stop.
    pub(crate) keeps_nfs_locks: bool,
    /// Whether its stop has just reported success.
    pub(crate) has_stopped: bool,
    /// The mounts and units of the other services on this host, which the stop must leave alone.
    pub(crate) others: &'a [Spared],
}

/// Something of another service that a stop could take with it.
pub(crate) enum Spared {
    Mountpoint(PathBuf),
    Unit(String),
}

impl StopContext<'_> {
    /// Trusts the result of the stop, for a part whose check cannot show that it is gone.
    pub(super) fn believe_stop(self) -> StepResult {
        if self.has_stopped || !self.started {
            Ok(())
        } else {
            Err("Belay can confirm that it has stopped only if its stop action succeeds".to_owned())
        }
    }
}
