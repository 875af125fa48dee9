//! Asks the fence agents of a configuration for their parameters, and for the power status of hosts.

use super::metadata;
use crate::shared::paths::shipped;
use belay_config::fence_call::{self, Power};
use belay_config::model::{Device, FenceDevice};
use belay_config::{Cluster, FenceAgent};
use belay_system::certificate::Certificate;
use belay_system::program::Program;
use belay_system::secrets::Secrets;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

/// The directories that are searched for agents after `PATH`, which lacks `sbin` for some users.
pub(super) const FOLDERS: &str = "/usr/sbin:/usr/bin:/sbin:/bin";
/// The timeout for a status query. It is only a backstop: agents have their own timeouts, which are much shorter unless
/// the administrator has raised them.
pub(crate) const STATUS_WITHIN: Duration = Duration::from_secs(300);

/// Fetches the metadata of the agents that the configuration names. Agents that do not answer are omitted.
///
/// Only programs whose names begin with `fence_` are run, because the file may come from someone else and name a
/// program such as `reboot` as its agent.
pub(crate) fn ask(cluster: &Cluster) -> BTreeMap<String, FenceAgent> {
    ask_named(cluster.fence_devices.values().map(|device| device.agent.as_str()))
}

/// Like `ask`, for the agents with these names.
pub(crate) fn ask_named<'a>(names: impl IntoIterator<Item = &'a str>) -> BTreeMap<String, FenceAgent> {
    let names = names.into_iter().filter(|name| name.starts_with("fence_") && !name.contains('/'));
    let names: BTreeSet<String> = names.map(str::to_owned).collect();
    let (mut agents, mut installed) = (BTreeMap::new(), Vec::new());
    for name in names {
        match find(&name) {
            None => drop(agents.insert(name, FenceAgent::Missing)),
            Some(program) => installed.push((name, Program::new(program, metadata::TIMEOUT))),
        }
    }
    // Pass the action on standard input, as the daemon does.
    let answers = metadata::of_all(installed, "action=metadata\n");
    agents.extend(answers.into_iter().filter_map(|(name, text)| Some((name, FenceAgent::of_metadata(&text)?))));
    agents
}

pub(crate) fn find(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(std::env::split_paths(FOLDERS)).collect::<Vec<_>>();
    let executable = |file: &PathBuf| file.metadata().is_ok_and(|m| m.is_file() && m.permissions().mode() & 0o111 != 0);
    folders.into_iter().filter(|folder| folder.is_absolute()).map(|folder| folder.join(name)).find(executable)
}

/// Why a fence agent could not tell the power state.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", cause_in(.said))]
pub(crate) struct NoStatus {
    /// The agent's error output, without passwords.
    pub(crate) said: String,
}

impl NoStatus {
    pub(crate) fn because(cause: &(impl ToString + ?Sized)) -> Self {
        Self { said: cause.to_string() }
    }
}

/// What a device says about this host. The agent gets the same input as from the daemon.
pub(crate) fn power(device: &FenceDevice, used: &Device, host: &str, within: Duration) -> Result<Power, NoStatus> {
    let arguments = fence_call::arguments(used, device, host).map_err(|error| NoStatus::because(&error))?;
    let program = find(&device.agent).ok_or_else(|| NoStatus { said: format!("{} is not installed", device.agent) })?;
    if let Some((endpoint, fingerprint)) = fence_call::confirmed_certificate(&arguments) {
        Certificate::confirm(&endpoint, fingerprint, within).map_err(|error| NoStatus::because(&error))?;
    }
    let wrapper = shipped(fence_call::IPMITOOL_WRAPPER).filter(|path| path.exists());
    let input = fence_call::input(&device.agent, &fence_call::with_action(&arguments, "status"), wrapper.as_deref());
    let program = Program::new(program, within).input(input.text);
    let program = input.variable.into_iter().fold(program, |program, (name, value)| program.env(name, value));
    // Run it in the foreground, because a `passwd_script` may prompt on the terminal.
    let ended = program.in_foreground().run().map_err(|error| NoStatus::because(&error))?;
    fence_call::power(ended.status.code(), &format!("{}\n{}", ended.stdout, ended.stderr))
        .ok_or_else(|| NoStatus { said: Secrets::of_arguments(&arguments).hide_output(&ended.stderr) })
}

/// What a device that is not configured yet says about this host.
pub(crate) fn power_by(agent: &str, arguments: &[(String, String)], host: &str) -> Result<Power, NoStatus> {
    let device = FenceDevice { name: String::new(), agent: agent.to_owned(), arguments: arguments.to_vec() };
    power(&device, &Device { fence_device: String::new(), arguments: Vec::new() }, host, STATUS_WITHIN)
}

/// The last line that explains a failure. The agents' library ends many messages with a hint at its help.
fn cause_in(said: &str) -> &str {
    let mut lines = said.lines().map(str::trim).rev();
    lines.find(|line| !line.is_empty() && !line.ends_with("Please use '-h' for usage")).unwrap_or("it gives no reason")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_cause_of_a_failure_is_not_the_hint_at_the_help() {
        let said = "ERROR: Unable to get PowerState\n\nERROR: Please use '-h' for usage\n\n";
        assert_eq!(super::cause_in(said), "ERROR: Unable to get PowerState");
    }
}
