//! A systemd unit.

use super::actions::{Actions, LEFTOVERS_END_WITHIN, Spared, StopContext};
use super::unit_members;
use crate::host::events::Topic;
use crate::host::program::{Program, Runner};
use crate::host::{processes, systemd};
use crate::log;
use crate::step::StepResult;
use belay_proto::text::command;
use belay_system::process::Stat;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time for systemd to notice that the agent has killed the processes of a unit.
const SETTLES_WITHIN: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unit {
    /// Its primary name. D-Bus signals are not sent for aliases.
    pub(crate) name: String,
    /// Whether systemd orders it after `belayd`. It then cannot be made to stop after `belayd` at shutdown, because
    /// that would be an ordering cycle.
    follows_belayd: bool,
}

impl Unit {
    pub(crate) fn find(name: &str, runner: &Runner) -> StepResult<Self> {
        Self::of(name, &systemd::Unit::read(name, runner)?)
    }

    pub(super) fn of(name: &str, unit: &systemd::Unit) -> StepResult<Self> {
        let is_late = |other| matches!(other, "belayd.service" | "multi-user.target" | "graphical.target");
        // Refuse an umbrella unit for template instances, such as Debian's `postgresql.service`. It runs nothing
        // itself, stays active when the server crashes, and stops before the server has.
        let template = unit.get("Id").replace(".service", "@");
        if let Some(instance) =
            unit.get("ConsistsOf").split(' ').find(|other| other.starts_with(&template) && !other.is_empty())
        {
            return Err(format!("the unit {name} only stands for others; name the real one, such as {instance}"));
        }
        match unit.get("LoadState") {
            "loaded" => {
                Ok(Self { name: unit.get("Id").to_owned(), follows_belayd: unit.get("After").split(' ').any(is_late) })
            }
            "not-found" => Err(format!("the unit {name} does not exist; install it on this host")),
            "masked" => Err(format!("the unit {name} is masked; run: systemctl unmask {}", systemd::argument(name))),
            _ => Err(format!("systemd cannot load the unit {name}; see: systemctl status {}", systemd::argument(name))),
        }
    }

    pub(super) fn is_target(&self) -> bool {
        self.name.ends_with(".target")
    }

    fn systemctl(&self, words: &[&str], runner: &Runner) -> StepResult {
        let title = format!("systemctl {} {}", words.first().unwrap_or(&""), self.name);
        let program = Program::new(&[&["systemctl"], words, &["--", &self.name]].concat()).titled(title);
        runner.run(program)?.success().map(drop)
    }
}

/// The names of a resource's units on this host. The configuration uses Debian's names for Samba, so translate those
/// where needed, and leave out the NetBIOS daemon if it is disabled.
pub(crate) fn names_here(names: &[String], runner: &Runner) -> Vec<String> {
    if names != ["smbd.service", "nmbd.service"] {
        return names.to_vec();
    }
    let exists = |name| systemd::Unit::read(name, runner).is_ok_and(|unit| unit.get("LoadState") != "not-found");
    let mut names = if !exists("smbd.service") && exists("smb.service") {
        vec!["smb.service".to_owned(), "nmb.service".to_owned()]
    } else {
        names.to_vec()
    };
    let setting = runner.output(&["testparm", "-s", "--parameter-name=disable netbios"]).unwrap_or_default();
    if setting.lines().any(|line| line == "Yes") {
        names.pop();
    }
    names
}

/// The member units that stop together with `unit`, except for those that another service on this host runs.
fn own_members(unit: &systemd::Unit, context: StopContext, runner: &Runner) -> StepResult<Vec<systemd::Unit>> {
    let mut members = unit_members::of(unit, runner)?;
    members
        .retain(|member| !context.others.iter().any(|it| matches!(it, Spared::Unit(name) if name == member.get("Id"))));
    Ok(members)
}

/// Kills the processes that the stop of a unit has left in its control group.
fn kill_leftovers(name: &str, grace: Duration, runner: &Runner) -> StepResult {
    let runner = runner.with_fresh_timeout(SETTLES_WITHIN + LEFTOVERS_END_WITHIN);
    loop {
        let unit = systemd::Unit::read(name, &runner)?;
        // systemd has refused the stop, so the program has had no chance to shut down cleanly. Do not kill it.
        if unit.get("ActiveState") == "active" && !unit.has_job() {
            return Ok(());
        }
        processes::terminate(|| processes_of(&unit), grace)?;
        if !unit.has_job() || !runner.pause(Duration::from_millis(100)) {
            return Ok(());
        }
    }
}

fn ensure_gone(unit: &systemd::Unit) -> StepResult {
    let (name, state) = (unit.get("Id"), unit.get("ActiveState"));
    if !unit.is_stopped() {
        return Err(format!("{name} is still {state}; see: systemctl status {}", systemd::argument(name)));
    }
    let left = processes_of(unit);
    if left.is_empty() { Ok(()) } else { Err(format!("{} of {name} still runs", processes::describe(&left))) }
}

