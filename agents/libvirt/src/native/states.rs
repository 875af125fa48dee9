//! The states of domains, and the libvirt calls that crate `virt` lacks: listing all active domains, and those about
//! jobs.

use belay_proto::Size;
use belay_proto::agent::DomainState;
use belay_proto::migration::ForeignJob;
use std::ffi::{CStr, c_char, c_int};
use std::ptr;
use virt::connect::Connect;
use virt::domain::{Domain, DomainStateReason, DomainStateReasonEnum};
use virt::error::{Error, ErrorNumber};

/// One active domain in libvirt's list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) uuid: String,
    pub(crate) state: DomainState,
    /// libvirt's reason, if the guest is paused.
    pub(crate) paused: Option<&'static str>,
    /// libvirt's id of the domain, which changes with each start.
    pub(crate) domain_id: Option<u32>,
    /// Its size, if known.
    pub(crate) size: Option<Size>,
}

/// The state of a domain, and libvirt's reason if it is paused.
pub(crate) type StateWithReason = (DomainState, Option<&'static str>);

/// Lists all active domains with their states in one call, which is fast even for a thousand domains. Some drivers lack
/// this call and need one for each domain.
pub(crate) fn active_domains(connect: &Connect) -> Result<Vec<Row>, Error> {
    match active_domains_at_once(connect) {
        Err(error) if error.code() == ErrorNumber::NoSupport.into() => active_domains_one_by_one(connect),
        other => other,
    }
}

/// The state of a domain, refined by its current job where the state alone is ambiguous. `None` if the domain is not
/// running.
///
/// A domain that is paused for a migration can be the target (`Incoming`), the source (`Outgoing`), or, if there is no
/// job, the leftover of an abandoned migration (`Halted`).
pub(crate) fn current_state(domain: &Domain) -> Result<Option<StateWithReason>, Error> {
    let Some(seen) = state_without_job(domain)? else { return Ok(None) };
    if !depends_on_job(seen) {
        return Ok(Some(seen));
    }
    let job = domain.job_info();
    // The state and the job are read in separate calls, and libvirt changes the state before it ends the job. So the
    // job explains the state only if the state is still the same afterwards.
    if state_without_job(domain)? != Some(seen) {
        return current_state(domain);
    }
    let has_job = match job {
        Err(error) if is_of_target(&error) => return Ok(Some((DomainState::Incoming, seen.1))),
        other => other?.r#type != job_none(),
    };
    Ok(Some(match (seen, has_job) {
        // libvirt says "crashed" from the panic on, even while it is still dumping the guest's memory.
        ((DomainState::Crashed, _), true) => (DomainState::Paused, Some("dump")),
        ((DomainState::Crashed, _), false) => seen,
        ((_, why), true) => (DomainState::Outgoing, why),
        ((_, why), false) => (DomainState::Halted, why),
    }))
}

/// The state of a domain, without waiting for its job.
pub(crate) fn state_without_job(domain: &Domain) -> Result<Option<StateWithReason>, Error> {
    let (state, reason) = domain.state()?;
    let reason = match reason {
        DomainStateReasonEnum::Known(DomainStateReason::Paused(reason)) => Some(reason.to_raw()),
        _ => None,
    };
    Ok(translate_state(state.to_raw(), reason))
}

/// Translates libvirt's state and the reason of a pause. `None` for a domain that does not run.
fn translate_state(
    state: virt_sys::virDomainState,
    reason: Option<virt_sys::virDomainPausedReason>,
) -> Option<StateWithReason> {
    Some(match (state_of(state)?, reason.map(paused_for)) {
        // An ordinary start passes through this state in a moment, but the target of a migration stays in it until the
        // memory has arrived.
        (DomainState::Paused, why @ Some("starting_up")) => (DomainState::Incoming, why),
        (DomainState::Paused, why) => (DomainState::Paused, why),
        (state, _) => (state, None),
    })
}

/// Whether the state is ambiguous without knowing libvirt's job.
fn depends_on_job(seen: StateWithReason) -> bool {
    matches!(
        seen,
        (DomainState::Crashed, _) | (DomainState::Paused, Some("migration" | "postcopy" | "postcopy_failed"))
    )
}

/// Whether a domain that is starting up is the target of a migration. For any other start, this blocks until the start
/// has finished.
pub(crate) fn is_incoming(domain: &Domain) -> bool {
    domain.job_info().is_err_and(|error| is_of_target(&error))
}

/// Whether an error from a job query means that the job is an incoming migration, for which libvirt has no statistics.
fn is_of_target(error: &Error) -> bool {
    error.code() == ErrorNumber::OperationUnsupported.into()
}

/// The job type that means "no job".
pub(crate) fn job_none() -> c_int {
    c_int::try_from(virt_sys::VIR_DOMAIN_JOB_NONE).unwrap_or_default()
}

fn active_domains_at_once(connect: &Connect) -> Result<Vec<Row>, Error> {
    let flags = virt_sys::VIR_CONNECT_GET_ALL_DOMAINS_STATS_ACTIVE | virt_sys::VIR_CONNECT_GET_ALL_DOMAINS_STATS_NOWAIT;
    let mut records: *mut virt_sys::virDomainStatsRecordPtr = ptr::null_mut();
    // SAFETY: the connection outlives the call; libvirt stores a NULL-terminated array in `records`, which is ours.
    let count = unsafe {
        virt_sys::virConnectGetAllDomainStats(
            connect.as_ptr(),
            virt_sys::VIR_DOMAIN_STATS_STATE,
            &raw mut records,
            flags,
        )
    };
    let Ok(count) = usize::try_from(count) else { return Err(Error::last_error()) };
    // SAFETY: libvirt filled `count` valid records, each with a domain and its parameters; they live until freed below.
    let mut rows: Vec<Row> = (0..count).filter_map(|i| unsafe { row_of(*records.add(i)) }).collect();
    // SAFETY: `records` came from virConnectGetAllDomainStats, is freed once, and nothing points into it any more.
    unsafe { virt_sys::virDomainStatsRecordListFree(records) };
    for row in rows.iter_mut().filter(|row| depends_on_job((row.state, row.paused))) {
        match connect.lookup_domain_by_uuid_string(&row.uuid).and_then(|domain| current_state(&domain)) {
            Ok(Some(now)) => (row.state, row.paused) = now,
            Ok(None) => {}
            // The domain has just stopped.
            Err(error) if error.code() == ErrorNumber::NoDomain.into() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(rows)
}

/// # Safety
/// `record` must be a valid record from libvirt.
unsafe fn row_of(record: virt_sys::virDomainStatsRecordPtr) -> Option<Row> {
    let number = |key: &CStr| {
        let mut value: c_int = 0;
        // SAFETY: the caller guarantees a valid record, the key is a C string, and `value` is valid memory.
        let found = unsafe {
            virt_sys::virTypedParamsGetInt((*record).params, (*record).nparams, key.as_ptr(), &raw mut value)
        };
        if found == 1 { u32::try_from(value).ok() } else { None }
    };
    let state = number(virt_sys::VIR_DOMAIN_STATS_STATE_STATE);
    // SAFETY: as above; the record holds a reference on its domain.
    let (name, uuid) = unsafe { name_and_uuid((*record).dom) }?;
    // With `NOWAIT`, the state may be missing because the domain was locked. It is active nevertheless.
    let (state, paused) = match state {
        Some(state) => translate_state(state, number(virt_sys::VIR_DOMAIN_STATS_STATE_REASON))?,
        None => (DomainState::Alive, None),
    };
    // SAFETY: as above; this only reads a field of the domain.
    let domain_id = Some(unsafe { virt_sys::virDomainGetID((*record).dom) }).filter(|id| *id != u32::MAX);
    Some(Row { name, uuid, state, paused, domain_id, size: None })
}

fn active_domains_one_by_one(connect: &Connect) -> Result<Vec<Row>, Error> {
    let mut rows = Vec::new();
    for domain in connect.list_all_domains(virt_sys::VIR_CONNECT_LIST_DOMAINS_ACTIVE)? {
        if let Some((state, paused)) = current_state(&domain)? {
            let (name, uuid) = (domain.name()?, domain.uuid_string()?);
            rows.push(Row { name, uuid, state, paused, domain_id: domain.id(), size: None });
        }
    }
    Ok(rows)
}

/// libvirt's reason for a pause.
fn paused_for(reason: virt_sys::virDomainPausedReason) -> &'static str {
    match reason {
        virt_sys::VIR_DOMAIN_PAUSED_USER => "user",
        virt_sys::VIR_DOMAIN_PAUSED_MIGRATION => "migration",
        virt_sys::VIR_DOMAIN_PAUSED_SAVE => "save",
        virt_sys::VIR_DOMAIN_PAUSED_DUMP => "dump",
        virt_sys::VIR_DOMAIN_PAUSED_IOERROR => "ioerror",
        virt_sys::VIR_DOMAIN_PAUSED_WATCHDOG => "watchdog",
        virt_sys::VIR_DOMAIN_PAUSED_FROM_SNAPSHOT => "from_snapshot",
        virt_sys::VIR_DOMAIN_PAUSED_SHUTTING_DOWN => "shutting_down",
        virt_sys::VIR_DOMAIN_PAUSED_SNAPSHOT => "snapshot",
        virt_sys::VIR_DOMAIN_PAUSED_CRASHED => "crashed",
        virt_sys::VIR_DOMAIN_PAUSED_STARTING_UP => "starting_up",
        virt_sys::VIR_DOMAIN_PAUSED_POSTCOPY => "postcopy",
        virt_sys::VIR_DOMAIN_PAUSED_POSTCOPY_FAILED => "postcopy_failed",
        _ => "unknown",
    }
}

/// Translates libvirt's state. `None` for a domain that does not run.
pub(super) fn state_of(state: virt_sys::virDomainState) -> Option<DomainState> {
    match state {
        virt_sys::VIR_DOMAIN_PAUSED => Some(DomainState::Paused),
        virt_sys::VIR_DOMAIN_SHUTDOWN => Some(DomainState::ShuttingDown),
        virt_sys::VIR_DOMAIN_SHUTOFF => None,
        virt_sys::VIR_DOMAIN_CRASHED => Some(DomainState::Crashed),
        virt_sys::VIR_DOMAIN_PMSUSPENDED => Some(DomainState::Suspended),
        _ => Some(DomainState::Running),
    }
}

/// # Safety
/// `domain` must be null or a valid domain of libvirt.
pub(super) unsafe fn name_and_uuid(domain: virt_sys::virDomainPtr) -> Option<(String, String)> {
    if domain.is_null() {
        return None;
    }
    // SAFETY: the domain is valid; the name belongs to it and is copied at once.
    let name = unsafe { text(virt_sys::virDomainGetName(domain)) }?;
    let mut buffer = [0 as c_char; virt_sys::VIR_UUID_STRING_BUFLEN as usize];
    // SAFETY: the buffer has the length that libvirt demands, and is NUL-terminated when the call succeeds.
    let uuid = unsafe {
        if virt_sys::virDomainGetUUIDString(domain, buffer.as_mut_ptr()) < 0 {
            return None;
        }
        text(buffer.as_ptr())
    }?;
    Some((name, uuid))
}

/// # Safety
/// `pointer` must be null or a C string.
pub(super) unsafe fn text(pointer: *const c_char) -> Option<String> {
    if pointer.is_null() {
        return None;
    }
    // SAFETY: the caller guarantees a NUL-terminated string, which is copied before this function returns.
    Some(unsafe { CStr::from_ptr(pointer) }.to_string_lossy().into_owned())
}

/// Whether the running job of a domain is a migration to another host.
pub(crate) fn is_outgoing(domain: &Domain) -> bool {
    matches!(running_job(domain), Ok(Some(Job::Outgoing)))
}

/// What libvirt is doing with a domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Job {
    /// A migration to another host.
    Outgoing,
    Foreign(ForeignJob),
}

/// The domain's current job, not counting block jobs, which libvirt lists separately.
///
/// This avoids `Domain::job_stats`, which builds a vector from a null pointer if there is no job.
pub(crate) fn running_job(domain: &Domain) -> Result<Option<Job>, Error> {
    let (mut kind, mut params, mut count, mut operation) = (0, ptr::null_mut(), 0, 0);
    // SAFETY: the domain holds a reference for the length of the call. libvirt stores `count` parameters in `params`,
    // which are ours and are freed once. Both functions that read them accept a null pointer with a count of 0.
    unsafe {
        if virt_sys::virDomainGetJobStats(domain.as_ptr(), &raw mut kind, &raw mut params, &raw mut count, 0) < 0 {
            let error = Error::last_error();
            // An internal snapshot blocks all queries until they time out. The message names the API call that holds
            // the domain, and that name is not translated.
            if error.code() == ErrorNumber::OperationTimeout.into() && error.message().contains("Snapshot") {
                return Ok(Some(Job::Foreign(ForeignJob::Snapshot)));
            }
            // libvirt has no statistics for the deletion of a snapshot, but the older `job_info` works without them.
            // This is never a migration: a migration has statistics, and if QEMU fails to supply them, `job_info` fails
            // too.
            if error.code() == ErrorNumber::InternalError.into() && domain.job_info()?.r#type != job_none() {
                return Ok(Some(Job::Foreign(ForeignJob::Other)));
            }
            // The domain has stopped, or its driver does not support jobs.
            let has_none =
                [ErrorNumber::OperationInvalid, ErrorNumber::NoDomain, ErrorNumber::NoSupport].map(Into::into);
            return if has_none.contains(&error.code()) || is_of_target(&error) { Ok(None) } else { Err(error) };
        }
        virt_sys::virTypedParamsGetInt(params, count, virt_sys::VIR_DOMAIN_JOB_OPERATION.as_ptr(), &raw mut operation);
        virt_sys::virTypedParamsFree(params, count);
    }
    Ok((kind != job_none()).then(|| match u32::try_from(operation) {
        Ok(virt_sys::VIR_DOMAIN_JOB_OPERATION_MIGRATION_OUT) => Job::Outgoing,
        Ok(virt_sys::VIR_DOMAIN_JOB_OPERATION_BACKUP) => Job::Foreign(ForeignJob::Backup),
        Ok(virt_sys::VIR_DOMAIN_JOB_OPERATION_DUMP) => Job::Foreign(ForeignJob::Dump),
        Ok(virt_sys::VIR_DOMAIN_JOB_OPERATION_SNAPSHOT) => Job::Foreign(ForeignJob::Snapshot),
        _ => Job::Foreign(ForeignJob::Other),
    }))
}

/// Whether a block job, such as a copy or a commit, is running on this disk (`vda`).
pub(crate) fn has_block_job(domain: &Domain, disk: &str) -> bool {
    let Ok(disk) = std::ffi::CString::new(disk) else { return false };
    let mut info = std::mem::MaybeUninit::uninit();
    // SAFETY: the domain and the name outlive the call, and libvirt only writes to `info`.
    unsafe { virt_sys::virDomainGetBlockJobInfo(domain.as_ptr(), disk.as_ptr(), info.as_mut_ptr(), 0) > 0 }
}

/// Aborts the running job of a domain, such as a migration.
pub(crate) fn abort_job(domain: &Domain) -> Result<(), Error> {
    // SAFETY: the domain holds a reference for the length of the call.
    if unsafe { virt_sys::virDomainAbortJob(domain.as_ptr()) } < 0 { Err(Error::last_error()) } else { Ok(()) }
}
