//! The command line of `belay`. The comments are also the `--help` texts.

use super::config::{ConfigCommand, DomainCommand, FenceDeviceCommand, NodeCommand, RuleCommand};
use super::doctor::Doctor;
use super::import::ImportCommand;
use super::metrics::{METRICS_HELP, MetricsOptions};
use super::notify::{NOTIFY_HELP, NotifyOptions};
use super::report::{REPORT_HELP, ReportOptions};
use super::setup::{Init, Invite, Join, Leave, Renew};
use super::shutdown::Shutdown;
use super::timing::TimingCommand;
use super::vm::VmCommand;
use belay_proto::Span;
use clap::{Args, Parser, Subcommand};
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  belay status                          show the state of the cluster
  belay why vm:web1                     show why this VM is where it is
  belay events --follow                 show events as they happen
  belay migrate vm:web1 --to node2      move a running VM
  belay clustat -x                      run the command clustat

Each command prints its result as JSON with --json.

Exit status:
  0    success
  1    the daemon does not answer
  2    invalid command line
  124  no result within --wait; the request stays in force
  else as clusvcadm: 252 no such service, 247 no quorum, 244 no such member,
       238 not permitted, 255 failure";

/// Keeps virtual machines running on a cluster of hosts.
#[derive(Debug, Parser)]
#[command(name = "belay", version, after_help = EXAMPLES)]
pub(super) struct Options {
    /// The daemon's socket [default: $BELAY_SOCKET, or /run/belay/control.sock]
    #[arg(long, global = true, value_name = "PATH")]
    pub(super) socket: Option<PathBuf>,
    /// Print the result as JSON, for scripts
    #[arg(long, global = true)]
    pub(super) json: bool,
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Make this host the first one of a new cluster
    #[command(after_help = "\
The command asks for what it cannot find out, tests the BMC, writes all files,
starts the cluster, and then waits for further hosts. A cluster of one host is
complete: Belay restarts its VMs.

Examples:
  belay init
  belay init --yes --cluster alpha --bmc 192.0.2.111 --bmc-user fence \\
             --bmc-password-file /root/bmc")]
    Init(Init),
    /// Show a code with which one more host can join
    #[command(after_help = "\
The command waits until the host has joined, and shows a new code for the next one.
Its port (TCP 5409) is open only while it runs.

Examples:
  belay invite
  belay invite --hosts 1 --for 1h")]
    Invite(Invite),
    /// Make this host a member of a cluster
    #[command(after_help = "\
Run belay invite on a member first: it shows the code. This host then gets the
configuration, corosync's key, and certificates for live migration, and starts.
New hardware with the name of a lost member takes its place.

Examples:
  belay join node1
  belay join 192.0.2.11 --no-bmc --yes")]
    Join(Join),
    /// Take this host out of its cluster
    #[command(after_help = "\
The VMs migrate to other hosts first. To remove a host that is gone, run on another
one: belay node remove HOST

Example:
  belay leave")]
    Leave(Leave),
    /// Give all hosts new keys and certificates, and list the passwords to change
    #[command(after_help = "\
A former member keeps corosync's key, the certificates and all passwords of the
cluster. Remove it and take it off the network first. All other hosts must be
online. VMs run on, and can migrate meanwhile.

Example:
  belay node remove node3 && belay renew")]
    Renew(Renew),
    /// Show members, services and problems
    #[command(
        after_help = "Examples:\n  belay status\n  belay status --json | jq '.services[] | select(.state == \"failed\")'"
    )]
    Status,
    /// Follow the cluster on a full screen, and act with keys
    #[command(after_help = "\
The screen shows the keys. Before an action, it shows the command and simulates its
effects.

Example:
  belay top")]
    Top,
    /// List events, oldest first
    #[command(
        after_help = "Examples:\n  belay events --since 10m\n  belay events --service vm:web1\n  belay events --node node2 --last 20\n  belay events --follow --json | my-alert"
    )]
    Events(Events),
    /// Show why a service or a host is in its state
    #[command(
        after_help = "Examples:\n  belay why vm:web1     where it runs and why, and which other hosts could run it\n  belay why node2       what happened to the host"
    )]
    Why {
        /// The service (vm:web1, or web1 if only one kind has that name) or the host
        what: String,
    },
    /// Start a service and keep it running
    #[command(after_help = "\
Examples:
  belay enable vm:web1               start it on the best member
  belay enable vm:web1 --to node2