fn processes_of(unit: &systemd::Unit) -> Vec<Stat> {
    match unit.get("ControlGroup") {
        "" | "/" => Vec::new(),
        // The whole path, because a container may have a unit of the same name.
        path => processes::in_cgroup(path),
    }
}

impl Actions for Unit {
    fn identity(&self) -> String {
        format!("unit {}", self.name)
    }

    fn start(&self, runner: &Runner) -> StepResult {
        if self.follows_belayd {
            log::warn(format_args!("{} starts after belayd, so at shutdown systemd stops it first", self.name));
        } else {
            systemd::stop_after_belayd(&self.name, runner);
        }
        // This also resets the start rate limit and `NRestarts`. Ignore the error, which occurs for a unit that systemd
        // has not loaded.
        let _ = self.systemctl(&["reset-failed"], runner);
        // Use `restart`: if the unit is already active, it was started before the resources that it depends on.
        self.systemctl(&["restart"], runner)
            .and_then(|()| self.quick_check(runner))
            .map_err(|error| format!("{error}; see: {}", command(&["journalctl", "-u", &self.name])))
    }

    fn stop(&self, runner: &Runner, context: StopContext) -> StepResult {
        // During a shutdown, the stop job would be ordered after that of `belayd`, which is waiting for this stop.
        // Ignore dependencies to avoid the deadlock.
        let mode =
            if systemd::is_shutting_down(runner) { "--job-mode=ignore-dependencies" } else { "--job-mode=replace" };
        // Stop its sockets first, or the next client would activate the unit again.
        let unit = systemd::Unit::read(&self.name, runner)?;
        let triggers = unit.related(&["TriggeredBy"]);
        let sockets: Vec<&str> =
            triggers.iter().map(String::as_str).filter(|other| other.ends_with(".socket")).collect();
        if !sockets.is_empty() {
            let _ = runner.run(Program::new(&[&["systemctl", "stop", mode, "--"], &sockets[..]].concat()));
        }
        let mut stopped = self.systemctl(&["stop", mode], runner);
        let members = own_members(&unit, context, &runner.with_fresh_timeout(runner.limit))?;
        let members: Vec<&str> = members.iter().map(|member| member.get("Id")).collect();
        if !members.is_empty() {
            stopped =
                stopped.and(runner.output(&[&["systemctl", "stop", mode, "--"], &members[..]].concat()).map(drop));
        }
        let grace = if stopped.is_ok() { LEFTOVERS_END_WITHIN } else { Duration::ZERO };
        [self.name.as_str()].iter().chain(&members).try_for_each(|name| kill_leftovers(name, grace, runner))?;
        stopped
    }

    fn ensure_gone(&self, runner: &Runner, context: StopContext) -> StepResult {
        let unit = systemd::Unit::read(&self.name, runner)?;
        ensure_gone(&unit)?;
        own_members(&unit, context, runner)?.iter().try_for_each(ensure_gone)
    }

    fn was_stopped_cleanly(&self, runner: &Runner) -> bool {
        let Ok(unit) = systemd::Unit::read(&self.name, runner) else { return false };
        let unit = unit_members::failed(&unit, runner).ok().flatten().unwrap_or(unit);
        matches!((unit.get("Result"), unit.get("NRestarts")), ("success" | "", "0" | ""))
    }

    fn describe_if_unmanaged(&self, runner: &Runner) -> Option<String> {
        let unit = systemd::Unit::read(&self.name, runner).ok()?;
        (unit.get("ActiveState") == "active").then(|| {
            format!("{} is active; run on that host: systemctl stop {}", self.name, systemd::argument(&self.name))
        })
    }

    fn quick_check(&self, runner: &Runner) -> StepResult {
        let unit = systemd::Unit::read(&self.name, runner)?;
        let unit = unit_members::failed(&unit, runner)?.unwrap_or(unit);
        let name = unit.get("Id");
        if !matches!(unit.get("NRestarts"), "" | "0") || unit.get("SubState").starts_with("auto-restart") {
            return Err(format!("{name} has exited, and systemd is restarting it or has restarted it"));
        }
        match (unit.get("ActiveState"), unit.get("Result")) {
            ("active" | "reloading" | "refreshing", _) => Ok(()),
            // An administrator or a package is restarting or stopping the unit. Another event triggers a check when the
            // job has finished.
            (_, "success" | "") if unit.has_job() => Ok(()),
            (state, "success" | "") => Err(format!("{name} is {state}")),
            (_, result) => Err(format!("{name} has failed ({result})")),
        }
    }

    fn topic(&self) -> Option<Topic> {
        Some(Topic::unit(&self.name))
    }
}
