//! Sets up a host's fence device from `--fence-agent` and `--fence-setting`, for devices other than a BMC.

use super::options::HostArgs;
use crate::shared::config::{fence_agents, secret_files};
use crate::shared::console::{Console, Failure};
use crate::shared::paths::default_socket;
use belay_config::edit::Attributes;
use belay_config::fence_call::Power;
use belay_config::model::{FenceEffect, KnownAgent};
use belay_config::{FenceAgent, is_secret};
use serde::{Deserialize, Serialize};

/// A fence device that belongs to one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OwnDevice {
    pub(super) name: String,
    pub(super) agent: String,
    pub(super) arguments: Attributes,
}

impl OwnDevice {
    /// Checks that the device answers, and reports the power as on.
    pub(super) fn test(&self, host: &str) -> Result<(), String> {
        let power = fence_agents::power_by(&self.agent, &self.arguments, host);
        ensure_on(power.map_err(|error| error.to_string())?, host)
    }
}

/// This command is running on `host`, so a device that reports "off" belongs to another machine, and would later "prove"
/// that the running host is down.
pub(super) fn ensure_on(power: Power, host: &str) -> Result<(), String> {
    match power {
        Power::On => Ok(()),
        Power::Off => Err(format!("it reports that the power is off, so it switches another machine than {host}")),
    }
}

pub(super) fn device_name(host: &str) -> String {
    format!("fence-{host}")
}

/// Completes the settings from prompts and files, and tests the device if its agent can tell the power state.
pub(super) fn ask(host: &str, agent: &str, options: &HostArgs, console: &mut Console) -> Result<OwnDevice, Failure> {
    let usage = |text: String| Failure::with_status(2, text);
    if !agent.starts_with("fence_") || agent.contains('/') {
        return Err(usage("--fence-agent takes the name of a fence agent, such as fence_apc".to_owned()));
    }
    let metadata = fence_agents::ask_named([agent]).remove(agent);
    if matches!(metadata, Some(FenceAgent::Missing)) {
        return Err(Failure::of(format!("{agent} is not installed. Install it on all hosts")));
    }
    let settings = options.fence_settings.iter().map(|text| setting(text, options.yes, console));
    let name = device_name(host);
    let arguments =
        secret_files::in_settings(&default_socket(), &name, Some(agent), settings.collect::<Result<_, _>>()?)?;
    let names = Vec::from_iter(arguments.iter().map(|(name, _)| name.replace('-', "_")));
    // An agent ignores a setting that it does not know, and may then choose an outlet or a system by itself.
    if let Some(FenceAgent::Knows(known)) = metadata
        && let Some(unknown) =
            names.iter().find(|name| *name != "nodename" && !known.iter().any(|it| it.replace('-', "_") == **name))
    {
        return Err(usage(format!("{agent} has no setting {unknown}; see: man {agent}")));
    }
    if agent == "fence_redfish" && !names.iter().any(|name| name == "systems_uri") {
        let text = "without systems_uri, fence_redfish switches the last system of the BMC, which may be another \
                    machine. Give that setting, or use --bmc, which finds it";
        return Err(usage(text.to_owned()));
    }
    let (device, known) = (OwnDevice { name, agent: agent.to_owned(), arguments }, KnownAgent::named(agent));
    if known.effect == FenceEffect::Power && known.has_status {
        device.test(host).map_err(|cause| Failure::of(format!("the device of {agent} cannot be used: {cause}")))?;
        console.print(&format!("The fence device of {host} answers.\n"))?;
    } else {
        console.print_error(&format!(
            "warning: the device is not tested, because {agent} reports no power state. It may need further setup, such \
             as unfencing: see /usr/share/doc/belay/docs/how-to/fence-devices.md"
        ));
    }
    Ok(device)
}

fn setting(text: &str, silent: bool, console: &mut Console) -> Result<(String, String), Failure> {
    let refusal = match text.split_once('=') {
        Some((name, _)) if is_secret(name) => format!(
            "other users of this host can read {name} on the command line. Leave out its value to be asked for it, or \
             write: --fence-setting {name}_from_file=FILE"
        ),
        Some((name, value)) => return Ok((name.to_owned(), value.to_owned())),
        None if silent => format!("with --yes, --fence-setting {text} needs a value. A secret: {text}_from_file=FILE"),
        None => return Ok((text.to_owned(), console.ask_for(&format!("{text}: "), is_secret(text))?)),
    };
    Err(Failure::with_status(2, refusal))
}
