//! `belay witness`: the heartbeats on the shared storage.

mod init;
mod service;
mod settings;
mod status;

use crate::shared::config::change::Approval;
use crate::shared::config::edits::make;
use crate::shared::console::{Console, Failure};
use clap::Subcommand;
use settings::edits;
use std::path::{Path, PathBuf};

/// Heartbeats on the shared storage, which expose a false proof of fencing
#[derive(Debug, Subcommand)]
pub(super) enum WitnessCommand {
    /// Show the witnesses, and which hosts write their heartbeats to them
    #[command(after_help = "\
A witness is a small file or device on the shared storage. As long as a host
writes its heartbeat there, Belay accepts no proof that the host is off.

The exit status is 0 if all online hosts write to a shared witness, apart from
those in maintenance, and 1 otherwise.

Example:
  belay witness status")]
    Status,
    /// Make an empty LUN, a mapped RBD image or a shared directory a witness
    #[command(after_help = "\
VM disks on NFS need no command, because Belay creates a witness beside them. With
a SAN or Ceph, provide a device of 8 MiB that has the same path on all hosts, and
run this command on one of them. It refuses a device that holds any data, and
replaces the witness of an earlier `belay witness init`.

Examples:
  belay witness init /dev/disk/by-id/wwn-0x6001405e7d3c2b1a
  belay witness init /dev/rbd/vms/witness --dry-run")]
    Init {
        /// The block device or directory
        path: PathBuf,
        #[command(flatten)]
        approval: Approval,
    },
    /// Stop using the witness of `belay witness init`
    #[command(after_help = "Example:\n  belay witness remove")]
    Remove {
        #[command(flatten)]
        approval: Approval,
    },
    /// Turn all heartbeats off, so that Belay relies on fencing alone
    #[command(after_help = "\
This lifts every veto at once. If a lost host is still running, a false proof
then starts its VMs a second time.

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
    /// For belay-witness.service: write and read the heartbeats
    #[command(hide = true, after_help = "Example:\n  belay witness serve")]
    Serve,
}

pub(super) fn run(socket: &Path, command: WitnessCommand, console: &mut Console) -> Result<u8, Failure> {
    match command {
        WitnessCommand::Status => status::run(socket, console),
        WitnessCommand::Init { path, approval } => init::run(socket, &path, approval, console),
        WitnessCommand::Remove { approval } => make(socket, &edits(&[("path", ""), ("id", "")]), approval, console),
        WitnessCommand::Disable { approval } => make(socket, &edits(&[("use", "never")]), approval, console),
        WitnessCommand::Enable { approval } => make(socket, &edits(&[("use", "")]), approval, console),
        WitnessCommand::Serve => service::run(socket),
    }
}
