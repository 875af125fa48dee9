//! The options that `belay init` and `belay join` share, and the prompt for the values that they leave open.

use crate::shared::console::{Console, Failure};
use clap::{Args, ValueEnum};
use std::io::IsTerminal;
use std::path::PathBuf;

/// What the cluster must know of a host.
#[derive(Debug, Default, Args)]
pub(crate) struct HostArgs {
    /// This host's address in the cluster network [default: chosen from its routes]
    #[arg(long, value_name = "IP")]
    pub(crate) address: Option<String>,
    /// This host's address in a second network, for a redundant corosync link
    #[arg(long, value_name = "IP")]
    pub(super) second_address: Option<String>,
    /// The address of this host's BMC (IPMI or Redfish), through which the other hosts fence it
    #[arg(long, value_name = "IP[:PORT]")]
    pub(crate) bmc: Option<String>,
    /// The user name for the BMC
    #[arg(long, value_name = "NAME", requires = "bmc")]
    pub(super) bmc_user: Option<String>,
    /// A file that contains the BMC's password
    #[arg(long, value_name = "FILE", requires = "bmc")]
    pub(super) bmc_password_file: Option<PathBuf>,
    /// Use only this protocol for the BMC [default: IPMI if it works, otherwise Redfish]
    #[arg(long, value_name = "PROTOCOL", requires = "bmc", ignore_case = true)]
    pub(super) bmc_protocol: Option<BmcProtocol>,
    /// Accept the BMC's Redfish certificate if it has this SHA-256 fingerprint. It is compared only now, because the
    /// fence agent cannot pin a certificate
    #[arg(long, value_name = "SHA256", requires = "bmc", value_parser = fingerprint)]
    pub(super) bmc_fingerprint: Option<String>,
    /// This host's Redfish system, such as /redfish/v1/Systems/1, if the BMC manages several. Implies Redfish
    #[arg(long, value_name = "URI", requires = "bmc")]
    pub(super) bmc_system: Option<String>,
    /// This host has no BMC
    #[arg(long, conflicts_with = "bmc")]
    pub(super) no_bmc: bool,
    /// Fence this host with this agent instead of a BMC, such as `fence_apc`
    #[arg(long, value_name = "AGENT", conflicts_with = "bmc")]
    pub(super) fence_agent: Option<String>,
    /// A setting of that agent; repeat the option for each. The command prompts for a setting without a value. For a
    /// secret, use that or `passwd_from_file=FILE`
    #[arg(long = "fence-setting", value_name = "SETTING[=VALUE]", requires = "fence_agent")]
    pub(super) fence_settings: Vec<String>,
    /// Open Belay's ports to the other hosts in firewalld or ufw, as `belay firewall open` does
    #[arg(long)]
    pub(super) open_firewall: bool,
    /// Once there are three hosts or a tie-breaker, arm the watchdogs as a fallback for a host that loses power
    /// together with its BMC [default with --second-address on all hosts]
    #[arg(long)]
    pub(super) watchdog: bool,
    /// Use no watchdog as a fallback. If a host loses power together with its BMC, its VMs stay down until `belay
    /// ack-fence`
    #[arg(long, conflicts_with = "watchdog")]
    pub(super) no_watchdog: bool,
    /// Do not ask any questions, and use the defaults
    #[arg(long, short)]
    pub(crate) yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum BmcProtocol {
    Ipmi,
    Redfish,
}

impl HostArgs {
    /// Whether the command runs interactively. Optional questions are asked only then, because a script that pipes in
    /// its answers relies on a fixed sequence of questions.
    pub(super) fn is_attended(&self, console: &Console) -> bool {
        !self.yes && console.terminal && std::io::stdin().is_terminal()
    }
}

/// Brings a SHA-256 fingerprint into the form in which openssl prints it.
fn fingerprint(text: &str) -> Result<String, String> {
    let digits: Vec<char> = text.chars().filter(|c| !matches!(c, ':' | ' ')).map(|c| c.to_ascii_uppercase()).collect();
    if digits.len() != 64 || !digits.iter().all(char::is_ascii_hexdigit) {
        return Err("a SHA-256 fingerprint has 64 hexadecimal digits, with or without colons".to_owned());
    }
    Ok(digits.chunks(2).map(String::from_iter).collect::<Vec<_>>().join(":"))
}

/// Prompts for a value. With `silent`, returns the default without asking, and fails if there is none.
pub(crate) fn ask(
    question: &str,
    default: Option<String>,
    silent: bool,
    console: &mut Console,
) -> Result<String, Failure> {
    loop {
        if silent && let Some(default) = &default {
            return Ok(default.clone());
        }
        if silent {
            return Err(Failure::with_status(2, format!("there is no default here; give an option for: {question}")));
        }
        let shown = default.as_ref().map(|default| format!(" [{default}]")).unwrap_or_default();
        let answer = console.ask_for(&format!("{question}{shown}: "), false)?.trim().to_owned();
        match (answer.is_empty(), &default) {
            (false, _) => return Ok(answer),
            (true, Some(default)) => return Ok(default.clone()),
            (true, None) => {}
        }
    }
}
