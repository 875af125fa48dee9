//! `belay config`: shows the configuration, changes it on all hosts, and returns to older versions.

mod corosync;
mod editor;
mod history;
mod options;
mod revert;

pub(super) use options::ConfigCommand;

use crate::shared::config::change::{self, Change, Outcome, apply};
use crate::shared::config::difference::{Named, difference, printable};
use crate::shared::config::versions::Versions;
use crate::shared::config::{findings, host_file};
use crate::shared::console::{Console, Failure};
use belay_config::mask;
use std::path::PathBuf;

pub(super) fn run(socket: PathBuf, command: ConfigCommand, console: &mut Console) -> Result<u8, Failure> {
    let versions = Versions::new(socket);
    match command {
        ConfigCommand::Show { version, with_passwords } => show(&versions, version, with_passwords, console),
        ConfigCommand::Diff { version, with } => diff(&versions, version, with, console),
        ConfigCommand::History => history::run(&versions, console),
        ConfigCommand::Apply { file, approval } => {
            let (file, text) = match file {
                Some(file) => (file.clone(), findings::read(&file)?),
                None => host_file::cluster_conf(&versions.socket)?,
            };
            apply(&versions, &file, text, approval, console).map(Outcome::status)
        }
        ConfigCommand::Edit { approval } => editor::run(&versions, approval, console),
        ConfigCommand::Revert => revert::run(&versions, console),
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
