//! `belay restore`: verifies a backup, adapts it to this cluster, shows the effect, asks for confirmation, and uploads
//! it.
//!
//! The services are uploaded in parts with `PrepareRestore`. The final `Restore` request then activates them together
//! with the configuration, so a restore takes effect completely or not at all.

use super::summary::Summary;
use super::{disks, format, new_hosts, old_heartbeats, old_hosts};
use crate::shared::config::change::{ActiveConfig, Approval};
use crate::shared::config::difference::{Named, difference};
use crate::shared::config::secret_files;
use crate::shared::config::{corosync, definition_files, edits, findings};
use crate::shared::console::{Console, Failure, confirmed, declines, plain};
use crate::shared::daemon::connect;
use crate::shared::request::submit_expecting_success;
use crate::shared::submit::new_id;
use belay_config::edit::{self, Edit, Subject};
use belay_proto::backup::{SavedCluster, SavedService, SavedServices};
use belay_proto::entry::ClusterRequest;
use belay_proto::text::word;
use belay_proto::{Code, DefinitionText, ServiceName};
use clap::Args;
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The size of one part of the upload. A part ends with the service that takes it beyond this size.
const PART_BYTES: usize = 1024 * 1024;
const ANSWER_WITHIN: Duration = Duration::from_secs(300);
const NO_ANSWER: &str = "the cluster does not answer. If belay status shows no VMs later, run this command again";

/// Restore a backup onto a new cluster (disaster recovery)
#[derive(Debug, Args)]
#[command(after_help = "\
First make sure that the old hosts are off and stay off, because the new cluster
cannot fence them. Build the new cluster with `belay init` and `belay join`, and
restore the disks of the VMs.

The cluster keeps its own name, hosts, fence devices and timing, and takes
everything else from the backup, either completely or not at all. VMs and
services that were running start again. Those that were disabled, stopped or
failed are restored as disabled, and those that were frozen stay frozen.

A VM may have switched to other disk images since the backup, for example
through a snapshot, and starting it from an outdated image corrupts the newer
ones. The command therefore lists the disks, and on a terminal asks whether they
are current. Even with --yes, Belay does not start a VM from an image that it
knows to be superseded, and `belay status` names the newer image.

Examples:
  belay restore alpha.belay
  belay restore alpha.belay --disabled         start nothing
  gpg --decrypt alpha.belay.gpg | belay restore - --yes")]
pub(in crate::belay) struct Restore {
    /// A file written by `belay backup`, or - for standard input
    file: PathBuf,
    /// Leave all VMs and services disabled, to test a restore or while disks are missing
    #[arg(long)]
    disabled: bool,
    /// Restore even if a host of the old cluster answers ping and is not part of the new one
    #[arg(long)]
    ignore_old_hosts: bool,
    /// Use this cluster.conf instead of the saved one, which `belay backup --show-config` prints
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    approval: Approval,
}

/// The result for scripts.
#[derive(Serialize)]
struct Restored {
    changed: bool,
    version: u64,
    starts: Vec<ServiceName>,
    /// The VMs that are disabled only because the administrator answered that the disks are not current.
    #[serde(skip)]
    unconfirmed: Vec<ServiceName>,
}

pub(in crate::belay) fn restore(socket: &Path, options: &Restore, console: &mut Console) -> Result<u8, Failure> {
    let content = format::read(&options.file)?;
    let summary = Summary::of(&content, console)?;
    let mut saved = content.cluster;
    let active = ActiveConfig::ask(socket)?;
    if let Some(name) = active.cluster.services.keys().next() {
        return Err(Failure::of(format!(
            "this cluster has {name} already, and a backup can only be restored into one without VMs and services. To \
             undo a change, see: belay config history"
        )));
    }
    console.print(&summary.text(console))?;
    summary.warn(console);
    let version = active.cluster.version.max(summary.version).saturating_add(1);
    let old = findings::valid("the saved cluster.conf", &saved.config)?;
    let in_files = adapt(socket, &mut saved, &active, version, options, console)?;
    let (_, status) = connect(socket)?;
    if !options.disabled {
        old_heartbeats::refuse_if_alive((&old, &saved), &in_files, options.ignore_old_hosts, console)?;
    }
    if !options.disabled && !options.ignore_old_hosts {
        old_hosts::refuse_if_alive(&old, &active.cluster, &status, console)?;
    }
    let unconfirmed = unconfirmed_vms(disks::to_confirm(&saved, &in_files, &status), options, console)?;
    for name in &unconfirmed {
        saved.services.entry(name.clone()).or_default().enabled = false;
    }
    let starts = saved.services.iter().filter(|(_, it)| it.enabled && !it.frozen && !saved.locked);
    let result =
        Restored { changed: true, version, starts: starts.map(|(name, _)| name.clone()).collect(), unconfirmed };
    announce(&saved, &result, console)?;
    if options.approval.dry_run {
        return console.print_result(&result, |_, _| String::new()).map(|()| 0);
    }
    if declines(options.approval.yes, "\nRestore the backup?", console)? {
        return Ok(1);
    }
    send(socket, saved, active.cluster.version, console)?;
    let done =
        format!("The backup is restored as version {version}. See the result with: belay status && belay doctor\n");
    console.print_result(&result, |_, _| done)?;
    Ok(if result.unconfirmed.is_empty() { 0 } else { Code::Warning.exit_status() })
}

