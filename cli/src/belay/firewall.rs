//! `belay firewall`: opens and closes Belay's ports in firewalld or ufw.

use crate::setup::firewall;
use crate::shared::console::{Console, Failure, declines};
use crate::shared::paths::cluster_conf;
use clap::Subcommand;
use serde_json::json;

/// Open Belay's ports to the other hosts, in firewalld or ufw
#[derive(Debug, Subcommand)]
pub(super) enum FirewallCommand {
    /// Open the ports on this host, and keep the rules up to date
    #[command(after_help = "\
Run it once on each host. It opens only the ports that the cluster uses, only to
the addresses of the other hosts, and changes no other rule. From then on,
belay-firewall.service updates the rules when hosts join or leave, and `belay
invite` opens its port while it runs.

Examples:
  belay firewall open --dry-run
  belay firewall open")]
    Open {
        /// Only show the rules that would be added or removed
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove the rules that `belay firewall open` has added on this host
    #[command(after_help = "\
`belay leave` does this too. On a member, first open the ports with rules of
your own, or the host may be cut off from the cluster and fenced.

Example:
  belay firewall close")]
    Close {
        /// Only show the rules that would be removed
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// For belay-firewall.service: update the rules whenever cluster.conf changes
    #[command(hide = true, after_help = "Example:\n  belay firewall watch")]
    Watch,
}

pub(super) fn run(command: &FirewallCommand, console: &mut Console) -> Result<u8, Failure> {
    if !nix::unistd::geteuid().is_root() {
        return Err(Failure::of("only root can do this; try sudo"));
    }
    let changed = match *command {
        FirewallCommand::Open { dry_run } => firewall::open(dry_run, console)?,
        FirewallCommand::Close { dry_run, yes } => {
            let question = "This host is in a cluster. Unless your own rules open the ports, it may be cut off and fenced. \
                            Remove Belay's rules?";
            if declines(yes || dry_run || !cluster_conf().exists(), question, console)? {
                return Ok(1);
            }
            firewall::close(dry_run, console)?
        }
        FirewallCommand::Watch => return firewall::watch(console),
    };
    console.set_json_fields(json!({ "changed": changed }));
    Ok(0)
}
