//! `cman_tool`: shows the membership, and lets this host join and leave. Belay has no cman, so this asks corosync and
//! `belayd`.

mod layout;
mod seen;

use crate::old::shared::command::{Arguments, OldCommand};
use crate::old::shared::groups;
use crate::setup::services;
use crate::shared::client::{Client, status_at};
use crate::shared::config::change::apply_quietly;
use crate::shared::config::findings::cluster_of;
use crate::shared::config::host_file;
use crate::shared::config::versions::Versions;
use crate::shared::console::{Console, Failure};
use crate::shared::fence;
use belay_proto::NodeMode;
use belay_proto::control::Status;
use layout::PROTOCOL;
use seen::{ClusterView, cluster_status, failed};
use std::path::Path;
use std::time::{Duration, Instant};

const COMMAND: OldCommand = OldCommand {
    name: "cman_tool",
    options: "rSqwaPAXz2t:n:F:m:v:e:p:c:N:C:k:",
    usage: "\
usage: cman_tool <command> [options]

  status                      Show votes, quorum and this host's addresses
  nodes [-a] [-n <host>] [-F <field>,...]
                              List the hosts; -a with addresses, -n only this one, -F only these fields:
                              id, name, type, addr, votes, exp, state
  services                    Show whom the cluster fences, and the lock spaces of the DLM
  version                     Show the version of the active configuration
  version -r                  Put /etc/cluster/cluster.conf into force on all hosts; its config_version must be higher
  wait [-q] [-t <seconds>]    Wait until this host is a member; -q until the cluster is quorate
  join [-w] [-q] [-t <seconds>]
                              Start corosync and belayd; -w, -q and -t wait as above
  leave                       Stop belayd and corosync. The host must be in maintenance or standby, and without VMs
  kill -n <host>              Fence a host, after a question

Exit status: 0 success, 1 failure, 2 the time of -t is over.
",
    usage_status: 1,
    replaced: &[
        ("join -mvepncNCkX2", "belay config edit, and then cman_tool join"),
        ("leave remove", "belay leave"),
        ("leave force", "systemctl stop belayd, which leaves the VMs running"),
        ("expected", "belay node remove HOST, while the cluster has quorum"),
        ("votes", "belay config edit, and set votes of the <clusternode>"),
        ("debug", "journalctl -u belayd -u corosync"),
    ],
};

/// The exit status when the timeout of `-t` expires.
const TIMED_OUT: u8 = 2;

/// How often `wait` polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn run(arguments: &[String], socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    // Drop `-D` and `-d`. They take an optional, attached value, which the option parser does not support.
    let known = arguments.iter().filter(|argument| !argument.starts_with("-D") && !argument.starts_with("-d"));
    let Some(arguments) = COMMAND.read(&known.cloned().collect::<Vec<_>>(), console)? else { return Ok(0) };
    let operands = arguments.operands();
    match operands.first().copied() {
        Some("status") => console.print_plain(&layout::status(&ClusterView::now(socket)?))?,
        Some("nodes") => {
            let text = layout::nodes(&ClusterView::now(socket)?, &arguments, &console.zone).map_err(failed)?;
            console.print_plain(&text)?;
        }
        Some("services") => return groups::list(socket, false, console),
        Some("version") if arguments.has('r') => {
            return reload(socket, operands.get(1).and_then(|text| text.parse().ok()), console);
        }
        Some("version") => {
            let version = cluster_status(socket)?.config_version;
            console.print(&format!("{PROTOCOL} config {version}\n"))?;
        }
        Some("wait") => return wait(&arguments, socket),
        Some("join") => return join(&arguments, socket),
        Some("leave") => leave(socket)?,
        Some("kill") => return kill(&arguments, socket, console),
        Some(other) => return Err(failed(format!("unknown command '{other}'; see: cman_tool -h"))),
        None => console.print(COMMAND.usage)?,
    }
    Ok(0)
}

fn wait(arguments: &Arguments, socket: &Path) -> Result<u8, Failure> {
    let began = Instant::now();
    let limit = arguments.value('t').map(str::parse::<belay_proto::Span>).transpose();
    let limit = limit.map_err(|error| failed(error.to_string()))?.map(Duration::from);
    loop {
        let member = |status: &Status| status.members.iter().any(|member| member.local && member.online);
        if cluster_status(socket).is_ok_and(|status| member(&status) && (status.quorate || !arguments.has('q'))) {
            return Ok(0);
        }
        if limit.is_some_and(|limit| began.elapsed() >= limit) {
            return Err(Failure::new(TIMED_OUT, "cman_tool: Timed-out waiting for cluster"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn join(arguments: &Arguments, socket: &Path) -> Result<u8, Failure> {
    let waits = arguments.has('w') || arguments.has('q');
    if arguments.has('t') && !waits {
        return Err(failed("timeout is only appropriate with wait"));
    }
    if Client::connect(socket).is_ok() {
        return Err(failed("Node is already active"));
    }
    services::systemctl(&["start", "corosync", "belayd"])?;
    if waits { wait(arguments, socket) } else { Ok(0) }
}

/// Stops the daemons. Refuses while this host has VMs or could get some, because the others would then fence it.
fn leave(socket: &Path) -> Result<(), Failure> {
    let busy = |why: String| failed(format!("Error leaving cluster: Device or resource busy\n{why}"));
    let status = status_at(socket);
    let status = status.map_err(|error| busy(format!("It is not known which VMs run here: {error}")))?;
    let own = status.members.iter().find(|member| member.local);
    let name = own.map_or("", |member| &member.name);
    let runs_here = status.services.iter().any(|service| {
        service.owner == Some(status.node) || service.copies.iter().any(|copy| copy.node == status.node)
    });
    if runs_here || own.is_some_and(|member| member.mode == NodeMode::Active) {
        return Err(busy(format!(
            "VMs run on {name}, or may start there. Move them away first: belay maintenance {name}"
        )));
    }
    // systemd stops `belayd` before corosync.
    services::systemctl(&["stop", "corosync", "belayd"])
}

fn kill(arguments: &Arguments, socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let nodes = arguments.values('n');
    if nodes.is_empty() {
        return Err(failed("No node name specified"));
    }
    for node in nodes {
        let code = fence::kill(socket, node, console);
        let code = code.map_err(|error| Failure::new(1, format!("Can't kill node {node} : {error}")))?;
        if code != 0 {
            return Ok(code);
        }
    }
    Ok(0)
}

/// Handles `version -r`: applies this host's `cluster.conf`, silently as scripts expect. `wanted` is the version
/// argument that older releases of the original required.
fn reload(socket: &Path, wanted: Option<u64>, console: &mut Console) -> Result<u8, Failure> {
    let in_force = Versions::new(socket).in_force()?;
    if wanted == Some(in_force) {
        // A preceding `ccs_tool update` has already applied this version.
        return Ok(0);
    }
    let (file, text) = host_file::cluster_conf(socket)?;
    let Ok(cluster) = cluster_of(&text) else {
        return Err(failed("Not reloading, configuration is not valid\nSee all errors with: belay check"));
    };
    if cluster.version <= in_force {
        return Err(failed("Not reloading, config version older or equal the running config"));
    }
    apply_quietly(socket, &file, &text, console)?;
    Ok(0)
}
