//! `belay vm add` and `belay vm define`: give the cluster the definition of a VM.

use super::definition::Vm;
use super::other_host::{Domain, host_of_unmanaged};
use super::validation;
use crate::shared::client::status_at;
use crate::shared::config::change::{self, Approval, Change, Definitions, InForce, Outcome};
use crate::shared::config::edits::Setting;
use crate::shared::config::findings::read;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::call;
use crate::shared::names::member_name;
use crate::shared::request::run_for_cluster;
use belay_config::definition::VmDefinition;
use belay_config::edit::Edit;
use belay_config::model::Definition;
use belay_proto::agent::DomainDefinition;
use belay_proto::control::DomainParameters;
use belay_proto::entry::ClusterRequest;
use belay_proto::text::word;
use belay_proto::{DefinitionText, ServiceName};
use std::path::Path;

pub(super) fn run(
    socket: &Path,
    vm: &ServiceName,
    settings: Vec<Setting>,
    file: Option<&Path>,
    approval: Approval,
    console: &mut Console,
) -> Result<Outcome, Failure> {
    let name = vm.name();
    let has = |setting: &str| settings.iter().any(|(key, value)| key == setting && !value.is_empty());
    let on_shared_storage = has("path") || has("xmlfile");
    if on_shared_storage && file.is_some() {
        return Err(Failure::new(2, "belay: use either --file, or path or xmlfile"));
    }
    let keeps_defined = has("define");
    let edits = [Edit::AddVm(name.to_owned(), settings)];
    if on_shared_storage {
        return change::make(socket, InForce::ask(socket)?.edited(&edits)?, approval, console);
    }
    let status = status_at(socket)?;
    let elsewhere = host_of_unmanaged(&status, name)?.filter(|host| *host != status.node);
    let found = match elsewhere {
        Some(host) => Domain::on(host, vm, socket, &status)?.definition(),
        None => domain(socket, name),
    };
    let domain: DomainDefinition = match (found, file) {
        (Ok(domain), _) => domain,
        // The file is enough.
        (Err(_), Some(_)) => DomainDefinition::default(),
        (Err(failure), None) => return Err(failure),
    };
    let text = match file {
        Some(file) => from_file(socket, name, file, console)?,
        None => from_libvirt(name, &domain)?,
    };
    if domain.saved {
        let name = word(name);
        let text = format!(
            "{name} has a saved state, which only this host can restore. Start it with virsh start {name}, or delete \
             that state with virsh managedsave-remove {name}"
        );
        return Err(Failure::of(text));
    }
    let definition = change::Definition { text, runs_on: elsewhere.or(domain.running.as_ref().map(|_| status.node)) };
    let definitions = Definitions::from([(vm.clone(), definition)]);
    let change = Change { definitions, ..InForce::ask(socket)?.edited(&edits)? };
    let outcome = change::make(socket, change, approval, console)?;
    if outcome == Outcome::InForce {
        let host = elsewhere.map_or("this host".to_owned(), |host| member_name(&status, host));
        console.print(&what_happens(name, &host, &domain, keeps_defined))?;
    }
    Ok(outcome)
}

/// What libvirt on this host knows of a domain.
fn domain(socket: &Path, name: &str) -> Result<DomainDefinition, Failure> {
    call(socket, &DomainParameters { name: name.to_owned() })
}

fn from_libvirt(name: &str, domain: &DomainDefinition) -> Result<DefinitionText, Failure> {
    let text = domain.persistent.as_ref().or(domain.running.as_ref()).cloned();
    text.ok_or_else(|| {
        let text = format!(
            "libvirt on this host has no domain '{name}'. Run the command on the host that has it, or name its \
             definition with --file"
        );
        Failure::of(text)
    })
}

/// Reads a definition. libvirt would give a VM without a UUID another one with each start.
fn from_file(socket: &Path, name: &str, file: &Path, console: &mut Console) -> Result<DefinitionText, Failure> {
    let text = read(file)?;
    let at = file.display();
    let definition = VmDefinition::read_of(name, &text).map_err(|error| Failure::of(format!("{at}: {error}")))?;
    if definition.uuid.is_none() {
        let uuid = uuid::Uuid::new_v4();
        let text = format!(
            "{at} has no valid <uuid>, so the guest would see another machine after each start. Write this into \
             <domain>: <uuid>{uuid}</uuid>"
        );
        return Err(Failure::of(text));
    }
    validation::check(socket, name, &text, console)?;
    Ok(text.into())
}

fn what_happens(name: &str, host: &str, domain: &DomainDefinition, keeps_defined: bool) -> String {
    let typed = word(name);
    let mut text = format!("The cluster keeps the definition of {name} now. See it with: belay vm show {typed}\n");
    if domain.running.is_some() {
        text += &format!("{name} keeps running on {host}, and Belay manages it.\n");
        if domain.persistent.is_none() {
            text += &format!("Its <cpu> lists the features of {host}'s CPU. Correct it with: belay vm edit {typed}\n");
        }
    }
    if !keeps_defined && domain.persistent.is_some() {
        text += "It stays defined in libvirt where it ran last, so that it keeps its snapshots. libvirt no longer starts it with \
                 its host.\n";
    }
    text
}

/// Puts the text of a file into force.
pub(super) fn define(
    socket: &Path,
    vm: &ServiceName,
    file: &Path,
    approval: Approval,
    console: &mut Console,
) -> Result<u8, Failure> {
    let text = from_file(socket, vm.name(), file, console)?;
    let own = Vm { vm: vm.clone(), socket };
    if own.place()? != Definition::InCluster {
        return own.define_instead_of_file(text, approval, console);
    }
    let present = own.present()?;
    if approval.dry_run {
        console.print(&format!("{} can be version {} of its definition\n", file.display(), present.version + 1))?;
        return Ok(0);
    }
    let request = ClusterRequest::Define { vm: vm.clone(), text, replaces: present.version };
    run_for_cluster(socket, request.into(), console)
}