clusvcadm -e starts it on the local member instead.")]
    Enable(ServiceToArgs),
    /// Stop a service and keep it stopped until it is enabled
    #[command(after_help = "Example:\n  belay disable vm:web1")]
    Disable(ServiceArgs),
    /// Stop a service until a change of the membership starts it again
    #[command(after_help = "Example:\n  belay stop vm:web1\n\nTo keep it stopped, disable it.")]
    Stop(ServiceArgs),
    /// Stop a service and start it on the same member
    #[command(after_help = "Example:\n  belay restart vm:web1")]
    Restart(ServiceArgs),
    /// Stop a service and start it on another member
    #[command(
        after_help = "Examples:\n  belay relocate vm:web1\n  belay relocate vm:web1 --to node2\n\nTo move a running VM, use migrate."
    )]
    Relocate(ServiceToArgs),
    /// Move a running VM to another member
    #[command(
        after_help = "Example:\n  belay migrate vm:web1 --to node2\n\nIf the migration fails, the VM runs on where it is."
    )]
    Migrate(ServiceMustToArgs),
    /// Take no action on a service until it is unfrozen
    #[command(after_help = "Example:\n  belay freeze vm:web1     # before you work on the VM yourself")]
    Freeze(ServiceArgs),
    /// Manage a frozen service again
    #[command(after_help = "Example:\n  belay unfreeze vm:web1")]
    Unfreeze(ServiceArgs),
    /// Migrate all VMs away from a host, and back afterwards
    #[command(after_help = "\
The VMs keep running, and the cluster starts no others on the host. A VM stays
there if it is frozen, cannot be migrated, or may run on no other host; the
command lists these VMs. The host stays in maintenance across restarts of the
host and of the whole cluster. With --off, the VMs migrate back, except those
that an administrator has moved since.

Examples:
  belay maintenance node2 --reason 'new memory'
  belay maintenance node2 --wait 30m && ssh node2 reboot
  belay maintenance node2 --off

Exit status: 0 the host is empty, 237 some VMs stay on it, 124 VMs are still
leaving after --wait.")]
    Maintenance(Host),
    /// Migrate all VMs away from a host, and leave them there
    #[command(after_help = "\
Like maintenance, but the VMs do not return. Use it for a spare host, or before
you remove a host.

Examples:
  belay standby node4
  belay standby node4 --off

Exit status: 0 the host is empty, 237 some VMs stay on it, 124 VMs are still
leaving after --wait.")]
    Standby(Host),
    /// Shut down all VMs in order, and then all hosts
    Shutdown(Shutdown),
    /// Stop fencing and recovery for a time, for work on the network
    #[command(after_help = "\
During this time the cluster does not fence lost hosts, and does not start their
VMs elsewhere. It still recovers a VM that dies on an online host, and carries
out your requests. Afterwards it fences hosts that are still lost, after the
usual delays. To extend the time, disarm again.

Example:
  belay disarm --for 30m --reason 'new switch in rack 3'")]
    Disarm {
        /// The duration, at most a day (30m, 2h)
        #[arg(long = "for", value_name = "SPAN", value_parser = span)]
        span: Span,
        /// The reason, which all commands show
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// End a disarmed time early
    #[command(after_help = "Example:\n  belay arm")]
    Arm,
    /// Start no services until unlocked, except to restart a VM where it died
    #[command(after_help = "\
Example:
  belay lock     # before you work on the storage

Stops and migrations still work. The lock stays until belay unlock, also after a
power loss of the whole cluster.")]
    Lock,
    /// Start services again, including those that waited for the lock
    #[command(after_help = "Example:\n  belay unlock")]
    Unlock,
    /// Confirm that a lost member is off, if fencing cannot
    #[command(after_help = "\
First make sure that the host is off or has no access to its disks. The cluster
then starts its VMs on other hosts at once. A VM that runs twice destroys its
disks.

Example:
  belay ack-fence node3")]
    AckFence {
        /// The lost member
        node: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes_i_am_sure: bool,
    },
    /// Cut the power of a host now, or test its fence devices
    #[command(
        args_conflicts_with_subcommands = true,
        subcommand_negates_reqs = true,
        after_help = "\
The cluster uses the fence methods of cluster.conf, starts the host's VMs on
other hosts, and switches the host on again. The command waits until it is back.

Examples:
  belay fence node2
  belay fence test node2     migrate its VMs away first, and back afterwards
  belay fence test           test each host, one after the other

Exit status: 0 fenced and back, 124 fenced and not back after --wait."
    )]
    Fence(Fence),
    /// Check a cluster.conf, without changes to the cluster
    #[command(after_help = "\
Examples:
  belay check
  belay check /root/cluster.conf.new
  belay check --survives 1                        check the running cluster
  belay check --survives 1 cluster.conf.new       check a cluster with this file
  belay check --protected                         check that fencing would work

Exit status: 0 valid, perhaps with warnings; 1 invalid; with --survives, 3 if a
service would have no host; with --protected, 3 if a host is unprotected or
not in the cluster.")]
    Check(Check),
    /// Find what is wrong with the hosts and between them, and how to solve it
    #[command(after_help = super::doctor::EXAMPLES)]
    Doctor(Doctor),
    /// Show and change the configuration of the cluster
    #[command(after_help = "\
