//! `belay config`: shows the configuration, changes it on all hosts, and returns to older versions.

pub(crate) mod change;
pub(super) mod corosync;
pub(super) mod difference;
pub(super) mod editor;
pub(crate) mod elements;
pub(super) mod history;
pub(crate) mod hosts;
mod options;
mod rules;
pub(crate) mod versions;

use crate::client::{Client, describe};
use crate::console::{Console, Failure};
use belay_config::mask;
use belay_files::replace_text;
use change::{Change, Outcome};
use difference::{Named, difference, printable};
pub(super) use elements::{DomainCommand, FenceDeviceCommand, NodeCommand};
pub(super) use elements::{change_domain, change_fence_device};
pub(super) use hosts::change_node;
use nix::sys::signal::{Signal, kill};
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
            let file = file.unwrap_or_else(cluster_conf);
            apply(&versions, &file, approval, console).map(Outcome::status)
        }
        ConfigCommand::Edit { approval } => editor::run(&versions, approval, console),
        ConfigCommand::Revert => revert(&versions, console),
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
        None => (cluster_conf().display().to_string(), change::read(&cluster_conf())?),
    };
    let shown = difference(Named(&format!("version {version}"), &old), Named(&name, &new), console.colour);
    console.print(&shown)?;
    Ok(u8::from(!shown.is_empty()))
}

/// Puts the text of a file into force.
fn apply(versions: &Versions, file: &Path, approval: Approval, console: &mut Console) -> Result<Outcome, Failure> {
    let text = change::read(file)?;
    let Some(own) = change::check(versions, &file.display().to_string(), &text, None, console)? else {
        return Ok(Outcome::Invalid);
    };
    let replaces = versions.base(own, &text)?;
    let change = Change::new(file.display().to_string(), text, replaces);
    let outcome = change::make_checked(versions, change, approval, console)?;
    if outcome == Outcome::Unchanged && file == cluster_conf() {
        // The daemon may still report an error that was in the file.
        read_again(&versions.socket)?;
    }
    Ok(outcome)
}

/// Puts the text of a file into force without a question, and prints errors only.
pub(crate) fn apply_quietly(versions: &Versions, file: &Path, console: &mut Console) -> Result<(), Failure> {
    let approval = Approval { yes: true, dry_run: false };
    match console.quietly(|console| apply(versions, file, approval, console))? {
        Outcome::Invalid => Err(Failure::new(1, format!("See all errors with: belay check {}", file.display()))),
        _ => Ok(()),
    }
}

/// Takes back changes of this host's file.
fn revert(versions: &Versions, console: &mut Console) -> Result<u8, Failure> {
    let (version, text) = versions.text_or_in_force(None)?;
    let file = cluster_conf();
    // An administrator may have linked it to another place.
    let place = file.canonicalize().unwrap_or_else(|_| file.clone());
    let old = std::fs::metadata(&place).ok();
    replace_text(&place, &text, old.as_ref())
        .map_err(|error| Failure::new(1, format!("belay: cannot write {}: {}", file.display(), describe(&error))))?;
    read_again(&versions.socket)?;
    console.print(&format!("{} is version {version} again, which is in force\n", file.display()))?;
    Ok(0)
}

/// Tells the daemon on this host to read its `cluster.conf` again, as `systemctl reload belayd` does.
fn read_again(socket: &Path) -> Result<(), Failure> {
    let daemon = Client::connect(socket)?.daemon()?;
    kill(daemon, Signal::SIGHUP).map_err(|error| {
        let text = format!("belay: cannot signal the daemon: {}; run: systemctl reload belayd", error.desc());
        Failure::new(1, text)
    })
}
