//! `belay vm add` and `belay vm define`: store the definition of a VM in the cluster.

use super::definition::Vm;
use super::other_host::{Domain, host_of_unmanaged};
use super::{baseline, validation};
use crate::shared::client::status_at;
use crate::shared::config::change::{self, ActiveConfig, Approval, Change, Definitions, Origin, Outcome};
use crate::shared::config::edits::Setting;
use crate::shared::config::findings::read;
use crate::shared::config::if_needed::IdempotentOptions;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::call;
use crate::shared::names::{member_name, service};
use crate::shared::request::run_for_cluster;
use crate::shared::service_check;
use crate::shared::simulation::Effects;
use belay_config::definition::VmDefinition;
use belay_config::edit::Edit;
use belay_config::model::Definition;
use belay_proto::agent::DomainDefinition;
use belay_proto::control::DomainParameters;
use belay_proto::entry::ClusterRequest;
use belay_proto::text::word;
use belay_proto::{Code, DefinitionText, ServiceName};
use std::collections::BTreeSet;
use std::path::Path;

/// Adds all VMs in one change, or none.
pub(super) fn run(
    socket: &Path,
    vms: BTreeSet<ServiceName>,
    settings: &[Setting],
    file: Option<&Path>,
    how: IdempotentOptions,
    console: &mut Console,
) -> Result<Outcome, Failure> {
    let has = |setting: &str| settings.iter().any(|(key, value)| key == setting && !value.is_empty());
    let on_shared_storage = has("path") || has("xmlfile");
    if on_shared_storage && file.is_some() {
        return Err(Failure::with_status(2, "use either --file, or path or xmlfile"));
    }
    if vms.len() > 1 && (file.is_some() || has("xmlfile")) {
        return Err(Failure::with_status(2, "a file defines one VM: add each with a command of its own"));
    }
    let edit = |vm: &ServiceName| Edit::AddVm(vm.name().to_owned(), settings.to_vec());
    let (mut new, mut definitions, mut notes) = (Vec::new(), Definitions::new(), String::new());
    let mut texts = Vec::new();
    for vm in vms {
        if how.if_needed
            && let Some(file) = file
        {
            refuse_other_definition(socket, &vm, file)?;
        }
        if how.is_done(socket, vm.as_str(), &[edit(&vm)], console)? {
            continue;
        }
        if !on_shared_storage {
            let (definition, note) = obtain_definition(socket, &vm, file, has("define"), console)?;
            texts.push((vm.clone(), definition.text.to_string()));
            definitions.insert(vm.clone(), definition);
            notes += &note;
        } else if let Some(text) = text_in_file(vm.name(), settings) {
            validation::check_disks(socket, vm.name(), &text)?;
            texts.push((vm.clone(), text));
        }
        new.push(vm);
    }
    if new.is_empty() {
        return Ok(Outcome::Unchanged);
    }
    let edits: Vec<Edit> = new.iter().map(edit).collect();
    let complete = |change| Change { definitions: definitions.clone(), origin: Origin::NewVms, ..change };
    let outcome = change::apply_edits(socket, &edits, complete, how.approval, console)?;
    if outcome == Outcome::Applied {
        console.print(&notes)?;
        service_check::tell_after_add(socket, &new, console);
        baseline::warn(socket, &texts, on_shared_storage, console);
    }
    Ok(outcome)
}

/// The definition that `xmlfile` or `path` names, if this host can read it.
fn text_in_file(name: &str, settings: &[Setting]) -> Option<String> {
    let value =
        |setting: &str| settings.iter().find(|(key, value)| key == setting && !value.is_empty()).map(|(_, it)| it);
    let place = match value("xmlfile") {
        Some(file) => Definition::File(file.clone()),
        None => Definition::Folders(value("path")?.split(':').map(str::to_owned).collect()),
    };
    place.files(name).iter().filter(|file| file.is_file()).find_map(|file| read(file).ok())
}

/// For `--if-needed`: fails if the VM exists with a definition other than the one in the file.
///
/// The file is read only if the VM exists, because it may be a pipe, which the caller could not read a second time.
fn refuse_other_definition(socket: &Path, vm: &ServiceName, file: &Path) -> Result<(), Failure> {
    let own = Vm { vm: vm.clone(), socket };
    if !ActiveConfig::ask(socket)?.cluster.services.contains_key(vm) || own.present()?.text == Some(read(file)?.into())
    {
        return Ok(());
    }
    let define = belay_proto::text::command(&["belay", "vm", "define", vm.name(), &file.to_string_lossy()]);
    Err(Failure::of(format!("{vm} exists, but not with this definition. To apply it, run: {define}")))
}

