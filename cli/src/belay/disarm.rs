//! `belay disarm` and `belay arm`: suspend and resume fencing and failover. `belay` commands print a warning while the
//! cluster is disarmed.

use crate::shared::console::{Console, Failure};
use crate::shared::request::submit_expecting_success;
use crate::shared::simulation;
use belay_proto::Span;
use belay_proto::entry::{ClusterRequest, Request};
use clap::Subcommand;
use std::path::Path;

#[derive(Debug, Subcommand)]
pub(super) enum ArmCommand {
    /// Suspend fencing and failover for a time, such as for network work
    #[command(after_help = "\
While the cluster is disarmed, it does not fence lost hosts or restart their VMs
elsewhere, and watchdogs and failback are suspended. VMs keep running. Belay
still restarts a VM that crashes on an online host, and carries out your
commands.

When the time has expired, or you run `belay arm`, Belay fences the hosts that
are still lost, after the usual delays. To extend the time, disarm again.

Example:
  belay disarm --for 30m --reason 'new switch in rack 3'")]
    Disarm {
        /// How long to stay disarmed, at most a day (30m, 2h)
        #[arg(long = "for", value_name = "SPAN")]
        span: Span,
        /// The reason, which other commands show while the cluster is disarmed
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Re-enable fencing and failover after `belay disarm`
    #[command(after_help = "\
Belay then fences the hosts that are still lost, after the usual delays, and
restarts their VMs elsewhere.

Example:
  belay arm")]
    Arm,
}

impl ArmCommand {
    pub(super) fn request(&self) -> Request {
        match self {
            Self::Disarm { span, reason } => {
                ClusterRequest::Disarm { span: *span, reason: reason.trim().to_owned() }.into()
            }
            Self::Arm => ClusterRequest::Arm {}.into(),
        }
    }
}

pub(super) fn run(socket: &Path, command: &ArmCommand, console: &mut Console) -> Result<u8, Failure> {
    let (what, done) = match command {
        ArmCommand::Disarm { reason, .. } if reason.trim().is_empty() => {
            return Err(Failure::with_status(2, "give a reason: all commands show it while the cluster is disarmed"));
        }
        ArmCommand::Disarm { span, .. } => {
            let effect = "the cluster fences no hosts and recovers no VMs from them";
            ("disarm the cluster", format!("disarmed for {span}: {effect}; to re-arm it earlier, run: belay arm\n"))
        }
        ArmCommand::Arm => {
            ("arm the cluster", "armed: the cluster fences lost hosts and recovers their VMs\n".to_owned())
        }
    };
    let verdict = submit_expecting_success(socket, command.request(), what, None, console)?;
    console.print_result(&verdict, |_, _| done)?;
    if matches!(command, ArmCommand::Disarm { .. }) {
        warn_of_watchdogs(socket, console);
    }
    Ok(0)
}

/// A lost host cannot learn that the cluster is disarmed. The command has succeeded, so a failure here is ignored.
fn warn_of_watchdogs(socket: &Path, console: &mut Console) {
    let Ok(state) = simulation::copy(socket) else { return };
    let watchdogs = state.victims().filter_map(|(host, _)| Some((host, &state.node(host)?.watchdog)));
    for (host, watchdog) in watchdogs.filter(|(_, watchdog)| watchdog.timeout.is_some()) {
        let unless = if watchdog.reads_witness() { " unless it reads the witness" } else { "" };
        console.print_error(&format!(
            "warning: {} is lost, so its watchdog still resets it{unless}. Its VMs then stay down until you run: belay arm",
            state.node_name(host)
        ));
    }
}
