//! `belay witness`: the heartbeats on the shared storage.

mod init;
mod status;
mod take_over;
mod users;
mod vote;

use crate::shared::config::change::{ActiveConfig, Approval};
use crate::shared::config::edits::make;
use crate::shared::config::witness::{edits, take_vote};
use crate::shared::console::{Console, Failure};
use crate::shared::paths::state_dir;
use clap::Subcommand;
use std::path::{Path, PathBuf};

/// Heartbeats on the shared storage, which expose false fencing and can break ties
#[derive(Debug, Subcommand)]
pub(super) enum WitnessCommand {
    /// Show the witnesses, and which hosts write their heartbeats to them
    #[command(after_help = "\
A witness is a small file or device on the shared storage. As long as a host
writes its heartbeat there, Belay accepts no proof that the host is off.

The exit status is 0 if all online hosts write to a shared witness, apart from
those in maintenance, and if the witness of `belay witness init` has no problem.
Otherwise it is 1.

Example:
  belay witness status")]
    Status,
    /// Make an empty LUN, a mapped RBD image or a shared directory a witness
    #[command(after_help = "\
VM disks on NFS need no command, because Belay creates a witness beside them. With
a SAN or Ceph, provide a device of 8 MiB that has the same path on all hosts, and
run this command on one of them. It refuses a device that holds any data or that
a VM or service names, and replaces the witness of an earlier `belay witness init`.

With --vote, the witness also lets exactly one half of the cluster go on when the
other half is lost. That replaces two_node and a quorum disk, and needs all hosts
online. The storage must not depend on any of them, and must never forget a write.

Examples:
  belay witness init /var/lib/libvirt/images --vote --watchdog
  belay witness init /dev/disk/by-id/wwn-0x6001405e7d3c2b1a
  belay witness init /dev/rbd/vms/witness --dry-run")]
    Init {
        /// The block device or directory
        path: PathBuf,
        /// Let the witness break ties, in a cluster with an even sum of votes
        #[arg(long)]
        vote: bool,
        /// With --vote: a host that loses the tie resets itself, which covers a dead BMC
        #[arg(long, requires = "vote")]
        watchdog: bool,
        #[command(flatten)]
        approval: Approval,
    },
    /// Stop using the witness of `belay witness init`
    #[command(after_help = "\
If the witness has a vote, all hosts must be online, and two hosts return to
two_node.

Examples:
  belay witness remove
  belay witness remove --vote")]
    Remove {
        /// Take away only its vote, and keep the heartbeats
        #[arg(long)]
        vote: bool,
        #[command(flatten)]
        approval: Approval,
    },
    /// Turn all heartbeats off, so that Belay relies on fencing alone
    #[command(after_help = "\
This lifts every veto at once. If a lost host is still running, a false proof
then starts its VMs a second time. A witness that has a vote loses it.

Example:
  belay witness disable")]
    Disable {
        #[command(flatten)]
        approval: Approval,
    },
    /// Turn the heartbeats on again
    #[command(after_help = "Example:\n  belay witness enable")]
    Enable {
        #[command(flatten)]
        approval: Approval,
    },
    TakeOver(take_over::TakeOver),
    /// For belay-witness.service: write and read the heartbeats
    #[command(hide = true, after_help = "Example:\n  belay witness serve")]
    Serve,
}

pub(super) fn run(socket: &Path, command: WitnessCommand, console: &mut Console) -> Result<u8, Failure> {
    match command {
        WitnessCommand::Status => status::run(socket, console),
        WitnessCommand::Init { path, vote, watchdog, approval } => {
            init::run(socket, &path, init::Options { vote, watchdog }, approval, console)
        }
        WitnessCommand::Remove { vote: true, approval } => without_vote(socket, &[], approval, console),
        WitnessCommand::Remove { vote: false, approval } => {
            without_vote(socket, &[("path", ""), ("id", "")], approval, console)
        }
        WitnessCommand::Disable { approval } => without_vote(socket, &[("use", "never")], approval, console),
        WitnessCommand::TakeOver(options) => take_over::run(socket, &options, console),
        WitnessCommand::Enable { approval } => make(socket, &edits(&[("use", "")]), approval, console),
        WitnessCommand::Serve => match belay_witness::service::run(socket, &state_dir()).map_err(Failure::of)? {},
    }
}

fn without_vote(
    socket: &Path,
    attributes: &[(&str, &str)],
    approval: Approval,
    console: &mut Console,
) -> Result<u8, Failure> {
    let mut all = take_vote(&ActiveConfig::ask(socket)?.cluster);
    all.extend(edits(attributes));
    make(socket, &all, approval, console)
}
