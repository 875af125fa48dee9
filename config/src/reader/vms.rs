//! Reads virtual machines as services.
//!
//! The attributes have the same meaning as in rgmanager's `vm` resource. [`policy`] reads where and when it runs,
//! [`machine`] how to run the machine itself.

use super::findings::{Findings, quoted};
use super::machine;
use super::members::Members;
use super::policy;
use super::schema;
use super::values::{OldMeaning, Values};
use super::xml::{self, Xml};
use crate::model::{DefinitionWriters, FailoverDomain, Service, ServiceKind, Vm};
use belay_proto::{Protocol, ServiceName, Since};
use std::collections::BTreeMap;

/// The element of each VM, for findings about several VMs.
pub(super) type Elements<'a> = BTreeMap<ServiceName, Xml<'a>>;

/// `rm/vm` by full name.
pub(super) fn read<'a>(
    rm: &[Xml<'a>],
    migration_uri: Option<String>,
    members: &Members,
    domains: &BTreeMap<String, FailoverDomain>,
    findings: &mut Findings<'_>,
) -> (BTreeMap<ServiceName, Service>, Elements<'a>) {
    let mut vms = BTreeMap::new();
    let mut elements = Elements::new();
    let defaults = Vm {
        definition_writers: rm.iter().map(|rm| definition_writers(*rm, findings)).max().unwrap_or_default(),
        migration_uri,
        ..Vm::default()
    };
    for element in schema::listed(rm, "vm", findings) {
        let Some(service) = name(element, findings) else {
            continue;
        };
        let vm = vm(element, &defaults, members, domains, findings);
        if let Some(other) = elements.get(&service) {
            let line = findings.line(other.range().start);
            let at = Values::of(element, findings).at("name").unwrap_or_else(|| xml::tag(element));
            findings
                .error(at, format!("{service} exists already"))
                .help(format!("the other one is in line {line}; one machine can be managed only once"));
            continue;
        }
        elements.insert(service.clone(), element);
        vms.insert(service, vm);
    }
    (vms, elements)
}

/// `rm/@definition_writers`. An unknown value is an error, because both possible meanings could be wrong.
fn definition_writers(rm: Xml<'_>, findings: &mut Findings<'_>) -> DefinitionWriters {
    let mut values = Values::of(rm, findings);
    let Some(value) = values.text("definition_writers") else {
        return DefinitionWriters::Root;
    };
    match value.value.trim().to_ascii_lowercase().as_str() {
        "root" => DefinitionWriters::Root,
        "any" => DefinitionWriters::Any,
        _ => {
            values
                .findings()
                .error(value.at, format!("definition_writers={} is not known", quoted(value.value)))
                .help("write root to refuse definitions that other users can change, or any to accept them");
            DefinitionWriters::Root
        }
    }
}

/// `@name`, as the service's name.
fn name(element: Xml<'_>, findings: &mut Findings<'_>) -> Option<ServiceName> {
    let mut values = Values::of(element, findings);
    if let (None, Some(reference)) = (values.find("name"), values.find("ref")) {
        values
            .findings()
            .warning(reference.at, format!("{} is not managed: ref is not used by Belay yet", quoted(reference.value)))
            .help("write the vm with all its attributes here, instead of in <resources>");
        return None;
    }
    let Some(name) = values.find("name") else {
        // Reports that it is missing.
        let _ = values.required_name("name");
        return None;
    };
    let blank = name.value.trim() != name.value;
    match ServiceName::vm(name.value) {
        Ok(service) => {
            findings.needs(if matches!(name.value, "." | "..") { Protocol::BELONGINGS } else { service.since() });
            if blank {
                findings
                    .warning(name.at, format!("{} begins or ends with a blank", quoted(name.value)))
                    .help("names are compared letter by letter: blanks count");
            }
            Some(service)
        }
        // Not an error: belayd would not start, and protect none of the other VMs.
        Err(_) => {
            findings.needs(Protocol::BELONGINGS);
            findings
                .warning(name.at, format!("{} cannot be the name of a VM: it is not managed", quoted(name.value)))
                .help("write the name that virsh list shows; libvirt accepts no '/' and no line break in it");
            None
        }
    }
}

fn vm(
    element: Xml<'_>,
    defaults: &Vm,
    members: &Members,
    domains: &BTreeMap<String, FailoverDomain>,
    findings: &mut Findings<'_>,
) -> Service {
    let policy = policy::read(element, domains, findings);
    let mut values = Values::of(element, findings);
    let tunnelled = values.flag("tunnelled", false, OldMeaning::Same);
    let definition = machine::definition(&mut values);
    let define = machine::define(&mut values, &definition);
    let mut vm = Vm { definition, define, tunnelled, ..defaults.clone() };
    machine::hypervisor(&mut values, &mut vm);
    machine::migration(&mut values, &mut vm, members);
    Service { policy, kind: ServiceKind::Vm(vm) }
}
