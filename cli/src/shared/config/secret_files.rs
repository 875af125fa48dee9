//! Reads secrets from files: `passwd_from_file=FILE` stands for `passwd` with the content of that file.
//!
//! Commands resolve this before they send a change, so the daemons only see the secret itself, and need not have the
//! file. A fence agent may have a parameter of its own with such a name. That one is passed to the agent unchanged.

use super::fence_agents;
use super::findings::cluster_of;
use super::versions::text_in_force;
use crate::shared::console::Failure;
use belay_config::edit::Attributes;
use belay_config::template::{self, secret_from_file};
use belay_config::{Cluster, FenceAgent};
use belay_system::describe;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

const PASSWORD_BYTES_MAX: u16 = u16::MAX;

/// Resolves the secrets in the `text` of a configuration or template. Relative paths start in the directory of its
/// `file`.
pub(crate) fn in_text(socket: &Path, file: &Path, text: &str) -> Result<String, String> {
    resolve(socket, file, text, |path| File::open(path))
}

fn resolve(socket: &Path, file: &Path, text: &str, open: fn(&Path) -> io::Result<File>) -> Result<String, String> {
    let mut agents = Agents::new(socket);
    template::with_secrets(
        text,
        |device, agent, parameter| agents.owns(device, agent, parameter),
        |named| secret(open(&file.with_file_name("").join(named))),
    )
    .map_err(|cause| format!("{}: {cause}", file.display()))
}

/// The content of a file as `belay config apply` would use it, for commands that only check it. A secret that cannot be
/// read is returned as a warning, because files are often checked on machines that do not have the secrets.
pub(crate) fn for_check(socket: &Path, file: &Path, bytes: &[u8]) -> (Vec<u8>, Option<String>) {
    let Ok(text) = belay_config::decode(bytes) else { return (bytes.to_vec(), None) };
    // A check reads only regular files. On a pipe it could block forever, or consume the secret that is meant for the
    // change itself.
    match resolve(socket, file, &text, belay_system::file::open) {
        // If the unresolved text is the active configuration, the agents really lack the secret, and the check must say
        // so.
        Ok(resolved) if resolved != text && !text_in_force(socket).is_ok_and(|active| active == text) => {
            (resolved.into_bytes(), None)
        }
        other => (bytes.to_vec(), other.err()),
    }
}

/// Resolves the secrets in command-line settings of a fence device. `agent` is needed only for a new device.
pub(crate) fn in_settings(
    socket: &Path,
    device: &str,
    agent: Option<&str>,
    settings: Attributes,
) -> Result<Attributes, Failure> {
    let agent = agent.or(settings.iter().find(|(name, _)| name == "agent").map(|(_, agent)| agent.as_str()));
    let (mut agents, mut resolved) = (Agents::new(socket), settings.clone());
    // An empty value removes a setting, so it names no file.
    for (name, file) in settings.iter().filter(|(_, value)| !value.is_empty()) {
        let Some(secret) = secret_from_file(name) else { continue };
        if agents.owns(device, agent, name) {
            continue;
        }
        if settings.iter().any(|(other, value)| other == secret && !value.is_empty()) {
            return Err(Failure::with_status(2, format!("both {secret} and {name} are given: remove one of them")));
        }
        resolved.retain(|(other, _)| other != secret && other != name);
        resolved.push((secret.to_owned(), of_setting(name, file)?));
    }
    Ok(resolved)
}

/// The secret in the file that a command-line setting names.
pub(crate) fn of_setting(name: &str, file: &str) -> Result<String, Failure> {
    secret(File::open(file)).map_err(|cause| Failure::of(format!("{name}: {cause}. Nothing was changed")))
}

/// Tells the parameters of fence agents from Belay's `_from_file` names. It queries the daemon and each agent lazily,
/// and at most once.
struct Agents<'a> {
    socket: &'a Path,
    active: Option<Cluster>,
    asked: BTreeMap<String, Option<FenceAgent>>,
}

impl<'a> Agents<'a> {
    fn new(socket: &'a Path) -> Self {
        Self { socket, active: None, asked: BTreeMap::new() }
    }

    /// Whether `parameter` belongs to the device's agent. If the agent cannot list its parameters on this host, those
    /// that the active configuration already passes to it count as its own, so that applying that configuration again
    /// changes nothing.
    fn owns(&mut self, device: &str, agent: Option<&str>, parameter: &str) -> bool {
        let read = || text_in_force(self.socket).ok().and_then(|text| cluster_of(&text).ok()).unwrap_or_default();
        let active = &*self.active.get_or_insert_with(read);
        let agent_of = |device: &str| active.fence_devices.get(device).map(|it| it.agent.as_str());
        let Some(agent) = agent.or(agent_of(device)) else { return false };
        let ask = || fence_agents::ask_named([agent]).remove(agent);
        if let Some(FenceAgent::Knows(known)) = self.asked.entry(agent.to_owned()).or_insert_with(ask) {
            return known.contains(parameter) || known.contains(&parameter.replace('-', "_"));
        }
        let uses = active.nodes.values().flat_map(|node| &node.methods).flat_map(|method| &method.devices);
        let of_hosts = uses.filter(|it| agent_of(&it.fence_device) == Some(agent)).flat_map(|it| &it.arguments);
        let of_devices = active.fence_devices.values().filter(|it| it.agent == agent).flat_map(|it| &it.arguments);
        of_devices.chain(of_hosts).any(|(name, _)| name == parameter)
    }
}

/// Reads the secret for a `_from_file` setting. The error does not name the file, because the administrator may have
/// written the password itself in place of the file's name.
fn secret(file: io::Result<File>) -> Result<String, String> {
    let cause = match password(file) {
        // An empty file is more likely to come from a failed step of a script than from a device without a password.
        Ok(password) if password.is_empty() => "it is empty".to_owned(),
        Ok(password) => return Ok(password),
        Err(cause) => cause,
    };
    Err(format!("cannot use that file: {cause}"))
}

/// Reads a password, which may be empty, from a file.
pub(crate) fn password(file: io::Result<File>) -> Result<String, String> {
    let mut bytes = Vec::new();
    match file.and_then(|file| file.take(PASSWORD_BYTES_MAX.into()).read_to_end(&mut bytes)) {
        Err(error) => Err(describe(&error)),
        Ok(length) if length == usize::from(PASSWORD_BYTES_MAX) => Err("it is too long for a password".to_owned()),
        Ok(_) => belay_config::password(&bytes).map_err(|error| error.to_string()),
    }
}
