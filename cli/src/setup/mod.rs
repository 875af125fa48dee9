//! Adds hosts to a cluster and removes them: `belay init`, `invite`, `join` and `leave`. After a removal, `belay renew`
//! rotates the keys that the former member knows.
//!
//! ```text
//!   first host                                   next host
//!   init ── writes the files, starts corosync
//!     │     and belayd
//!   invite ── shows a code ───── typed there ──► join
//!     │ ◄── name, address, BMC ─────────────────── │
//!     │ changes cluster.conf on all members        │
//!     │ ── cluster.conf, key, authority ─────────► writes the files, starts corosync and belayd
//! ```

mod bmc;
pub(crate) mod certificates;
pub(crate) mod channel;
pub(crate) mod code;
mod fence_agent;
pub(crate) mod files;
pub(crate) mod firewall;
pub(crate) mod first_configuration;
pub(crate) mod host;
pub(crate) mod join_request;
mod libvirt;
pub(crate) mod listener;
pub(crate) mod options;
pub(crate) mod pending_hosts;
pub(crate) mod renewal;
mod second_link;
pub(crate) mod services;
mod watchdog;

use crate::shared::checks::WAIT;
use crate::shared::config::change::ActiveConfig;
use crate::shared::config::corosync;
use crate::shared::config::findings::{self, valid};
use crate::shared::config::quorum::sentences;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::connect;
use crate::shared::doctor;
use crate::shared::paths::{self, cluster_conf};
use belay_config::corosync::{is_example, is_ours};
use belay_config::{Cluster, Validated};
use options::HostArgs;
use serde_json::json;
use std::path::Path;

/// Makes `init` and `join` repeatable. Returns false on a new host, where the caller must do the setup.
///
/// On a host where an earlier run has written the files, this starts the daemons and returns true. If the daemon is
/// already running, that is an error unless `if_needed` is set. With `if_needed`, `objection` says why the existing
/// cluster is not the one that the command asks for.
pub(crate) fn resume(
    socket: &Path,
    if_needed: bool,
    options: &HostArgs,
    objection: impl Fn(&Cluster) -> Option<String>,
    console: &mut Console,
) -> Result<bool, Failure> {
    if !nix::unistd::geteuid().is_root() {
        return Err(Failure::of("only root can do this; try sudo"));
    }
    let check = |cluster: &Cluster| match if_needed.then(|| objection(cluster)).flatten() {
        Some(objection) => Err(Failure::of(format!(
            "this host is in the cluster {}, {objection}. To leave the cluster: belay leave",
            cluster.name
        ))),
        None => Ok(()),
    };
    if if_needed && let Ok((_, status)) = connect(socket) {
        let cluster = ActiveConfig::ask(socket)?.cluster;
        if !cluster.nodes.contains_key(&status.node) {
            let text = format!("the cluster {} has removed this host. Run belay leave here first", status.cluster);
            return Err(Failure::of(text));
        }
        check(&cluster)?;
        console.set_json_fields(json!({ "changed": false }));
        console.print(&format!("This host is in the cluster {} already.\n", cluster.name))?;
        return Ok(true);
    }
    let unfinished = unfinished(socket)?;
    services::require_unit()?;
    let Some(cluster) = unfinished else { return Ok(false) };
    check(&cluster)?;
    // An enabled belayd means that the setup was completed. Only start the units, because restarting corosync would
    // disturb its other users, such as GFS2.
    if if_needed && services::systemctl(&["is-enabled", "--quiet", "belayd.service"]).is_ok() {
        if options.open_firewall {
            firewall::open_briefly(console)?;
        }
        services::systemctl(&["start", "corosync.service", "belayd.service"])?;
        services::wait(socket, console)?;
        console.set_json_fields(json!({ "changed": true }));
        console.print(&format!("This host is in the cluster {}, and belayd is running again.\n", cluster.name))?;
        return Ok(true);
    }
    let opens_firewall = firewall::offer(options, console)?;
    begin(&cluster, options, opens_firewall, socket, console).map(|_| true)
}

/// Returns the cluster whose files an earlier `init` or `join` wrote, or `None` on a new host. Fails if the daemon is
/// running, or if the host has a hand-written configuration.
fn unfinished(socket: &Path) -> Result<Option<Validated>, Failure> {
    let (file, present) = (cluster_conf(), corosync::present());
    let is_new = present.is_empty() || is_example(&present);
    if !file.exists() && (is_new || is_ours(&present)) {
        return Ok(None);
    }
    if connect(socket).is_ok() {
        let text = "this host is in a cluster already: belay status shows it. To add another host: belay invite. To \
                    leave the cluster: belay leave";
        return Err(Failure::of(text));
    }
    if !is_ours(&present) {
        let found = if is_new { file } else { paths::corosync_conf() };
        let text = format!(
            "this host has a configuration that init and join did not write: {}. To use it, see \
             /usr/share/doc/belay/docs/how-to/install.md#manual-setup-without-init-and-join. To start over, move it \
             away",
            found.display()
        );
        return Err(Failure::of(text));
    }
    valid(&file.display().to_string(), &findings::read(&file)?).map(Some)
}

/// Starts this host as a member, and says what is missing and what comes next.
pub(crate) fn begin(
    cluster: &Cluster,
    options: &HostArgs,
    opens_firewall: bool,
    socket: &Path,
    console: &mut Console,
) -> Result<u8, Failure> {
    if opens_firewall {
        firewall::open_briefly(console)?;
    }
    services::start(cluster, socket, console)?;
    console.set_json_fields(json!({ "changed": true }));
    console.print(&format!("\nThis host is a member of the cluster {}.\n", cluster.name))?;
    console.print_now(&format!("{}\n\n", sentences(cluster)))?;
    second_link::propose(socket, options, console)?;
    watchdog::set_up(socket, options, console)?;
    doctor::print_problems(socket, WAIT, console)?;
    console.print(
        "\nTo see the cluster:  belay status\nTo protect a VM that libvirt has on this host:  belay vm add NAME\n",
    )?;
    Ok(0)
}
