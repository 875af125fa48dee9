//! What the OCF agent `nfsserver` leaves undone.
//!
//! It mounts a folder of the service's disk on `/var/lib/nfs`. There `nfsdcld` keeps the list of the clients that may reclaim
//! their locks. On Debian the agent uses the init script, which never stops `nfsdcld`. After a stop, that daemon would keep the
//! disk busy. Before a start, it would keep the list on this host's own disk. `fsidd` of newer nfs-utils does the same.

use crate::Outcome;
use crate::host::program::Runner;
use crate::host::systemd::{self, Unit};
use crate::host::{mounts, nfsd};
use std::path::Path;

/// The name of the agent.
pub(crate) const AGENT: &str = "nfsserver";
pub(crate) const UNIT: &str = "nfs-server.service";
/// The daemons that keep files open in the state folder.
const HELPERS: [&str; 2] = ["nfsdcld.service", "fsidd.service"];
const STATE: &str = "/var/lib/nfs";

/// The agent would accept a running server, which has neither the service's list of clients nor its scope.
pub(super) fn may_start() -> Outcome {
    if nfsd::runs() {
        return Err(format!(
            "this host runs an NFS server already, from which clients could not reclaim their locks; unless another service \
             has started it, run: systemctl disable --now {UNIT}"
        ));
    }
    Ok(())
}

/// The agent's `monitor` does not look at the mount, which it makes only if the state moves with the service.
pub(super) fn is_gone(state_moves: bool) -> Outcome {
    if nfsd::runs() {
        return Err(format!("the NFS server still runs; run: systemctl stop {UNIT}"));
    }
    if state_moves && mounts::read()?.top(Path::new(STATE)).is_some() {
        return Err(format!("{STATE} is still mounted; end the programs that use it, and run: umount {STATE}"));
    }
    Ok(())
}

/// Stops the server and its helpers. systemd stops the server first.
pub(super) fn stop_units(runner: &Runner) -> Outcome {
    let mut active = Vec::new();
    for helper in HELPERS {
        if systemd::is_there() && !Unit::read(helper, runner)?.is_stopped() {
            active.push(helper);
        }
    }
    if active.is_empty() {
        Ok(())
    } else {
        runner.output(&[&["systemctl", "stop", UNIT], &active[..]].concat()).map(drop)
    }
}
