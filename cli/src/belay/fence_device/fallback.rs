//! `belay fence-device fallback`: the second way to fence, behind the BMCs. The comments are also the `--help` texts.

use crate::shared::config::change::{self, Approval, InForce, Outcome};
use crate::shared::config::fallback::{accept_bmc_only, explanation, use_watchdog};
use crate::shared::console::{Console, Failure};
use clap::Subcommand;
use std::path::Path;

#[derive(Debug, Subcommand)]
pub(in crate::belay) enum Fallback {
    /// Let each host reset itself when it is cut off from the majority
    #[command(after_help = "\
This takes effect with three hosts or more. Each host loads a driver if it has
none. If the network fails for longer than watchdog_timeout, all hosts reset
themselves, so give corosync two links.

Example:
  belay fence-device fallback watchdog")]
    Watchdog(Approval),
    /// Accept that VMs wait for an administrator after a loss of power
    #[command(after_help = "\
Belay stops reporting hosts that have only a BMC, and takes back
belay fence-device fallback watchdog. Fence devices stay as they are.

Example:
  belay fence-device fallback none")]
    None(Approval),
}

pub(super) fn run(socket: &Path, choice: Fallback, console: &mut Console) -> Result<u8, Failure> {
    let old = InForce::ask(socket)?;
    let (edits, approval) = match choice {
        Fallback::Watchdog(approval) => {
            console.print(&format!("{}\n", explanation(&old.cluster)))?;
            (use_watchdog(&old.cluster), approval)
        }
        Fallback::None(approval) => (accept_bmc_only(&old.cluster), approval),
    };
    change::make(socket, old.edited(&edits)?, approval, console).map(Outcome::status)
}
