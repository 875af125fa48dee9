//! `belay init`: creates a new cluster with this host as its first member.

use crate::setup::certificates::authority::Authority;
use crate::setup::certificates::given::AdminCertificates;
use crate::setup::certificates::libvirt::Certificates;
use crate::setup::first_configuration::first_configuration;
use crate::setup::host::{self, HostFacts};
use crate::setup::options::{HostArgs, ask};
use crate::setup::services::{MemberFiles, prepare};
use crate::setup::{begin, firewall, resume};
use crate::shared::config::corosync::new_key;
use crate::shared::config::findings::valid;
use crate::shared::console::{Console, Failure};
use belay_config::Cluster;
use clap::Args;
use std::path::Path;

/// An address outside any real network (it is reserved for documentation). The route to it gives the default for this
/// host's own address.
const OUTSIDE: &str = "192.0.2.1";

/// Create a new cluster with this host as its first member
#[derive(Debug, Args)]
#[command(after_help = "\
The command asks for the settings that it cannot detect, tests the BMC, writes
the configuration, and starts the cluster. Unless you use --yes, it then waits
for further hosts to join, like `belay invite`. A cluster of one host already
works: Belay restarts protected VMs that crash.

Examples:
  belay init
  belay init --if-needed --yes --cluster alpha --no-bmc
  belay init --yes --cluster alpha --bmc 192.0.2.111 --bmc-user fence \\
             --bmc-password-file /root/bmc
  belay init --open-firewall --fence-agent fence_apc \\
             --fence-setting ipaddr=192.0.2.9 --fence-setting port=1 \\
             --fence-setting login=fence --fence-setting passwd")]
pub(super) struct Init {
    /// The cluster's name [default: the first part of the host's DNS domain, or "cluster"]
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Succeed if this host is already in that cluster or, without --cluster, in any cluster
    #[arg(long)]
    if_needed: bool,
    #[command(flatten)]
    host: HostArgs,
}

/// Sets up the cluster. Returns whether to continue with `belay invite`, which an interactive run does.
pub(super) fn run(socket: &Path, options: &Init, console: &mut Console) -> Result<bool, Failure> {
    let other_name = |cluster: &Cluster| {
        options.cluster.as_ref().filter(|name| **name != cluster.name).map(|name| format!("not in {name}"))
    };
    if resume(socket, options.if_needed, &options.host, other_name, console)? {
        return Ok(false);
    }
    let silent = options.host.yes;
    if !silent {
        console
            .print("This host becomes the first one of a new cluster. Press Enter to accept the default in [ ].\n\n")?;
    }
    let name = match &options.cluster {
        Some(name) => name.clone(),
        None => ask("The cluster's name", Some(default_name()), silent, console)?,
    };
    let host = HostFacts::ask(&options.host, OUTSIDE, console)?;
    let opens_firewall = firewall::offer(&options.host, console)?;
    let text = first_configuration(&name, &host)?;
    let cluster = valid("the new cluster.conf", &text)?;
    let key = new_key().map_err(|error| Failure::of(format!("cannot generate corosync's key: {error}")))?;
    let given = Certificates::of_this_host().given(&host.address);
    given.as_ref().map_or(Ok(()), AdminCertificates::check)?;
    let authority = given.is_none().then(Authority::first).transpose()?;
    let qemu = Authority::unique()?;
    let membership = MemberFiles {
        text: &text,
        cluster: &cluster,
        corosync_key: Some(&key),
        authority: authority.as_ref(),
        qemu_authority: Some(&qemu),
    };
    prepare(&membership, console)?;
    begin(&cluster, &options.host, opens_firewall, socket, console)?;
    if silent {
        console.print("To add a host:  belay invite\n")?;
    }
    Ok(!silent)
}

/// The first part of the host's domain, or `cluster`.
fn default_name() -> String {
    let name = host::name().unwrap_or_default();
    name.split('.').nth(1).filter(|domain| !domain.is_empty()).unwrap_or("cluster").to_owned()
}