/// Obtains the definition of a new VM from the file or from libvirt. Also returns the note to print once the VM has
/// been added.
fn obtain_definition(
    socket: &Path,
    vm: &ServiceName,
    file: Option<&Path>,
    keeps_defined: bool,
    console: &mut Console,
) -> Result<(change::Definition, String), Failure> {
    let name = vm.name();
    let status = status_at(socket)?;
    let elsewhere = host_of_unmanaged(&status, name)?.filter(|host| *host != status.node);
    let found = match elsewhere {
        Some(host) => Domain::on(host, vm, socket, &status)?.definition(),
        None => domain(socket, name),
    };
    let domain: DomainDefinition = match (found, file) {
        (Ok(domain), _) => domain,
        // With `--file`, the command does not depend on libvirt's answer.
        (Err(_), Some(_)) => DomainDefinition::default(),
        (Err(failure), None) => return Err(failure),
    };
    let text = match file {
        Some(file) => from_file(socket, name, file, console)?,
        None if domain.persistent.is_none() && domain.running.is_none() && service(&status, vm).is_some() => {
            return Err(Failure::of(format!(
                "{vm} is already protected; change it with belay vm set or belay vm edit"
            )));
        }
        None => from_libvirt(name, &domain)?,
    };
    // Check for disks that another VM uses, unless `from_file` has done that. A domain that is already running is
    // exempt, because protecting it adds no new writer to its disks.
    if file.is_none() && domain.running.is_none() {
        validation::check_disks(socket, name, &text)?;
    }
    if domain.saved {
        let name = word(name);
        let text = format!(
            "{name} has a saved state, which only this host can restore. Start it with virsh start {name}, or delete \
             that state with virsh managedsave-remove {name}"
        );
        return Err(Failure::of(text));
    }
    let definition = change::Definition { text, runs_on: elsewhere.or(domain.running.as_ref().map(|_| status.node)) };
    let host = elsewhere.map_or("this host".to_owned(), |host| member_name(&status, host));
    Ok((definition, what_happens(name, &host, &domain, keeps_defined)))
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

/// Reads and validates a definition. It must have a UUID, because libvirt would otherwise generate a new one at each
/// start.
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
        text += "It stays defined in libvirt where it ran last, so that it keeps its snapshots. libvirt no longer \
            autostarts it.\n";
    }
    text
}

/// `belay vm define`: makes the text of a file the VM's active definition.
pub(super) fn define(
    socket: &Path,
    vm: &ServiceName,
    file: &Path,
    if_missing: bool,
    approval: Approval,
    console: &mut Console,
) -> Result<u8, Failure> {
    let text = from_file(socket, vm.name(), file, console)?;
    let own = Vm { vm: vm.clone(), socket };
    let has_file = own.place()? != Definition::InCluster;
    if has_file && !if_missing {
        return own.define_instead_of_file(text, approval, console);
    }
    let present = own.present()?;
    if if_missing && (has_file || present.text.is_some()) {
        change::nothing_changes(present.version, console);
        return console.print(&format!("{vm} has a definition already\n")).map(|()| 0);
    }
    if present.text.as_ref() != Some(&text) {
        change::changes_to(present.version.saturating_add(1), &Effects::default(), console);
    } else if approval.dry_run {
        return change::does_not_differ(&file.display().to_string(), present.version, console).map(Outcome::status);
    } else {
        change::nothing_changes(present.version, console);
    }
    if approval.dry_run {
        let uuid = |text: &DefinitionText| VmDefinition::read(text).ok()?.uuid;
        if let Some(own) = present.text.as_ref().and_then(uuid)
            && uuid(&text).as_ref() != Some(&own)
        {
            let text = format!("the UUID of {vm} is {own}: it cannot change, so correct the definition");
            return Err(Failure::with_status(Code::Invalid.exit_status(), text));
        }
        console.print(&format!("{} can be version {} of its definition\n", file.display(), present.version + 1))?;
        return Ok(0);
    }
    let request = ClusterRequest::Define { vm: vm.clone(), text, replaces: present.version };
    run_for_cluster(socket, request.into(), console)
}