Examples:
  belay config edit            edit it, and put it into force on all hosts
  belay config apply           the same for an edited /etc/cluster/cluster.conf
  belay config diff            what was edited on this host and is not in force
  belay config rollback 12     return to an older version")]
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// List, add, change, remove and check VMs, and manage their definitions
    Vm {
        #[command(subcommand)]
        command: VmCommand,
    },
    /// List, add, change and remove hosts
    Node {
        #[command(subcommand)]
        command: NodeCommand,
    },
    /// List, add, change and remove fence devices
    FenceDevice {
        #[command(subcommand)]
        command: FenceDeviceCommand,
    },
    /// List, add, change and remove failover domains
    Domain {
        #[command(subcommand)]
        command: DomainCommand,
    },
    /// List, add and remove rules about VMs that share a host, or do not
    Rule {
        #[command(subcommand)]
        command: RuleCommand,
    },
    /// Show and set how soon a lost host is noticed
    #[command(after_help = "\
Each host measures how long it is held up. If that takes longer than corosync waits,
the others count the host as lost and fence it.

Examples:
  belay timing
  belay timing set fast")]
    Timing {
        #[command(subcommand)]
        command: Option<TimingCommand>,
    },
    /// Simulate failures and changes on a copy of the cluster
    #[command(after_help = "\
The simulation never changes the cluster. It runs the cluster's own engine on a
copy of the present state or, with --config, on a new cluster with that
configuration. Starts, stops, migrations and fencing succeed at once; the times
shown are the engine's own delays. Steps run in the given order; all hosts after
one --fail fail together.

Examples:
  belay simulate --fail node2
  belay simulate --fail node1 node2 --join node1
  belay simulate --request 'relocate vm:web1 --to node3'
  belay simulate --set vm:db.memory=8192 --fail node1
  belay simulate --config cluster.conf.new --fail node3

--set takes SUBJECT.ATTRIBUTE=VALUE, where SUBJECT is vm:NAME, node:NAME,
domain:NAME, placement or fence_daemon, and ATTRIBUTE one of cluster.conf's.

