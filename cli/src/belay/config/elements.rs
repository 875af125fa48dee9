//! `belay node`, `fence-device` and `domain`: small changes of the configuration. The comments are also the `--help`
//! texts.

use super::change::{self, Change, Definitions, Outcome};
use super::options::Approval;
use super::versions::Versions;
use crate::belay::lists;
use crate::console::{Console, Failure};
use belay_config::edit::{self, Attributes, Edit, Subject};
use belay_config::model::{Device, FenceDevice, Method};
use belay_config::{Cluster, is_secret};
use clap::Subcommand;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(in crate::belay) enum NodeCommand {
    /// List the hosts with their states
    #[command(after_help = "Example:\n  belay node list")]
    List,
    /// Add a host
    #[command(after_help = "\
All hosts learn of the new one at once, and no VM is touched. The command then
prints what makes the host a member.

Examples:
  belay fence-device add bmc-node4 fence_ipmilan ipaddr=192.0.2.114 login=fence passwd
  belay node add node4 --fence bmc-node4
  belay node add node5 nodeid=7 memory=64G --fence bmc-node5 --fence pdu,port=5")]
    Add {
        /// The host's name
        name: String,
        /// Its settings, as attributes of <clusternode> [default nodeid: the next free one]
        #[arg(value_name = "SETTING=VALUE", value_parser = setting)]
        settings: Vec<Setting>,
        /// A fence device that switches this host off, with settings for this host; several are tried in order
        #[arg(long, value_name = "DEVICE[,SETTING=VALUE]")]
        fence: Vec<String>,
        #[command(flatten)]
        approval: Approval,
    },
    /// Change settings of a host
    #[command(after_help = "\
Examples:
  belay node set node4 memory=64G
  belay node set node4 memory=             remove the setting")]
    Set {
        /// The host
        name: String,
        /// The new settings, as attributes of <clusternode>; without a value, a setting is removed
        #[arg(value_name = "SETTING=VALUE", value_parser = setting, required = true)]
        settings: Vec<Setting>,
        #[command(flatten)]
        approval: Approval,
    },
    /// Remove a host, also from the failover domains
    #[command(after_help = "\
All other hosts forget it at once, and no VM is touched.

Example:
  belay standby node4 && belay node remove node4      move its VMs away first")]
    Remove {
        /// The host
        name: String,
        #[command(flatten)]
        approval: Approval,
    },
}

#[derive(Debug, Subcommand)]
pub(in crate::belay) enum FenceDeviceCommand {
    /// List the fence devices, and the hosts that they switch off
    #[command(after_help = "Example:\n  belay fence-device list")]
    List,
    /// Add a fence device
    #[command(after_help = "\
The command asks for each setting without a value, so that no password is in the
history of your shell.

Examples:
  belay fence-device add bmc-node4 fence_ipmilan ipaddr=192.0.2.114 passwd --host node4
  belay fence-device add pdu fence_apc ipaddr=192.0.2.9 passwd --host node4,port=5")]
    Add {
        /// The device's name
        name: String,
        /// The fence agent
        agent: String,
        /// Its settings, as in the agent's manual page
        #[arg(value_name = "SETTING[=VALUE]")]
        settings: Vec<String>,
        /// A host that it switches off if the host's other devices cannot, with settings for this host
        #[arg(long = "host", value_name = "HOST[,SETTING=VALUE]")]
        hosts: Vec<String>,
        #[command(flatten)]
        approval: Approval,
    },
    /// Change settings of a fence device, such as its password
    #[command(after_help = "\
The command asks for each setting without '='.

Examples:
  belay fence-device set bmc-node4 passwd
  belay fence-device set bmc-node4 ipaddr=192.0.2.115 lanplus=      remove lanplus")]
    Set {
        /// The device
        name: String,
        /// The new settings, as in the agent's manual page; with an empty value, a setting is removed
        #[arg(value_name = "SETTING[=VALUE]", required = true)]
        settings: Vec<String>,
        #[command(flatten)]
        approval: Approval,
    },
    /// Remove a fence device, and the fence methods that use it
    #[command(after_help = "Example:\n  belay fence-device remove pdu")]
    Remove {
        /// The device
        name: String,
        #[command(flatten)]
        approval: Approval,
    },
}