/// Shows the disks, and returns their VMs if the administrator answers that they are not current.
///
/// The question is asked only on a terminal, because a script that pipes in one answer means it for the final
/// confirmation.
fn unconfirmed_vms(disks: disks::Disks, options: &Restore, console: &mut Console) -> Result<Vec<ServiceName>, Failure> {
    if disks.is_empty() {
        return Ok(Vec::new());
    }
    console.print_plain(&disks::preview(&disks, console))?;
    let is_interactive =
        console.terminal && std::io::stdin().is_terminal() && !options.approval.yes && !options.approval.dry_run;
    let are_current = !is_interactive || confirmed("\nAre all of these disks current?", console)?;
    Ok(if are_current { Vec::new() } else { disks.into_keys().collect() })
}

/// Prints which services will start, and how to start the others.
fn announce(saved: &SavedCluster, result: &Restored, console: &mut Console) -> Result<(), Failure> {
    let names: Vec<&str> = result.starts.iter().map(ServiceName::as_str).collect();
    console.print_plain(&match names.join(", ") {
        names if names.is_empty() => "\nNothing starts.\n".to_owned(),
        names => format!(
            "\nBelay tries to start {names}.\n\
             The old hosts must be off and stay off: a VM that runs twice destroys its disk.\n"
        ),
    })?;
    for (name, _) in saved.services.iter().filter(|(_, it)| it.enabled && it.frozen) {
        let command = format!("belay unfreeze {}", word(name.as_str()));
        console.print_plain(&format!("{name} stays off, with all that depends on it, until you run: {command}\n"))?;
    }
    if !result.unconfirmed.is_empty() {
        let names: Vec<&str> = result.unconfirmed.iter().map(ServiceName::as_str).collect();
        console.print_error(&plain(&format!(
            "warning: these VMs are restored as disabled, because their disks were not confirmed: {}. \
             Correct an outdated disk with belay vm use-disk NAME DISK FILE, and then start each VM with: belay enable NAME",
            names.join(", ")
        )));
    }
    Ok(())
}

/// Adapts the backup to this cluster's name and hosts, and prints the resulting diff. Returns the definitions that this
/// host can still read from their files, which replace the saved ones.
fn adapt(
    socket: &Path,
    saved: &mut SavedCluster,
    active: &ActiveConfig,
    version: u64,
    options: &Restore,
    console: &mut Console,
) -> Result<BTreeMap<ServiceName, DefinitionText>, Failure> {
    let read = |file| secret_files::in_text(socket, file, &findings::read(file)?).map_err(Failure::of);
    let edited = options.config.as_deref().map(read).transpose()?;
    let text = new_hosts::replace(edited.as_ref().unwrap_or(&saved.config), &active.text)?;
    // Do not call `refuse_new_mistakes` here. Mistakes that the lost cluster had been running with must not block its
    // recovery, so they remain warnings.
    let reading = belay_config::read("cluster.conf", &text);
    findings::print_findings(&reading, console)?;
    let Some(cluster) = &reading.cluster else {
        return Err(Failure::of(
            "the configuration does not fit this cluster, and nothing was changed. Join the missing hosts, or save the \
             output of belay backup FILE --show-config, correct it, and pass that file with --config",
        ));
    };
    saved.services.retain(|name, _| cluster.services.contains_key(name));
    for name in cluster.services.keys() {
        saved.services.entry(name.clone()).or_default().enabled &= !options.disabled;
    }
    let mut changes = edits::set(&Subject::Cluster, vec![("name".to_owned(), active.cluster.name.clone())]);
    let mut in_files = BTreeMap::new();
    for (vm, in_file) in definition_files::read(cluster) {
        let SavedService { definition, file, .. } = saved.services.entry(vm.clone()).or_default();
        if in_file.is_ok() && file.is_some() {
            // The saved definition has an edit that the file lacks.
            continue;
        } else if let Ok(text) = in_file {
            *definition = None;
            in_files.insert(vm, text);
        } else if let (Err(why), Some(_)) = (in_file, definition) {
            console.print_plain(&format!(
                "This host cannot use the file of {vm}, so the cluster keeps its saved definition: {why}\n"
            ))?;
            *file = None;
            let none = ["path", "xmlfile"].map(|setting| (setting.to_owned(), String::new()));
            changes.extend(edits::set(&Subject::Vm(vm.name().to_owned()), none.into()));
        }
    }
    let text = edit::apply(&text, &changes).map_err(Failure::of)?;
    corosync::refuse_change(&active.text, &text)?;
    if text != saved.config {
        let lines = difference(Named("the backup", &saved.config), Named("this cluster", &text), console.colour);
        console.print(&format!("\nThe configuration will differ from the saved one:\n{lines}"))?;
    }
    saved.config = edit::apply(&text, &[Edit::Version(version)]).map_err(Failure::of)?;
    Ok(in_files)
}

fn send(socket: &Path, saved: SavedCluster, replaces: u64, console: &mut Console) -> Result<(), Failure> {
    let backup = new_id()?.to_string();
    let mut submit = |request: ClusterRequest| {
        submit_expecting_success(
            socket,
            request.into(),
            "the backup is not restored",
            Some((ANSWER_WITHIN, NO_ANSWER)),
            console,
        )
        .map(drop)
    };
    let mut left = saved.services;
    while !left.is_empty() {
        let (mut services, mut bytes) = (SavedServices::new(), 0);
        while bytes < PART_BYTES
            && let Some((name, service)) = left.pop_first()
        {
            bytes += service.bytes();
            services.insert(name, service);
        }
        submit(ClusterRequest::PrepareRestore { backup: backup.clone(), services })?;
    }
    submit(ClusterRequest::Restore { backup, text: saved.config, replaces, locked: saved.locked })
}
