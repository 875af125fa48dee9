//! `definition`, `define`, `rename` and `undefine`: the calls about a domain's persistent definition.

use super::context::{Context, FoundSwitch};
use super::faults::{failed, refused, unless_missing};
use super::{claims, disks, restore_metadata, switches};
use crate::dispatcher::OpenCall;
use crate::live_xml::live_xml;
use crate::native;
use belay_config::definition::{Comparison, VmDefinition, portable, portable_running, with_switch};
use belay_proto::DefinitionText;
use belay_proto::agent::{AgentEvent, Answer, DomainDefinition, DomainState, Fault, FaultKind};
use std::collections::BTreeMap;
use std::sync::Arc;
use virt::connect::Connect;
use virt::domain::Domain;
use virt::error::{Error, ErrorNumber};

/// Reads a domain's definitions and, if it is running, the facts about its disks and the disk claims that it needs. The
/// running domain has the images that QEMU uses, whatever libvirt says. The answer is an empty `DomainDefinition` if
/// libvirt does not have the domain.
pub(super) fn read(context: &Context, open_call: &Arc<OpenCall>, name: &str) -> Result<Answer, Fault> {
    if context.domains.local_state.as_ref().is_some_and(|local_state| local_state.note_if_arriving(name)) {
        // During an incoming migration, some versions of libvirt block these queries until it has finished.
        return Err(Fault { kind: FaultKind::Deadline, message: format!("{name} is arriving") });
    }
    let session = context.session(open_call)?;
    let Some(domain) = session.look_up(name, Ok)? else {
        return Ok(Answer::Definition(DomainDefinition::default()));
    };
    if let Some(local_state) = &context.domains.local_state {
        // The daemon makes this call periodically for each domain. Use that to reread the local state, because inotify
        // can lose events, and an earlier read may have failed.
        local_state.watch_and_report(name);
    }
    // A transient domain that has stopped meanwhile no longer exists in libvirt.
    let read =
        session.ask("reading the definition", |_| unless_missing(with_live_xml(&domain), ErrorNumber::NoDomain))?;
    let (mut definition, live) = read.unwrap_or_default();
    if let Some(mut live) = live {
        let found = switches::find(&session, name, &domain, &live)?;
        for FoundSwitch { switch, .. } in found.iter().filter(|found| found.is_trusted) {
            let switched = |xml: &str| {
                with_switch(xml, switch).map(|xml| disks::with_present_chains(&context.paths, &xml).unwrap_or(xml))
            };
            live = switched(&live).unwrap_or(live);
            definition.running = definition.running.map(|xml| switched(&xml).map_or(xml, Into::into));
        }
        definition.has_unknown_image = !found.is_empty();
        let observe = || context.note_writer.observe(session.connection.connect(), &live);
        open_call.in_libvirt("looking its disks up", observe)?;
        definition.disks = disks::facts(&context.paths, &live);
        for FoundSwitch { switch, .. } in found.into_iter().filter(|found| !found.is_trusted) {
            let facts = definition.disks.entry(switch.target).or_default();
            (facts.becomes, facts.becomes_format) = (Some(switch.path), Some(switch.format));
        }
        definition.claims = claims::of_running(&session, &live);
        definition.cpu = session.ask("reading the CPU model", |connect| Ok(context.guest_models.of(connect, &live)))?;
    }
    Ok(Answer::Definition(definition))
}

/// The definitions of a domain and, if it is running, its XML without flags, which alone includes block jobs.
fn with_live_xml(domain: &Domain) -> Result<(DomainDefinition, Option<String>), Error> {
    let mut definition = definition(domain)?;
    let live = if definition.running.is_some() { live_xml(domain)? } else { None };
    if live.is_none() {
        definition.running = None;
    }
    Ok((definition, live))
}

/// Reads the persistent and the live definition of a domain. First removes a managed save image that is older than the
/// disks.
fn definition(domain: &Domain) -> Result<DomainDefinition, Error> {
    let persistent = domain.is_persistent()?;
    if matches!(native::current_state(domain)?, Some((DomainState::Running, _)))
        && domain.has_managed_save(0).unwrap_or(false)
    {
        // The guest has migrated here and is running, so its disks are newer than the saved memory. The next
        // `virsh start` would restore that memory on top of them.
        domain.managed_save_remove(0)?;
    }
    // Read this one first. After a snapshot between the two calls, it would otherwise seem to replace the running image.
    let next_start = persistent.then(|| for_next_start(domain)).transpose()?.map(DefinitionText::from);
    // `MIGRATABLE` omits what libvirt adds at run time. Do not combine it with `INACTIVE`, which gives the definition
    // for the next start; libvirt keeps that even after the domain was undefined.
    let live = virt_sys::VIR_DOMAIN_XML_MIGRATABLE | virt_sys::VIR_DOMAIN_XML_SECURE;
    let running = domain.is_active()?.then(|| domain.xml_desc(live)).transpose()?;
    Ok(DomainDefinition {
        persistent: next_start,
        running: running.map(|text| portable_running(text).into()),
        // Some drivers support neither managed save nor snapshots.
        saved: persistent && domain.has_managed_save(0).unwrap_or(false),
        snapshots: if persistent { domain.num_snapshots(0).unwrap_or(0) } else { 0 },
        checkpoints: if persistent { native::checkpoints(domain) } else { 0 },
        autostart: persistent && domain.autostart().unwrap_or(false),
        disks: BTreeMap::new(),
        has_unknown_image: false,
        claims: None,
        cpu: None,
    })
}

