//! `belay config corosync`: hands `corosync.conf` over to Belay in a running cluster, or generates it for a new one.

use crate::shared::config::change::{self, Approval, Change, Outcome};
use crate::shared::config::corosync::{
    START, copy_to, new_key, present, refuse_here, with_addresses_of, with_present_addresses,
};
use crate::shared::config::difference::{Named, masked_difference};
use crate::shared::config::findings::{cluster_of, read};
use crate::shared::config::host_file;
use crate::shared::config::versions::Versions;
use crate::shared::console::{Console, Failure, confirmed, declines};
use crate::shared::daemon::connect;
use crate::shared::names::host_name;
use crate::shared::paths::{cluster_conf, corosync_conf};
use crate::shared::request::submit_expecting_success;
use belay_config::{Cluster, corosync};
use belay_proto::control::Status;
use belay_proto::entry::ClusterRequest;
use belay_system::{Scratch, addresses, reachable, replace_text};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

const WRITTEN_WITHIN: Duration = Duration::from_secs(10);

pub(super) fn run(socket: &Path, approval: Approval, console: &mut Console) -> Result<u8, Failure> {
    match connect(socket) {
        Ok((_, status)) if status.config_version > 0 => take_over(socket, &status, approval, console),
        _ => prepare(approval, console),
    }
}

/// For a running cluster: lets Belay generate `corosync.conf` on all hosts from now on. The addresses in the current
/// file are first copied into `cluster.conf`.
fn take_over(socket: &Path, status: &Status, approval: Approval, console: &mut Console) -> Result<u8, Failure> {
    let text = Versions::new(socket).text(status.config_version)?;
    let old = host_file::corosync_conf(socket)?;
    let kept = with_addresses_of(&old, &text)?;
    let cluster = cluster_of(&kept).map_err(Failure::of)?;
    refuse_losses(&cluster, &old)?;
    if kept != text {
        console.print("cluster.conf first gets the addresses that corosync uses now. The VMs migrate as before.\n")?;
        let change = Change::new("cluster.conf", kept, status.config_version);
        if let outcome @ (Outcome::Declined | Outcome::Invalid) =
            change::apply_change(socket, change, approval, console)?
        {
            return Ok(outcome.status());
        }
    }
    show(&old, &corosync::write(&cluster, corosync::is_encrypted(&old)), console)?;
    if approval.dry_run {
        return Ok(0);
    }
    if !approval.yes && !confirmed("\nLet Belay write corosync.conf on all hosts?", console)? {
        console.print("corosync.conf was not changed.\n")?;
        return Ok(1);
    }
    let request = ClusterRequest::WriteCorosync {}.into();
    let verdict = submit_expecting_success(socket, request, "corosync.conf was not changed", None, console)?;
    // The daemon writes the file after it has answered. A command that follows at once, such as `belay witness init
    // --vote`, would still find the old one, and advise running this command.
    let began = Instant::now();
    while host_file::corosync_conf(socket).is_ok_and(|text| !corosync::is_ours(&text))
        && began.elapsed() < WRITTEN_WITHIN
    {
        std::thread::sleep(Duration::from_millis(50));
    }
    console.print(&format!("{}\n", verdict.reason))?;
    Ok(0)
}

/// For a cluster that is not running yet: writes the file and the key on this host, and prints how to copy them to the
/// others.
fn prepare(approval: Approval, console: &mut Console) -> Result<u8, Failure> {
    let (file, old) = (corosync_conf(), present());
    let text = read(&cluster_conf())?;
    let cluster = cluster_of(&text).map_err(Failure::of)?;
    let is_placeholder = old.is_empty() || corosync::is_example(&old);
    // Keep the encryption setting of an existing file. The other hosts may be running already, and could not talk to
    // this one if it differed from theirs.
    let encrypted = if is_placeholder { cluster.totem.secauth } else { corosync::is_encrypted(&old) };
    let new = corosync::write(&cluster, encrypted);
    show(&old, &new, console)?;
    let this = host_name();
    let own = cluster.node_named(&this);
    if let Some(Err(error)) = own.map(|node| reachable(corosync::address(node))) {
        return Err(Failure::of(error));
    }
    if with_present_addresses(&text)? != text {
        refuse_losses(&cluster, &old)?;
    }
    refuse_here(&new, own.map(|node| node.id))?;
    if approval.dry_run {
        return Ok(0);
    }
    let question = format!("\nWrite {}?", file.display());
    if declines(approval.yes || is_placeholder || old == new, &question, console)? {
        return Ok(1);
    }
    let failed = |path: &Path, error| Failure::of_file("write", path, &error);
    let key = file.with_file_name("authkey");
    if encrypted && create_key(&key).map_err(|error| failed(&key, error))? {
        console.print(&format!("{} is a new key for the whole cluster\n", key.display()))?;
    }
    if !is_placeholder && !corosync::is_ours(&old) {
        let kept = belay_system::link_backup(&file).map_err(|error| failed(&file, error))?;
        console.print(&format!("{} has the file that was written by hand\n", kept.display()))?;
    }
    replace_text(&file, &new, std::fs::metadata(&file).ok().as_ref()).map_err(|error| failed(&file, error))?;
    console.print(&format!(
        "{} is written\n\nTo copy the files to the other hosts and start the daemons on all hosts, run:\n",
        file.display()
    ))?;
    for node in cluster.nodes.values().filter(|node| own != Some(node)) {
        console.print(&copy_to(&node.name))?;
    }
    console.print(&format!("  {START}\n"))?;
    Ok(0)
}

fn refuse_losses(cluster: &Cluster, old: &str) -> Result<(), Failure> {
    let losses = if corosync::is_ours(old) { Vec::new() } else { corosync::losses(cluster, old, &addresses) };
    if losses.is_empty() {
        return Ok(());
    }
    let text = format!(
        "with Belay's corosync.conf the hosts might no longer reach each other, so nothing was changed:\n  {}\n\
         Add these settings to cluster.conf (address, <altname>, <qdevice>), or keep your file. To drop its settings, \
         stop belayd on all hosts, move corosync.conf away, and run this command again.",
        losses.join("\n  ")
    );
    Err(Failure::of(text))
}

fn show(old: &str, new: &str, console: &mut Console) -> Result<(), Failure> {
    let name = corosync_conf().display().to_string();
    let (old, new) = (Named(&name, old), Named("from cluster.conf", new));
    console.print(&masked_difference(old, new, corosync::mask, console.colour))?;
    Ok(())
}

/// Creates the key unless one exists. Returns whether it has created one.
fn create_key(path: &Path) -> io::Result<bool> {
    // Write a temporary file and link it into place. Otherwise a full disk could leave a truncated key, which later
    // runs would take for a valid one.
    let new = Scratch::file_in(path.parent().unwrap_or(Path::new("/")))?;
    new.file().write_all(&new_key()?)?;
    new.file().set_permissions(std::fs::Permissions::from_mode(0o400))?;
    new.file().sync_all()?;
    match std::fs::hard_link(new.path(), path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(error),
    }
}