Exit status: 0 all services have a host in the end, 3 some have none.")]
    Simulate {
        /// Hosts that lose power at the same time
        #[arg(long, value_name = "HOST", num_args = 1.., action = clap::ArgAction::Append)]
        fail: Vec<String>,
        /// A host that joins, for example after a restart
        #[arg(long, value_name = "HOST", action = clap::ArgAction::Append)]
        join: Vec<String>,
        /// A request, written as a command: 'enable vm:web1'
        #[arg(long, value_name = "REQUEST", action = clap::ArgAction::Append)]
        request: Vec<String>,
        /// A changed setting of the configuration
        #[arg(long, value_name = "SETTING", action = clap::ArgAction::Append)]
        set: Vec<String>,
        /// Start with a cluster of this configuration instead of the running one
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Show minor events too
        #[arg(long, short)]
        verbose: bool,
    },
    /// Write a cluster.conf from the configuration of another cluster manager
    Import {
        #[command(subcommand)]
        command: ImportCommand,
    },
    /// Write the manual pages, for make install
    #[command(hide = true)]
    WriteManual {
        /// The folder
        folder: PathBuf,
    },
    /// Send messages about failovers by mail, webhook and programs
    #[command(after_help = NOTIFY_HELP)]
    Notify(NotifyOptions),
    /// Print the state of the cluster for Prometheus
    #[command(after_help = METRICS_HELP)]
    Metrics(MetricsOptions),
    /// Collect what a bug report needs, without passwords
    #[command(after_help = REPORT_HELP)]
    Report(ReportOptions),
    /// The command clustat, with its own options
    #[command(disable_help_flag = true, after_help = "Example:\n  belay clustat -s vm:web1")]
    Clustat {
        /// See: belay clustat -h
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// The command clusvcadm, with its own options
    #[command(disable_help_flag = true, after_help = "Example:\n  belay clusvcadm -e vm:web1")]
    Clusvcadm {
        /// See: belay clusvcadm -h
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(super) struct Check {
    /// The file [default: /etc/cluster/cluster.conf, and the running cluster with --survives]
    pub(super) file: Option<PathBuf>,
    /// Check that all services have a host with enough memory after the loss of any HOSTS hosts
    #[arg(long, value_name = "HOSTS", value_parser = clap::value_parser!(u8).range(1..=3))]
    pub(super) survives: Option<u8>,
    /// Check that each host of the running cluster could be fenced
    #[arg(long, conflicts_with_all = ["file", "survives"])]
    pub(super) protected: bool,
}

#[derive(Debug, Args)]
pub(super) struct Fence {
    #[command(subcommand)]
    pub(super) command: Option<FenceCommand>,
    /// The host (its name, short name or number)
    #[arg(required = true)]
    pub(super) node: Option<String>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(super) yes: bool,
    /// Wait at most this long until the host is back
    #[arg(long, value_name = "SPAN", value_parser = span, default_value = "10m")]
    pub(super) wait: Span,
    /// Do not wait until the host is back
    #[arg(long, conflicts_with = "wait")]
    pub(super) no_wait: bool,
}

#[derive(Debug, Subcommand)]
pub(super) enum FenceCommand {
    /// Empty a host, fence it, wait until it is back, and return its VMs
    #[command(after_help = "\
Each step prints its time. belay events and belay status --json keep the date as
a record.

Example:
  belay fence test node2")]
    Test(FenceTest),
}

#[derive(Debug, Args)]
pub(super) struct FenceTest {
    /// The hosts [default: all, one after the other]
    pub(super) nodes: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(super) yes: bool,
    /// Wait at most this long for each step
    #[arg(long, value_name = "SPAN", value_parser = span, default_value = "10m")]
    pub(super) wait: Span,
}

#[derive(Debug, Args)]
pub(super) struct Events {
    /// Print new events as they happen, also after a restart of the daemon
    #[arg(long, short)]
    pub(super) follow: bool,
    /// Only events about this service
    #[arg(long, short, value_name = "SERVICE")]
    pub(super) service: Option<String>,
    /// Only events about this host or observed on it
    #[arg(long, value_name = "HOST")]
    pub(super) node: Option<String>,
    /// Only events of the last SPAN (90, 10m, 1h30m)
    #[arg(long, value_name = "SPAN", value_parser = span)]
    pub(super) since: Option<Span>,
    /// Only the newest N events
    #[arg(long, short = 'n', value_name = "N", default_value_t = 100)]
    pub(super) last: u32,
    /// Also show the id, kind and cause (another event's id) of each event
    #[arg(long)]
    pub(super) causes: bool,
}

/// The arguments of a request for a service.
#[derive(Debug, Args)]
pub(super) struct ServiceArgs {
    /// The service (vm:web1, or web1 if only one kind has that name)
    pub(super) service: String,
    /// Wait at most this long for the result (90, 10m) [default: no limit]
    #[arg(long, value_name = "SPAN", value_parser = span)]
    pub(super) wait: Option<Span>,
    /// Try at most this long to reach a daemon that went away [default: 60s]
    #[arg(long, value_name = "SPAN", value_parser = span)]
    pub(super) reconnect: Option<Span>,
}

/// The arguments of a request with an optional target.
#[derive(Debug, Args)]
pub(super) struct ServiceToArgs {
    #[command(flatten)]
    pub(super) of: ServiceArgs,
    /// The member to run it on (its name, short name or number)
    #[arg(long, value_name = "NODE")]
    pub(super) to: Option<String>,
}

/// The arguments of a request with a target.
#[derive(Debug, Args)]
pub(super) struct ServiceMustToArgs {
    #[command(flatten)]
    pub(super) of: ServiceArgs,
    /// The target member (its name, short name or number)
    #[arg(long, value_name = "NODE")]
    pub(super) to: String,
}

/// The arguments of `maintenance` and `standby`.
#[derive(Debug, Args)]
pub(super) struct Host {
    /// The host (its name, short name or number)
    pub(super) node: String,
    /// Put the host back into service
    #[arg(long)]
    pub(super) off: bool,
    /// The reason, which status shows
    #[arg(long, value_name = "TEXT")]
    pub(super) reason: Option<String>,
    /// Wait at most this long until the host is empty (90, 10m) [default: no limit]
    #[arg(long, value_name = "SPAN", value_parser = span)]
    pub(super) wait: Option<Span>,
    /// Do not wait until the host is empty
    #[arg(long, conflicts_with = "wait")]
    pub(super) no_wait: bool,
}

pub(super) fn span(text: &str) -> Result<Span, String> {
    text.parse().map_err(|error: belay_proto::time::SpanError| error.to_string())
}

/// Says how each duration with an unusual spelling was understood.
pub(super) fn tell_unusual_spans(matches: &clap::ArgMatches, console: &mut crate::console::Console) {
    let spans = matches.ids().filter(|id| matches.try_get_one::<Span>(id.as_str()).is_ok_and(|span| span.is_some()));
    for text in spans.filter_map(|id| matches.get_raw(id.as_str())?.next()?.to_str()) {
        if let Some(read) = belay_proto::value::duration(text).ok().filter(|read| !read.usual) {
            console.print_error(&format!("Note: '{text}' is read as {}", read.value));
        }
    }
    if let Some((_, matches)) = matches.subcommand() {
        tell_unusual_spans(matches, console);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Options::command().debug_assert();
    }
}
