//! Finds the settings with which `fence_redfish` can use a BMC.
//!
//! The agent has two weaknesses that the setup must make up for, or at least name:
//!
//! * Without `systems_uri`, it switches the last system that the BMC lists. So that setting is always stored.
//! * It either verifies the certificate against the host's trusted authorities, or not at all (`ssl_insecure`). Belay
//!   could make the BMC's own certificate such an authority, but a BMC that renews it could then no longer fence. So the
//!   confirmed fingerprint is stored, and compared before each login that is not part of a fencing.

use super::login::Login;
use crate::setup::fence_agent::OwnDevice;
use crate::setup::options::{HostArgs, ask};
use crate::shared::config::fence_agents;
use crate::shared::console::{Console, confirmed};
use belay_config::edit::Attributes;
use belay_config::fence_call::FINGERPRINT;
use belay_proto::text::clean;
use belay_proto::value::bracketed;
use belay_system::certificate::Certificate;
use belay_system::file::Scratch;
use belay_system::program::{Finished, Program};
use serde_json::Value;
use std::ffi::OsStr;
use std::time::Duration;

pub(super) const AGENT: &str = "fence_redfish";

const ROOT: &str = "/redfish/v1/";
/// BMCs are slow, and some need many seconds for the first request of a user.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// The exit status of curl for a certificate that it cannot verify.
const UNTRUSTED: i32 = 60;
/// How many systems the administrator is offered. Each costs a request.
const SYSTEMS_SHOWN: usize = 64;

/// A BMC that speaks Redfish.
pub(super) struct Redfish<'a> {
    login: &'a Login<'a>,
    /// Whether this host's authorities vouch for its certificate.
    is_trusted: bool,
    /// The public key of the certificate that the administrator has accepted. Each request has a connection of its own,
    /// and must meet the same key.
    accepted_key: Option<Scratch>,
    /// The fingerprint of that certificate, if the authorities do not vouch for it.
    fingerprint: Option<String>,
    /// The URI of its list of systems.
    systems: String,
}

