//! Asks for a host's BMC, and finds out with which protocol and settings a fence agent can use it.
//!
//! IPMI comes first. Most BMCs speak both protocols, and a script that has always got an IPMI device must neither get
//! another one nor stop at a question about a certificate.

pub(super) mod ipmi;
mod login;
mod redfish;

use super::fence_agent::OwnDevice;
use super::options::{self, BmcProtocol, HostArgs};
use crate::shared::config::secret_files;
use crate::shared::console::{Console, Failure};
use belay_config::edit::Attributes;
use login::Login;
use redfish::Redfish;
use std::fs::File;

pub(super) fn device_name(host: &str) -> String {
    format!("bmc-{host}")
}

pub(super) fn device(host: &str, agent: &str, arguments: Attributes) -> OwnDevice {
    OwnDevice { name: device_name(host), agent: agent.to_owned(), arguments }
}

/// Asks for the BMC's address and credentials, and tests them.
pub(super) fn ask(name: &str, arguments: &HostArgs, console: &mut Console) -> Result<Option<OwnDevice>, Failure> {
    if arguments.no_bmc || (arguments.yes && arguments.bmc.is_none()) {
        return Ok(None);
    }
    // After a failure, the previous answers become the defaults, so that pressing Enter does not select "none".
    let (mut found, mut last_user) = (ipmi::local_address(), None);
    loop {
        let endpoint = match &arguments.bmc {
            Some(endpoint) => endpoint.clone(),
            None => {
                let default = Some(found.clone().unwrap_or_else(|| "none".to_owned()));
                let question = "The address of its BMC, through which the other hosts can fence it";
                options::ask(question, default, false, console)?
            }
        };
        if endpoint == "none" {
            return Ok(None);
        }
        let user = match &arguments.bmc_user {
            Some(user) => user.clone(),
            None => options::ask("  user", last_user, arguments.yes, console)?,
        };
        let password = match &arguments.bmc_password_file {
            Some(file) => secret_files::password(File::open(file))
                .map_err(|cause| Failure::of(format!("cannot read {}: {cause}", file.display())))?,
            None if arguments.yes => return Err(Failure::with_status(2, "--bmc needs --bmc-password-file with --yes")),
            None => console.ask_for("  password: ", true)?,
        };
        match Login::new(&endpoint, &user, &password).and_then(|login| detect(name, &login, arguments, console)) {
            Ok(device) => {
                console.print(&format!("The BMC of {name} answers.\n"))?;
                if device.agent == redfish::AGENT {
                    console.print(&redfish::limits(&device))?;
                }
                return Ok(Some(device));
            }
            Err(error) if arguments.bmc.is_some() => {
                return Err(Failure::of(format!("the BMC {endpoint} cannot be used: {error}")));
            }
            Err(error) => {
                console.print_error(&format!("The BMC {endpoint} cannot be used: {error}. Try again, or answer none."))
            }
        }
        (found, last_user) = (Some(endpoint), Some(user));
    }
}

/// Finds a device that works. Each failed IPMI login can take many seconds, so this first asks without credentials
/// which protocols the BMC speaks.
fn detect(host: &str, login: &Login<'_>, options: &HostArgs, console: &mut Console) -> Result<OwnDevice, String> {
    let by_ipmi = |levels| ipmi::arguments(login, levels, host).map(|arguments| device(host, ipmi::AGENT, arguments));
    let mut by_redfish = |mut service: Redfish<'_>| {
        let device = device(host, redfish::AGENT, service.arguments(host, options, console)?);
        device.test(host).map(|()| device)
    };
    let is_redfish = options.bmc_system.is_some() || login.has_web_port;
    match options.bmc_protocol.or(is_redfish.then_some(BmcProtocol::Redfish)) {
        Some(BmcProtocol::Ipmi) if login.has_web_port => {
            detect(host, &Login { port: None, has_web_port: false, ..*login }, options, console)
        }
        Some(BmcProtocol::Ipmi) => by_ipmi(ipmi::BOTH_LEVELS),
        Some(BmcProtocol::Redfish) => by_redfish(Redfish::find(login)?),
        None if ipmi::answers(login) => by_ipmi(ipmi::BOTH_LEVELS).or_else(|of_ipmi| match Redfish::find(login) {
            Ok(service) => by_redfish(service).map_err(|cause| format!("IPMI: {of_ipmi}. Redfish: {cause}")),
            Err(_) => Err(of_ipmi),
        }),
        None => match Redfish::find(login) {
            Ok(service) => by_redfish(service),
            // Leave the last word to the agent, which waits longer for an answer.
            Err(cause) => by_ipmi(ipmi::DEFAULT_LEVEL).map_err(|of_ipmi| format!("IPMI: {of_ipmi}. Redfish: {cause}")),
        },
    }
}
