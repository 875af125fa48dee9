//! `belay node`: lists and edits the hosts in the configuration. The doc comments on the clap types are the `--help`
//! texts.

use crate::shared::ack_fence::{self, Confirms, Exceptions};
use crate::shared::client::status_at;
use crate::shared::config::change::{self, ActiveConfig, Approval, Outcome};
use crate::shared::config::corosync::copy_to;
use crate::shared::config::edits::{Setting, make, set, setting, with_settings};
use crate::shared::config::findings::cluster_of;
use crate::shared::config::hosts::{add_node, remove_with_own_devices};
use crate::shared::config::if_needed::IdempotentOptions;
use crate::shared::config::{host_file, quorum, secret_files};
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::{connect_and_warn, named_member};
use crate::shared::names::at_most;
use crate::shared::request::run_for_cluster;
use crate::shared::tables;
use belay_config::corosync;
use belay_config::edit::Subject;
use belay_config::model::{Device, Method, Node};
use belay_proto::ClusterRequest;
use belay_proto::control::{MemberState, MemberStatus};
use clap::Subcommand;
use std::io::IsTerminal;
use std::path::Path;

type EditsFor = Box<dyn Fn(&belay_config::Cluster) -> Vec<belay_config::edit::Edit>>;

/// List, add, change and remove hosts
#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// List the hosts with their states
    #[command(after_help = "Example:\n  belay node list")]
    List,
    /// Add a host to the configuration by hand
    #[command(after_help = "\
The change takes effect on all hosts at once, and does not affect running VMs.
The command then prints the steps that make the new host a member. To have those
steps done for you, use `belay invite` and `belay join` instead.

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
        /// A fence device for this host, with settings for the host, such as its outlet. Several devices are tried in
        /// order
        #[arg(long, value_name = "DEVICE[,SETTING=VALUE]")]
        fence: Vec<String>,
        #[command(flatten)]
        how: IdempotentOptions,
    },
    /// Change settings of a host
    #[command(after_help = "\
Examples:
  belay node set node4 memory=64G
  belay node set node4 memory=             remove the setting")]
    Set {
        /// The host
        name: String,
        /// The new settings, as attributes of <clusternode>. An empty value removes the setting
        #[arg(value_name = "SETTING=VALUE", value_parser = setting, required = true)]
        settings: Vec<Setting>,
        #[command(flatten)]
        approval: Approval,
    },
    /// Allow VMs on a host that was marked unhealthy
    #[command(after_help = "\
Belay forgets the host's past crashes, and its VMs migrate back at once. Network
or hardware problems that the host still has are ignored, unless they get worse,
or clear and then recur. If the host's watchdog once failed to reset it, Belay
relies on that watchdog again.

Example:
  belay node trust node2      after you have repaired it")]
    Trust {
        /// The host
        name: String,
    },
    /// Remove a host from the cluster and from its failover domains
    #[command(after_help = "\
The change takes effect on all other hosts at once. A host that still has VMs
can be removed only if it is lost and an attempt to fence it has failed. Its VMs
then start on other hosts without fencing, so make sure that it is powered off:
a VM that runs twice destroys its disks.

Example:
  belay standby node4 && belay node remove node4      drain it first")]
    Remove {
        /// The host
        name: String,
        #[command(flatten)]
        how: IdempotentOptions,
    },
}

