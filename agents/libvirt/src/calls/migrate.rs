//! `migrate` and `cancel_migration`: libvirt's own peer-to-peer migration, which continues without this agent.
//!
//! The answer is libvirt's result. The daemon must list the domains at both ends to learn where the domain runs.

use super::context::{Context, Session};
use super::faults::failed;
use super::standstill::wake;
use super::{definition, needs, restore_metadata};
use crate::dispatcher::OpenCall;
use crate::link::keep_alive;
use crate::native;
use belay_config::definition::{VmDefinition, with_accepted_firmware};
use belay_proto::agent::{Answer, Fault, FaultKind};
use belay_proto::local_state::Carried;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use virt::connect::Connect;
use virt::domain::{Domain, MigrateParameters};
use virt::error::ErrorNumber;

pub(super) struct Target<'a> {
    pub(super) to: &'a str,
    pub(super) live: bool,
    pub(super) tunnelled: bool,
    /// If QEMU is to encrypt the memory: the name in the target's certificate.
    pub(super) tls_name: Option<&'a str>,
    /// Those that the cluster has.
    pub(super) snapshots: Option<&'a Carried>,
}

pub(super) fn migrate(
    context: &Context,
    open_call: &Arc<OpenCall>,
    name: &str,
    target: &Target<'_>,
) -> Result<Answer, Fault> {
    if let Some(reason) = context.cannot_migrate {
        return Err(Fault { kind: FaultKind::Unsupported, message: reason.to_owned() });
    }
    if target.to.is_empty() || target.to.contains('\0') {
        return Err(Fault { kind: FaultKind::BadCall, message: "the target is not a libvirt URI".into() });
    }
    let session = context.session(open_call)?;
    let active = session.running(name, ", so it cannot be moved away")?;
    // QEMU wakes a sleeping guest when it moves. If libvirt hears of that too late, it waits for ever, and the guest hangs.
    wake(open_call, &active, name)?;
    let process = context.domains.emulator(name, &active.uuid).map(|emulator| emulator.process);
    prepare_target(&session, name, &active.domain, target.to)?;
    let mut flags = flags(target);
    if session.ask("reading the domain", |_| active.domain.is_persistent())? {
        flags |= virt_sys::VIR_MIGRATE_PERSIST_DEST | virt_sys::VIR_MIGRATE_UNDEFINE_SOURCE;
    }
    if let Some(local_state) = &context.domains.local_state {
        // libvirt deletes the checkpoints here when the domain has left, perhaps before their change is noticed.
        local_state.tell_lists(name);
    }
    if let Some(known) = target.snapshots {
        restore_metadata::forget_snapshots(&session, name, &active.domain, known)?;
    }
    context.domains.migrating(&active.uuid, true);
    let result = open_call.in_libvirt("migrating the domain", || {
        active.domain.migrate_to_uri3(Some(target.to), parameters(target), flags)
    });
    let Ok(Ok(())) = result else {
        context.domains.migrating(&active.uuid, false);
        return Err(result?.map_or_else(|error| session.fault(&error), |()| failed(String::new())));
    };
    if process.is_some() && !context.domains.wait_gone(&active.uuid, process.as_deref(), Duration::from_secs(5)) {
        return Err(failed(format!("libvirt has moved {name}, but its process still runs here; check both hosts")));
    }
    Ok(Answer::Migrated)
}

/// Makes the domain's networks and pools ready at the target.
///
/// If its TPM is on shared storage, this also defines it there. When a migration fails, libvirt 9 deletes the TPM of a domain that has
/// no definition at the target, although the guest still uses it at the source.
fn prepare_target(session: &Session<'_>, name: &str, domain: &Domain, to: &str) -> Result<(), Fault> {
    let flags = virt_sys::VIR_DOMAIN_XML_MIGRATABLE | virt_sys::VIR_DOMAIN_XML_SECURE;
    let xml = session.ask("reading the definition", |_| domain.xml_desc(flags | virt_sys::VIR_DOMAIN_XML_INACTIVE))?;
    let Ok(own) = VmDefinition::read(&xml) else { return Ok(()) };
    let shares_tpm = session.context.domains.local_state.as_ref().is_some_and(|files| files.shares_tpm(name));
    if !shares_tpm && needs::networks(&own).next().is_none() && own.needed_disks().all(|disk| disk.kind != "volume") {
        return Ok(());
    }
    let prepared = session.open_call.in_libvirt("preparing the target", || {
        let target = Connect::open(Some(to))?;
        keep_alive(&target);
        needs::prepare(&target, &own, |_| false);
        if shares_tpm && definition::persistent(&target, name)?.is_none() {
            definition::define_without_autostart(&target, &with_accepted_firmware(&xml).unwrap_or(xml))?;
        }
        Ok::<(), virt::error::Error>(())
    })?;
    match prepared {
        Err(error) if shares_tpm => Err(failed(format!(
            "{name} cannot be defined at the target, so a failed migration could delete its TPM: {}",
            error.message()
        ))),
        // Otherwise the migration says what is wrong.
        _ => Ok(()),
    }
}

