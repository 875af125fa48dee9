//! `start`: defines a domain and starts it, after checking its disks and restoring its TPM and UEFI variables.
//!
//! The domain stays defined after it stops, so that libvirt keeps its TPM, snapshots and checkpoints for the next
//! start.
//!
//! The call is idempotent. It loops until one of the following cases gives an answer:
//!
//! | found on this host | action |
//! |---|---|
//! | nothing | prepare the disks, restore the local state, define and start the domain |
//! | a running domain with this name and UUID | succeed with `already` |
//! | a domain whose process has exited | wait until libvirt has released it, and then start |
//! | a process that libvirt does not know | fail, so that the domain does not run twice |
//! | a paused leftover of a migration | destroy it and start, or resume it |
//!
//! The last case is safe because the daemon calls `start` only when the guest is running nowhere. The leftover is
//! resumed only if the cluster knows that the guest has not run elsewhere since (`resumes`).

use super::context::{Active, Context, Session};
use super::definition::OwnDefinition;
use super::faults::{failed, refused, unless_missing};
use super::start_disks::StartDisks;
use super::{claims, definition, disks, needs, switches, witness};
use crate::dispatcher::OpenCall;
use crate::left_images::check::refuse_outdated;
use crate::live_xml::live_xml;
use crate::log::log;
use crate::{lookup, native};
use belay_config::definition::{Disk, Drive, VmDefinition};
use belay_proto::agent::{AgentEvent, Answer, DomainState, Fault, FaultKind};
use belay_proto::local_state::LocalState;
use belay_proto::text::word;
use belay_system::secrets::Secrets;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use virt::domain::Domain;
use virt::error::{Error, ErrorNumber};

/// How often to check whether libvirt has released a dead domain.
const RETRY_AFTER: Duration = Duration::from_millis(10);
/// How long libvirt may take to release a dead domain. After that it may have missed the death, so the agent destroys
/// the domain.
const RELEASE_WITHIN: Duration = Duration::from_secs(2);

/// The domain to start.
pub(super) struct Vm<'a> {
    pub(super) name: &'a str,
    pub(super) xml: &'a str,
    pub(super) local_state: &'a LocalState,
}

/// Starts a domain unless it is already running. Each pass of the loop looks the domain up and acts on its state:
///
/// - Not active: check the disks (only once), restore the local state and create the domain. If the start has to wait
///   for a disk lock or for disk claims, the answer says so instead.
/// - Dead or shutting down: wait for libvirt to release it, and destroy it after `RELEASE_WITHIN`.
/// - Left paused by a migration: resume or destroy it, and look it up again.
/// - Otherwise it is already running, and is not started again.
pub(super) fn start(context: &Context, open_call: &Arc<OpenCall>, vm: &Vm<'_>) -> Result<Answer, Fault> {
    let name = vm.name;
    let definition = VmDefinition::read_of(name, vm.xml).map_err(|error| refused(&error))?;
    let session = context.session(open_call)?;
    let begun = Instant::now();
    let (mut destroyed_leftover, mut prepared) = (false, None);
    loop {
        open_call.ensure_may_continue()?;
        let Some(active) = session.active(name)? else {
            refuse_unknown_process(context, name)?;
            refuse_renamed(&session, &definition)?;
            let (start_disks, prepared_at) = match &mut prepared {
                Some(prepared) => prepared,
                None => match prepare_disks(&session, vm, &definition)? {
                    ControlFlow::Break(answer) => return Ok(answer),
                    ControlFlow::Continue(start_disks) => prepared.insert((start_disks, Instant::now())),
                },
            };
            let may_retry = prepared_at.elapsed() < RELEASE_WITHIN;
            if let Some(local_state) = &context.domains.local_state {
                local_state.restore(&definition, vm.local_state).map_err(failed)?;
            }
            if let Some(answer) = create(&session, vm, start_disks, may_retry)? {
                return Ok(answer);
            }
            thread::sleep(RETRY_AFTER);
            continue;
        };
        if is_dying(context, name, &active) {
            if begun.elapsed() > RELEASE_WITHIN && !std::mem::replace(&mut destroyed_leftover, true) {
                let _ = open_call.in_libvirt("destroying the dead domain", || active.domain.destroy())?;
            }
            thread::sleep(RETRY_AFTER);
            continue;
        }
        // This includes `Outgoing`: the domain counts as running here until the result of its migration says otherwise.
        if !matches!(active.state, DomainState::Incoming | DomainState::Halted) {
            return answer_already_running(context, name, &active, &definition);
        }
        let result = open_call.in_libvirt("cleaning up after a migration", || match (active.state, active.paused) {
            (DomainState::Halted, _) if vm.local_state.resumes => active.domain.resume(),
            // An ordinary start in progress looks like `Incoming` too. Let it finish.
            (_, Some("starting_up")) if !native::is_incoming(&active.domain) => Ok(()),
            _ => active.domain.destroy(),
        })?;
        if let Err(error) = result {
            log!(
                "note: a migration left {name} paused on this host, and libvirt cannot resume or destroy it: {}",
                error.message()
            );
        }
        thread::sleep(RETRY_AFTER);
    }
}

