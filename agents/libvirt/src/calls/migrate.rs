//! `migrate` and `steer_migration`.
//!
//! Belay uses libvirt's peer-to-peer migration, which continues even if this agent exits. The answer is only libvirt's
//! result, so the daemon must list the domains on both hosts to learn where the domain is running.

use super::context::{Bandwidth, Context, Session};
use super::faults::{failed, is};
use super::guest_pause::wake;
use super::start::report_failed_start;
use super::{definition, hung_image, needs, restore_metadata, switches};
use crate::dispatcher::OpenCall;
use crate::link::keep_alive;
use crate::native::{self, Job};
use crate::uplink::Uplink;
use belay_config::definition::{Drive, Switch, VmDefinition, with_accepted_firmware};
use belay_proto::agent::{Answer, Fault, FaultKind};
use belay_proto::local_state::LocalStateItem;
use belay_proto::migration::{ForeignJob, Route};
use belay_proto::text::word;
use belay_system::lock;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use virt::connect::Connect;
use virt::domain::{Domain, MigrateParameters};
use virt::error::{Error, ErrorDomain, ErrorNumber};

/// How long to wait for the event that has the guest's downtime. libvirt sends it before it answers the call.
const EVENT_WITHIN: Duration = Duration::from_millis(500);
/// The time for the target's libvirt to finish removing a domain.
const REMOVED_WITHIN: Duration = Duration::from_millis(200);

/// The destination and the options of a migration.
#[derive(Default)]
pub(super) struct Target<'a> {
    /// The libvirt URI of the target host.
    pub(super) to: &'a str,
    pub(super) live: bool,
    pub(super) tunnelled: bool,
    /// If QEMU is to encrypt the memory: the name in the target's certificate.
    pub(super) tls_name: Option<&'a str>,
    /// The snapshot metadata that the cluster has.
    pub(super) snapshots: Option<&'a LocalStateItem>,
    /// The migration address and the bandwidth settings.
    pub(super) route: Option<&'a Route>,
}