impl<'a> Redfish<'a> {
    /// Reads the service root. That needs no credentials, so none are sent before the certificate is accepted.
    pub(super) fn find(login: &'a Login<'a>) -> Result<Self, String> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._:".contains(c);
        if !login.address.chars().all(is_plain) {
            return Err("give only its address, and a port if that is not 443".to_owned());
        }
        let mut service =
            Self { login, is_trusted: true, accepted_key: None, fingerprint: None, systems: String::new() };
        let mut answer = service.curl(ROOT, "")?;
        if answer.status.code() == Some(UNTRUSTED) {
            service.is_trusted = false;
            answer = service.curl(ROOT, "")?;
        }
        let root = resource(ROOT, &answer)?;
        link(&root["Systems"]).ok_or("it lists no systems")?.clone_into(&mut service.systems);
        Ok(service)
    }

    /// The arguments for the agent. In an interactive run, this asks about the certificate and the system if needed.
    pub(super) fn arguments(
        &mut self,
        host: &str,
        options: &HostArgs,
        console: &mut Console,
    ) -> Result<Attributes, String> {
        if fence_agents::find(AGENT).is_none() {
            return Err(format!(
                "it speaks Redfish, but {AGENT} is missing. Install fence-agents-redfish on all hosts"
            ));
        }
        self.accept_certificate(options, console)?;
        let uri = match &options.bmc_system {
            Some(uri) => uri.clone(),
            None => self.choose_system(host, options, console)?,
        };
        check_system(&uri, &self.get(&uri)?)?;
        let verification = if self.is_trusted { "ssl_secure" } else { "ssl_insecure" };
        // Unlike ipmitool, this agent puts the address into a URL as it is.
        let address = bracketed(self.login.address);
        Ok(Login { address: &address, ..*self.login }.arguments(&[
            ("systems_uri", Some(&uri)),
            (verification, Some("1")),
            (FINGERPRINT, self.fingerprint.as_deref()),
        ]))
    }

    fn accept_certificate(&mut self, options: &HostArgs, console: &mut Console) -> Result<(), String> {
        if self.is_trusted && options.bmc_fingerprint.is_none() {
            return Ok(());
        }
        let (found, key) = self.certificate()?;
        (self.accepted_key, self.fingerprint) = (Some(key), (!self.is_trusted).then(|| found.clone()));
        match &options.bmc_fingerprint {
            Some(expected) if *expected == found => Ok(()),
            Some(_) => Err(format!(
                "its certificate has the fingerprint {found}, and not the one that you gave. The password was not sent \
                 over Redfish. Check the address, and whether the certificate was renewed"
            )),
            None if options.is_attended(console) => {
                let question = format!(
                    "The BMC speaks Redfish, but this host does not trust its certificate. Compare the SHA-256 \
                     fingerprint with the one that the BMC shows:\n  {found}\nAccept it?"
                );
                let is_accepted = confirmed(&question, console).map_err(|failure| failure.to_string())?;
                is_accepted.then_some(()).ok_or_else(|| "its certificate was not accepted".to_owned())
            }
            None => Err(format!(
                "this host does not trust its Redfish certificate. Install one that all hosts trust, or compare the \
                 fingerprint with the one that the BMC shows, and add: --bmc-fingerprint {found}"
            )),
        }
    }

    /// The fingerprint of the certificate that the BMC presents, and a file with its public key.
    fn certificate(&self) -> Result<(String, Scratch), String> {
        let found = Certificate::fetch(&self.endpoint(), ANSWER_WITHIN).map_err(|error| error.to_string())?;
        let write = |file: Scratch| std::fs::write(file.path(), &found.public_key).map(|()| file);
        let file = Scratch::file_in(&std::env::temp_dir()).and_then(write);
        Ok((found.fingerprint, file.map_err(|error| format!("cannot write a temporary file: {error}"))?))
    }

    /// The URI of the only system, or of the one that the administrator picks. There is no default, because fencing the
    /// wrong system would cut another machine's power, and let this host's VMs run twice.
    fn choose_system(&self, host: &str, options: &HostArgs, console: &mut Console) -> Result<String, String> {
        let list = self.get(&self.systems)?;
        let uris = Vec::from_iter(list["Members"].as_array().into_iter().flatten().filter_map(link));
        match uris[..] {
            [] => return Err("it lists no systems for this user".to_owned()),
            [only] if list["Members@odata.nextLink"].is_null() => return Ok(only.to_owned()),
            _ => {}
        }
        let line = |(index, uri): (usize, &&str)| {
            let system = self.get(uri).unwrap_or_default();
            let fact = |name: &str| Some(format!(", {name} {}", system[name].as_str().filter(|it| !it.is_empty())?));
            let facts = String::from_iter(["Name", "SerialNumber", "UUID", "PowerState"].into_iter().filter_map(fact));
            format!("  {}: {}\n", index + 1, clean(&format!("{uri}{facts}")))
        };
        let text = format!(
            "manages several systems:\n{}Compare them with product_serial and product_uuid in /sys/class/dmi/id",
            String::from_iter(uris.iter().take(SYSTEMS_SHOWN).enumerate().map(line))
        );
        if !options.is_attended(console) {
            return Err(format!("it {text}, and name the one that is {host} with: --bmc-system URI"));
        }
        console.print_error(&format!("The BMC {text}."));
        loop {
            let answer = ask(&format!("The number of {host}"), None, false, console);
            let number = answer.map_err(|_| "no system was chosen")?.parse::<usize>().ok();
            if let Some(uri) = number.and_then(|number| uris.get(number.checked_sub(1)?)) {
                return Ok((*uri).to_owned());
            }
        }
    }

    fn endpoint(&self) -> String {
        format!("{}:{}", bracketed(self.login.address), self.login.port.unwrap_or("443"))
    }

    fn get(&self, uri: &str) -> Result<Value, String> {
        // The URI is appended to the address. Anything but a path could send the password to another host.
        if !uri.starts_with('/') || !uri.chars().all(|c| c.is_ascii_graphic()) {
            return Err(format!("'{}' is not a path such as /redfish/v1/Systems/1", clean(uri)));
        }
        let user = format!("{}:{}", self.login.user, self.login.password);
        if user.contains(['\n', '\r']) {
            return Err("the user or the password contains a line break".to_owned());
        }
        let settings = format!("user = \"{}\"\n", user.replace('\\', "\\\\").replace('"', "\\\""));
        resource(uri, &self.curl(uri, &settings)?)
    }

    /// Sends a GET request. `settings` reach curl on standard input, where other users cannot read them. The last line
    /// of the output is the HTTP status.
    fn curl(&self, uri: &str, settings: &str) -> Result<Finished, String> {
        Program::new("curl", ANSWER_WITHIN)
            .args(["--disable", "--silent", "--show-error", "--globoff", "--noproxy", "*", "--connect-timeout", "15"])
            .args(["--config", "-", "--header", "Accept: application/json", "--write-out", "\n%{http_code}"])
            .args((!self.is_trusted).then_some("--insecure"))
            .args(self.accepted_key.iter().flat_map(|key| [OsStr::new("--pinnedpubkey"), key.path().as_os_str()]))
            .arg(format!("https://{}{uri}", self.endpoint()))
            .input(settings)
            .run()
            .map_err(|error| error.to_string())
    }
}