/// Checks the disks and removes stale locks. Returns `Break` with the answer if the start has to wait for a lock or for
/// disk claims.
fn prepare_disks<'a>(
    session: &'a Session<'a>,
    vm: &Vm<'a>,
    definition: &VmDefinition,
) -> Result<ControlFlow<Answer, StartDisks<'a>>, Fault> {
    activate_networks_and_pools(session, definition)?;
    let start_disks = StartDisks::new(session, vm.name, vm.xml, vm.local_state)?;
    witness::refuse_start(&session.context.claim_paths, definition, &start_disks.drives, vm.local_state)
        .map_err(failed)?;
    if vm.local_state.ran_on.is_some()
        && let Some(held) = start_disks.delegated_image()
    {
        return Ok(ControlFlow::Break(Answer::DiskLocked(held)));
    }
    // Check the claims before the UEFI variables are restored and before locks are removed, because both may belong to
    // another VM.
    if let Some(granted) = &vm.local_state.claims
        && let Some(needed) = claims::of_definition(session, vm.xml).unless_covered_by(granted)?
    {
        return Ok(ControlFlow::Break(Answer::NeedsDisks(needed)));
    }
    refuse_outdated_images(session, vm, definition, &start_disks.drives)?;
    start_disks.remove_stale_locks()?;
    Ok(ControlFlow::Continue(start_disks))
}

/// Fails if the domain would start from an image that may not be its newest, or that a change in libvirt has replaced.
///
/// The domain's last host makes the same checks as any other. Its libvirt can only add facts: a newer image, which
/// `define` then uses, or that no block job has pivoted.
fn refuse_outdated_images(
    session: &Session<'_>,
    vm: &Vm<'_>,
    definition: &VmDefinition,
    drives: &[Drive],
) -> Result<(), Fault> {
    let (context, cluster_copy) = (session.context, vm.local_state);
    let read = || session.ask("reading the definition", |connect| definition::persistent(connect, vm.name));
    let persistent = cluster_copy.ran_here.then(read).transpose()?.flatten().map(|(_, xml)| xml);
    let witnessed = match &persistent {
        Some(xml) if switches::libvirt_has_kept_track(session, vm.name) => {
            VmDefinition::read(xml).map(|own| own.disks).unwrap_or_default()
        }
        _ => Vec::new(),
    };
    let check = |xml: &str, definition: &VmDefinition, drives: &[Drive]| {
        // libvirt records a pivot only for a disk that still has the name with which it ran.
        let is_unswitched = |disk: &&Disk| {
            witnessed.contains(disk) && disk.known_in(&cluster_copy.disks).is_none_or(|ran| ran.target == disk.target)
        };
        let unswitched = Vec::from_iter(definition.disks.iter().filter(is_unswitched).map(|disk| disk.target.clone()));
        disks::check(&context.paths, definition, cluster_copy, &unswitched)?;
        refuse_outdated(&context.note_paths, definition, drives, cluster_copy, &unswitched)
            .and_then(|()| disks::refuse_replaced(vm.name, xml, cluster_copy))
            .map_err(failed)
    };
    let newer = persistent.and_then(|own| disks::with_newer_disks(&context.paths, vm.xml, &own, &cluster_copy.disks));
    let Some(xml) = newer else { return check(vm.xml, definition, drives) };
    let definition = VmDefinition::read(&xml).map_err(|error| refused(&error))?;
    let drives = session.ask("looking its disks up", |connect| Ok(lookup::resolved(connect, Drive::all(&xml))))?;
    check(&xml, &definition, &drives)
}

