//! `belay domain`: lists and edits failover domains. The doc comments on the clap types are the `--help` texts.

use crate::shared::config::change::{self, ActiveConfig, Approval, Outcome};
use crate::shared::config::edits::{Setting, make, names_and_settings, set, setting};
use crate::shared::config::if_needed::IdempotentOptions;
use crate::shared::config::lists::{in_force, print};
use crate::shared::console::{Console, Failure};
use belay_config::Cluster;
use belay_config::edit::{Edit, Subject};
use clap::Subcommand;
use serde::Serialize;
use std::path::Path;

/// List, add, change and remove failover domains
#[derive(Debug, Subcommand)]
pub(super) enum DomainCommand {
    /// List the failover domains with their hosts and VMs
    #[command(after_help = "Example:\n  belay domain list")]
    List,
    /// Add a failover domain
    #[command(after_help = "\
A failover domain is a list of hosts that a VM or service prefers. With
restricted=1, it may run only on these hosts. With ordered=1, the host with the
lowest priority number is preferred.

Examples:
  belay domain add west node1 node2
  belay domain add prefer-node1 node1:1 node2:2 ordered=1 nofailback=1
  belay vm set web2 domain=west")]
    Add {
        /// The domain's name
        name: String,
        /// Its hosts, each with a priority if the domain is ordered, and its settings
        #[arg(value_name = "HOST[:PRIORITY] | SETTING=VALUE")]
        items: Vec<String>,
        #[command(flatten)]
        how: IdempotentOptions,
    },
    /// Change settings of a failover domain
    #[command(after_help = "Example:\n  belay domain set west restricted=1 nofailback=1")]
    Set {
        /// The domain
        name: String,
        /// The new settings. An empty value removes the setting
        #[arg(value_name = "SETTING=VALUE", value_parser = setting, required = true)]
        settings: Vec<Setting>,
        #[command(flatten)]
        approval: Approval,
    },
    /// Remove a failover domain, and unassign its VMs from it
    #[command(after_help = "Example:\n  belay domain remove west")]
    Remove {
        /// The domain
        name: String,
        #[command(flatten)]
        how: IdempotentOptions,
    },
    /// Set the hosts of a failover domain, the most preferred one first
    #[command(after_help = "\
The domain becomes ordered, and has exactly these hosts afterwards.

Example:
  belay domain order prefer-node1 node1 node3 node2")]
    Order {
        /// The domain
        name: String,
        /// Its hosts, in order of preference
        #[arg(required = true, value_name = "HOST")]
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
        #[arg(value_name = "HOST[:PRIORITY]")]
        node: String,
        #[command(flatten)]
        how: IdempotentOptions,
    },
    /// Remove a host from a failover domain
    #[command(after_help = "Example:\n  belay domain remove-node west node3")]
    RemoveNode {
        /// The domain
        name: String,
        /// The host
        #[arg(value_name = "HOST")]
        node: String,
        #[command(flatten)]
        how: IdempotentOptions,
    },
}

pub(super) fn run(socket: &Path, command: DomainCommand, console: &mut Console) -> Result<u8, Failure> {
    let (what, edits, how) = match command {
        DomainCommand::List => return list(socket, console),
        DomainCommand::Set { name, settings, approval } => {
            return make(socket, &set(&Subject::Domain(name), settings), approval, console);
        }
        DomainCommand::Add { name, items, how } => {
            let (nodes, settings) = names_and_settings(&items)?;
            let mut edits = vec![Edit::AddDomain(name.clone(), settings)];
            for node in nodes {
                edits.push(add_domain_node(&name, node)?);
            }
            (format!("domain {name}"), edits, how)
        }
        DomainCommand::Order { name, nodes, approval } => {
            let make = |old: &ActiveConfig, _: &mut _| old.edited(&order(&old.cluster, &name, nodes.clone()));
            return change::apply_anew(socket, make, approval, console).map(Outcome::status);
        }
        DomainCommand::Remove { name, how } => (format!("domain {name}"), vec![Edit::RemoveDomain(name)], how),
        DomainCommand::AddNode { name, node, how } => {
            (format!("{node} in domain {name}"), vec![add_domain_node(&name, &node)?], how)
        }
        DomainCommand::RemoveNode { name, node, how } => {
            (format!("{node} in domain {name}"), vec![Edit::RemoveDomainNode(name, node)], how)
        }
    };
    how.make(socket, &what, &edits, console)
}

/// The edits that replace a domain's hosts with these, and make it ordered with the priorities 1, 2, 3 and so on.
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

/// Parses `HOST[:PRIORITY]`, and returns the edit that adds that host to the domain.
fn add_domain_node(domain: &str, text: &str) -> Result<Edit, Failure> {
    let (node, priority) = match text.split_once(':') {
        Some((node, priority)) => {
            let wrong = |_| Failure::with_status(2, format!("'{priority}' is not a priority from 1 to 100"));
            (node, Some(priority.parse().map_err(wrong)?))
        }
        None => (text, None),
    };
    Ok(Edit::AddDomainNode(domain.to_owned(), node.to_owned(), priority))
}

/// A failover domain.
#[derive(Serialize)]
struct Domain {
    name: String,
    ordered: bool,
    restricted: bool,
    nofailback: bool,
    hosts: Vec<DomainHost>,
    vms: Vec<String>,
}

#[derive(Serialize)]
struct DomainHost {
    name: String,
    /// 1 is the most preferred. It is `None` if the domain is not ordered, or the host has no priority.
    priority: Option<u8>,
}

fn list(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let cluster = in_force(socket)?;
    let domains = cluster.failover_domains.iter().map(|(key, domain)| {
        let hosts = domain.members.iter().filter_map(|(id, priority)| {
            let priority = Some(*priority).filter(|priority| domain.ordered && *priority > 0);
            Some(DomainHost { name: cluster.nodes.get(id)?.name.clone(), priority })
        });
        let vms = cluster.services.iter().filter(|(_, service)| service.policy.domain.as_ref() == Some(key));
        Domain {
            name: domain.name.clone(),
            ordered: domain.ordered,
            restricted: domain.restricted,
            nofailback: domain.nofailback,
            hosts: hosts.collect(),
            vms: vms.map(|(name, _)| name.to_string()).collect(),
        }
    });
    let row = |domain: &Domain| {
        let hosts = domain.hosts.iter().map(|host| match host.priority {
            Some(priority) => format!("{}:{priority}", host.name),
            None => host.name.clone(),
        });
        let settings =
            [("ordered", domain.ordered), ("restricted", domain.restricted), ("nofailback", domain.nofailback)];
        let settings = settings.into_iter().filter(|(_, set)| *set).map(|(name, _)| name);
        let vms = if domain.vms.is_empty() { "no VMs".to_owned() } else { domain.vms.join(", ") };
        let notes = settings.map(str::to_owned).chain([vms]).collect::<Vec<_>>().join("; ");
        [domain.name.clone(), hosts.collect::<Vec<_>>().join(", "), notes]
    };
    print(&domains.collect::<Vec<_>>(), row, console)
}
