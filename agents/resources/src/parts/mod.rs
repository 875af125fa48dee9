//! The *parts* of a resource: the concrete things that it consists of on this host, such as an address on a particular
//! interface.
//!
//! Most resources have one part; a list of units has several, and a group none. Each type of part implements `Actions`.
//!
//! Parts are stored in records, which the agent must still be able to read after an upgrade, so each new field needs a
//! default.

pub(crate) mod actions;
pub(crate) mod address;
pub(crate) mod drbd;
pub(crate) mod mount;
pub(crate) mod nfs_server;
pub(crate) mod ocf;
mod ocf_parameters;
mod other_mounts;
pub(crate) mod script;
pub(crate) mod unit;
mod unit_members;

use crate::host::program::Runner;
use crate::host::{processes, systemd};
use crate::step::StepResult;
use actions::{Actions, LEFTOVERS_END_WITHIN, Spared, StopContext};
use belay_proto::tree::{Resource, ResourceKind};
use serde::{Deserialize, Serialize};
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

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
    /// Resolves a resource into its parts, in start order. The resources before it must be running, since they may
    /// provide its device or script.
    pub(crate) fn all_of(service: &str, resource: &Resource, runner: &Runner) -> StepResult<Vec<Self>> {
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
                .collect::<StepResult<_>>()?,
            ResourceKind::Ocf(wanted) => vec![Self::Ocf(ocf::Ocf::find(service, &resource.id, wanted)?)],
            ResourceKind::Drbd { resource } => vec![Self::Drbd(drbd::Drbd { resource: resource.clone() })],
            ResourceKind::Group => Vec::new(),
        })
    }

    fn of_unit(name: &str, runner: &Runner) -> StepResult<Self> {
        let properties = systemd::Unit::read(name, runner)?;
        match properties.init_script() {
            // Run a generated unit as its init script, whose `status` notices a crash. But keep the unit if it has a
            // drop-in, because the script alone would lack the user or the limits that this sets.
            Some(file) if !properties.get("DropInPaths").contains(name) => {
                script::Script::find(file, runner).map(Self::Script)
            }
            _ => unit::Unit::of(name, &properties).map(Self::Unit),
        }
    }

    /// Prepares a part just before its start: stops an instance that is already running, or determines missing
    /// parameters.
    pub(crate) fn prepare(
        &mut self,
        check_limit: Duration,
        stop_limit: Duration,
        others: &[Spared],
        runner: &Runner,
    ) -> StepResult {
        match self {
            Self::Script(script) => script.stop_unmanaged(check_limit, stop_limit, runner)?,
            // Restarting a target does not restart the units that it merely wants, so stop them explicitly.
            Self::Unit(unit) if unit.is_target() => {
                unit.stop(runner, StopContext { others, ..StopContext::default() })?
            }
            Self::Ocf(ocf) => ocf.complete_parameters(&runner.with_fresh_timeout(check_limit)),
            _ => {}
        }
        Ok(())
    }

    /// Whether the processes that its start leaves belong to the part. That is false for a mount, whose helper may
    /// start daemons that serve the whole host.
    pub(crate) fn owns_processes(&self) -> bool {
        matches!(self, Self::Script(_) | Self::Ocf(_))
    }

    /// Kills the processes that its start has left running.
    pub(crate) fn kill_kept_processes(&self, runner: &Runner) -> StepResult {
        if self.owns_processes() { runner.kept().kill(LEFTOVERS_END_WITHIN) } else { Ok(()) }
    }

    /// Fails unless the part and all its processes are gone. That includes earlier actions: one that is stuck in the
    /// kernel could still complete, and bring the part back.
    pub(crate) fn confirm_gone(&self, runner: &Runner, context: StopContext) -> StepResult {
        runner.kill_earlier_actions()?;
        let left = if self.owns_processes() { runner.kept().members() } else { Vec::new() };
        if !left.is_empty() {
            return Err(format!("{} still runs", processes::describe(&left)));
        }
        self.ensure_gone(runner, context)?;
        runner.kept().forget();
        Ok(())
    }
}
