//! `belay patch`: starts, steers and follows a rolling update.
//!
//! The update is part of the cluster state, and the cluster carries it out. So it continues if this command is
//! interrupted, or if this host reboots.

mod plan;
mod skipped;
mod this_host;

use crate::shared::client::status_at;
use crate::shared::config::change::Approval;
use crate::shared::console::{Console, Failure, declines};
use crate::shared::daemon::{connect_and_warn, named_member};
use crate::shared::names::member_name;
use crate::shared::request::{ASK_EVERY, TIMEOUT_STATUS, submit_expecting_success};
use crate::shared::times::clock;
use crate::shared::{checks, planned, simulation};
use belay_proto::control::Status;
use belay_proto::patch::{PatchChoice, PatchOptions, PatchState, PatchStatus, PatchStep};
use belay_proto::{ClusterRequest, Code, NodeMode, Span};
use clap::{ArgGroup, Args};
use plan::Plan;
use skipped::Skipped;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long to keep following while the daemon is unreachable or has no quorum. A package update restarts `belayd` and
/// corosync.
const DAEMON_RETURNS_WITHIN: Duration = Duration::from_secs(600);

/// Run a rolling update: drain, update and reboot one host at a time
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("run").conflicts_with_all(["nodes", "no_reboot", "restart_vms", "watch", "dry_run"]))]
#[command(after_help = "\
Belay drains a host, updates its packages, reboots it, checks it, and migrates
its VMs back before it continues with the next host. The VMs are live-migrated
and keep running. Services cannot migrate, so they restart on another host.

Before each host, the run waits until all hosts are online, the others have
quorum and enough capacity, and Ceph, DRBD and multipath are healthy. At the
first error it pauses and raises an alarm. Hooks in /etc/cluster/patch.d can add
checks and actions, or replace the update command.

The cluster carries out the run, so it continues after Ctrl-C, and while this
host reboots. To cancel it, use --abort.

Examples:
  belay patch
  belay patch node2 node3 --no-reboot
  belay patch --follow               on any host
  belay patch --resume

Exit status: 0 all hosts are updated; 237 the run has paused, or some hosts were
left out; 249 VMs that cannot move block the run; 124 this host has no daemon or
no quorum, so follow the run on another one; 248 a run is already in progress,
or there is none to resume, skip or abort.")]
pub(super) struct Patch {
    /// The hosts to update, in this order [default: all, with this host last]
    #[arg(value_name = "HOST")]
    nodes: Vec<String>,
    /// Update the packages without rebooting
    #[arg(long)]
    no_reboot: bool,
    /// Shut down VMs that cannot migrate, and start them again as soon as a host can run them
    #[arg(long)]
    restart_vms: bool,
    /// How long the VMs of the first host, and each restarted VM, must run without problems before the run continues
    #[arg(long, value_name = "SPAN", default_value = "5m")]
    watch: Span,
    /// Show the progress of the current run until it finishes, or the result of the last one
    #[arg(long, group = "run")]
    follow: bool,
    /// Retry the step at which the run has paused
    #[arg(long, group = "run")]
    resume: bool,
    /// Continue with the next host. If the update of the skipped host has begun, that host stays in maintenance
    #[arg(long, group = "run")]
    skip: bool,
    /// Cancel the run. A package update that is in progress finishes first
    #[arg(long, group = "run")]
    abort: bool,
    /// Do not wait for the run to finish
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    approval: Approval,
    /// For belay-patch.service: carry out this host's steps, with the hooks in these directories
    #[arg(long, hide = true, num_args = 1.., group = "run")]
    this_host: Vec<PathBuf>,
}

pub(super) fn run(socket: &Path, options: &Patch, console: &mut Console) -> Result<u8, Failure> {
    if !options.this_host.is_empty() {
        return this_host::run(socket, &options.this_host, console);
    }
    let (_, status) = connect_and_warn(socket, console)?;
    let choices =
        [(options.resume, PatchChoice::Resume), (options.skip, PatchChoice::Skip), (options.abort, PatchChoice::Abort)];
    let step = planned::patch_step(&status);
    let mut skipped = Skipped::default();
    skipped.warn(socket, &status, console);
    if let Some((_, choice)) = choices.into_iter().find(|(is_chosen, _)| *is_chosen) {
        let cleans_up = status.patch.as_ref().is_some_and(|run| run.step == PatchStep::After);
        let question = match choice {
            PatchChoice::Skip | PatchChoice::Abort if cleans_up => Some(
                "This host's update may still be running. To check, run on that host: systemctl status belay-patch\n\
                 After a second --skip or --abort, you must run its hooks patch.d/after* yourself. Continue?",
            ),
            PatchChoice::Skip => Some("Leave this host as it is, and continue with the next?"),
            PatchChoice::Abort | PatchChoice::Resume => None,
        };
        if let Some((step, question)) = step.zip(question)
            && declines(options.approval.yes, &format!("{step}\n{question}"), console)?
        {
            return Ok(1);
        }
        let node = if options.skip { status.patch.as_ref().and_then(PatchStatus::host) } else { None };
        request(socket, ClusterRequest::SteerPatch { choice, node }, console)?;
    } else if !options.follow {
        if let Some(step) = step {
            let text =
                format!("a rolling update is already in progress: {step}\nTo follow it, run: belay patch --follow");
            return Err(Failure::with_status(Code::Invalid.exit_status(), text));
        } else if let Some(exit_status) = begin(socket, options, &status, console)? {
            return Ok(exit_status);
        }
    }
    follow(socket, options, skipped, console)
}

