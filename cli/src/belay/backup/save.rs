//! `belay backup`: writes the file, or looks into one.

use super::summary::Summary;
use super::{definition_files, format};
use crate::shared::config::difference::print_text;
use crate::shared::config::findings::valid;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::{ask, call};
use belay_proto::Code;
use belay_proto::backup::SavedCluster;
use belay_proto::control::BackupParameters;
use belay_proto::local_state::Part;
use belay_system::file::{self, Access};
use clap::Args;
use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

/// Save the configuration, definitions, TPMs and UEFI variables in one file
#[derive(Debug, Args)]
#[command(after_help = "\
Any one host saves the whole cluster, and also what is disabled or frozen. The
disks of the VMs are not in the file. It has passwords and keys, so only root
can read it. Keep it away from the cluster, and encrypted.

Examples:
  belay backup /var/backups/alpha.belay
  belay backup - | gpg --encrypt --recipient admin > alpha.belay.gpg
  belay backup --check alpha.belay

Exit status:
  0    the backup is complete
  1    no backup was written, or the checked one cannot be restored
  237  the backup lacks something, or the host has no quorum")]
pub(in crate::belay) struct Backup {
    /// The backup, or - for a pipe. An older backup there is replaced
    file: PathBuf,
    /// Write nothing: check the file, and show what it has. This needs no cluster
    #[arg(long)]
    check: bool,
    /// Write nothing: print the cluster.conf in the file, with its passwords
    #[arg(long, conflicts_with = "check")]
    show_config: bool,
}

pub(in crate::belay) fn save(socket: &Path, options: &Backup, console: &mut Console) -> Result<u8, Failure> {
    let path = &options.file;
    if options.show_config {
        return print_text(&format::read(path)?.config, true, console);
    }
    if options.check {
        let summary = Summary::of(&format::read(path)?)?;
        console.print_result(&summary, Summary::text)?;
        return Ok(end(&summary, console));
    }
    let to_pipe = path == Path::new("-");
    if to_pipe && (console.terminal || console.json.is_some()) {
        return Err(Failure::new(2, "belay: - needs a pipe, and cannot be used with --json. Name a file instead"));
    }
    let (saved, summary) = collect(socket, console)?;
    let text = format::text(&saved)?;
    if to_pipe {
        // For other commands, a reader that ends early is no failure.
        let written = console.out.write_all(text.as_bytes()).and_then(|()| console.out.flush());
        written.map_err(|error| Failure::cannot("write the whole backup", &error))?;
    } else {
        if let Some(why) = reason_to_keep(path, &saved) {
            return Err(Failure::of(format!("{} was not replaced, because {why}. Name another file", path.display())));
        }
        let written = std::path::absolute(path).and_then(|path| file::replace(&path, text, Access::PRIVATE));
        written.map_err(|error| Failure::of_file("write", path, &error))?;
        let advice = format!("It is in {}, with passwords and keys. Copy it away from the cluster.\n", path.display());
        console.print_result(&summary, |summary, console| summary.text(console) + &advice)?;
    }
    Ok(end(&summary, console))
}

fn end(summary: &Summary, console: &mut Console) -> u8 {
    summary.warn(console);
    if summary.warnings.is_empty() { 0 } else { Code::Warning.exit_status() }
}

fn collect(socket: &Path, console: &mut Console) -> Result<(SavedCluster, Summary), Failure> {
    let (_, status) = ask(socket, console)?;
    let mut saved = call(socket, &BackupParameters {})?;
    if saved.config.is_empty() {
        return Err(Failure::of("this host has no state of a cluster yet: see belay status, or use another host"));
    }
    let cluster = valid("cluster.conf", &saved.config)?;
    for (vm, text) in definition_files::read(&cluster) {
        saved.services.entry(vm).or_default().definition = text;
    }
    if status.quorate {
        // The cluster's own time stands still while nothing happens.
        saved.time = (console.now)();
    }
    let mut summary = Summary::of(&saved)?;
    if !status.quorate {
        summary.warnings.push("this host has no quorum, so other hosts may have a newer state".to_owned());
    }
    Ok((saved, summary))
}

/// After a total loss, the nightly job of the new cluster must not replace the backup of the old one.
fn reason_to_keep(path: &Path, new: &SavedCluster) -> Option<&'static str> {
    if !path.symlink_metadata().ok()?.is_file() {
        return Some("it is no plain file");
    }
    let mut first = Vec::new();
    let read = File::open(path).and_then(|file| file.take(format::HEAD_BYTES).read_to_end(&mut first));
    if read.is_err() || format::BEGINNING.bytes().zip(&first).any(|(own, found)| own != *found) {
        return Some("it is no backup");
    }
    if format::is_newer(&first) {
        return Some("a newer Belay wrote it");
    }
    let old = format::read(path).ok()?;
    let version = |saved: &SavedCluster| valid("cluster.conf", &saved.config).map_or(0, |cluster| cluster.version);
    let loses_keys = old.services.iter().any(|(name, had)| {
        let is_lost = |part: &Part| new.services.get(name).is_some_and(|has| !has.carried.contains_key(part));
        had.carried.keys().any(|part| part.precedes_start() && is_lost(part))
    });
    if new.services.is_empty() && !old.services.is_empty() {
        Some("this cluster has no VMs or services, unlike the one saved there")
    } else if loses_keys {
        Some("it has a TPM or UEFI variables of a VM that this cluster has none of")
    } else {
        (version(new) < version(&old)).then_some("it has a later version of the configuration than this cluster")
    }
}