fn activate_networks_and_pools(session: &Session<'_>, definition: &VmDefinition) -> Result<(), Fault> {
    let is_missing = |path: &Path| {
        let owned_path = path.to_owned();
        session.context.claim_paths.with_timeout(path, move || owned_path.exists()) == Some(false)
    };
    let prepare = || needs::prepare(session.connection.connect(), definition, is_missing);
    session.open_call.in_libvirt("starting its networks and pools", prepare)
}

fn is_dying(context: &Context, name: &str, active: &Active) -> bool {
    let dead = context.domains.sees_processes() && context.domains.emulator(name, &active.uuid).is_none();
    dead || active.state == DomainState::ShuttingDown
}

fn answer_already_running(
    context: &Context,
    name: &str,
    active: &Active,
    definition: &VmDefinition,
) -> Result<Answer, Fault> {
    match &definition.uuid {
        Some(uuid) if *uuid != active.uuid => Err(failed(format!(
            "a domain named {name} with another UUID ({}, not {uuid}) runs here; stop it, or correct the definition",
            active.uuid
        ))),
        _ => Ok(Answer::Started { pid: context.domains.note_started(name, &active.uuid, active.state), already: true }),
    }
}

fn refuse_unknown_process(context: &Context, name: &str) -> Result<(), Fault> {
    match context.domains.live_process(name) {
        Some(process) => Err(failed(format!(
            "process {} runs {name}, but libvirt does not know it; kill that process first, so that the domain does \
             not run twice",
            process.pid()
        ))),
        None => Ok(()),
    }
}

/// Fails if libvirt has this UUID under another name, since it allows only one domain per UUID. This must be checked
/// before the TPM is restored, because its files are stored by UUID and so belong to that domain too.
fn refuse_renamed(session: &Session<'_>, definition: &VmDefinition) -> Result<(), Fault> {
    let Some(uuid) = &definition.uuid else { return Ok(()) };
    let found = session.ask("looking the UUID up", |connect| {
        unless_missing(connect.lookup_domain_by_uuid_string(uuid).and_then(|it| it.name()), ErrorNumber::NoDomain)
    })?;
    let Some(other) = found.filter(|other| *other != definition.name) else { return Ok(()) };
    let (other, name) = (word(&other), word(&definition.name));
    Err(failed(format!(
        "libvirt on this host has the VM's UUID under the name {other}; to undo a rename, shut that domain down and \
         run: virsh domrename {other} {name}"
    )))
}

/// Defines and boots the domain. Returns `None` if the caller must retry, because libvirt still has a domain of this
/// name.
///
/// There is a short window in which libvirt no longer finds the dead domain, but still refuses the new one ("already
/// being removed"). It uses the same error code for other failures, so that code leads to a retry only while
/// `may_retry` is true.
fn create(
    session: &Session<'_>,
    vm: &Vm<'_>,
    disks: &StartDisks<'_>,
    may_retry: bool,
) -> Result<Option<Answer>, Fault> {
    let (Session { context, open_call, connection }, name) = (session, vm.name);
    let created = match define(session, vm)? {
        // A separate `in_libvirt` checks the deadline again. If it passed while the domain was being defined, another
        // host may be starting it by now.
        Ok(own) => open_call.in_libvirt("starting the domain", || {
            let booted = disks.boot_with_disk_watchdog(|| boot(&own.domain, vm.local_state.resumes))?;
            if booted.is_ok()
                && let Ok(Some(live)) = live_xml(&own.domain)
            {
                context.note_writer.observe(connection.connect(), &live);
            }
            // libvirt keeps a TPM's profile even if the start fails.
            own.report_after_start();
            Ok(booted)
        })??,
        Err(error) => Err(error),
    };
    match created {
        Ok(uuid) => match context.domains.note_started(name, &uuid, DomainState::Running) {
            None if context.domains.sees_processes() => {
                // No process was found. The cluster may start the VM on another host after this failure, so make sure
                // that nothing is left of it here.
                let end = || connection.connect().lookup_domain_by_name(name)?.destroy();
                let _ = open_call.in_libvirt("destroying the domain", end);
                Err(failed(format!(
                    "the QEMU process of {name} exited right after its start; see its log in libvirt's log directory"
                )))
            }
            pid => {
                if let Some(local_state) = &context.domains.local_state {
                    // Report the local state before the answer, because a newly created TPM already holds keys.
                    local_state.watch_and_report(name);
                }
                Ok(Some(Answer::Started { pid, already: false }))
            }
        },
        Err(error) if may_retry && error.code() == ErrorNumber::OperationFailed.into() => Ok(None),
        Err(error) => {
            let fault = session.fault(&error);
            if session.active(name)?.is_some() {
                return Ok(None);
            }
            if let Some(held) = disks.held_lock(&error) {
                return Ok(Some(Answer::DiskLocked(held)));
            }
            if fault.kind != FaultKind::Unreachable {
                report_failed_start(context, name, vm.xml, &error);
            }
            Err(fault)
        }
    }
}

