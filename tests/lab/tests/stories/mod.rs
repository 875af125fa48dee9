//! Longer stories of an administrator, who installs Belay from its packages and sets the cluster up with its commands.

mod debian_upgrade;
mod guide;
mod ipv6;

use crate::new_user::{PATIENCE, Session};
use anyhow::{Context, Result};
use belay_lab::suite::Suite;
use belay_lab::{Host, until};
use libtest_mimic::Trial;

pub(crate) fn tests() -> Vec<Trial> {
    [guide::suite(), ipv6::suite(), debian_upgrade::suite()].into_iter().flat_map(Suite::tests).collect()
}

/// Waits until a guest writes, and `clustat` shows it on the host where it really runs. Returns that host.
fn running<'a>(user: &'a Session, vm: &str) -> Result<&'a Host> {
    user.lab.wait_for_writes(vm, PATIENCE)?;
    let known = || {
        let host = user.lab.host(&user.watch.running(vm)?.host).ok()?;
        let shown = host.run(&format!("clustat -s vm:{vm}")).ok()?.stdout;
        (shown.contains(&host.name) && shown.contains("started")).then_some(host)
    };
    Ok(until(&format!("the cluster knows where {vm} runs"), PATIENCE, known)?.0)
}

/// Types a command on the host of a VM, and waits until the VM has migrated to `to`.
fn migrates(user: &Session, vm: &str, command: &str, to: &Host) -> Result<()> {
    user.watch.migrating(vm);
    user.types(running(user, vm)?, command, &[])?;
    until("it has arrived", PATIENCE, || user.watch.running(vm).filter(|copy| copy.host == to.name))?;
    user.watch.migrated(vm);
    running(user, vm).map(drop)
}

/// Waits until each of these guests has booted and written after `cause`.
fn boot_after<T>(user: &Session, vms: &[&str], cause: impl FnOnce() -> Result<T>) -> Result<()> {
    user.lab.boot_after(vms, PATIENCE, cause)?;
    vms.iter().try_for_each(|vm| running(user, vm).map(drop))
}

/// Waits until a host has booted, and every host can take VMs.
fn is_back(user: &Session, host: &Host) -> Result<()> {
    let all = user.lab.hosts().len();
    let status = || host.run("belay status").map(|output| output.stdout).unwrap_or_default();
    let is_ready = || {
        let is_member = status().contains(&format!("{all} of {all} members online"));
        (is_member && host.run_within("belay vm check", PATIENCE).ok()?.ok()).then_some(())
    };
    until(&format!("{} is back", host.name), PATIENCE, is_ready).map(drop).with_context(status)
}
