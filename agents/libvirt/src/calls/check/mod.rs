//! `check`: finds out whether a domain could start on this host. It changes nothing, but may refresh a storage pool.
//!
//! libvirt prepares the emulator's command line without running it, which tells whether this host has the emulator, machine
//! type, firmware and CPU. That works only without the host's own parts: disks, networks and devices are looked up one
//! by one, so that the answer names all that are missing.

mod candidate;
mod cpus;
mod emulator;
mod host;
mod images;
mod libvirt;
mod network_disks;
mod parts;
mod selinux;
mod validation;

use super::context::Context;
use super::{claims, disks};
use crate::dispatcher::OpenCall;
use crate::lookup;
use crate::network_disks::probe::Probe;
use belay_config::definition::{DiskImages, Drive, Image, Location, Needs, VmDefinition};
use belay_proto::agent::{Answer, Fault, Objections, OtherHost};
use belay_proto::check::{Finding, FindingKind};
pub(super) use candidate::Candidate;
use std::sync::Arc;
use virt::connect::Connect;

pub(super) fn check(context: &Context, open_call: &Arc<OpenCall>, candidate: &Candidate<'_>) -> Result<Answer, Fault> {
    let read = VmDefinition::read_of(candidate.name, candidate.xml);
    let (definition, mut needs) = match read.and_then(|read| Ok((read, Needs::read(candidate.xml)?))) {
        Ok(read) => read,
        Err(error) => return Ok(Answer::Checked(vec![Finding::new(FindingKind::Definition, error.to_string())])),
    };
    let session = context.session(open_call)?;
    let mut found =
        session.ask("checking the domain", |connect| libvirt::findings(connect, candidate, &definition, &needs))?;
    // The parts of another machine cannot be seen from here.
    if context.domains.sees_processes() {
        let (volumes, probes) =
            session.ask("looking its disks up", |connect| Ok(other_disks(connect, candidate.xml)))?;
        needs.disks.extend(volumes);
        found.extend(parts::findings(&context.paths, &definition, &needs));
        let other = disks::on_other_storage(&context.paths, &definition, candidate.disks);
        found.extend(other.into_iter().map(|text| Finding::new(FindingKind::Storage, text)));
        // A missing secret has a finding of its own.
        if found.iter().all(|finding| finding.kind != FindingKind::Secret) {
            found.extend(network_disks::findings(context, &probes));
        }
        found.extend(cpus::findings(&needs.pinned_to));
    }
    found.sort();
    found.dedup();
    Ok(Answer::Checked(found))
}

/// The needed disks for which the definition has no path: the files and devices in storage pools, and the network disks, each with
/// whether the guest writes to it.
fn other_disks(connect: &Connect, xml: &str) -> (Vec<DiskImages>, Vec<(Probe, bool)>) {
    let (mut drives, mut volumes, mut probes) = (Drive::all(xml), Vec::new(), Vec::new());
    drives.retain(|drive| !drive.optional && !matches!(drive.location, Location::Path(_)));
    for drive in lookup::resolved(connect, drives) {
        probes.extend(drive.network_disk().map(|disk| (Probe::new(connect, disk), drive.writable)));
        if let Location::Path(path) = drive.location {
            volumes.push(DiskImages {
                removable: false,
                named: vec![Image { path, format: drive.format }],
                goes_on: true,
            });
        }
    }
    (volumes, probes)
}

/// What libvirt has against a definition that is to come into force.
pub(super) fn validate(context: &Context, open_call: &Arc<OpenCall>, name: &str, xml: &str) -> Result<Answer, Fault> {
    if let Err(error) = VmDefinition::read_of(name, xml) {
        return Ok(Answer::Validated(Objections { refused: Some(error.to_string()), ..Objections::default() }));
    }
    let session = context.session(open_call)?;
    let objections = session.ask("validating a definition", |connect| validation::validate(connect, xml))?;
    let claims = claims::of_definition(&session, xml).claims;
    Ok(Answer::Validated(Objections { claims: (!claims.is_empty()).then(|| claims.into()), ..objections }))
}

/// What is wrong with libvirt on this host. Only the hypervisor that systemd starts is one of a whole host.
pub(super) fn check_host(context: &Context, others: &[OtherHost]) -> Answer {
    Answer::HostChecked(if context.is_system { host::findings(&context.link, others) } else { Vec::new() })
}
