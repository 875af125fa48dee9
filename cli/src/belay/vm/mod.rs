//! `belay vm`: the VMs in the configuration, and their definitions.

mod add;
mod check;
mod definition;
mod disk;
mod objections;
mod options;
mod permit;

pub(super) use options::VmCommand;

use crate::shared::client::Client;
use crate::shared::config::change::{Definitions, Outcome};
use crate::shared::config::edits::{make_with, set};
use crate::shared::config::versions::Versions;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::ask;
use crate::shared::names::find_service;
use crate::shared::tables;
use belay_config::edit::{Edit, Subject};
use belay_proto::ServiceName;
use belay_proto::control::ServiceStatus;
use belay_proto::text::word;
use std::path::{Path, PathBuf};

pub(super) fn run(socket: PathBuf, command: VmCommand, console: &mut Console) -> Result<u8, Failure> {
    let versions = Versions::new(socket.clone());
    match command {
        VmCommand::List => list(&socket, console),
        VmCommand::Add { name, settings, file, approval } => {
            let vm = named(name.strip_prefix("vm:").unwrap_or(&name))?;
            let outcome = add::run(&versions, &vm, settings, file.as_deref(), approval, console)?;
            if outcome == Outcome::InForce && check::tell_after_add(&socket, &vm, console).is_err() {
                // The VM is protected in any case.
                console.print_error(&format!("See where it can run with: belay vm check {}", word(vm.name())));
            }
            Ok(outcome.status())
        }
        VmCommand::Set { name, settings, approval } => {
            let edits = set(&Subject::Vm(bare(&name, &socket)), settings);
            make_with(&versions, |_| edits, Definitions::new(), approval, console).map(Outcome::status)
        }
        VmCommand::Remove { name, approval } => {
            let name = bare(&name, &socket);
            let edits = vec![Edit::RemoveVm(name.clone())];
            let outcome = make_with(&versions, |_| edits, Definitions::new(), approval, console)?;
            if outcome == Outcome::InForce {
                definition::tell_where_it_is_kept(&name, socket, console)?;
            }
            Ok(outcome.status())
        }
        VmCommand::Define { name, file, approval } => {
            add::define(&versions, &vm(&name, &socket)?, &file, approval, console)
        }
        VmCommand::Show { name, version, with_passwords } => {
            definition::Vm::new(vm(&name, &socket)?, socket).show(version, with_passwords, console)
        }
        VmCommand::Diff { name, version, with } => {
            definition::Vm::new(vm(&name, &socket)?, socket).diff(version, with, console)
        }
        VmCommand::Adopt { name, from } => {
            definition::Vm::new(vm(&name, &socket)?, socket).adopt(from.as_deref(), console)
        }
        VmCommand::Revert { name } => definition::Vm::new(vm(&name, &socket)?, socket).revert(console),
        VmCommand::Edit { name } => definition::Vm::new(vm(&name, &socket)?, socket).edit(console),
        VmCommand::UseDisk { name, disk, file, format } => {
            disk::use_disk(&socket, vm(&name, &socket)?, (disk, &file, format), console)
        }
        VmCommand::Permit { name, yes_i_am_sure } => {
            let vm = vm(&name, &socket)?;
            permit::run(socket, &vm, yes_i_am_sure, console)
        }
        VmCommand::Check(options) => check::run(&socket, &options, console),
        VmCommand::History { name } => definition::Vm::new(vm(&name, &socket)?, socket).history(console),
    }
}

/// The name of a VM that may be written as a service, or in the plain form that the old commands show.
fn bare(name: &str, socket: &Path) -> String {
    let bare = name.strip_prefix("vm:").unwrap_or(name);
    let plain = || {
        let status = Client::connect(socket).ok()?.status().ok()?;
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
        |_| Failure::new(2, format!("belay: '{name}' cannot be the name of a VM: libvirt accepts no such name"));
    ServiceName::vm(name).map_err(wrong)
}

pub(super) fn list(socket: &Path, console: &mut Console) -> Result<u8, Failure> {
    let (_, now) = ask(socket, console)?;
    let vms = now.services.iter().filter(|service| service.name.kind() == ServiceName::VM);
    let vms: Vec<&ServiceStatus> = vms.collect();
    console.print_result(&vms, |vms, console| tables::services(vms, &now, false, console))?;
    Ok(0)
}
