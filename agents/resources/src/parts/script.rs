//! An LSB init script.
//!
//! Many scripts have a `status` that always exits with 0, even after a stop. Believing that would turn each stop into a
//! failed one, which can get the host fenced. Ignoring `status` would miss a daemon that has really survived. So the
//! agent learns for each script whether its `status` can be trusted (`Trust`).

use super::actions::{Actions, StopContext};
use crate::child::tasks;
use crate::host::has_systemd;
use crate::host::program::{Ended, Program, Role, Runner};
use crate::host::systemd;
use crate::log;
use crate::step::StepResult;
use belay_proto::text::command;
use belay_proto::tree::Check;
use belay_system::lock;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// The exit status of `status` after a stop. After a crash it is 1 or 2, because a pid file or a lock is left.
const NOT_RUNNING: i32 = 3;
/// How long to wait for `status` to change after a `stop`, where the full timeout does not apply. The daemon may still
/// be exiting when `stop` returns.
const ENDS_WITHIN: Duration = Duration::from_secs(2);
const ASK_EVERY: Duration = Duration::from_millis(250);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Script {
    file: String,
    /// Whether `status` still said "running" after the stop that preceded the start. If so, it proves nothing after the
    /// next stop either.
    #[serde(default)]
    always_runs: bool,
}

/// What the agent has learned about a script's `status` since it started. Trust only ever advances to a later variant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Trust {
    Unknown,
    /// It said "running" throughout the timeout of a stop.
    AlwaysZero,
    /// It has exited with 1 or 2, so it is not constant. But a script that only checks something, and has no daemon to
    /// stop, does that too.
    CanFail,
    /// It has said "stopped", so its "running" means that a program runs.
    Truthful,
}

fn trust_by_file() -> MutexGuard<'static, BTreeMap<String, Trust>> {
    static FILES: Mutex<BTreeMap<String, Trust>> = Mutex::new(BTreeMap::new());
    lock(&FILES)
}

/// The name that systemd would give the unit of a script in `/etc/init.d`.
pub(crate) fn unit_name(file: &str) -> Option<String> {
    let name = file.strip_prefix("/etc/init.d/").or_else(|| file.strip_prefix("/etc/rc.d/init.d/"))?;
    has_systemd().then(|| format!("{}.service", name.trim_end_matches(".sh")))
}

/// The native unit that replaces an init script, if there is one. A unit that systemd has generated from the script
/// does not count.
pub(crate) fn unit_of(file: &str, runner: &Runner) -> StepResult<Option<String>> {
    let Some(name) = unit_name(file) else { return Ok(None) };
    let unit = systemd::Unit::read(&name, runner)?;
    Ok((unit.get("LoadState") != "not-found" && unit.init_script().is_none()).then_some(name))
}

impl Script {
    pub(crate) fn find(file: &str, runner: &Runner) -> StepResult<Self> {
        if !file.starts_with('/') || runner.run(Program::new(&["test", "-x", file]))?.code != Some(0) {
            return Err(format!("the script {file} is missing or not executable; install it on this host"));
        }
        Ok(Self { file: file.to_owned(), always_runs: false })
    }

    fn status(&self, runner: &Runner) -> Option<i32> {
        self.run("status", Role::Unscoped, runner).ok()?.code
    }

    fn trust(&self) -> Trust {
        trust_by_file().get(&self.file).copied().unwrap_or(Trust::Unknown)
    }

    fn learn(&self, new: Trust) {
        trust_by_file().entry(self.file.clone()).and_modify(|known| *known = new.max(*known)).or_insert(new);
    }

    /// Whether "running" from its `status` is known to mean that a program runs.
    pub(crate) fn is_truthful(&self) -> bool {
        self.trust() == Trust::Truthful
    }

    /// Fails if `status` is known to always say "running", so that no health check would notice a crash.
    pub(crate) fn ensure_checkable(&self) -> StepResult {
        if !self.always_runs || self.is_truthful() {
            return Ok(());
        }
        Err(format!("{} status ends with 0 after a stop, so Belay cannot check it; make it end with 3", self.file))
    }