/// Shows the plan, asks for confirmation, and starts the run. Returns the exit status if no run was started.
fn begin(socket: &Path, options: &Patch, status: &Status, console: &mut Console) -> Result<Option<u8>, Failure> {
    let hosts = options.nodes.iter().map(|name| Ok(named_member(status, name)?.id)).collect::<Result<_, Failure>>()?;
    let mut wanted =
        PatchOptions { hosts, reboot: !options.no_reboot, restart_vms: options.restart_vms, watch: options.watch };
    let state = simulation::copy(socket)?;
    wanted.hosts = state.hosts_to_patch(&wanted);
    if options.nodes.is_empty() {
        // Update this host last, because its reboot kills this command.
        wanted.hosts.sort_by_key(|id| {
            *id == status.node && state.node(*id).is_some_and(|it| it.mode.current == NodeMode::Active)
        });
    }
    let plan = Plan::of(&state, &wanted);
    if options.approval.dry_run {
        console.print_result(&plan, |plan, _| plan.screen())?;
        return plan.check().map(|()| Some(0));
    }
    console.print_now(&plan.screen())?;
    plan.check()?;
    if declines(options.approval.yes, "Start the rolling update?", console)? {
        return Ok(Some(1));
    }
    request(socket, ClusterRequest::Patch(wanted), console)?;
    console.print_now(
        "The rolling update continues if this command exits. To follow it, run on any host: belay patch --follow\n",
    )?;
    Ok(None)
}

fn request(socket: &Path, request: ClusterRequest, console: &mut Console) -> Result<(), Failure> {
    let late = (Duration::from_secs(120), "the cluster does not answer; see: belay status");
    submit_expecting_success(socket, request.into(), "patch", Some(late), console).map(drop)
}

/// Prints each step until the run ends or pauses.
fn follow(socket: &Path, options: &Patch, mut skipped: Skipped, console: &mut Console) -> Result<u8, Failure> {
    let (mut printed_step, mut last_answer, mut has_hinted) = (None, Instant::now(), !options.abort && !options.skip);
    while last_answer.elapsed() < DAEMON_RETURNS_WITHIN {
        if let Some(status) = status_at(socket).ok().filter(|status| status.quorate) {
            let run = status
                .patch
                .as_ref()
                .ok_or_else(|| Failure::of("there has been no rolling update yet; to start one, run: belay patch"))?;
            let step = planned::patch_step(&status).unwrap_or_default();
            if printed_step.as_ref() != Some(&step) {
                skipped.warn(socket, &status, console);
            }
            if run.state != PatchState::Running {
                return result(run, &status, options.abort, console);
            } else if options.no_wait {
                return console.print_result(run, |_, _| format!("{step}\n")).map(|()| 0);
            } else if printed_step.as_ref() != Some(&step) {
                console.print_now(&format!("{} {}\n", clock(status.time, &console.zone), printed_step.insert(step)))?;
            }
            if !std::mem::replace(&mut has_hinted, true) && run.step == PatchStep::After {
                console.print_error(
                    "The host first finishes a running update, which may take a long time. Repeat the command only if \
                     the host is broken.",
                );
            }
            last_answer = Instant::now();
        }
        std::thread::sleep(ASK_EVERY);
    }
    Err(Failure::with_status(
        TIMEOUT_STATUS,
        "this host has no daemon or no quorum; run on another host: belay patch --follow",
    ))
}

fn result(run: &PatchStatus, status: &Status, aborts: bool, console: &mut Console) -> Result<u8, Failure> {
    let lists = [("Patched", &run.done), ("Skipped", &run.skipped), ("Not patched", &run.left)];
    let lists = lists.iter().filter(|(_, hosts)| !hosts.is_empty());
    let mut lines: Vec<String> =
        lists.map(|(what, hosts)| format!("{what}: {}\n", checks::names(hosts, status))).collect();
    let kept = status.members.iter().filter(|host| host.mode == NodeMode::Maintenance && run.host() != Some(host.id));
    lines.extend(kept.map(|host| {
        format!("{0} is still in maintenance. Check the host, and then run: belay maintenance {0} --off\n", host.name)
    }));
    console.print_result(run, |_, _| lines.concat())?;
    if let Some(host) = run.host() {
        let text = format!(
            "the rolling update has paused at {} while {}: {}\n\
             Fix the cause, and then run: belay patch --resume. Or use --skip to skip this host, or --abort",
            member_name(status, host),
            run.step.describe(),
            run.detail
        );
        return Err(Failure::with_status(Code::Warning.exit_status(), text));
    }
    Ok(if aborts || run.skipped.is_empty() && run.left.is_empty() { 0 } else { Code::Warning.exit_status() })
}
