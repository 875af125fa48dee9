//! `belay backup`: writes a backup, or inspects an existing one.

use super::format::{self, Content};
use super::previous;
use super::summary::Summary;
use crate::shared::config::definition_files;
use crate::shared::config::difference::print_text;
use crate::shared::config::findings::valid;
use crate::shared::console::{Console, Failure, plain};
use crate::shared::daemon::{call, connect_and_warn};
use belay_proto::Code;
use belay_proto::control::BackupParameters;
use belay_system::file::{self, Access};
use clap::Args;
use std::io::Write;
use std::path::{Path, PathBuf};

/// Back up the configuration, VM definitions, TPMs and UEFI variables
#[derive(Debug, Args)]
#[command(after_help = "\
Run this on any one host. The backup covers the whole cluster, and records which
VMs and services are disabled or frozen. It does not contain the disks of the
VMs. It does contain passwords and keys, so only root can read it. Store it
encrypted and outside the cluster.

If a VM's definition, TPM state or UEFI variables cannot be read, they are
carried over from the backup that is being replaced. If that backup may hold
anything else that you need, it is kept as FILE.old1. Neither safeguard applies
when you write to standard output.

Examples:
  belay backup /var/backups/alpha.belay
  belay backup - | gpg --encrypt --recipient admin > alpha.belay.gpg
  belay backup --check alpha.belay

Exit status:
  0    the backup is complete
  1    no backup was written, or the checked one cannot be restored
  237  the backup is partly outdated or incomplete, or was made without quorum")]
pub(in crate::belay) struct Backup {
    /// The backup file, or - for a pipe. An existing backup is replaced
    file: PathBuf,
    /// Verify the file and show its contents instead of writing it. This works without a cluster
    #[arg(long)]
    check: bool,
    /// Print the cluster.conf in the file, with its passwords, instead of writing the file
    #[arg(long, conflicts_with = "check")]
    show_config: bool,
}

pub(in crate::belay) fn save(socket: &Path, options: &Backup, console: &mut Console) -> Result<u8, Failure> {
    let path = &options.file;
    if options.show_config {
        return print_text(&format::read(path)?.cluster.config, true, console);
    }
    if options.check {
        let summary = Summary::of(&format::read(path)?, console)?;
        console.print_result(&summary, Summary::text)?;
        return Ok(warn_and_exit_status(&summary, console));
    }
    let to_pipe = path == Path::new("-");
    if to_pipe && (console.terminal || console.json.is_some()) {
        return Err(Failure::with_status(2, "- needs a pipe, and cannot be used with --json. Name a file instead"));
    }
    let mut saved = collect(socket, console)?;
    if !to_pipe && let Some(note) = previous::protect(path, &mut saved)? {
        console.print_error(&format!("note: {note}"));
    }
    let summary = Summary::of(&saved, console)?;
    let text = format::text(&saved)?;
    if to_pipe {
        // Write directly, because the console treats a closed pipe as success. For a backup it means a truncated file,
        // so it must be an error.
        let written = console.out.write_all(text.as_bytes()).and_then(|()| console.out.flush());
        written.map_err(|error| Failure::cannot("write the whole backup", &error))?;
    } else {
        let written = std::path::absolute(path).and_then(|path| file::replace(&path, text, Access::PRIVATE));
        written.map_err(|error| Failure::of_file("write", path, &error))?;
        let advice = format!(
            "The backup is in {}, and contains passwords and keys. Copy it to a place outside the cluster.\n",
            path.display()
        );
        console.print_result(&summary, |summary, console| summary.text(console) + &advice)?;
    }
    Ok(warn_and_exit_status(&summary, console))
}

fn warn_and_exit_status(summary: &Summary, console: &mut Console) -> u8 {
    summary.warn(console);
    if summary.warnings.is_empty() { 0 } else { Code::Warning.exit_status() }
}

fn collect(socket: &Path, console: &mut Console) -> Result<Content, Failure> {
    let (_, status) = connect_and_warn(socket, console)?;
    let mut saved = call(socket, &BackupParameters {})?;
    if saved.config.is_empty() {
        return Err(Failure::of("this host has no cluster state yet: see belay status, or use another host"));
    }
    let cluster = valid("cluster.conf", &saved.config)?;
    for (vm, text) in definition_files::read(&cluster) {
        if saved.services.get(&vm).is_some_and(|vm| vm.file.is_some()) {
            // The VM was edited in libvirt, so the cluster has its definition.
            continue;
        }
        if let Err(why) = &text {
            console.print_error(&plain(&format!("note: cannot save the current definition of {vm}: {why}")));
        }
        saved.services.entry(vm).or_default().definition = text.ok();
    }
    if status.quorate {
        // The time in the state advances only with entries, so it can be old in an idle cluster. With quorum the state
        // is current, so use the current time.
        saved.time = (console.now)();
    }
    Ok(Content { cluster: saved, without_quorum: !status.quorate, ..Content::default() })
}