/// Migrates a running domain to another host, and blocks until libvirt reports the result.
///
/// 1. Answer `Busy` if another job, such as a backup, is running on the domain. Fail if the migration would freeze it,
///    or give it an outdated image.
/// 2. Wake the guest if it is suspended, and prepare the target host.
/// 3. Choose the data address, the bandwidth limit and the number of parallel connections.
/// 4. Delete the snapshot metadata, because libvirt refuses to migrate a domain that has any. It is restored from the
///    cluster's copy wherever the domain runs afterwards (see `restore_metadata`).
/// 5. Migrate, with one retry if the target is just removing its stale copy of the domain.
/// 6. After a success, check that the local QEMU has exited, and report the guest's downtime if it is known.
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
    let active = session.require_running_with(name, ", so it cannot be moved away")?;
    if let Some(job) = foreign_job(&session, &active.domain)? {
        return Ok(Answer::Busy(job));
    }
    if restore_metadata::awaits_report(context, name, target.snapshots) {
        return Ok(Answer::Busy(ForeignJob::Snapshot));
    }
    let hung_image = |connect: &Connect| Ok(hung_image::find(connect, &context.domains, &context.paths, name));
    if let Some(path) = session.ask("looking its disks up", hung_image)? {
        return Err(failed(format!(
            "the storage of {path} does not answer, and this libvirt would freeze the guest on it; repair that storage first"
        )));
    }
    refuse_unknown_image(&session, name, &active.domain)?;
    // QEMU wakes a suspended guest during the migration. If libvirt learns of that too late, it waits forever, and the
    // guest hangs. So wake the guest beforehand.
    wake(open_call, &active, name)?;
    let process = context.domains.emulator(name, &active.uuid).map(|emulator| emulator.process);
    prepare_target(&session, name, &active.domain, target.to)?;
    let uplink = Uplink::to(data_address(target).as_deref().unwrap_or(host_in(target.to)));
    let bandwidth = bandwidth(&session, &active.domain, target, &uplink)?;
    let parameters = MigrateParameters {
        bandwidth: bandwidth.map(Bandwidth::limit),
        parallel_connections: if target.tunnelled { None } else { uplink.connections() },
        ..parameters(target)
    };
    let mut flags = flags(target);
    if parameters.parallel_connections.is_some() {
        flags |= virt_sys::VIR_MIGRATE_PARALLEL;
    }
    if session.ask("reading the domain", |_| active.domain.is_persistent())? {
        flags |= virt_sys::VIR_MIGRATE_PERSIST_DEST | virt_sys::VIR_MIGRATE_UNDEFINE_SOURCE;
    }
    if let Some(local_state) = &context.domains.local_state {
        // Report the metadata now. libvirt deletes the checkpoints here when the domain has left, possibly before the
        // file watch has reported their last change.
        local_state.report_snapshots_and_checkpoints(name);
    }
    if let Some(known) = target.snapshots {
        restore_metadata::forget_snapshots(&session, name, &active.domain, known)?;
    }
    // A daemon that sends no route is an older one and gets only `Migrated`, so the downtime is not needed.
    let listen = || target.route.and_then(|_| native::Completion::listen(session.connection.connect(), &active.domain));
    let completion = open_call.in_libvirt("listening for the end of the migration", listen)?;
    context.domains.set_migrating(&active.uuid, true);
    let attempt = || {
        lock(&context.bandwidths).extend(bandwidth.map(|it| (name.to_owned(), it)));
        let result = active.domain.migrate_to_uri3(Some(target.to), parameters.clone(), flags);
        lock(&context.bandwidths).remove(name);
        if let (Err(_), Some(bandwidth)) = (&result, bandwidth) {
            // Restore the domain's own limit. A `steer` that arrived just after the failure would otherwise limit the
            // next migration too.
            let _ = active.domain.migrate_set_max_speed(bandwidth.own, 0);
        }
        result
    };
    let mut result = open_call.in_libvirt("migrating the domain", attempt);
    // A host that has just returned undefines its stale copy of the domain, possibly just as the domain fails back to
    // it. libvirt then refuses the migration before it has touched the guest, so it is safe to retry.
    if matches!(&result, Ok(Err(error)) if conflicts_on_target(error)) {
        std::thread::sleep(REMOVED_WITHIN);
        result = prepare_target(&session, name, &active.domain, target.to)
            .and_then(|()| open_call.in_libvirt("migrating the domain", attempt));
    }
    // The outer error is the agent's own fault, and the inner one is libvirt's error for the migration.
    let Ok(Ok(())) = result else {
        context.domains.set_migrating(&active.uuid, false);
        // libvirt refuses to migrate during a block job. It has no specific error code for that, and the message is
        // translated, so check for the job.
        if matches!(&result, Ok(Err(error)) if error.code() == ErrorNumber::OperationInvalid.into())
            && has_block_job(&session, &active.domain)
        {
            return Ok(Answer::Busy(ForeignJob::BlockJob));
        }
        // A job may have begun while the target was being prepared.
        if let Ok(Some(job)) = foreign_job(&session, &active.domain) {
            return Ok(Answer::Busy(job));
        }
        if let Ok(Err(error)) = &result
            && is_failed_start(error, name)
            && session.ask("reading the domain", |_| active.domain.is_active()) == Ok(true)
            && let Ok(xml) =
                session.ask("reading the domain", |_| active.domain.xml_desc(virt_sys::VIR_DOMAIN_XML_SECURE))
        {
            report_failed_start(context, name, &xml, error);
        }
        // The second closure never runs, because success does not enter this branch.
        return Err(result?.map_or_else(|error| session.fault(&error), |()| failed(String::new())));
    };
    if process.is_some() && !context.domains.wait_gone(&active.uuid, process.as_deref(), Duration::from_secs(5)) {
        return Err(failed(format!("libvirt has moved {name}, but its process still runs here; check both hosts")));
    }
    let pause = completion.and_then(|completion| completion.pause_ms(EVENT_WITHIN));
    Ok(pause.map_or(Answer::Migrated, |pause_ms| Answer::Switched { pause_ms }))
}

/// The target would open the image that libvirt names, and the guest would go on with a disk that lacks its latest writes.
fn refuse_unknown_image(session: &Session<'_>, name: &str, domain: &Domain) -> Result<(), Fault> {
    let live = session.ask("reading the domain", |_| domain.xml_desc(0))?;
    let Some(found) = switches::find(session, name, domain, &live)?.pop() else { return Ok(()) };
    let Switch { target, path, .. } = found.switch;
    Err(failed(format!(
        "libvirt does not know that disk {target} has switched to {path}, and would give the guest the outdated image. \
         To restart the VM with the right one, run: belay restart {}",
        word(name)
    )))
}

/// Whether the target's libvirt could not add the domain to its list, as when it is just removing one with that UUID.
///
/// The message is in the language of the target's libvirt, so this goes by the error's code and origin. They also match
/// a lasting conflict of names or UUIDs, for which the retry merely fails again. A migration that fails after it has
/// begun has another origin, the QEMU driver.
fn conflicts_on_target(error: &Error) -> bool {
    error.code() == ErrorNumber::OperationFailed.into() && error.domain() == ErrorDomain::Domain.into()
}