#[derive(Debug, Subcommand)]
pub(in crate::belay) enum DomainCommand {
    /// List the failover domains with their hosts and VMs
    #[command(after_help = "Example:\n  belay domain list")]
    List,
    /// Add a failover domain
    #[command(after_help = "\
Examples:
  belay domain add west node1 node2
  belay domain add prefer-node1 node1:1 node2:2 ordered=1 nofailback=1
  belay vm set web2 domain=west")]
    Add {
        /// The domain's name
        name: String,
        /// Its hosts, with a priority if it is ordered, and its settings
        #[arg(value_name = "NODE[:PRIORITY] | SETTING=VALUE")]
        items: Vec<String>,
        #[command(flatten)]
        approval: Approval,
    },
    /// Change settings of a failover domain
    #[command(after_help = "Example:\n  belay domain set west restricted=1 nofailback=1")]
    Set {
        /// The domain
        name: String,
        /// The new settings; without a value, a setting is removed
        #[arg(value_name = "SETTING=VALUE", value_parser = setting, required = true)]
        settings: Vec<Setting>,
        #[command(flatten)]
        approval: Approval,
    },
    /// Remove a failover domain, also from its VMs
    #[command(after_help = "Example:\n  belay domain remove west")]
    Remove {
        /// The domain
        name: String,
        #[command(flatten)]
        approval: Approval,
    },
    /// Order the hosts of a failover domain, the best one first
    #[command(after_help = "\
The domain has exactly these hosts afterwards.

Example:
  belay domain order prefer-node1 node1 node3 node2")]
    Order {
        /// The domain
        name: String,
        /// Its hosts
        #[arg(required = true)]
        nodes: Vec<String>,
        #[command(flatten)]
        approval: Approval,
    },
    /// Add a host to a failover domain
    #[command(
        after_help = "Examples:\n  belay domain add-node west node3\n  belay domain add-node prefer-node1 node3:3"
    )]
    AddNode {
        /// The domain
        name: String,
        /// The host, with a priority if the domain is ordered
        #[arg(value_name = "NODE[:PRIORITY]")]
        node: String,
        #[command(flatten)]
        approval: Approval,
    },
    /// Remove a host from a failover domain
    #[command(after_help = "Example:\n  belay domain remove-node west node3")]
    RemoveNode {
        /// The domain
        name: String,
        /// The host
        node: String,
        #[command(flatten)]
        approval: Approval,
    },
}

/// An attribute with its value.
pub(in crate::belay) type Setting = (String, String);

pub(crate) fn setting(text: &str) -> Result<Setting, String> {
    let (name, value) = text.split_once('=').ok_or_else(|| format!("write it as {text}=VALUE"))?;
    if value.starts_with(['“', '”', '„', '‘', '’', '‚', '«', '»']) && !is_secret(name) {
        return Err("the value begins with a typographic quote, which the shell does not remove: leave the quotes out"
            .to_owned());
    }
    Ok((name.to_owned(), value.to_owned()))
}

/// An empty value removes the attribute.
pub(in crate::belay) fn set(subject: &Subject, settings: Attributes) -> Vec<Edit> {
    let edit = |(attribute, value): Setting| {
        let value = Some(value).filter(|value| !value.is_empty());
        Edit::Set { subject: subject.clone(), attribute, value }
    };
    settings.into_iter().map(edit).collect()
}

/// A fence method with one device: `pdu,port=5`.
pub(super) fn method(text: &str) -> Result<Method, Failure> {
    let (fence_device, arguments) = with_settings("--fence", text)?;
    Ok(Method { name: fence_device.clone(), devices: vec![Device { fence_device, arguments }] })
}

/// A name with settings: `pdu,port=5`.
fn with_settings(option: &str, text: &str) -> Result<(String, Attributes), Failure> {
    let mut parts = text.split(',');
    let name = parts.next().unwrap_or_default().to_owned();
    let settings = parts.map(setting).collect::<Result<_, _>>();
    let settings = settings.map_err(|error| Failure::new(2, format!("belay: {option} {text}: {error}")))?;
    Ok((name, settings))
}

pub(in crate::belay) fn change_fence_device(
    socket: PathBuf,
    command: FenceDeviceCommand,
    console: &mut Console,
) -> Result<u8, Failure> {
    let mut ask_for_missing = |settings: Vec<String>| -> Result<Attributes, Failure> {
        let asked = |text: String| match text.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => console.ask_for(&format!("{text}: "), is_secret(&text)).map(|value| (text, value)),
        };
        settings.into_iter().map(asked).collect()
    };
    let (edits, approval) = match command {
        FenceDeviceCommand::List => return lists::fence_devices(&Versions::new(socket), console),
        FenceDeviceCommand::Add { name, agent, settings, hosts, approval } => {
            let arguments = ask_for_missing(settings)?;
            let add_to = |host: &String| -> Result<Edit, Failure> {
                let (host, arguments) = with_settings("--host", host)?;
                let device = Device { fence_device: name.clone(), arguments };
                Ok(Edit::AddMethod(host, Method { name: name.clone(), devices: vec![device] }))
            };
            let methods = hosts.iter().map(add_to).collect::<Result<Vec<_>, _>>()?;
            let device = Edit::AddFenceDevice(FenceDevice { name, agent, arguments });
            (std::iter::once(device).chain(methods).collect(), approval)
        }
        FenceDeviceCommand::Set { name, settings, approval } => {
            (set(&Subject::FenceDevice(name), ask_for_missing(settings)?), approval)
        }
        FenceDeviceCommand::Remove { name, approval } => (vec![Edit::RemoveFenceDevice(name)], approval),
    };
    make(&Versions::new(socket), |_| edits, approval, console)
}