fn flags(target: &Target<'_>) -> u32 {
    // After an I/O error during the migration, the guest stays here.
    let mut flags = virt_sys::VIR_MIGRATE_PEER2PEER | virt_sys::VIR_MIGRATE_ABORT_ON_ERROR;
    if target.live {
        flags |= virt_sys::VIR_MIGRATE_LIVE;
    }
    if target.tunnelled {
        flags |= virt_sys::VIR_MIGRATE_TUNNELLED;
    }
    // GnuTLS changes its key after about 64 GB. If another thread reads the same connection meanwhile, QEMU crashes with the
    // guest. In a parallel migration the memory has connections of its own, which only send.
    if target.tls_name.is_some() {
        flags |= virt_sys::VIR_MIGRATE_TLS | virt_sys::VIR_MIGRATE_PARALLEL;
    }
    flags
}

/// By default the target names itself, and this host may not know that name. If the administrator gave an address, the
/// data goes there too.
fn parameters(target: &Target<'_>) -> MigrateParameters {
    let uri = if target.tunnelled { None } else { address_in(target.to).map(|host| format!("tcp://{host}")) };
    MigrateParameters { uri, tls_destination: target.tls_name.map(str::to_owned), ..MigrateParameters::default() }
}

/// The address in a URI, as it is written there. None if the URI has a name.
pub(super) fn address_in(uri: &str) -> Option<&str> {
    let place = uri.split_once("://").map_or("", |(_, rest)| rest.split('/').next().unwrap_or_default());
    let host = place.rsplit('@').next().unwrap_or_default();
    let host = if host.starts_with('[') { host.split_inclusive(']').next() } else { host.split(':').next() };
    host.filter(|host| host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok())
}

pub(super) fn cancel(context: &Context, open_call: &Arc<OpenCall>, name: &str) -> Result<Answer, Fault> {
    let session = context.session(open_call)?;
    let active = session.running(name, ", so there is no migration to cancel")?;
    match open_call.in_libvirt("cancelling the migration", || native::abort_job(&active.domain))? {
        Ok(()) => Ok(Answer::Cancelled),
        // There is no migration, or it is almost done. Only its end shows where the domain runs.
        Err(error) if error.code() == ErrorNumber::OperationInvalid.into() => {
            while has_job(&active.domain) {
                open_call.check()?;
                std::thread::sleep(Duration::from_millis(20));
            }
            Ok(Answer::Cancelled)
        }
        Err(error) => Err(session.fault(&error)),
    }
}

/// Whether libvirt works on the domain. A domain that is gone has no job.
fn has_job(domain: &Domain) -> bool {
    domain.job_info().is_ok_and(|stats| stats.r#type != native::job_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encrypted_memory_never_uses_the_connection_that_carries_answers() {
        let both = virt_sys::VIR_MIGRATE_TLS | virt_sys::VIR_MIGRATE_PARALLEL;
        let flags =
            |tls_name| flags(&Target { to: "", live: true, tunnelled: false, tls_name, snapshots: None }) & both;
        assert_eq!((flags(Some("node2")), flags(None)), (both, 0));
    }

    #[test]
    fn the_data_goes_to_the_address_that_the_uri_names() {
        let uri = |to| parameters(&Target { to, live: true, tunnelled: false, tls_name: None, snapshots: None }).uri;
        assert_eq!(uri("qemu+tls://192.0.2.12/system").as_deref(), Some("tcp://192.0.2.12"));
        assert_eq!(uri("qemu+ssh://root@192.0.2.12:2222/system").as_deref(), Some("tcp://192.0.2.12"));
        assert_eq!(uri("qemu+tls://[2001:db8::12]:16514/system").as_deref(), Some("tcp://[2001:db8::12]"));
        assert_eq!(uri("qemu+tls://node2/system"), None);
        assert_eq!(
            parameters(&Target {
                to: "qemu+tls://192.0.2.12/system",
                live: true,
                tunnelled: true,
                tls_name: None,
                snapshots: None
            })
            .uri,
            None
        );
    }
}