/// Whether a migration has failed because the target could not start QEMU, so that a failover would fail there too.
///
/// libvirt does not say which end an error comes from. The source's refusals, timeouts and broken connections have other
/// codes or origins. The remaining errors of the migration itself are recognised by their words. In doubt the answer is
/// no, because a wrong yes raises an alarm.
fn is_failed_start(error: &Error, name: &str) -> bool {
    const OF_MIGRATION: [&str; 7] = ["migr", "tls", "x509", "/pki/", "object-add", "ovs port", "lock driver"];
    use ErrorNumber::{ConfigUnsupported, InternalError, NoNetwork, NoNwfilter, NoSecret, NoStoragePool, SystemError};
    let codes = [InternalError, SystemError, ConfigUnsupported, NoNetwork, NoNwfilter, NoSecret, NoStoragePool];
    let message = error.message().replace(&format!("'{name}'"), "").to_lowercase();
    codes.into_iter().any(|code| is(error, code))
        && [ErrorDomain::Rpc, ErrorDomain::Remote].into_iter().all(|origin| error.domain() != origin.into())
        && !OF_MIGRATION.iter().any(|word| message.contains(word))
}

/// Determines the bandwidth limit that all migrations share. `None` if Belay sets no limit.
///
/// A configured limit takes precedence. Without one, migrations are limited only if they share a physical port with
/// corosync's only link, so that they leave room for corosync's traffic. The result also has the domain's own limit,
/// which still applies if it is lower than the domain's share.
fn bandwidth(
    session: &Session<'_>,
    domain: &Domain,
    target: &Target<'_>,
    uplink: &Uplink,
) -> Result<Option<Bandwidth>, Fault> {
    let Some(route) = target.route else { return Ok(None) };
    let of_link = || uplink.limit_beside(&Uplink::to(route.only_ring.as_ref()?));
    let Some(of_all) = route.bandwidth_mib.or_else(of_link) else { return Ok(None) };
    let own = session.ask("reading the limit of migrations", |_| domain.migrate_max_speed(0))?;
    Ok(Some(Bandwidth { total: of_all, own, shared_by: route.shared_by }))
}

/// Adjusts a running migration, and returns its progress. `pause_ms` is the new maximum downtime, or `None` to leave it
/// unchanged. `shared_by` is the number of migrations that now share the bandwidth limit.
pub(super) fn steer(
    context: &Context,
    open_call: &Arc<OpenCall>,
    name: &str,
    pause_ms: Option<u64>,
    shared_by: u32,
) -> Result<Answer, Fault> {
    let session = context.session(open_call)?;
    session.ask("steering the migration", |connect| {
        let domain = connect.lookup_domain_by_name(name)?;
        // Change nothing unless a migration is running. libvirt resets the maximum downtime at the end of a migration,
        // but a value that was set outside of one would persist.
        let Some(transfer) = native::transfer(&domain)? else { return Ok(Answer::Transfers(None)) };
        if let Some(pause_ms) = pause_ms {
            domain.migrate_set_max_downtime(pause_ms, 0)?;
        }
        let outdated = lock(&context.bandwidths).get(name).copied().filter(|it| it.shared_by != shared_by);
        if let Some(outdated) = outdated {
            domain.migrate_set_max_speed(Bandwidth { shared_by, ..outdated }.limit(), 0)?;
            lock(&context.bandwidths).entry(name.to_owned()).and_modify(|it| it.shared_by = shared_by);
        }
        Ok(Answer::Transfers(Some(transfer)))
    })
}

/// Activates the domain's networks and storage pools on the target host.
///
/// If its TPM is on shared storage, this also defines the domain there. When a migration fails, libvirt 9 deletes the
/// TPM of a domain that is not defined on the target, although the guest is still using it on the source.
fn prepare_target(session: &Session<'_>, name: &str, domain: &Domain, to: &str) -> Result<(), Fault> {
    let xml = session.ask("reading the definition", |_| definition::for_next_start(domain))?;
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
        Ok::<(), Error>(())
    })?;
    match prepared {
        Err(error) if shares_tpm => Err(failed(format!(
            "{name} cannot be defined at the target, so a failed migration could delete its TPM: {}",
            error.message()
        ))),
        // Ignore other errors: the migration itself will report what is wrong.
        _ => Ok(()),
    }
}

