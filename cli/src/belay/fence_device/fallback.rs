//! `belay fence-device fallback`: chooses how to fence a host whose BMC has lost power with it. The doc comments on the
//! clap types are the `--help` texts.

use crate::shared::config::change::{self, ActiveConfig, Approval, Outcome};
use crate::shared::config::fallback::{accept_bmc_only, explanation, use_watchdog};
use crate::shared::console::{Console, Failure};
use belay_config::Cluster;
use belay_config::edit::Edit;
use belay_config::model::FenceDevice;
use clap::Subcommand;
use std::path::Path;

#[derive(Debug, Subcommand)]
pub(in crate::belay) enum Fallback {
    /// Use watchdog self-fencing: a host resets itself when it is cut off from the cluster
    #[command(after_help = "\
This takes effect with three or more hosts, or with a tie-breaker. A host that
has no watchdog device loads a driver for one. If the cluster network and the
witness both fail for longer than ride_out, all hosts reset themselves, which
kills all VMs. With one corosync link, ride_out is 5 minutes, so that the switch
can reboot.

Example:
  belay fence-device fallback watchdog")]
    Watchdog(Approval),
    /// Put a lost host on Ceph's blocklist, if its VMs write only to that Ceph cluster
    #[command(after_help = "\
Run this on a host where the ceph command has the administrator's key. It
creates the Ceph user client.belay-fence, and adds the blocklist to each host as
its last fence method. You need at least three hosts, each with python3-rados.
Run the command again after you add a host or move a Ceph monitor.

Examples:
  belay fence-device fallback ceph
  belay fence-device fallback ceph --alias mon1.example.com")]
    Ceph {
        /// A name by which the definitions of VMs refer to a Ceph monitor
        #[arg(long = "alias", value_name = "NAME")]
        aliases: Vec<String>,
        #[command(flatten)]
        approval: Approval,
    },
    /// Use no fallback: if a host loses power, its VMs stay down until `belay ack-fence`
    #[command(after_help = "\
Belay stops reporting hosts that have only a BMC as unprotected, and undoes
`belay fence-device fallback watchdog`. The fence devices are not changed.

Example:
  belay fence-device fallback none")]
    None(Approval),
}

pub(super) fn run(socket: &Path, choice: Fallback, console: &mut Console) -> Result<u8, Failure> {
    let old = ActiveConfig::ask(socket)?;
    let (edits_for, approval): (fn(&Cluster) -> Vec<Edit>, _) = match choice {
        Fallback::Watchdog(approval) => {
            console.print(&format!("{}\n", explanation(&old.cluster)))?;
            (use_watchdog, approval)
        }
        Fallback::Ceph { aliases, approval } => {
            let edits = super::ceph::set_up(&old.cluster, &aliases, approval.dry_run)?;
            console.print(super::ceph::EXPLANATION)?;
            // Explain how to remove the key only while no fence device uses it. After that, removing it would keep
            // hosts from unfencing themselves.
            if !approval.dry_run && !old.cluster.fence_devices.values().any(FenceDevice::is_blocklist) {
                console.print(super::ceph::KEY_EXISTS)?;
            }
            return change::apply_anew(socket, |active, _| active.edited(&edits), approval, console)
                .map(Outcome::status);
        }
        Fallback::None(approval) => {
            console.print(
                "If a host loses power together with its BMC, its VMs stay down until you run\nbelay ack-fence.\n\n",
            )?;
            (accept_bmc_only, approval)
        }
    };
    change::apply_anew(socket, |active, _| active.edited(&edits_for(&active.cluster)), approval, console)
        .map(Outcome::status)
}