/// What the administrator must know about a Redfish device that has passed the test.
pub(super) fn limits(device: &OwnDevice) -> String {
    let is_insecure = device.arguments.iter().any(|(name, _)| name == "ssl_insecure");
    let certificate = if is_insecure {
        "accepts any certificate, so that fencing survives a renewal. Belay's checks compare the fingerprint first"
    } else {
        "verifies its certificate, so all hosts must trust it"
    };
    format!("{AGENT} {certificate}. To find out whether this user may also switch the power: belay fence test\n")
}

fn link(value: &Value) -> Option<&str> {
    value["@odata.id"].as_str()
}

fn resource(uri: &str, answer: &Finished) -> Result<Value, String> {
    if !answer.status.success() {
        return Err(answer.stderr.lines().next().unwrap_or("curl has failed").to_owned());
    }
    match answer.stdout.rsplit_once('\n').unwrap_or_default() {
        (body, "200") => serde_json::from_str(body).map_err(|_| format!("its answer for {uri} is not JSON")),
        (_, "401") => Err("the login failed. Check the password and the user".to_owned()),
        (_, "403") => Err(format!("this user may not read {uri}. Give it the role Operator")),
        (_, status) => Err(format!("it answers {uri} with the HTTP status {status}")),
    }
}

/// Checks that the system offers the command that the agent sends. The agent ignores the HTTP status of that command,
/// so a refusal would show only as a timeout while a host is being fenced.
fn check_system(uri: &str, system: &Value) -> Result<(), String> {
    let reset = &system["Actions"]["#ComputerSystem.Reset"];
    let allowed = reset["ResetType@Redfish.AllowableValues"].as_array();
    if reset["target"].is_string() && allowed.is_none_or(|types| types.iter().any(|it| it == "ForceOff")) {
        return Ok(());
    }
    Err(format!("{uri} does not offer to cut the power (ForceOff). Use IPMI or another fence device"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_system_must_offer_to_cut_its_power() {
        let offers = |reset| check_system("/1", &json!({ "Actions": { "#ComputerSystem.Reset": reset } })).is_ok();
        assert!(offers(json!({ "target": "/1/Reset" })));
        assert!(offers(json!({ "target": "/1/Reset", "ResetType@Redfish.AllowableValues": ["On", "ForceOff"] })));
        assert!(!offers(json!({ "target": "/1/Reset", "ResetType@Redfish.AllowableValues": ["GracefulShutdown"] })));
        assert!(!offers(json!(null)));
    }
}
