//! `belay vm`: the VMs in the configuration, and their definitions.

mod add;
mod baseline;
mod definition;
mod disk;
mod force_off;
mod list;
mod options;
mod other_host;
mod permit;
mod rename;
mod validation;

pub(super) use options::VmCommand;

use crate::shared::client::status_at;
use crate::shared::config::change::{self, Outcome};
use crate::shared::config::difference::print_text;
use crate::shared::config::edits::{Setting, make, names_and_settings, set};
use crate::shared::config::if_needed::IdempotentOptions;
use crate::shared::console::{Console, Failure};
use crate::shared::names::find_service;
use crate::shared::request::run_for_cluster;
use crate::shared::service_check;
use belay_config::edit::{Edit, Subject};
use belay_proto::ClusterRequest;
use belay_proto::ServiceName;
use std::collections::BTreeSet;
use std::convert::identity;
use std::path::Path;

pub(super) fn run(socket: &Path, command: VmCommand, console: &mut Console) -> Result<u8, Failure> {
    let defined = |name: &str| vm(name, socket).map(|vm| definition::Vm { vm, socket });
    match command {
        VmCommand::List { unmanaged: true } => list::unmanaged(socket, console),
        VmCommand::List { unmanaged: false } => list::run(socket, console),
        VmCommand::Add { name, items, file, how } => {
            let (vms, settings) = new_vms(&name, &items)?;
            explain_sizes(&settings, console)?;
            add::run(socket, vms, &settings, file.as_deref(), how, console).map(Outcome::status)
        }
        VmCommand::Console { name, screen } => other_host::console(socket, &vm(&name, socket)?, screen, console),
        VmCommand::Screenshot { name, file } => {
            other_host::screenshot(socket, &vm(&name, socket)?, file.as_deref(), console)
        }
        VmCommand::ForceOff { names, yes } => {
            let vms = names.iter().map(|name| vm(name, socket)).collect::<Result<Vec<_>, _>>()?;
            force_off::run(socket, &vms, yes, console)
        }
        VmCommand::Set { name, settings, approval } => {
            explain_sizes(&settings, console)?;
            make(socket, &set(&Subject::Vm(bare(&name, socket)), settings), approval, console)
        }
        VmCommand::Remove { name, how } => remove(socket, &name, how, console),
        VmCommand::Rename { name, new_name, approval } => {
            rename::run(&defined(&name)?, &named(new_name.strip_prefix("vm:").unwrap_or(&new_name))?, approval, console)
        }
        VmCommand::Define { name, file, if_missing, approval } => {
            add::define(socket, &vm(&name, socket)?, &file, if_missing, approval, console)
        }
        VmCommand::Show { name, version, with_passwords } => {
            print_text(&defined(&name)?.text(version)?.1, with_passwords, console)
        }
        VmCommand::Diff { name, version, with } => defined(&name)?.diff(version, with, console),
        VmCommand::Adopt { name, from, yes, force } => defined(&name)?.adopt(from.as_deref(), yes, force, console),
        VmCommand::Revert { name } => defined(&name)?.revert(console),
        VmCommand::Edit { name } => defined(&name)?.edit(console),
        VmCommand::Baseline { name: Some(name) } => baseline::apply(&defined(&name)?, console),
        VmCommand::Baseline { name: None } => baseline::print(socket, console),
        VmCommand::UseDisk { name, disk, file, format } => {
            disk::use_disk(socket, vm(&name, socket)?, (disk, &file, format), console)
        }
        VmCommand::Permit { name, yes_i_am_sure, ignore_running_hosts } => {
            permit::run(socket, &vm(&name, socket)?, yes_i_am_sure, ignore_running_hosts, console)
        }
        VmCommand::Check(options) => {
            service_check::run(socket, ServiceName::VM, options.name.as_deref(), options.wait, console)
        }
        VmCommand::ClearAlarm { name } => {
            run_for_cluster(socket, ClusterRequest::ClearAlarm { vm: vm(&name, socket)? }.into(), console)
        }
        VmCommand::History { name } => defined(&name)?.history(console),
    }
}

fn remove(socket: &Path, names: &[String], how: IdempotentOptions, console: &mut Console) -> Result<u8, Failure> {
    let mut removed = Vec::new();
    for name in BTreeSet::from_iter(names.iter().map(|name| bare(name, socket))) {
        if !how.is_done(socket, &format!("vm:{name}"), &[Edit::RemoveVm(name.clone())], console)? {
            removed.push(name);
        }
    }
    if removed.is_empty() {
        return Ok(0);
    }
    let edits = Vec::from_iter(removed.iter().cloned().map(Edit::RemoveVm));
    let outcome = change::apply_edits(socket, &edits, identity, how.approval, console)?;
    if outcome == Outcome::Applied {
        removed.iter().try_for_each(|name| definition::tell_where_it_is_kept(name, socket, console))?;
    }
    Ok(outcome.status())
}

/// Resolves a typed name to libvirt's. It may have the `vm:` prefix, or be in the percent-encoded plain form that the
/// Cluster Suite's commands show.
fn bare(name: &str, socket: &Path) -> String {
    let bare = name.strip_prefix("vm:").unwrap_or(name);
    let plain = || {
        let status = status_at(socket).ok()?;
        find_service(&status, &format!("vm:{bare}")).ok()
    };
    let found = if bare.contains(['%', '~']) { plain() } else { None };
    found.map_or_else(|| bare.to_owned(), |service| service.name().to_owned())
}

fn vm(name: &str, socket: &Path) -> Result<ServiceName, Failure> {
    named(&bare(name, socket))
}

fn named(name: &str) -> Result<ServiceName, Failure> {
    let wrong =
        |_| Failure::with_status(2, format!("'{name}' cannot be the name of a VM: libvirt accepts no such name"));
    ServiceName::vm(name).map_err(wrong)
}

/// The VMs of `belay vm add`, and their settings.
fn new_vms(first: &str, items: &[String]) -> Result<(BTreeSet<ServiceName>, Vec<Setting>), Failure> {
    // A bare word after a setting is more likely a mistyped setting than the name of another VM.
    if let Some(word) = items.iter().skip_while(|item| !item.contains('=')).find(|item| !item.contains('=')) {
        return Err(Failure::with_status(2, format!("write it as {word}=VALUE, or name all VMs before the settings")));
    }
    let (more, settings) = names_and_settings(items)?;
    let vms = std::iter::once(first).chain(more).map(|name| named(name.strip_prefix("vm:").unwrap_or(name)));
    Ok((vms.collect::<Result<_, _>>()?, settings))
}

/// Points out that `memory` and `vcpus` affect only placement, because in other products such settings resize the
/// guest.
fn explain_sizes(settings: &[Setting], console: &mut Console) -> Result<(), Failure> {
    if settings.iter().any(|(name, value)| matches!(name.as_str(), "memory" | "vcpus") && !value.is_empty()) {
        console.print("memory and vcpus affect only placement. To change the guest: belay vm edit NAME\n")?;
    }
    Ok(())
}
