//! `check`: finds out whether a domain could start on this host. It changes nothing, but may refresh a storage pool.
//!
//! libvirt builds QEMU's command line without running it, which shows whether this host has the emulator, machine type,
//! firmware and CPU, and which files and addresses QEMU would use. Disks, networks and devices are looked up one by one
//! instead, so that the answer names all that are missing, and not just the first.

mod bridges;
mod candidate;
mod command_line;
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
use super::{claims, disks, witness};
use crate::dispatcher::OpenCall;
use crate::hardware::huge_pages;
use crate::lookup;
use crate::network_disks::probe::Probe;
use belay_config::definition::{DiskImages, Drive, Image, Location, Needs, VmDefinition, uses_memfd};
use belay_proto::agent::{Answer, Fault, Objections, OtherHost};
use belay_proto::check::{Finding, FindingKind};
use belay_system::mounts::Mounts;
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
    let built = session.ask("building its command line", |connect| emulator::command_line(connect, candidate.xml))?;
    let command_line = built.map_err(|refusal| found.push(refusal)).unwrap_or_default();
    // Files and devices can be checked only if the hypervisor is on this machine.
    if context.domains.sees_processes() {
        let (volumes, probes) =
            session.ask("looking its disks up", |connect| Ok(other_disks(connect, candidate.xml)))?;
        needs.disks.extend(volumes);
        found.extend(parts::findings(&context.paths, &definition, &needs));
        found.extend(command_line::findings(&context.paths, &command_line, candidate.xml, &needs));
        let bridges = session.ask("looking its bridges up", |connect| Ok(bridges::names(connect, &definition)))?;
        found.extend(bridges.iter().filter_map(|bridge| bridges::finding(bridge)));
        let other = disks::on_other_storage(&context.paths, &definition, candidate.disks);
        found.extend(other.into_iter().map(|text| Finding::new(FindingKind::Storage, text)));
        // Network disks cannot be read without their secret, and a missing secret has been reported already.
        if found.iter().all(|finding| finding.kind != FindingKind::Secret) {
            found.extend(network_disks::findings(context, &probes));
        }
        found.extend(cpus::findings(&needs.pinned_to));
        if let Some(size) = definition.size.filter(|size| !size.huge_pages_mib.is_none()) {
            found.extend(huge_pages::pools().iter().flat_map(|pools| huge_pages::findings(pools, size.huge_pages_mib)));
            if let (false, Ok(mounts)) = (uses_memfd(candidate.xml), Mounts::read()) {
                found.extend(huge_pages::missing_mounts(&mounts, size.huge_pages_mib));
            }
        }
    }
    found.sort();
    found.dedup();
    Ok(Answer::Checked(found))
}

/// The required disks for which the definition has no path. Returns the pool volumes that resolve to a file or device,
/// and a probe for each network disk, with whether the disk is writable.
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

/// `validate`: has libvirt check a definition before it takes effect, and resolves its disk claims.
pub(super) fn validate(
    context: &Context,
    open_call: &Arc<OpenCall>,
    name: &str,
    xml: &str,
    witness: Option<&str>,
) -> Result<Answer, Fault> {
    if let Err(error) = VmDefinition::read_of(name, xml) {
        return Ok(Answer::Validated(Objections { refused: Some(error.to_string()), ..Objections::default() }));
    }
    let session = context.session(open_call)?;
    let objections = session.ask("validating a definition", |connect| validation::validate(connect, xml))?;
    let claims = claims::of_definition(&session, xml).claims;
    let drives = session.ask("looking its disks up", |connect| Ok(lookup::resolved(connect, Drive::all(xml))))?;
    let conflict = witness.and_then(|device| witness::conflict(&context.claim_paths, device, &drives));
    Ok(Answer::Validated(Objections { claims: (!claims.is_empty()).then(|| claims.into()), conflict, ..objections }))
}

/// `check_host`. Only `qemu:///system` represents the whole host, so other hypervisors report nothing.
pub(super) fn check_host(context: &Context, others: &[OtherHost], witness: Option<&str>) -> Answer {
    Answer::HostChecked(if context.is_system { host::findings(context, others, witness) } else { Vec::new() })
}
