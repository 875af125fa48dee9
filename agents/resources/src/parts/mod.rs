//! What a resource is on this host. Most resources have one part; a list of units has several, and a group none.
//!
//! Records contain parts, and later versions must read them: each new field needs a default.

pub(crate) mod address;
mod drbd;
pub(crate) mod mount;
pub(crate) mod nfs_server;
pub(crate) mod ocf;
mod ocf_parameters;
mod other_mounts;
pub(crate) mod script;
pub(crate) mod unit;
mod unit_members;

use crate::Outcome;
use crate::host::events::Topic;
use crate::host::program::Runner;
use crate::host::{processes, systemd};
use belay_proto::tree::{Check, Claim, Resource, ResourceKind};
use serde::{Deserialize, Serialize};
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

/// How long the processes that a stop has left may take to end after SIGTERM.
const LEFTOVERS_END_WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Part {
    Address(address::Address),
    Mount(mount::Mount),
    Script(script::Script),
    Unit(unit::Unit),
    Ocf(ocf::Ocf),
    Drbd(drbd::Drbd),
}

/// What the agent does with each kind of part.
pub(crate) trait Actions {
    /// Equal for parts that are the same thing on the host. It may contain passwords, and must be the same in later versions.
    fn identity(&self) -> String;

    /// Fails if the part must not start. No stop follows then.
    fn may_start(&self, _runner: &Runner) -> Outcome {
        Ok(())
    }

    fn start(&self, runner: &Runner) -> Outcome;

    /// Its result only explains why [`Self::is_gone`] fails afterwards.
    fn stop(&self, runner: &Runner, context: StopContext) -> Outcome;

    /// Fails unless the agent sees that nothing of the part is left. It changes nothing.
    fn is_gone(&self, runner: &Runner, context: StopContext) -> Outcome;

    /// A regular check.
    fn check(&self, runner: &Runner, _check: Check) -> Outcome {
        self.quick_check(runner)
    }

    /// A cheap check, after an event of [`Self::topic`].
    fn quick_check(&self, _runner: &Runner) -> Outcome {
        Ok(())
    }

    /// Whether a part that fails its check looks as if an administrator or a package had stopped it.
    fn was_stopped_cleanly(&self, _runner: &Runner) -> bool {
        false
    }

    /// What to tell the administrator if a program runs that the agent has not started.
    fn runs_unmanaged(&self, _runner: &Runner) -> Option<String> {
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

/// What the record says about a part that is to stop.
#[derive(Clone, Copy, Default)]
pub(crate) struct StopContext<'a> {
    /// Whether its start succeeded.
    pub(crate) started: bool,
    /// Whether another resource of the service still has the same claim, as two subvolumes of one device do.
    pub(crate) claim_stays: bool,
    /// Whether it is an export whose file system stays mounted, for a service that runs on.
    pub(crate) keeps_locks: bool,
    /// Whether its stop has just reported success.
    pub(crate) has_stopped: bool,
    /// The mounts and units of the other services on this host, which the stop must leave alone.
    pub(crate) others: &'a [Part],
}

impl StopContext<'_> {
    /// For a part whose check cannot show that it is gone.
    fn believe_stop(self) -> Outcome {
        if self.has_stopped || !self.started {
            Ok(())
        } else {
            Err("only a stop that succeeds shows that it is gone".to_owned())
        }
    }
}

/// Whether one of these resources mounts the file system of a path.
pub(crate) fn is_on_mount_of(resources: &[Resource], path: &str) -> bool {
    resources.iter().any(|it| match &it.kind {
        ResourceKind::Mount(mount) => Path::new(path).starts_with(&mount.mountpoint),
        ResourceKind::Ocf(ocf) => ocf.parameters.get("directory").is_some_and(|it| Path::new(path).starts_with(it)),
        _ => false,
    })
}

impl Deref for Part {
    type Target = dyn Actions;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Address(part) => part,
            Self::Mount(part) => part,
            Self::Script(part) => part,
            Self::Unit(part) => part,
            Self::Ocf(part) => part,
            Self::Drbd(part) => part,
        }
    }
}

impl Part {
    /// The parts of a resource, in the order of their starts. The resources before it must run.
    pub(crate) fn all_of(service: &str, resource: &Resource, runner: &Runner) -> Outcome<Vec<Self>> {
        Ok(match &resource.kind {
            ResourceKind::Address(wanted) => vec![Self::Address(address::Address::place(wanted)?)],
            ResourceKind::Mount(wanted) => vec![Self::Mount(mount::Mount::place(wanted, runner)?)],
            ResourceKind::Script { file } => match script::unit_of(file, runner)? {
                Some(name) => vec![Self::Unit(unit::Unit::find(&name, runner)?)],
                None => vec![Self::Script(script::Script::find(file, runner)?)],
            },
            ResourceKind::Units { names } => unit::names_here(names, runner)
                .iter()
                .map(|name| Self::of_unit(name, runner))
                .collect::<Outcome<_>>()?,
            ResourceKind::Ocf(wanted) => vec![Self::Ocf(ocf::Ocf::find(service, &resource.id, wanted)?)],
            ResourceKind::Drbd { resource } => vec![Self::Drbd(drbd::Drbd { resource: resource.clone() })],
            ResourceKind::Group => Vec::new(),
        })
    }

    fn of_unit(name: &str, runner: &Runner) -> Outcome<Self> {
        let properties = systemd::Unit::read(name, runner)?;
        match properties.init_script() {
            // The script alone would lack the user or the limits that a drop-in sets.
            Some(file) if !properties.get("DropInPaths").contains(name) => {
                script::Script::find(file, runner).map(Self::Script)
            }
            _ => unit::Unit::of(name, &properties).map(Self::Unit),
        }
    }

    /// Completes a part with what only the moment before its start shows.
    pub(crate) fn prepare(
        &mut self,
        check_limit: Duration,
        stop_limit: Duration,
        others: &[Self],
        runner: &Runner,
    ) -> Outcome {
        match self {
            Self::Script(script) => script.stop_unmanaged(check_limit, stop_limit, runner)?,
            // systemd restarts no unit that a target only wants.
            Self::Unit(unit) if unit.is_target() => {
                unit.stop(runner, StopContext { others, ..StopContext::default() })?
            }
            Self::Ocf(ocf) => ocf.complete_parameters(&runner.renewed(check_limit)),
            _ => {}
        }
        Ok(())
    }

    /// Whether the processes that its start leaves belong to it. The helper of a mount may start daemons for the whole host.
    pub(crate) fn owns_processes(&self) -> bool {
        matches!(self, Self::Script(_) | Self::Ocf(_))
    }

    /// Ends what its start has left running.
    pub(crate) fn end_processes(&self, runner: &Runner) -> Outcome {
        if self.owns_processes() { runner.kept().end(LEFTOVERS_END_WITHIN) } else { Ok(()) }
    }

    /// Fails unless the part and all its processes are gone. An action that is stuck could still bring it back.
    pub(crate) fn confirm_gone(&self, runner: &Runner, context: StopContext) -> Outcome {
        runner.end_actions()?;
        let left = if self.owns_processes() { runner.kept().members() } else { Vec::new() };
        if !left.is_empty() {
            return Err(format!("{} still runs", processes::describe(&left)));
        }
        self.is_gone(runner, context)?;
        runner.kept().forget();
        Ok(())
    }
}
