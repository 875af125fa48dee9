//! `belay vm add` and `belay vm define`: give the cluster the definition of a VM.

use super::objections;
use crate::shared::client::Client;
use crate::shared::config::change::{self, Approval, Definitions, Outcome};
use crate::shared::config::edits::{Setting, make_with, set};
use crate::shared::config::findings::read;
use crate::shared::config::versions::Versions;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::refused;
use crate::shared::request::run_for_cluster;
use belay_config::Cluster;
use belay_config::definition::VmDefinition;
use belay_config::edit::{Edit, Subject};
use belay_config::model::Definition;
use belay_proto::agent::DomainDefinition;
use belay_proto::control::{DefinitionParameters, DefinitionReply, DomainParameters};
use belay_proto::entry::ClusterRequest;
use belay_proto::text::word;
use belay_proto::{DefinitionText, ServiceName};
use std::path::Path;

pub(super) fn run(
    versions: &Versions,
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
    let edits = vec![Edit::AddVm(name.to_owned(), settings)];
    if on_shared_storage {
        return make_with(versions, |_| edits, Definitions::new(), approval, console);
    }
    let domain: DomainDefinition = match (domain(versions, name), file) {
        (Ok(domain), _) => domain,
        // The file is enough.
        (Err(_), Some(_)) => DomainDefinition::default(),
        (Err(failure), None) => return Err(failure),
    };
    let text = match file {
        Some(file) => from_file(&versions.socket, name, file, console)?,
        None => from_libvirt(name, &domain)?,
    };
    if domain.saved {
        let name = word(name);
        let text = format!(
            "belay: {name} has a saved state, which only this host can restore. Start it with virsh start {name}, or delete \
             that state with virsh managedsave-remove {name}"
        );
        return Err(Failure::new(1, text));
    }
    let definition = change::Definition { text, runs_here: domain.running.is_some() };
    let definitions = Definitions::from([(vm.clone(), definition)]);
    let outcome = make_with(versions, |_| edits, definitions, approval, console)?;
    if outcome == Outcome::InForce {
        console.print(&what_happens(&word(name), &domain, keeps_defined))?;
    }
    Ok(outcome)
}

/// What libvirt on this host knows of a domain.
fn domain(versions: &Versions, name: &str) -> Result<DomainDefinition, Failure> {
    let parameters = DomainParameters { name: name.to_owned() };
    Client::connect(&versions.socket)?.call_verbatim("Domain", &parameters).map_err(refused)
}

fn from_libvirt(name: &str, domain: &DomainDefinition) -> Result<DefinitionText, Failure> {
    let text = domain.persistent.as_ref().or(domain.running.as_ref()).cloned();
    text.ok_or_else(|| {
        let text = format!(
            "belay: libvirt on this host has no domain '{name}'. Run the command on the host that has it, or name its \
             definition with --file"
        );
        Failure::new(1, text)
    })
}

/// Reads a definition. libvirt would give a VM without a UUID another one with each start.
fn from_file(socket: &Path, name: &str, file: &Path, console: &mut Console) -> Result<DefinitionText, Failure> {
    let text = read(file)?;
    let at = file.display();
    let definition =
        VmDefinition::read_of(name, &text).map_err(|error| Failure::new(1, format!("belay: {at}: {error}")))?;
    if definition.uuid.is_none() {
        let uuid = uuid::Uuid::new_v4();
        let text = format!(
            "belay: {at} has no valid <uuid>, so the guest would see another machine after each start. Write this into \
             <domain>: <uuid>{uuid}</uuid>"
        );
        return Err(Failure::new(1, text));
    }
    objections::check(socket, name, &text, console)?;
    Ok(text.into())
}

fn what_happens(name: &str, domain: &DomainDefinition, keeps_defined: bool) -> String {
    let mut text = format!("The cluster keeps the definition of {name} now. See it with: belay vm show {name}\n");
    if domain.running.is_some() {
        text += &format!("{name} keeps running on this host, and Belay manages it.\n");
        if domain.persistent.is_none() {
            text +=
                &format!("Its <cpu> lists the features of this host's CPU. Correct it with: belay vm edit {name}\n");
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
    versions: &Versions,
    vm: &ServiceName,
    file: &Path,
    approval: Approval,
    console: &mut Console,
) -> Result<u8, Failure> {
    let text = from_file(&versions.socket, vm.name(), file, console)?;
    let (_, conf) = versions.text_or_in_force(None)?;
    let cluster = belay_config::read("cluster.conf", &conf).cluster;
    if cluster.as_deref().is_some_and(|cluster| names_a_file(cluster, vm)) {
        let none = |setting: &str| (setting.to_owned(), String::new());
        let edits = set(&Subject::Vm(vm.name().to_owned()), vec![none("path"), none("xmlfile")]);
        let definitions = Definitions::from([(vm.clone(), change::Definition { text, runs_here: false })]);
        return make_with(versions, |_| edits, definitions, approval, console).map(Outcome::status);
    }
    let mut client = Client::connect(&versions.socket)?;
    let parameters = DefinitionParameters { vm: vm.clone() };
    let present: DefinitionReply = client.call_verbatim("Definition", &parameters).map_err(refused)?;
    if approval.dry_run {
        console.print(&format!("{} can be version {} of its definition\n", file.display(), present.version + 1))?;
        return Ok(0);
    }
    let request = ClusterRequest::Define { vm: vm.clone(), text, replaces: present.version };
    run_for_cluster(&versions.socket, request.into(), console)
}

fn names_a_file(cluster: &Cluster, vm: &ServiceName) -> bool {
    let vm = cluster.services.get(vm).and_then(|service| service.kind.vm());
    vm.is_some_and(|vm| vm.definition != Definition::InCluster)
}