pub(in crate::belay) fn change_domain(
    socket: PathBuf,
    command: DomainCommand,
    console: &mut Console,
) -> Result<u8, Failure> {
    let (edits, approval) = match command {
        DomainCommand::List => return lists::domains(&Versions::new(socket), console),
        DomainCommand::Set { name, settings, approval } => (set(&Subject::Domain(name), settings), approval),
        DomainCommand::Add { name, items, approval } => {
            let (settings, nodes): (Vec<_>, Vec<_>) = items.iter().partition(|item| item.contains('='));
            let settings = settings.into_iter().filter_map(|text| setting(text).ok()).collect();
            let mut edits = vec![Edit::AddDomain(name.clone(), settings)];
            for node in nodes {
                edits.push(add_domain_node(&name, node)?);
            }
            (edits, approval)
        }
        DomainCommand::Order { name, nodes, approval } => {
            let edits = |cluster: &Cluster| order(cluster, &name, nodes);
            return make(&Versions::new(socket), edits, approval, console);
        }
        DomainCommand::Remove { name, approval } => (vec![Edit::RemoveDomain(name)], approval),
        DomainCommand::AddNode { name, node, approval } => (vec![add_domain_node(&name, &node)?], approval),
        DomainCommand::RemoveNode { name, node, approval } => (vec![Edit::RemoveDomainNode(name, node)], approval),
    };
    make(&Versions::new(socket), |_| edits, approval, console)
}

/// Gives a domain these hosts, with priorities from 1.
fn order(cluster: &Cluster, domain: &str, nodes: Vec<String>) -> Vec<Edit> {
    let present = cluster.failover_domains.values().find(|present| present.name.eq_ignore_ascii_case(domain));
    let present = present.into_iter().flat_map(|domain| &domain.members);
    let names = present.filter_map(|(id, _)| cluster.nodes.get(id)).map(|node| node.name.clone());
    let removed = names.map(|node| Edit::RemoveDomainNode(domain.to_owned(), node));
    let ordered = set(&Subject::Domain(domain.to_owned()), vec![("ordered".to_owned(), "1".to_owned())]);
    let added =
        nodes.into_iter().zip(1..).map(|(node, priority)| Edit::AddDomainNode(domain.to_owned(), node, Some(priority)));
    removed.chain(ordered).chain(added).collect()
}

/// A host with an optional priority: `node1:2`.
fn add_domain_node(domain: &str, text: &str) -> Result<Edit, Failure> {
    let (node, priority) = match text.split_once(':') {
        Some((node, priority)) => {
            let wrong = |_| Failure::new(2, format!("belay: '{priority}' is not a priority from 1 to 100"));
            (node, Some(priority.parse().map_err(wrong)?))
        }
        None => (text, None),
    };
    Ok(Edit::AddDomainNode(domain.to_owned(), node.to_owned(), priority))
}

/// Changes the configuration in force.
pub(super) fn make(
    versions: &Versions,
    edits: impl FnOnce(&Cluster) -> Vec<Edit>,
    approval: Approval,
    console: &mut Console,
) -> Result<u8, Failure> {
    make_with(versions, edits, Definitions::new(), approval, console).map(Outcome::status)
}

/// Changes the configuration in force, together with definitions of VMs.
pub(in crate::belay) fn make_with(
    versions: &Versions,
    edits: impl FnOnce(&Cluster) -> Vec<Edit>,
    definitions: Definitions,
    approval: Approval,
    console: &mut Console,
) -> Result<Outcome, Failure> {
    let (replaces, old) = versions.text_or_in_force(None)?;
    let cluster = belay_config::read("cluster.conf", &old).cluster;
    let edits = edits(cluster.as_deref().unwrap_or(&Cluster::default()));
    let text = edit::apply(&old, &edits).map_err(|error| Failure::new(1, format!("belay: {error}")))?;
    let change = Change { definitions, ..Change::new("cluster.conf", text, replaces) };
    change::make(versions, change, approval, console)
}
