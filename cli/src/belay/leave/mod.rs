//! `belay leave`: drains this host, removes it from the configuration, stops its cluster services, undefines the
//! cluster's VMs, and moves its cluster files aside.

mod domains;

use crate::setup::certificates::libvirt::Certificates;
use crate::setup::firewall;
use crate::setup::services::{self, put_aside, refuse_migrations, systemctl};
use crate::shared::config::change::{self, ActiveConfig, Change};
use crate::shared::config::findings::cluster_of;
use crate::shared::config::hosts::remove_with_own_devices;
use crate::shared::config::quorum::sentences;
use crate::shared::config::safeguards;
use crate::shared::console::{Console, Failure, declines};
use crate::shared::daemon::connect;
use crate::shared::mode;
use crate::shared::paths::{cluster_conf, state_dir};
use belay_proto::control::Status;
use belay_proto::hook::{ARRIVALS, PERMITS, VMS};
use belay_proto::text::word;
use belay_proto::{NodeMode, Span};
use belay_system::file::rename;
use clap::Args;
use domains::ClusterVms;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The suffix of the directory to which the old files are moved.
const LEFT: &str = "left";

/// Drain this host and remove it from its cluster
#[derive(Debug, Args)]
#[command(after_help = "\
The protected VMs are live-migrated to other hosts first, and services restart
on another host. The command then stops and disables belayd and corosync here,
and undefines the protected VMs in this host's libvirt.
To remove a host that is dead or unreachable, run `belay node remove HOST` on
another host.

Example:
  belay leave")]
pub(super) struct Leave {
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Wait at most this long for this host to be drained
    #[arg(long, value_name = "SPAN", default_value = "30m")]
    wait: Span,
}

pub(super) fn run(socket: &Path, options: &Leave, console: &mut Console) -> Result<u8, Failure> {
    if !cluster_conf().exists() {
        return Err(Failure::of("this host is in no cluster"));
    }
    // If the daemon is running, the host must be removed through it, so that the others stop counting on it. Wait for
    // quorum, which is lost for a moment after each membership change.
    let member = connect(socket).is_ok().then(|| services::wait(socket, console)).transpose()?;
    let (own, question) = match &member {
        Some(status) => question(status, socket)?,
        None => {
            let text = "belayd is not running on this host. If this host is still in the cluster's configuration, \
                first run on another host: belay node remove NAME\nMove this host's cluster files aside?";
            (None, text.to_owned())
        }
    };
    let vms = || ClusterVms::read(socket);
    vms()?.refuse_saved()?;
    if declines(options.yes, &question, console)? {
        return Ok(1);
    }
    if let Some(name) = &own {
        let status = mode::set(socket, NodeMode::Standby, name, Some("leaves the cluster"), options.wait, console)?;
        if status != 0 {
            return Ok(status);
        }
    }
    let vms = vms()?;
    vms.refuse_running()?;
    if let Some(name) = own {
        // Compute the change again, because another administrator may have changed the configuration since the question
        // was asked.
        change::apply_anew_quietly(socket, |active| removal_of(&name, active), console)?;
    }
    systemctl(&["disable", "--now", "--quiet", "belayd.service", "corosync.service"])?;
    // The hook refuses to start these VMs until its files are removed below.
    let report = vms.undefine(&state_dir())?;
    if Certificates::of_this_host().authority().is_some() {
        let _ = refuse_migrations();
    }
    firewall::close_briefly(console)?;
    remove_hook_files(socket.parent().unwrap_or(Path::new("/")))
        .map_err(|error| Failure::cannot("let libvirt start the VMs again", &error))?;
    let aside = move_state(&state_dir()).map_err(|error| Failure::of_file("move", &state_dir(), &error))?;
    put_aside(&aside)?;
    console.print(&format!("This host is in no cluster now. Its old files are in {}.\n", aside.display()))?;
    console.print(&report)?;
    console
        .print("To let libvirt stop this host's VMs at shutdown again, run: systemctl enable --now libvirt-guests\n")?;
    console.print("If you do not trust this host any more, run on a member: belay renew\n")?;
    Ok(0)
}

/// Moves the state directory to where no daemon will read it, and returns the new location.
fn move_state(state: &Path) -> io::Result<PathBuf> {
    // Never overwrite what an earlier `belay leave` has saved: it may hold the last copy of a VM's definition or TPM
    // state.
    let vacate =
        |folder: &Path| if folder.exists() { belay_system::rename_to_backup(folder).map(drop) } else { Ok(()) };
    let beside = state.with_extension(LEFT);
    if !state.exists() {
        return Ok(beside);
    }
    vacate(&beside)?;
    match rename(state, &beside) {
        // The state directory is a mount point, which cannot be renamed. The parent file system may be too small for
        // its files, so move them into a subdirectory instead.
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
        moved => return moved.map(|()| beside),
    }
    let inside = state.join(LEFT);
    vacate(&inside)?;
    fs::DirBuilder::new().mode(0o700).create(&inside)?;
    for entry in fs::read_dir(state)? {
        let name = entry?.file_name();
        if name != "lost+found" && !name.to_string_lossy().starts_with(LEFT) {
            rename(&state.join(&name), &inside.join(&name))?;
        }
    }
    Ok(inside)
}

/// Removes the runtime files with which Belay's libvirt hook guards the names of the cluster's VMs.
fn remove_hook_files(run: &Path) -> io::Result<()> {
    for folder in [VMS, PERMITS, ARRIVALS].map(|folder| run.join(folder)) {
        if folder.exists() {
            fs::remove_dir_all(folder)?;
        }
    }
    Ok(())
}

/// Returns this host's name if it still has to be removed from the other hosts' configuration, and the confirmation
/// question.
fn question(status: &Status, socket: &Path) -> Result<(Option<String>, String), Failure> {
    let own = status.members.iter().find(|member| member.local && member.configured);
    let others = status.members.iter().filter(|member| member.configured && !member.local).count();
    let Some(own) = own else {
        return Ok((None, "The cluster has removed this host. Move its cluster files aside?".to_owned()));
    };
    if others > 0 {
        let old = ActiveConfig::ask(socket)?.cluster;
        let after = |new| format!("{}\n{}", sentences(&new), safeguards::warnings(&old, &new, status));
        let text = format!(
            "The VMs of {} will migrate to the other hosts, and the host will be removed from the cluster. Afterwards: \
             {}Continue?",
            own.name,
            cluster_of(&removal_of(&own.name, &ActiveConfig::ask(socket)?)?.text)
                .map_or_else(|_| "\n".to_owned(), after)
        );
        return Ok((Some(own.name.clone()), text));
    }
    if let Some(service) = status.services.first() {
        let name = word(service.name.name());
        let rest = if service.name.is_resource_group() {
            format!("services. Disable them first, and then remove each: belay service remove {name}")
        } else {
            format!("VMs. Remove them first, which leaves them running: belay vm remove {name}")
        };
        return Err(Failure::of(format!("this is the last host, and the cluster still has {rest}")));
    }
    Ok((None, format!("{} is the last host of the cluster {}. Dissolve the cluster?", own.name, status.cluster)))
}

/// The change that removes this host from the active configuration.
fn removal_of(name: &str, old: &ActiveConfig) -> Result<Change, Failure> {
    old.edited(&remove_with_own_devices(&old.cluster, name))
}
