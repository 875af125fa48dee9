//! `belay shutdown`: shuts down all VMs in dependency order, and then all hosts. The cluster does the work, so the
//! shutdown continues if this command is interrupted.

use crate::shared::checks::several;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::{connect, connect_and_warn, refused};
use crate::shared::request::{TIMEOUT_STATUS, progress, run_for_cluster};
use crate::shared::submit::{Submitted, Timeouts, submit_and_watch};
use crate::shared::warning;
use belay_proto::control::{ServiceStatus, Status};
use belay_proto::{ClusterRequest, Code, ServiceState};
use clap::Args;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long to wait while the cluster is stalled or has no quorum. The caller may be running on UPS battery, and needs
/// time to shut the hosts down another way.
const STALLED_AFTER: Duration = Duration::from_secs(15);
const SHUTDOWN_ADVICE: &str =
    "To shut down the hosts individually, each with its own VMs, run on each: systemctl poweroff";

/// Shut down the whole cluster: first all VMs, then all hosts
#[derive(Debug, Args)]
#[command(after_help = "\
No VM is migrated. Belay asks each guest to shut down, before the VM that it
depends on, and by default kills a guest that exceeds its stop timeout. All
hosts then power off. The VMs start again when a majority of the hosts has
booted.

The cluster must have quorum, and continues the shutdown after Ctrl-C. Frozen
and unmanaged VMs are not shut down, and go down with their hosts.

Examples:
  belay shutdown
  systemctl start belay-shutdown     # from UPS software

Exit status: 0 all VMs have stopped; 237 the hosts are powering off although not
everything has stopped; 247 no quorum; 124 the cluster is stalled, and may still
shut down later.")]
pub(super) struct Shutdown {
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Cancel a shutdown while VMs are still stopping, and start them again
    #[arg(long)]
    cancel: bool,
}

pub(super) fn run(socket: &Path, options: &Shutdown, console: &mut Console) -> Result<u8, Failure> {
    if options.cancel {
        return run_for_cluster(socket, ClusterRequest::CancelShutdown {}.into(), console);
    }
    if !options.yes {
        let (_, status) = connect_and_warn(socket, console)?;
        confirm(&status, console)?;
    }
    let (client, _) = connect(socket)?;
    // Print the progress even without a terminal, so that it reaches the journal when UPS software runs the command.
    console.stderr_is_terminal = true;
    let (request, mut show) = (ClusterRequest::ShutDown {}.into(), progress(socket, remaining_services));
    let mut last_seen_working = Instant::now();
    let mut watcher = |console: &mut Console| {
        if connect(socket).is_ok_and(|(_, status)| status.quorate && warning::age(&status).is_none()) {
            last_seen_working = Instant::now();
        }
        if last_seen_working.elapsed() > STALLED_AFTER { ControlFlow::Break(()) } else { show(console) }
    };
    let submitted = submit_and_watch(client, socket, request, Timeouts::from_environment(), &mut watcher, console);
    let Submitted::Verdict(verdict) = submitted.map_err(refused)? else {
        let text = format!("the cluster is stalled or has no quorum, and may still shut down\n{SHUTDOWN_ADVICE}");
        return Err(Failure::with_status(TIMEOUT_STATUS, text));
    };
    let reason = &verdict.reason;
    let text = match verdict.code {
        Code::Success => return console.print_result(&verdict, |_, _| format!("{reason}\n")).map(|()| 0),
        Code::Warning => reason.to_string(),
        Code::Aborted => format!("the cluster is not shutting down: {reason}"),
        _ => format!("the cluster cannot shut down as a whole: {reason}\n{SHUTDOWN_ADVICE}"),
    };
    console.print_result(&verdict, |_, _| String::new())?;
    Err(Failure::with_status(verdict.code.exit_status(), text))
}

/// Asks for the cluster's name, because the administrator may be logged in to the wrong cluster.
fn confirm(status: &Status, console: &mut Console) -> Result<(), Failure> {
    let hosts: Vec<&str> = status.members.iter().filter(|host| host.online).map(|host| host.name.as_str()).collect();
    let frozen = running(status, |service| service.frozen).map(|names| {
        format!("Frozen VMs are not shut down, and go down with their hosts. Unfreeze them first: {names}\n")
    });
    let locked = if status.locked { "The services are locked: no VM starts again before belay unlock.\n" } else { "" };
    let has_resource_groups = status.services.iter().any(|service| service.name.is_resource_group());
    let all = if has_resource_groups { "VMs and services" } else { "VMs" };
    let answer = console.typed(&format!(
        "This shuts down all {all} of the cluster {}, and powers off {}.\n\
         {}{locked}To continue, type the name of the cluster: ",
        status.cluster,
        hosts.join(", "),
        frozen.unwrap_or_default()
    ))?;
    if answer.is_empty() || !answer.eq_ignore_ascii_case(&status.cluster) {
        return Err(Failure::of("nothing is shut down without the name of the cluster, or --yes"));
    }
    Ok(())
}

fn remaining_services(status: &Status) -> Option<String> {
    let stopping = running(status, |service| service.state == ServiceState::Stopping);
    let waiting = running(status, |service| service.state != ServiceState::Stopping && !service.frozen);
    let parts = [stopping.map(|names| format!("stopping: {names}")), waiting.map(|names| format!("next: {names}"))];
    parts.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"))
}

/// Lists the services that have a host and match the filter, or returns `None` if there are none.
fn running(status: &Status, is_wanted: impl Fn(&ServiceStatus) -> bool) -> Option<String> {
    let all = status.services.iter().filter(|service| service.owner.is_some() && is_wanted(service));
    let names: Vec<String> = all.map(|service| service.name.as_str().to_owned()).collect();
    (!names.is_empty()).then(|| several(&names))
}
