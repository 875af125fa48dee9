//! The primary role of a DRBD resource.

use super::actions::{Actions, StopContext};
use crate::host::program::{Program, Runner};
use crate::step::StepResult;
use belay_proto::text::command;
use belay_proto::tree::Check;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Drbd {
    pub(crate) resource: String,
}

impl Drbd {
    /// Whether the resource is primary here, or `None` if it is not up. Asks the kernel, so it does not depend on
    /// DRBD's configuration files.
    fn is_primary(&self, runner: &Runner) -> StepResult<Option<bool>> {
        if !Path::new("/proc/drbd").exists() {
            return Ok(None);
        }
        let status = runner.run(Program::new(&["drbdsetup", "status", &self.resource]))?;
        if status.output.contains("No such resource") {
            return Ok(None);
        }
        // The first role is that of this host.
        match status.success()?.split_whitespace().find_map(|word| word.strip_prefix("role:")) {
            Some(role) => Ok(Some(role != "Secondary")),
            None => Err(format!("drbdsetup status {} shows no role", self.resource)),
        }
    }

    /// Why the resource must not be promoted, if it is up here: DRBD would let a primary go on writing without its peer,
    /// whose outdated disk still counts as up to date.
    pub(crate) fn refusal(&self, runner: &Runner) -> StepResult<Option<String>> {
        if self.is_primary(runner)?.is_none() || is_guarded(&runner.output(&["drbdsetup", "show", &self.resource])?) {
            return Ok(None);
        }
        Ok(Some(format!(
            "DRBD cannot tell whether its disk is outdated. On all hosts, give the resource 'quorum majority' (DRBD 9), or \
             'fencing resource-and-stonith' and Belay's drbd-fence-peer as its fence-peer handler (only DRBD 8.4). \
             Then run: {}",
            command(&["drbdadm", "adjust", &self.resource])
        )))
    }

    fn drbdadm(&self, action: &str, runner: &Runner) -> StepResult {
        let program = Program::new(&["drbdadm", action, &self.resource]).titled(format!("drbdadm {action}"));
        let ended = runner.run(program)?;
        // Pick the line with the cause, because the last line of `drbdadm` only repeats the command.
        let cause = ended.output.lines().find(|line| line.contains("failed")).map(ToOwned::to_owned);
        ended.success().map(drop).map_err(|error| cause.unwrap_or(error))
    }

    /// Retries a change of role until the timeout. A dead peer may still count as primary for some seconds, and udev
    /// may have the device open.
    fn retry_until_timeout(&self, action: &str, runner: &Runner) -> StepResult {
        let mut previous_error = None;
        while let Err(error) = self.drbdadm(action, runner) {
            if !runner.pause(Duration::from_millis(250)) {
                let status = command(&["drbdadm", "status", &self.resource]);
                return Err(format!("{}; see: {status}", runner.with_cause(error, previous_error)));
            }
            previous_error = Some(error);
        }
        Ok(())
    }
}

/// Whether the output of `drbdsetup show` has a quorum, or a fencing policy that suspends I/O until its handler succeeds.
/// `resource-only` does not, so a primary would acknowledge writes that its peer lacks.
fn is_guarded(settings: &str) -> bool {
    settings.lines().any(|line| match Vec::from_iter(line.split(';').next().unwrap_or(line).split_whitespace())[..] {
        ["fencing", policy] => policy == "resource-and-stonith",
        ["quorum", votes] => !["off", "1"].contains(&votes),
        _ => false,
    })
}

impl Actions for Drbd {
    fn identity(&self) -> String {
        format!("drbd {}", self.resource)
    }

    fn start(&self, runner: &Runner) -> StepResult {
        let is_primary = self.is_primary(runner)?;
        if is_primary.is_none() {
            self.drbdadm("up", runner)?;
        }
        if is_primary != Some(true)
            && let Some(refusal) = self.refusal(runner)?
        {
            return Err(refusal);
        }
        self.retry_until_timeout("primary", runner)
    }

    fn stop(&self, runner: &Runner, _context: StopContext) -> StepResult {
        if self.is_primary(runner)? == Some(true) { self.retry_until_timeout("secondary", runner) } else { Ok(()) }
    }

    fn ensure_gone(&self, runner: &Runner, _context: StopContext) -> StepResult {
        match self.is_primary(runner)? {
            Some(true) => Err(format!(
                "{} is still primary; run: {}",
                self.resource,
                command(&["drbdadm", "secondary", &self.resource])
            )),
            _ => Ok(()),
        }
    }

    fn check(&self, runner: &Runner, _check: Check) -> StepResult {
        match self.is_primary(runner)? {
            Some(true) => Ok(()),
            _ => Err(format!("{} is no longer primary", self.resource)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quorum_or_suspended_io_keeps_an_outdated_disk_from_being_promoted() {
        for (name, value, expected) in [
            ("fencing", "resource-and-stonith;", true),
            ("fencing", "resource-only;", false),
            ("fencing", "dont-care; # default", false),
            ("quorum", "majority;", true),
            ("quorum", "2;", true),
            ("quorum", "1;", false),
            ("quorum", "off; # default", false),
            ("quorum-minimum-redundancy", "2;", false),
            ("on-no-quorum", "io-error;", false),
        ] {
            let shown = format!("resource quorum {{\n    options {{\n        {name:16}\t{value}\n    }}\n}}\n");
            assert_eq!(is_guarded(&shown), expected, "{shown}");
        }
    }
}
