//! `belay maintenance` and `belay standby`: drain a host. The doc comments on the clap types are the `--help` texts.

use crate::shared::client::status_at;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::named_member;
use crate::shared::mode::{self, Host};
use crate::shared::storage_hooks;
use belay_proto::NodeMode;
use belay_proto::control::Status;
use belay_proto::entry::Request;
use clap::Subcommand;
use std::path::Path;

#[derive(Debug, Subcommand)]
pub(super) enum ModeCommand {
    /// Drain a host for maintenance; its VMs migrate back afterwards
    #[command(after_help = "\
The host's VMs are live-migrated to other hosts and keep running, and Belay
starts no others there. A VM stays on the host if it is frozen, cannot be
migrated, may not run on any other host, or is not managed by Belay. The command
lists these VMs. The host stays in maintenance across reboots, even of the whole
cluster.

With --off, the VMs migrate back, except those that an administrator has moved
in the meantime, and the command waits for these migrations.

A service cannot be live-migrated, so it stops and starts on another host. It
moves back only if its failover domain prefers this host.

Examples:
  belay maintenance node2 --dry-run
  belay maintenance node2 --reason 'new memory'
  belay maintenance node2 --wait 30m && ssh node2 reboot
  belay maintenance node2 --off --wait 30m

Exit status: 0 the host is drained; 237 it is in maintenance but not safe to
power off, because VMs remain on it or the other hosts need it for quorum; 124
VMs are still migrating after --wait.")]
    Maintenance(Host),
    /// Drain a host; its VMs do not migrate back afterwards
    #[command(after_help = "\
As with `belay maintenance`, the host's VMs are live-migrated to other hosts and
keep running, but they do not migrate back after --off. A service cannot be
live-migrated, so it stops and starts on another host.

A host in standby still votes, but gets no VMs or services, even in a failover.
Use it for a host that only provides quorum, or before you remove a host.

Examples:
  belay standby node4
  belay standby node4 --off

Exit status: 0 the host is drained; 237 some VMs remain on it; 124 VMs are still
migrating after --wait.")]
    Standby(Host),
}

impl ModeCommand {
    fn parts(&self) -> (NodeMode, &Host) {
        match self {
            Self::Maintenance(host) => (NodeMode::Maintenance, host),
            Self::Standby(host) => (NodeMode::Standby, host),
        }
    }

    pub(super) fn request(&self, status: &Status) -> Result<Request, Failure> {
        let (mode, host) = self.parts();
        mode::request(mode, host, named_member(status, &host.node)?)
    }
}

pub(super) fn run(socket: &Path, command: &ModeCommand, console: &mut Console) -> Result<u8, Failure> {
    let (mode, host) = command.parts();
    let result = mode::run(socket, mode, host, console)?;
    // Maintenance does not affect storage that runs on the host, but the host is usually powered off next. So warn if
    // the storage could not tolerate that.
    if mode == NodeMode::Maintenance
        && !host.off
        && !host.no_wait
        && let Ok(status) = status_at(socket)
        && let Ok(member) = named_member(&status, &host.node)
        && let Some(objection) = storage_hooks::objection(&status, &member.name)
    {
        console.print_error(&format!("warning: do not power off {} yet: {objection}", member.name));
    }
    Ok(result)
}