    /// Stops the script's daemon before a start, if it is already running. Such a daemon was started before the
    /// resources that it depends on.
    ///
    /// If `status` keeps saying "running" afterwards and has never said anything else, the script is marked as
    /// `always_runs`. If it has, the daemon really survived, and this fails.
    pub(super) fn stop_unmanaged(
        &mut self,
        check_limit: Duration,
        stop_limit: Duration,
        runner: &Runner,
    ) -> StepResult {
        if self.status(&runner.with_fresh_timeout(check_limit)) != Some(0) {
            return Ok(());
        }
        // A failed stop is no error here: a script whose `status` is always 0 often fails when there is nothing to
        // stop.
        let has_stopped = self.run("stop", Role::Stop, runner)?.code == Some(0);
        let retry_window = runner.with_fresh_timeout(match self.trust() {
            // Wait for the full stop timeout, which delays only the first start. With a shorter wait, a daemon that
            // exits slowly would be taken for a constant `status`, and a second copy would start beside it.
            Trust::Unknown => stop_limit,
            Trust::CanFail | Trust::Truthful if has_stopped => stop_limit.max(runner.left()),
            _ => ENDS_WITHIN,
        });
        while self.status(&runner.with_fresh_timeout(check_limit)) == Some(0) {
            if !retry_window.pause(ASK_EVERY) {
                if self.trust() >= Trust::CanFail {
                    return Err(format!(
                        "{} is running outside its service, and its stop action does not stop it; stop it by hand",
                        self.file
                    ));
                }
                self.always_runs = true;
                self.learn(Trust::AlwaysZero);
                self.ensure_checkable().unwrap_or_else(log::warn);
                break;
            }
        }
        Ok(())
    }

    /// Polls `status` until it succeeds, because many scripts return before their daemon is ready. If the daemon exits
    /// instead, this returns, and the first health check reports that.
    pub(crate) fn wait_until_ready(&self, check_limit: Duration, runner: &Runner) -> StepResult {
        while !runner.kept().members().is_empty() {
            let status = self.run("status", Role::Unscoped, &runner.with_fresh_timeout(check_limit));
            let Err(error) = status.and_then(Ended::success) else { break };
            if !runner.pause(ASK_EVERY) {
                return Err(format!(
                    "after {:?}, {error}; if it needs longer, raise the timeout of its start",
                    runner.limit
                ));
            }
        }
        Ok(())
    }

    fn run(&self, action: &str, role: Role, runner: &Runner) -> StepResult<Ended> {
        let mut program = Program::new(&[&self.file, action]).titled(format!("{} {action}", self.file));
        // Without these variables, the distributions' shell functions would redirect the action to systemd.
        program.environment = ["SYSTEMCTL_SKIP_REDIRECT", "_SYSTEMCTL_SKIP_REDIRECT"]
            .map(|name| (name.to_owned(), "true".to_owned()))
            .into();
        let ended = runner.run(Program { role, ..program })?;
        match (action, ended.code) {
            ("status", Some(NOT_RUNNING)) => self.learn(Trust::Truthful),
            ("status", Some(1 | 2)) => self.learn(Trust::CanFail),
            _ => {}
        }
        Ok(ended)
    }
}

impl Actions for Script {
    fn identity(&self) -> String {
        format!("script {}", self.file)
    }

    fn start(&self, runner: &Runner) -> StepResult {
        self.run("start", Role::Start, runner)?.success().map(drop)
    }

    fn stop(&self, runner: &Runner, _context: StopContext) -> StepResult {
        self.run("stop", Role::Stop, runner)?.success().map(drop)
    }

    fn ensure_gone(&self, runner: &Runner, context: StopContext) -> StepResult {
        let status = self.run("status", Role::Unscoped, runner)?;
        match status.code {
            Some(0) if self.always_runs && !self.is_truthful() => context.believe_stop(),
            Some(0) => Err(format!("{} status says that it still runs; stop it by hand", self.file)),
            Some(1..=3) => Ok(()),
            // A script that cannot run at all has started nothing.
            Some(_) if !context.started => Ok(()),
            _ => Err(format!("{}; it must exit with status 3 when it is stopped", status.describe())),
        }
    }

    fn was_stopped_cleanly(&self, runner: &Runner) -> bool {
        // Retry once: the other party's `stop` may still be waiting for the daemon to exit, and removes the pid file
        // only afterwards.
        let is_stopped = || !runner.left().is_zero() && matches!(self.status(runner), Some(0 | NOT_RUNNING));
        is_stopped() || runner.pause(ASK_EVERY) && is_stopped()
    }

    fn describe_if_unmanaged(&self, runner: &Runner) -> Option<String> {
        // This probe runs as root on all hosts, even those that are not meant for the service, so run only a script
        // that root alone can change.
        runner.output(&[tasks::ONLY_ROOT_WRITES, &self.file]).ok()?;
        let (file, stop) = (&self.file, command(&[&self.file, "stop"]));
        (self.status(runner) == Some(0)).then(|| {
            format!(
                "{file} status says that it runs; make it exit with 3 if that is wrong, or run on that host: {stop}"
            )
        })
    }

    fn check(&self, runner: &Runner, _check: Check) -> StepResult {
        self.run("status", Role::Unscoped, runner)?.success().map(drop)
    }
}
