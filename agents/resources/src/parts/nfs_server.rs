//! Workarounds for the OCF agent `nfsserver`.
//!
//! That agent mounts a directory of the service's disk on `/var/lib/nfs`, where `nfsdcld` keeps the list of clients
//! that may reclaim their locks after a failover. On Debian the agent uses the init script, which never stops
//! `nfsdcld`. A daemon that survives a stop keeps the disk busy, and one that predates a start keeps writing the list
//! to this host's own disk. So Belay stops it before both actions. The same goes for `fsidd` of newer nfs-utils.

use crate::host::has_systemd;
use crate::host::program::Runner;
use crate::host::systemd::Unit;
use crate::host::{mounts, nfsd};
use crate::step::StepResult;
use std::path::Path;

/// The name of the OCF agent.
pub(crate) const AGENT: &str = "nfsserver";
pub(crate) const UNIT: &str = "nfs-server.service";
/// The daemons that keep files open in the state directory.
const HELPERS: [&str; 2] = ["nfsdcld.service", "fsidd.service"];
const STATE: &str = "/var/lib/nfs";

/// Fails if an NFS server is already running. The OCF agent would accept that server, although it has neither the
/// service's list of clients nor its server scope.
pub(super) fn ensure_startable() -> StepResult {
    if nfsd::runs() {
        return Err(format!(
            "this host runs an NFS server already, from which clients could not reclaim their locks; unless another service \
             has started it, run: systemctl disable --now {UNIT}"
        ));
    }
    Ok(())
}

/// Fails while the server is running, or its state directory is still mounted, which the agent's `monitor` does not
/// check. The agent makes that mount only if the state moves with the service (`state_moves`).
pub(super) fn ensure_gone(state_moves: bool) -> StepResult {
    if nfsd::runs() {
        return Err(format!("the NFS server still runs; run: systemctl stop {UNIT}"));
    }
    if state_moves && mounts::read()?.top(Path::new(STATE)).is_some() {
        return Err(format!("{STATE} is still mounted; stop the programs that use it, and run: umount {STATE}"));
    }
    Ok(())
}

/// Stops the server and its helpers. systemd stops the server first.
pub(super) fn stop_units(runner: &Runner) -> StepResult {
    let mut active = Vec::new();
    for helper in HELPERS {
        if has_systemd() && !Unit::read(helper, runner)?.is_stopped() {
            active.push(helper);
        }
    }
    if active.is_empty() {
        Ok(())
    } else {
        runner.output(&[&["systemctl", "stop", UNIT], &active[..]].concat()).map(drop)
    }
}