/// The definition with which a domain would start next, in the form that an older libvirt on another host accepts.
pub(super) fn for_next_start(domain: &Domain) -> Result<String, Error> {
    let flags = virt_sys::VIR_DOMAIN_XML_INACTIVE | virt_sys::VIR_DOMAIN_XML_SECURE;
    // For the migratable form, libvirt parses the definition again, which can fail, for example without the emulator. A
    // transient error must not change the form, because that would look like an edit. A lost connection fails the second call.
    let migratable = match domain.xml_desc(flags | virt_sys::VIR_DOMAIN_XML_MIGRATABLE) {
        Err(error) if error.code() == ErrorNumber::OperationTimeout.into() => return Err(error),
        other => other.ok(),
    };
    Ok(portable(domain.xml_desc(flags)?, migratable))
}

pub(super) fn define(
    context: &Context,
    open_call: &Arc<OpenCall>,
    name: &str,
    xml: &str,
    replaces: Option<&str>,
) -> Result<Answer, Fault> {
    VmDefinition::read_of(name, xml).map_err(|error| refused(&error))?;
    let session = context.session(open_call)?;
    // If libvirt cannot write the first definition of a running domain, it forgets the domain and leaves its process behind.
    if let Some(folder) = context.domains.local_state.as_ref().and_then(|files| files.full_definition_folder()) {
        return Err(failed(format!("the file system of {} is full", folder.display())));
    }
    let lists = context.domains.local_state.as_ref().map(|local_state| local_state.lists(name)).unwrap_or_default();
    let present = disks::with_present_chains(&context.paths, xml);
    let xml = present.as_deref().unwrap_or(xml);
    if context.domains.emulators.has_snapshot_job(name) {
        // The job has a pointer into the definition, so libvirt would crash. The daemon retries after this kind of fault.
        return Err(Fault { kind: FaultKind::Deadline, message: format!("libvirt is busy with a snapshot of {name}") });
    }
    let is_defined = session.ask("defining the domain", |connect| {
        // libvirt cannot compare and define in one step, so do it with nothing in between.
        if replaces.is_some() && persistent(connect, name)?.is_some_and(|(_, now)| Some(&*now) != replaces) {
            return Ok(false);
        }
        OwnDefinition::define(context, connect, name, xml, None)?;
        Ok(true)
    })?;
    if !is_defined {
        return read(context, open_call, name);
    }
    if !lists.is_empty() && session.active(name)?.is_some() {
        // When a running transient domain becomes persistent, libvirt deletes the metadata files of its snapshots and
        // checkpoints, and would forget them at its next restart. Redefine them to get the files back.
        restore_metadata::restore(context, open_call, name, &lists)?;
    }
    Ok(Answer::Defined)
}

/// A definition that the agent has given to libvirt, and whose rendering it reports in `Replaced` events.
///
/// The daemon takes any difference from that rendering for an edit. libvirt cannot define and read in one step, and an edit
/// in between would be lost as part of the rendering. So the agent counts how often libvirt saves the definition.
pub(super) struct OwnDefinition<'a> {
    pub(super) domain: Domain,
    context: &'a Context,
    name: &'a str,
    writes_before: Option<u64>,
    reported: Option<String>,
}

impl<'a> OwnDefinition<'a> {
    /// Defines the domain. The event includes the definition `before`, which may be the only copy of a recent edit.
    pub(super) fn define(
        context: &'a Context,
        connect: &Connect,
        name: &'a str,
        xml: &str,
        before: Option<&str>,
    ) -> Result<Self, Error> {
        let writes_before = writes(context, name);
        let domain = define_without_autostart(connect, xml)?;
        let rendered = for_next_start(&domain).ok();
        let mut own = Self { domain, context, name, writes_before, reported: None };
        // The rendering may include an edit. Report the given text instead, so that the daemon sees the difference.
        own.reported = if own.was_saved_again() { Some(xml.to_owned()) } else { rendered };
        own.reported.iter().for_each(|now| own.send(before.unwrap_or(now), now));
        Ok(own)
    }

    /// Reports the rendering once more after a start, unless it includes an edit. With a new TPM, libvirt 10.10 and later
    /// save its profile by themselves.
    pub(super) fn report_after_start(&self) {
        let Ok(now) = for_next_start(&self.domain) else { return };
        if !self.was_saved_again()
            || self.reported.as_ref().is_some_and(|own| Comparison::WithoutTpmProfile.matches(own, &now))
        {
            self.send(&now, &now);
        }
    }

