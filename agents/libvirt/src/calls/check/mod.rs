//! `check`: finds out whether a domain could start on this host, and changes nothing.
//!
//! libvirt prepares the emulator's command line without running it, which tells whether this host has the emulator, machine
//! type, firmware and CPU. That works only without the host's own parts: disks, networks and devices are looked up one
//! by one, so that the answer names all that are missing.

mod cpus;
mod emulator;
mod host;
mod images;
mod libvirt;
mod objections;
mod parts;
mod paths;
mod selinux;

use super::{CallHandler, disks};
use crate::dispatcher::OpenCall;
use belay_config::definition::{Needs, VmDefinition};
use belay_proto::agent::{Answer, Fault, Objections, OtherHost};
use belay_proto::check::{Finding, FindingKind};
use belay_proto::disks::KnownDisk;
pub(crate) use paths::Paths;
use std::sync::Arc;

/// One domain to check.
pub(super) struct Candidate<'a> {
    pub(super) name: &'a str,
    pub(super) xml: &'a str,
    pub(super) kept_by_libvirt: bool,
    /// Its disks as they were last.
    pub(super) disks: &'a [KnownDisk],
}

pub(super) fn check(
    handler: &CallHandler,
    open_call: &Arc<OpenCall>,
    candidate: &Candidate<'_>,
) -> Result<Answer, Fault> {
    let read = VmDefinition::read_of(candidate.name, candidate.xml);
    let (definition, needs) = match read.and_then(|read| Ok((read, Needs::read(candidate.xml)?))) {
        Ok(read) => read,
        Err(error) => return Ok(Answer::Checked(vec![Finding::new(FindingKind::Definition, error.to_string())])),
    };
    let session = handler.session(open_call)?;
    let mut found =
        session.ask("checking the domain", |connect| libvirt::findings(connect, candidate, &definition, &needs))?;
    // The parts of another machine cannot be seen from here.
    if handler.domains.sees_processes() {
        found.extend(parts::findings(&handler.paths, &definition, &needs));
        let other = disks::on_other_storage(&handler.paths, &definition, candidate.disks);
        found.extend(other.into_iter().map(|text| Finding::new(FindingKind::Storage, text)));
        found.extend(cpus::findings(&needs.pinned_to));
    }
    found.sort();
    found.dedup();
    Ok(Answer::Checked(found))
}

/// What libvirt has against a definition that is to come into force.
pub(super) fn validate(
    handler: &CallHandler,
    open_call: &Arc<OpenCall>,
    name: &str,
    xml: &str,
) -> Result<Answer, Fault> {
    if let Err(error) = VmDefinition::read_of(name, xml) {
        return Ok(Answer::Validated(Objections { refused: Some(error.to_string()), notes: Vec::new() }));
    }
    let session = handler.session(open_call)?;
    session.ask("validating a definition", |connect| objections::objections(connect, xml)).map(Answer::Validated)
}

/// What is wrong with libvirt on this host. Only the hypervisor that systemd starts is one of a whole host.
pub(super) fn check_host(handler: &CallHandler, others: &[OtherHost]) -> Answer {
    Answer::HostChecked(if handler.is_system { host::findings(&handler.link, others) } else { Vec::new() })
}