fn flags(target: &Target<'_>) -> u32 {
    // With `ABORT_ON_ERROR`, an I/O error during the migration cancels it, and the guest stays here.
    let mut flags = virt_sys::VIR_MIGRATE_PEER2PEER | virt_sys::VIR_MIGRATE_ABORT_ON_ERROR;
    if target.live {
        flags |= virt_sys::VIR_MIGRATE_LIVE | virt_sys::VIR_MIGRATE_AUTO_CONVERGE;
    }
    if target.tunnelled {
        flags |= virt_sys::VIR_MIGRATE_TUNNELLED;
    }
    // GnuTLS rekeys after about 64 GB. If another thread reads from the same connection meanwhile, QEMU crashes, and
    // the guest with it. A parallel migration avoids that, because the memory has its own connections, which only send.
    if target.tls_name.is_some() {
        flags |= virt_sys::VIR_MIGRATE_TLS | virt_sys::VIR_MIGRATE_PARALLEL;
    }
    flags
}

/// The address to which QEMU sends the memory. By default libvirt uses the target's own host name, which this host may
/// be unable to resolve. So prefer the configured migration address, and then an IP address in the URI.
fn data_address(target: &Target<'_>) -> Option<String> {
    match target.route.and_then(|route| route.address.as_ref()) {
        _ if target.tunnelled => None,
        Some(address) => Some(belay_proto::value::bracketed(address)),
        None => address_in(target.to).map(str::to_owned),
    }
}

fn parameters(target: &Target<'_>) -> MigrateParameters {
    let uri = data_address(target).map(|host| format!("tcp://{host}"));
    MigrateParameters { uri, tls_destination: target.tls_name.map(str::to_owned), ..MigrateParameters::default() }
}

/// The IP address in a URI, with its brackets if it is IPv6. `None` if the URI has a host name.
pub(super) fn address_in(uri: &str) -> Option<&str> {
    Some(host_in(uri)).filter(|host| host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok())
}

pub(super) fn host_in(uri: &str) -> &str {
    let place = uri.split_once("://").map_or("", |(_, rest)| rest.split('/').next().unwrap_or_default());
    let host = place.rsplit('@').next().unwrap_or_default();
    let host = if host.starts_with('[') { host.split_inclusive(']').next() } else { host.split(':').next() };
    host.unwrap_or_default()
}

fn has_block_job(session: &Session<'_>, domain: &Domain) -> bool {
    let on_any_disk = |xml: String| Drive::all(&xml).iter().any(|disk| native::has_block_job(domain, &disk.target));
    session.ask("looking for a block job", |_| domain.xml_desc(0).map(on_any_disk)).unwrap_or(false)
}

fn foreign_job(session: &Session<'_>, domain: &Domain) -> Result<Option<ForeignJob>, Fault> {
    let job = session.ask("looking for another job", |_| native::running_job(domain))?;
    Ok(match job {
        // Deleting an external snapshot commits its overlay. Report that as a block job, because `abort_job` cannot
        // abort it.
        Some(Job::Foreign(ForeignJob::Other)) if has_block_job(session, domain) => Some(ForeignJob::BlockJob),
        Some(Job::Foreign(job)) => Some(job),
        Some(Job::Outgoing) | None => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encrypted_memory_never_uses_the_connection_that_carries_answers() {
        let both = virt_sys::VIR_MIGRATE_TLS | virt_sys::VIR_MIGRATE_PARALLEL;
        let flags = |tls_name| flags(&Target { tls_name, ..Target::default() }) & both;
        assert_eq!((flags(Some("node2")), flags(None)), (both, 0));
    }

    #[test]
    fn the_data_goes_to_the_address_that_the_uri_names() {
        let uri = |to| parameters(&Target { to, ..Target::default() }).uri;
        assert_eq!(uri("qemu+tls://192.0.2.12/system").as_deref(), Some("tcp://192.0.2.12"));
        assert_eq!(uri("qemu+ssh://root@192.0.2.12:2222/system").as_deref(), Some("tcp://192.0.2.12"));
        assert_eq!(uri("qemu+tls://[2001:db8::12]:16514/system").as_deref(), Some("tcp://[2001:db8::12]"));
        assert_eq!(uri("qemu+tls://node2/system"), None);
    }

    #[test]
    fn the_address_for_migrations_comes_first_and_a_tunnel_has_none() {
        let (to, route) =
            ("qemu+tls://192.0.2.12/system", Route { address: Some("2001:db8::2".into()), ..Route::default() });
        let uri = |tunnelled| parameters(&Target { to, tunnelled, route: Some(&route), ..Target::default() }).uri;
        assert_eq!((uri(false).as_deref(), uri(true)), (Some("tcp://[2001:db8::2]"), None));
    }
}