    fn was_saved_again(&self) -> bool {
        self.writes_before.zip(writes(self.context, self.name)).is_some_and(|(before, now)| now > before + 1)
    }

    fn send(&self, before: &str, now: &str) {
        let name = self.name.to_owned();
        self.context.domains.send(AgentEvent::Replaced { name, before: before.into(), now: now.into() });
    }
}

/// A number that grows whenever libvirt saves the definition of a domain.
pub(super) fn writes(context: &Context, name: &str) -> Option<u64> {
    context.domains.local_state.as_ref()?.writes_of_definition(name)
}

/// The UUID and the persistent definition of a domain. `None` if it is transient or unknown.
pub(super) fn persistent(connect: &Connect, name: &str) -> Result<Option<(String, String)>, Error> {
    match unless_missing(connect.lookup_domain_by_name(name), ErrorNumber::NoDomain)? {
        Some(domain) if domain.is_persistent()? => Ok(Some((domain.uuid_string()?, for_next_start(&domain)?))),
        _ => Ok(None),
    }
}

/// Defines a domain and disables its autostart. Otherwise libvirt would start it when this host boots, even while it is
/// running on another host.
pub(super) fn define_without_autostart(connect: &Connect, xml: &str) -> Result<Domain, Error> {
    let domain = connect.define_domain_xml(xml)?;
    if domain.autostart()? {
        domain.set_autostart(false)?;
    }
    Ok(domain)
}

pub(super) fn rename(
    context: &Context,
    open_call: &Arc<OpenCall>,
    name: &str,
    former: &str,
    uuid: &str,
) -> Result<Answer, Fault> {
    // Compare the UUID, because a new VM may have the former name by now.
    let rename = |domain: Domain| if domain.uuid_string()? == uuid { domain.rename(name, 0).map(drop) } else { Ok(()) };
    context.session(open_call)?.look_up(former, rename)?;
    Ok(Answer::Renamed)
}

pub(super) fn undefine(
    context: &Context,
    open_call: &Arc<OpenCall>,
    name: &str,
    may_delete_metadata: bool,
) -> Result<Answer, Fault> {
    let session = context.session(open_call)?;
    let Some(domain) = session.look_up(name, Ok)? else { return Ok(Answer::Undefined) };
    let extras = session.ask("undefining the domain", |_| {
        let known = definition(&domain)?;
        let extras = known.extras(may_delete_metadata);
        if known.persistent.is_none() || extras.is_some() {
            return Ok(extras);
        }
        let metadata =
            virt_sys::VIR_DOMAIN_UNDEFINE_SNAPSHOTS_METADATA | virt_sys::VIR_DOMAIN_UNDEFINE_CHECKPOINTS_METADATA;
        undefine_keeping_state(&domain, if may_delete_metadata { metadata } else { 0 })?;
        Ok(None)
    })?;
    let Some(extras) = extras else { return Ok(Answer::Undefined) };
    Err(failed(format!("{name} stays defined: libvirt would delete {extras} with its definition")))
}

/// Undefines the domain, but keeps its UEFI variables and TPM state.
///
/// libvirt logs "unsupported flags" here, because it passes the flags on when it counts checkpoints. The call succeeds
/// nevertheless.
fn undefine_keeping_state(domain: &Domain, extra_flags: u32) -> Result<(), Error> {
    let keep = virt_sys::VIR_DOMAIN_UNDEFINE_KEEP_NVRAM | extra_flags;
    match domain.undefine_flags(keep | virt_sys::VIR_DOMAIN_UNDEFINE_KEEP_TPM) {
        // libvirt before 8.9 does not know `KEEP_TPM`, and some drivers accept no flags at all.
        Err(error) if error.code() == ErrorNumber::InvalidArg.into() => {
            domain.undefine_flags(keep).or_else(|_| domain.undefine())
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_edit_of_a_domain_that_stops_is_not_taken_for_its_running_definition() -> Result<(), Error> {
        let connect = Connect::open(Some("test:///default"))?;
        let xml = |title: &str| {
            format!(
                "<domain type='test'><name>stops</name><uuid>0b1e5c52-7d0c-4e0a-9d53-6f4f3e1c2a10</uuid>\
                 <title>{title}</title><memory>8192</memory><os><type>hvm</type></os></domain>"
            )
        };
        connect.define_domain_xml(&xml("running"))?.create()?;
        let edited = connect.define_domain_xml(&xml("edited"))?;
        let domain = connect.lookup_domain_by_name("stops")?;
        let (definition, live) = with_live_xml(&domain)?;
        assert!(definition.running.is_some() && live.is_some_and(|xml| xml.contains("<title>running")));

        edited.destroy()?;
        assert_eq!(live_xml(&domain)?, None);
        edited.create()?;
        let (definition, live) = with_live_xml(&domain)?;
        assert_eq!((definition.running, live), (None, None), "the answers may be about two runs");
        edited.destroy()?;
        edited.undefine()
    }
}
