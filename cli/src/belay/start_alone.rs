//! `belay start-alone`: lets one host of a two-node cluster gain quorum after it has booted without the other one.
//!
//! The command cancels corosync's `wait_for_all`, and asks for the fencing if the witness holds this host back. It does not
//! tell the cluster that the other host is down. With
//! `two_node` the engine distrusts all fencing proofs from before the boot, fences the absent host, and starts nothing
//! until that has succeeded. So it is safe to interrupt the command at any point.

use crate::shared::config::fence_agents;
use crate::shared::console::{Console, Failure, declines};
use crate::shared::daemon::{connect, connect_and_warn};
use crate::shared::request::{submit_expecting_success, wait_until};
use crate::shared::{signs_of_life, simulation};
use belay_config::Cluster;
use belay_config::model::Node;
use belay_engine::state::membership::record::NodeState;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::control::{MemberState, MemberStatus, Status};
use belay_proto::{ClusterRequest, Code, Span};
use belay_system::program::Program;
use clap::Args;
use std::path::Path;
use std::time::Duration;

const CMAPCTL: &str = "corosync-cmapctl";
const COROSYNC_ANSWERS_WITHIN: Duration = Duration::from_secs(30);

/// Start a two-node cluster with only this host, by fencing the other
#[derive(Debug, Args)]
#[command(after_help = "\
After a boot, a host of a two-node cluster has no quorum until it has seen the
other host. Neither has one that has missed changes, if a witness shows that.
Use this command if the other host is off and will stay off. It gives this host
quorum, but refuses if the other host answers ping. No VM starts until the other
host has been fenced, or its fence device reports it as off.

If the other host is only cut off from the network, it may be running all the
VMs, and fencing it kills them. Changes that it accepted while this host was
down are lost, so a VM that was disabled there may start.

Example:
  belay start-alone

Exit status: 0 VMs may start; 1 refused; 243 the other host is not fenced; 124
no result within --wait.")]
pub(super) struct StartAlone {
    /// Continue even if a machine answers ping at the other host's address
    #[arg(long)]
    ignore_ping: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Wait at most this long for the other host to be fenced
    #[arg(long, value_name = "SPAN", default_value = "10m")]
    wait: Span,
}

pub(super) fn run(socket: &Path, options: &StartAlone, console: &mut Console) -> Result<u8, Failure> {
    let (_, status) = connect_and_warn(socket, console)?;
    let cluster = signs_of_life::configuration(socket)?;
    let other = match cluster.nodes.values().find(|host| host.id != status.node) {
        Some(other) if cluster.two_node && cluster.nodes.len() == 2 => other,
        _ if cluster.tie_breaker().is_some() => {
            return Err(Failure::of(
                "with a tie-breaker, a host goes on alone whenever that is safe; see: belay witness take-over --help",
            ));
        }
        _ => return Err(Failure::of("start-alone is only for two hosts with two_node; see: belay vm permit --help")),
    };
    let name = &other.name;
    if member(&status, other).is_some_and(|member| member.online) {
        return Err(Failure::of(format!("{name} is online, so this host is not alone; see: belay status")));
    }
    // If this host already has quorum, for example after an interrupted run, only the wait for the fencing remains.
    if !status.quorate {
        ensure_may_start_alone(&status, &cluster, other, options.ignore_ping, console)?;
        let question = format!(
            "\nBelay will fence {name} unless it is off, which kills any VMs there, and then start the VMs here.\n\
             Changes that {name} accepted while this host was down are lost.\nContinue without {name}?"
        );
        if declines(options.yes, &question, console)? {
            return Ok(1);
        }
        if has_alarm(&status, AlarmKind::SecondHostAwaited) {
            cancel_wait_for_all()?;
        }
        if has_alarm(&status, AlarmKind::StateIsOutdated) {
            // Only this request lets the daemon go on. A failed fencing is retried, so `wait_for_proof` reports the result.
            let (request, what) = (ClusterRequest::Fence { node: other.id }.into(), format!("fence {name}"));
            match submit_expecting_success(socket, request, &what, None, console) {
                Err(failure) if !connect(socket)?.1.quorate => return Err(failure),
                _ => {}
            }
        }
    }
    wait_for_proof(socket, other, options.wait, console)
}

fn has_alarm(status: &Status, kind: AlarmKind) -> bool {
    status.alarm_details.iter().any(|alarm| alarm.is(kind))
}

