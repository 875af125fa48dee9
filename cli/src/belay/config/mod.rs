//! `belay config`: shows the configuration, changes it on all hosts, and returns to older versions.

pub(crate) mod change;
pub(super) mod corosync;
pub(super) mod difference;
pub(super) mod editor;
pub(crate) mod elements;
pub(super) mod history;
pub(crate) mod host_file;
pub(crate) mod hosts;
mod options;
mod rules;
pub(crate) mod versions;

use crate::console::{Console, Failure};
use belay_config::mask;
use change::{Change, Outcome};
use difference::{Named, difference, printable};
pub(super) use elements::{DomainCommand, FenceDeviceCommand, NodeCommand};
pub(super) use elements::{change_domain, change_fence_device};
pub(super) use hosts::change_node;
pub(crate) use options::Approval;
pub(super) use options::ConfigCommand;
pub(super) use rules::{RuleCommand, run as change_rules};
use std::path::{Path, PathBuf};
use versions::Versions;

/// The environment variable with the path of this host's configuration.
const FILE_VARIABLE: &str = "BELAY_CONFIG";

/// This host's `cluster.conf`.
pub(crate) fn cluster_conf() -> PathBuf {
    crate::path_from(FILE_VARIABLE, "/etc/cluster/cluster.conf")
}

pub(super) fn run(socket: PathBuf, command: ConfigCommand, console: &mut Console) -> Result<u8, Failure> {
    let versions = Versions::new(socket);
    match command {
        ConfigCommand::Show { version, with_passwords } => show(&versions, version, with_passwords, console),
        ConfigCommand::Diff { version, with } => diff(&versions, version, with, console),
        ConfigCommand::History => history::run(&versions, console),
        ConfigCommand::Apply { file, approval } => {
            let (file, text) = match file {
                Some(file) => (file.clone(), change::read(&file)?),
                None => host_file::cluster_conf(&versions.socket)?,
            };
            apply(&versions, &file, text, approval, console).map(Outcome::status)
        }
        ConfigCommand::Edit { approval } => editor::run(&versions, approval, console),
        ConfigCommand::Revert => host_file::revert(&versions, console),
        ConfigCommand::Corosync { approval } => corosync::run(&versions, approval, console),
        ConfigCommand::Rollback { version, approval } => {
            let text = versions.text(version)?;
            let change = Change::new(format!("version {version}"), text, versions.in_force()?);
            change::make(&versions, change, approval, console).map(Outcome::status)
        }
    }
}

fn show(versions: &Versions, version: Option<u64>, with_passwords: bool, console: &mut Console) -> Result<u8, Failure> {
    let (_, text) = versions.text_or_in_force(version)?;
    if with_passwords {
        console.print(&text)?;
        return Ok(0);
    }
    for line in mask(&text).lines() {
        console.print(&format!("{}\n", printable(line)))?;
    }
    Ok(0)
}

fn diff(versions: &Versions, version: Option<u64>, with: Option<u64>, console: &mut Console) -> Result<u8, Failure> {
    let (version, old) = versions.text_or_in_force(version)?;
    let (name, new) = match with {
        Some(with) => (format!("version {with}"), versions.text(with)?),
        None => host_file::cluster_conf(&versions.socket).map(|(file, text)| (file.display().to_string(), text))?,
    };
    let shown = difference(Named(&format!("version {version}"), &old), Named(&name, &new), console.colour);
    console.print(&shown)?;
    Ok(u8::from(!shown.is_empty()))
}

/// Puts the text of a file into force.
fn apply(
    versions: &Versions,
    file: &Path,
    text: String,
    approval: Approval,
    console: &mut Console,
) -> Result<Outcome, Failure> {
    let Some(own) = change::check(versions, &file.display().to_string(), &text, None, console)? else {
        return Ok(Outcome::Invalid);
    };
    let replaces = versions.base(own, &text)?;
    let change = Change::new(file.display().to_string(), text, replaces);
    let outcome = change::make_checked(versions, change, approval, console)?;
    if outcome == Outcome::Unchanged && host_file::cluster_conf(&versions.socket).is_ok_and(|(own, _)| own == file) {
        // The daemon may still report an error that was in the file.
        host_file::read_again(&versions.socket)?;
    }
    Ok(outcome)
}

/// Puts the text of a file into force without a question, and prints errors only.
pub(crate) fn apply_quietly(
    versions: &Versions,
    file: &Path,
    text: String,
    console: &mut Console,
) -> Result<(), Failure> {
    let approval = Approval { yes: true, dry_run: false };
    match console.quietly(|console| apply(versions, file, text, approval, console))? {
        Outcome::Invalid => Err(Failure::new(1, format!("See all errors with: belay check {}", file.display()))),
        _ => Ok(()),
    }
}