/// Reports that libvirt could not start the QEMU of a domain. Its error may quote the passwords in the definition.
pub(super) fn report_failed_start(context: &Context, name: &str, xml: &str, error: &Error) {
    let error = Secrets::of_values(belay_config::secrets(xml)).hide(error.message());
    context.domains.send(AgentEvent::QemuDidNotStart { name: name.to_owned(), error });
}

/// Defines the domain, with the newest disks that libvirt knows.
fn define<'a>(session: &Session<'a>, vm: &Vm<'a>) -> Result<Result<OwnDefinition<'a>, Error>, Fault> {
    /// A program that keeps editing the domain must not hold up its start.
    const REREADS_MAX: usize = 3;
    let (context, open_call, connect) = (session.context, session.open_call, session.connection.connect());
    let mut writes = definition::writes(context, vm.name);
    let known = open_call.in_libvirt("reading the definition", || definition::persistent(connect, vm.name))?;
    let (mut xml, known) = match known {
        Ok(known) => (vm.xml.to_owned(), known),
        Err(error) => return Ok(Err(error)),
    };
    if let Some((uuid, persistent)) = &known {
        if vm.local_state.ran_here {
            xml = disks::with_newer_disks(&context.paths, &xml, persistent.as_str(), &vm.local_state.disks)
                .unwrap_or(xml);
        }
        if VmDefinition::read(&xml).is_ok_and(|definition| definition.uuid.is_none()) {
            // Reuse the existing UUID. libvirt would generate a new one, and then refuse a second domain with the same
            // name.
            xml = xml.replacen("</name>", &format!("</name><uuid>{uuid}</uuid>"), 1);
        }
    }
    let xml = disks::with_present_chains(&context.paths, &xml).unwrap_or(xml);
    let mut before = known.map(|(_, before)| before);
    open_call.in_libvirt("defining the domain", || {
        // Reading the images can take seconds. An edit in that time is lost unless `before` has it.
        for _ in 0..REREADS_MAX {
            if std::mem::replace(&mut writes, definition::writes(context, vm.name)) == writes {
                break;
            }
            before = definition::persistent(connect, vm.name)?.map(|(_, now)| now);
        }
        OwnDefinition::define(context, connect, vm.name, &xml, before.as_deref())
    })
}

/// Starts the domain and returns its UUID. Unless `resumes` is set, discards a managed save image, whose memory may be
/// older than the disks.
fn boot(domain: &Domain, resumes: bool) -> Result<String, Error> {
    match domain.create_with_flags(if resumes { 0 } else { virt_sys::VIR_DOMAIN_START_FORCE_BOOT }) {
        // Hypervisors without managed save do not know the flag.
        Err(error) if error.code() == ErrorNumber::InvalidArg.into() => domain.create(),
        other => other,
    }?;
    // libvirt leaves a guest that was saved while paused in the state of an abandoned migration. The cluster would search
    // for it on the other hosts, and then give it up. An error here must not fail the start, because the domain exists.
    if resumes
        && matches!(native::current_state(domain), Ok(Some((DomainState::Halted, _))))
        && let Err(error) = domain.resume()
    {
        log!("note: the restored guest stays paused: {}", error.message());
    }
    domain.uuid_string()
}