pub(super) fn run(socket: &Path, command: NodeCommand, console: &mut Console) -> Result<u8, Failure> {
    if let NodeCommand::List = command {
        return list(socket, console);
    }
    if let NodeCommand::Trust { name } = &command {
        let node = named_member(&connect_and_warn(socket, console)?.1, name)?.id;
        return run_for_cluster(socket, ClusterRequest::Trust { node }.into(), console);
    }
    let old = ActiveConfig::ask(socket)?;
    // The edits depend on the other hosts, so they are made anew if another change comes first.
    let (what, edits_for, how, steps): (_, EditsFor, _, _) = match command {
        NodeCommand::List | NodeCommand::Trust { .. } => return Ok(0),
        NodeCommand::Set { name, settings, approval } => {
            return make(socket, &set(&Subject::Node(name), settings), approval, console);
        }
        NodeCommand::Add { name, settings, fence, how } => {
            let methods: Vec<_> = fence.iter().map(|text| method(socket, text)).collect::<Result<_, _>>()?;
            let steps = steps_to_add(&name, socket);
            let what = format!("host {name}");
            (
                what,
                Box::new(move |cluster| add_node(cluster, name.clone(), methods.clone(), settings.clone())),
                how,
                steps,
            )
        }
        NodeCommand::Remove { name, how } => {
            if !how.approval.yes
                && !how.approval.dry_run
                && let Some(host) = old.cluster.node_named(&name)
                && !confirm_release_of_services(socket, host, console)?
            {
                change::nothing_changes(old.version, console);
                return Ok(Outcome::Declined.status());
            }
            let (what, steps) = (format!("host {name}"), steps_to_remove(&name));
            (what, Box::new(move |cluster| remove_with_own_devices(cluster, &name)), how, steps)
        }
    };
    if how.is_done(socket, &what, &edits_for(&old.cluster), console)? {
        return Ok(0);
    }
    let mut cluster = None;
    let make = |active: &ActiveConfig, _: &mut _| {
        active.edited(&edits_for(&active.cluster)).inspect(|change| cluster = cluster_of(&change.text).ok())
    };
    let outcome = change::apply_anew(socket, make, how.approval, console)?;
    if outcome == Outcome::Applied {
        console.print(&steps)?;
        if let Some(cluster) = cluster {
            console.print(&format!("{}\n", quorum::sentences(&cluster)))?;
        }
    }
    Ok(outcome.status())
}

/// Removing a lost host starts its services elsewhere without fencing, so it needs the same confirmation as
/// `belay ack-fence`.
fn confirm_release_of_services(socket: &Path, host: &Node, console: &mut Console) -> Result<bool, Failure> {
    let status = status_at(socket)?;
    let is_lost = status.members.iter().any(|member| member.id == host.id && member.state == MemberState::Lost);
    let there = status
        .services
        .iter()
        .filter(|service| service.owner == Some(host.id) || service.copies.iter().any(|copy| copy.node == host.id));
    let names = Vec::from_iter(there.map(|service| service.name.to_string()));
    if !is_lost || names.is_empty() {
        return Ok(true);
    }
    console.print(&format!("{} is lost and not fenced, and may still run: {}\n", host.name, at_most(10, &names)))?;
    // Ask only on a terminal. A script pipes in a single answer, which is meant for the later question about the
    // change.
    if !console.terminal || !std::io::stdin().is_terminal() {
        return Ok(true);
    }
    ack_fence::is_confirmed(&host.name, Exceptions::default(), Confirms::ByName, console)
}

fn list(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let (_, now) = connect_and_warn(socket, console)?;
    console.print_result::<Vec<MemberStatus>>(&now.members, |_, console| tables::members(&now, console))?;
    Ok(0)
}

/// Parses a `--fence` value, such as `pdu,port=5`, into a fence method with one device.
fn method(socket: &Path, text: &str) -> Result<Method, Failure> {
    let (fence_device, arguments) = with_settings("--fence", text)?;
    let arguments = secret_files::in_settings(socket, &fence_device, None, arguments)?;
    Ok(Method { name: fence_device.clone(), devices: vec![Device { fence_device, arguments }] })
}

fn steps_to_add(host: &str, socket: &Path) -> String {
    let by_hand = match host_file::corosync_conf(socket).unwrap_or_default() {
        text if corosync::is_ours(&text) => "",
        _ => "corosync.conf was written by hand: add the host there, on all hosts, and run corosync-cfgtool -R.\n",
    };
    format!(
        "{by_hand}Install corosync, libvirt and Belay on {host}. Then make it a member from here:\n{}",
        copy_to(host)
    )
}

fn steps_to_remove(host: &str) -> String {
    format!(
        "belayd on {host} exits. To keep the host from joining again, run:\n  \
         ssh {host} systemctl disable --now belayd corosync\n"
    )
}
