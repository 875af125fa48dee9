//! Asks the fence agents of a configuration for their parameters, and for the power status of hosts.

use super::metadata;
use belay_config::model::{Device, FenceDevice};
use belay_config::{Cluster, FenceAgent};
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
const STATUS_WITHIN: Duration = Duration::from_secs(300);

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

/// Runs the agent's `status` action to test that these arguments work. The power state itself is ignored.
///
/// # Errors
/// The last line of the agent's error output.
pub(crate) fn status(agent: &str, arguments: &[(String, String)]) -> Result<(), String> {
    ask_for_power(agent, arguments, STATUS_WITHIN).map(drop)
}

/// Whether a configured device says that this host is on. The agent gets its arguments in the same order as from the
/// daemon.
///
/// # Errors
/// The last line of the agent's error output, without passwords.
pub(crate) fn is_on(device: &FenceDevice, used: &Device, host: &str, within: Duration) -> Result<bool, String> {
    let mut arguments = used.arguments.clone();
    if !arguments.iter().any(|(key, _)| key == "nodename") {
        arguments.push(("nodename".to_owned(), host.to_owned()));
    }
    arguments.extend(device.arguments.iter().cloned());
    // An agent obeys the last action on its input. An `action` in the configuration, or one injected after a line break
    // in a value, would override `status` and could power the host off.
    arguments.retain(|(key, _)| key != "action" && key != "option");
    if let Some((key, _)) = arguments.iter().find(|(_, value)| value.contains(['\n', '\r'])) {
        return Err(format!("attribute {key} contains a line break: remove it in cluster.conf"));
    }
    ask_for_power(&device.agent, &arguments, within).map_err(|why| Secrets::of_arguments(&arguments).hide_output(&why))
}

fn ask_for_power(agent: &str, arguments: &[(String, String)], within: Duration) -> Result<bool, String> {
    let program = find(agent).ok_or_else(|| format!("{agent} is not installed"))?;
    let input: String = arguments.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    let program = Program::new(program, within).input(format!("action=status\n{input}"));
    // Run it in the foreground, because a `passwd_script` may prompt on the terminal.
    let output = program.in_foreground().run().map_err(|error| error.to_string())?;
    match output.status.code() {
        Some(0) => Ok(true),
        // Exit status 2 means "off", but some agents also use it for bad arguments, and then print "Failed:".
        Some(2) if !output.stderr.contains("Failed:") => Ok(false),
        _ => Err(cause_in(&output.stderr).to_owned()),
    }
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
