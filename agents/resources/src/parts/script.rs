//! An init script, with the exit statuses of the LSB.

use super::{Actions, StopContext};
use crate::Outcome;
use crate::host::program::{Ended, Program, Role, Runner};
use crate::host::systemd;
use belay_proto::tree::Check;
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Script {
    file: String,
}

/// The name that systemd would give the unit of a script in `/etc/init.d`.
pub(crate) fn unit_name(file: &str) -> Option<String> {
    let name = file.strip_prefix("/etc/init.d/").or_else(|| file.strip_prefix("/etc/rc.d/init.d/"))?;
    systemd::is_there().then(|| format!("{}.service", name.trim_end_matches(".sh")))
}

/// The unit that runs instead of a script. One that systemd has generated from the script does not count: it stays active when
/// the program dies.
pub(crate) fn unit_of(file: &str, runner: &Runner) -> Outcome<Option<String>> {
    let Some(name) = unit_name(file) else { return Ok(None) };
    let unit = systemd::Unit::read(&name, runner)?;
    Ok((unit.get("LoadState") != "not-found" && !unit.get("SourcePath").contains("/init.d/")).then_some(name))
}

impl Script {
    pub(crate) fn find(file: &str, runner: &Runner) -> Outcome<Self> {
        if !file.starts_with('/') || runner.run(Program::new(&["test", "-x", file]))?.code != Some(0) {
            return Err(format!("the script {file} is missing or not executable; install it on this host"));
        }
        Ok(Self { file: file.to_owned() })
    }

    fn run(&self, action: &str, role: Role, runner: &Runner) -> Outcome<Ended> {
        let mut program = Program::new(&[&self.file, action]).titled(format!("{} {action}", self.file));
        // The distributions' shell functions would pass the action on to systemd.
        program.environment = ["SYSTEMCTL_SKIP_REDIRECT", "_SYSTEMCTL_SKIP_REDIRECT"]
            .map(|name| (name.to_owned(), "true".to_owned()))
            .into();
        runner.run(Program { role, ..program })
    }
}

impl Actions for Script {
    fn identity(&self) -> String {
        format!("script {}", self.file)
    }

    fn start(&self, runner: &Runner) -> Outcome {
        self.run("start", Role::Start, runner)?.success().map(drop)
    }

    fn stop(&self, runner: &Runner, _context: StopContext) -> Outcome {
        self.run("stop", Role::Stop, runner)?.success().map(drop)
    }

    fn is_gone(&self, runner: &Runner, context: StopContext) -> Outcome {
        let status = self.run("status", Role::Brief, runner)?;
        match status.code {
            Some(0) => Err(format!("{} status says that it still runs; stop it by hand", self.file)),
            Some(1..=3) => Ok(()),
            // A script that cannot run at all has started nothing.
            Some(_) if !context.started => Ok(()),
            _ => Err(format!("{}; it must end with status 3 when it is stopped", status.describe())),
        }
    }

    fn check(&self, runner: &Runner, _check: Check) -> Outcome {
        self.run("status", Role::Brief, runner)?.success().map(drop)
    }
}