fn member<'a>(status: &'a Status, host: &Node) -> Option<&'a MemberStatus> {
    status.members.iter().find(|member| member.id == host.id)
}

fn ensure_may_start_alone(
    status: &Status,
    cluster: &Cluster,
    other: &Node,
    ignore_ping: bool,
    console: &mut Console,
) -> Result<(), Failure> {
    let name = &other.name;
    if !has_alarm(status, AlarmKind::SecondHostAwaited) && !has_alarm(status, AlarmKind::StateIsOutdated) {
        return Err(Failure::of(format!(
            "this host has no quorum, but not because corosync is waiting for {name}; find the cause with: belay doctor"
        )));
    }
    if !signs_of_life::ping(cluster, &[other], console)?.is_empty() && !ignore_ping {
        return Err(Failure::of(format!(
            "{name} answers ping, so it may be running VMs. Start corosync and belayd on that host, or power it off. \
             If another machine has its address now, add --ignore-ping"
        )));
    }
    let is_off = signs_of_life::read_devices(cluster, &[other], console)?;
    let is_unseen = member(status, other).is_none_or(|member| member.state == MemberState::Unknown);
    if cluster.fence_daemon.clean_start && is_unseen && !is_off {
        return Err(Failure::of(format!(
            "{name} has never joined, so clean_start would start the VMs without fencing it. Power it off, and repeat \
             this command when its fence device reports it as off"
        )));
    }
    Ok(())
}

/// Cancels `wait_for_all` through corosync's cmap. Corosync resets the key at once, so it will wait again after its
/// next start.
fn cancel_wait_for_all() -> Result<(), Failure> {
    let failed = |why: &str| {
        Failure::of(format!("cannot cancel corosync's wait_for_all: {why}; see: systemctl status corosync"))
    };
    let program = Program::new(fence_agents::find(CMAPCTL).unwrap_or_else(|| CMAPCTL.into()), COROSYNC_ANSWERS_WITHIN);
    match program.args(["-s", "quorum.cancel_wait_for_all", "u8", "1"]).merge_output().run() {
        Ok(ended) if ended.status.success() => Ok(()),
        Ok(ended) => Err(failed(ended.stdout.trim())),
        Err(error) => Err(failed(&error.to_string())),
    }
}

fn wait_for_proof(socket: &Path, other: &Node, wait: Span, console: &mut Console) -> Result<u8, Failure> {
    let name = &other.name;
    let pending = |status: &Status| match member(status, other) {
        None => Some("no configuration is active yet".to_owned()),
        Some(member) if member.state == MemberState::Lost && obstacle(status, name).is_none() => {
            Some(format!("{name} is not fenced yet ({})", member.detail))
        }
        Some(_) => None,
    };
    let status = wait_until(socket, wait.into(), pending, console)?;
    // The status shows `Left` both for a host that has shut down and for one that has left its VMs running. Only the
    // full state tells them apart.
    let has_shut_down = || {
        simulation::copy(socket)
            .map(|state| state.node(other.id).is_some_and(|it| it.node_state == NodeState::Left { stopped: true }))
    };
    let fate = match member(&status, other).map(|member| member.state) {
        Some(MemberState::Online) => "has joined",
        Some(MemberState::Down) => "is down",
        Some(MemberState::Left) if has_shut_down()? => "has shut down",
        _ => {
            let why = obstacle(&status, name).unwrap_or_else(|| {
                format!(
                    "{name} has never joined or has left on purpose, so Belay does not fence it automatically. Run \
                     'belay fence {name}', or make sure that it is off and run: belay ack-fence {name}"
                )
            });
            let text = format!("this host has quorum, but starts no VM yet: {why}");
            return Err(Failure::with_status(Code::Fencing.exit_status(), text));
        }
    };
    console.print(&format!("{name} {fate}, so the VMs may start. To wait for them, run: belay wait\n"))?;
    Ok(0)
}

/// The reason why this host will not be fenced without the administrator's help, if there is one.
fn obstacle(status: &Status, name: &String) -> Option<String> {
    if status.disarmed.is_some() {
        return Some(format!("{name} is not fenced while the cluster is disarmed; run: belay arm"));
    }
    let has_failed = |alarm: &&Alarm| alarm.is(AlarmKind::HostNotFenced) || alarm.is(AlarmKind::NoFenceMethod);
    status
        .alarm_details
        .iter()
        .filter(has_failed)
        .find(|alarm| alarm.hosts.contains(name))
        .map(|alarm| alarm.text.clone())
}
