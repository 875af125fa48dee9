//! `belay fence-device`: lists and edits fence devices. The doc comments on the clap types are the `--help` texts.

mod ceph;
mod fallback;
mod login_test;

use crate::shared::config::change::Approval;
use crate::shared::config::edits::{make, set, with_settings};
use crate::shared::config::if_needed::IdempotentOptions;
use crate::shared::config::lists::{in_force, print};
use crate::shared::config::secret_files;
use crate::shared::console::{Console, Failure};
use belay_config::edit::{Attributes, Edit, Subject};
use belay_config::is_secret;
use belay_config::model::{Device, FenceDevice, Method, Node};
use clap::Subcommand;
use login_test::LoginTest;
use serde::Serialize;
use std::io::IsTerminal;
use std::path::Path;

/// List, add, change and remove fence devices
#[derive(Debug, Subcommand)]
pub(super) enum FenceDeviceCommand {
    /// List the fence devices, and the hosts that they fence
    #[command(after_help = "Example:\n  belay fence-device list")]
    List,
    /// Add a fence device
    #[command(after_help = "\
The command prompts for each setting that you name without a value, so that
passwords stay out of your shell's history.

Examples:
  belay fence-device add bmc-node4 fence_ipmilan ipaddr=192.0.2.114 passwd --host node4
  belay fence-device add pdu fence_apc ipaddr=192.0.2.9 passwd --host node4,port=5")]
    Add {
        /// The device's name
        name: String,
        /// The fence agent, such as `fence_ipmilan`
        agent: String,
        /// Its settings, as in the agent's manual page
        #[arg(value_name = "SETTING[=VALUE]")]
        settings: Vec<String>,
        /// A host that it fences if that host's other fence methods fail, with settings for that host, such as its
        /// outlet
        #[arg(long = "host", value_name = "HOST[,SETTING=VALUE]")]
        hosts: Vec<String>,
        #[command(flatten)]
        test: LoginTest,
        #[command(flatten)]
        how: IdempotentOptions,
    },
    /// Change settings of a fence device, such as its password
    #[command(after_help = "\
Change a password on the device first. The command prompts for each setting
that you name without '='.

Examples:
  belay fence-device set bmc-node4 passwd
  belay fence-device set bmc-node4 ipaddr=192.0.2.115 lanplus=      remove lanplus")]
    Set {
        /// The device
        name: String,
        /// The new settings, as in the agent's manual page. An empty value removes the setting
        #[arg(value_name = "SETTING[=VALUE]", required = true)]
        settings: Vec<String>,
        #[command(flatten)]
        test: LoginTest,
        #[command(flatten)]
        approval: Approval,
    },
    /// Choose how to fence a host that loses power together with its BMC
    #[command(
        subcommand,
        after_help = "\
An on-board BMC runs on its host's power supplies, so it cannot confirm that the
host is off when those fail. Without a second way to fence, the host's VMs then
stay down until you run `belay ack-fence`. A switched PDU also serves as a
fallback, and is the only choice for two hosts without a tie-breaker. Add one
with `belay fence-device add`.

Examples:
  belay fence-device fallback watchdog
  belay fence-device fallback ceph
  belay fence-device fallback none"
    )]
    Fallback(fallback::Fallback),
    /// Remove a fence device, and the fence methods that use it
    #[command(after_help = "Example:\n  belay fence-device remove pdu")]
    Remove {
        /// The device
        name: String,
        #[command(flatten)]
        how: IdempotentOptions,
    },
}

pub(super) fn run(socket: &Path, command: FenceDeviceCommand, console: &mut Console) -> Result<u8, Failure> {
    let mut ask_for_missing = |settings: Vec<String>| -> Result<Attributes, Failure> {
        let asked = |text: String| match text.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => {
                // Nobody answers a prompt if the value is piped in, as the web console does with a password.
                let prompt = if std::io::stdin().is_terminal() { format!("{text}: ") } else { String::new() };
                console.ask_for(&prompt, is_secret(&text)).map(|value| (text, value))
            }
        };
        settings.into_iter().map(asked).collect()
    };
    match command {
        FenceDeviceCommand::List => list(socket, console),
        FenceDeviceCommand::Fallback(choice) => fallback::run(socket, choice, console),
        FenceDeviceCommand::Add { name, agent, settings, hosts, test, how } => {
            let with_secrets = |settings| secret_files::in_settings(socket, &name, Some(&agent), settings);
            let arguments = with_secrets(ask_for_missing(settings)?)?;
            let use_by = |host: &String| -> Result<_, Failure> {
                let (host, arguments) = with_settings("--host", host)?;
                Ok((host, Device { fence_device: name.clone(), arguments: with_secrets(arguments)? }))
            };
            let uses = hosts.iter().map(use_by).collect::<Result<Vec<_>, _>>()?;
            let mut device = FenceDevice { name: name.clone(), agent, arguments };
            let missing = device.missing_safe_settings(&Vec::from_iter(uses.iter().map(|(_, used)| used)));
            device.arguments.extend(missing.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
            let method = |(host, used)| Edit::AddMethod(host, Method { name: name.clone(), devices: vec![used] });
            let edits = Vec::from_iter([Edit::AddFenceDevice(device)].into_iter().chain(uses.into_iter().map(method)));
            if how.is_done(socket, &format!("fence device {name}"), &edits, console)? {
                return Ok(0);
            }
            test.run(socket, &name, &edits, how.approval, console)?;
            make(socket, &edits, how.approval, console)
        }
        FenceDeviceCommand::Set { name, settings, test, approval } => {
            let settings = secret_files::in_settings(socket, &name, None, ask_for_missing(settings)?)?;
            let edits = set(&Subject::FenceDevice(name.clone()), without_other_spellings(settings));
            test.run(socket, &name, &edits, approval, console)?;
            make(socket, &edits, approval, console)
        }
        FenceDeviceCommand::Remove { name, how } => {
            how.make(socket, &format!("fence device {name}"), &[Edit::RemoveFenceDevice(name)], console)
        }
    }
}

/// Agents know these settings under an old and a new name, and use whichever comes last.
const SPELLINGS: [[&str; 2]; 5] = [
    ["ipaddr", "ip"],
    ["login", "username"],
    ["passwd", "password"],
    ["passwd_script", "password_script"],
    ["port", "plug"],
];

/// Adds the removal of each setting's other name, whose old value could otherwise override the new one.
fn without_other_spellings(mut settings: Attributes) -> Attributes {
    for pair in SPELLINGS {
        match pair.map(|name| settings.iter().any(|(given, _)| given == name)) {
            [true, false] => settings.push((pair[1].to_owned(), String::new())),
            [false, true] => settings.push((pair[0].to_owned(), String::new())),
            _ => {}
        }
    }
    settings
}

/// A fence device. Its settings may contain passwords, so they are left out.
#[derive(Serialize)]
struct Listed {
    name: String,
    agent: String,
    /// The hosts that it switches off.
    hosts: Vec<String>,
}

fn list(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let cluster = in_force(socket)?;
    let uses = |node: &Node, device: &FenceDevice| node.fence_devices().any(|used| used == device.name);
    let devices = cluster.fence_devices.values().map(|device| Listed {
        name: device.name.clone(),
        agent: device.agent.clone(),
        hosts: cluster.nodes.values().filter(|node| uses(node, device)).map(|node| node.name.clone()).collect(),
    });
    let row = |device: &Listed| [device.name.clone(), device.agent.clone(), device.hosts.join(", ")];
    print(&devices.collect::<Vec<_>>(), row, console)
}
