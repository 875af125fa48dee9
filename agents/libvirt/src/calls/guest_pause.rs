//! Paused and suspended guests: what each needs in order to run again, and the call `resume`, which resumes a guest
//! after a disk error, or after an operation that libvirt has abandoned.
//!
//! `resume` must never resume a guest that an administrator has paused, or that libvirt has paused for an operation
//! that is still running.

use super::context::{Active, Context};
use super::faults::failed;
use crate::dispatcher::OpenCall;
use crate::native;
use belay_config::definition::VmDefinition;
use belay_proto::agent::{Answer, DomainState, Fault};
use belay_proto::pause::COPYING;
use nix::sys::statvfs::statvfs;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use virt::domain::Domain;
use virt::error::Error;

/// How long a guest may take to wake up.
const WAKES_WITHIN: Duration = Duration::from_secs(10);
/// With less free space, storage counts as full, because a resumed guest would be paused again at once.
const ROOM: u64 = 16 * 1024 * 1024;

/// What a guest needs before it can react to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    /// The guest has suspended itself.
    WakeUp,
    /// It was paused by an administrator, a disk error or its watchdog, or for an operation that has ended.
    Resume,
    /// libvirt has paused it for a save, dump, snapshot or migration, and continues by itself.
    Wait,
    /// It will never react: its kernel has panicked, it is the target of an unfinished migration, or an abandoned
    /// migration has left it paused.
    Restart,
}

impl Need {
    pub(super) fn of(domain: &Domain) -> Result<Self, Error> {
        Ok(match native::current_state(domain)?.map_or(Self::Nothing, |(state, why)| Self::after(state, why)) {
            Self::Wait if ended_operation(domain).is_some() => Self::Resume,
            need => need,
        })
    }

    fn after(state: DomainState, why: Option<&str>) -> Self {
        match (state, why) {
            (DomainState::Suspended, _) => Self::WakeUp,
            (DomainState::Crashed | DomainState::Incoming | DomainState::Halted, _)
            | (DomainState::Paused, Some("crashed")) => Self::Restart,
            (DomainState::Paused, Some("user" | "ioerror" | "watchdog" | "from_snapshot" | "unknown") | None) => {
                Self::Resume
            }
            (DomainState::Paused, Some(_)) | (DomainState::Outgoing, _) => Self::Wait,
            (DomainState::Running | DomainState::ShuttingDown | DomainState::Alive, _) => Self::Nothing,
        }
    }
}

/// The operation for which libvirt has paused the guest, if it is no longer working on that.
fn ended_operation(domain: &Domain) -> Option<&'static str> {
    let operation = || match native::state_without_job(domain) {
        Ok(Some((DomainState::Paused, why))) => why.filter(|why| COPYING.contains(why)),
        _ => None,
    };
    operation()?;
    // libvirt resumes the guest before it ends the job, so read the state again afterwards.
    native::running_job(domain).is_ok_and(|job| job.is_none()).then(operation)?
}

/// Resumes a guest that QEMU has paused because of a disk error, and QEMU then retries the failed requests. Also resumes
/// one that libvirt has forgotten.
pub(super) fn resume(context: &Context, open_call: &Arc<OpenCall>, name: &str) -> Result<Answer, Fault> {
    let session = context.session(open_call)?;
    let active = session.require_running(name)?;
    let after_error = || matches!(native::state_without_job(&active.domain), Ok(Some((_, Some("ioerror")))));
    let xml = open_call.in_libvirt("reading the definition", || after_error().then(|| active.domain.xml_desc(0)))?;
    let definition = xml.and_then(Result::ok).and_then(|xml| VmDefinition::read(&xml).ok());
    if let Some(definition) = definition
        && let Some(file) = full_disk(context, &active, name, &definition)?
    {
        return Ok(Answer::StorageFull { file });
    }
    open_call.ensure_may_continue()?;
    let resume = || active.domain.resume().map(|()| Some(Answer::Resumed));
    let answer = session.ask("resuming the guest", |_| match ended_operation(&active.domain) {
        // After a crash, libvirt resumes the guests of all such operations itself, except that of an internal snapshot,
        // which has this reason.
        Some("save") => resume(),
        // A snapshot with `snapshot=manual` leaves the guest paused on purpose.
        Some(_) => Ok(Some(Answer::LeftPaused)),
        None if after_error() => resume(),
        None => Ok(None),
    })?;
    answer.ok_or_else(|| failed(format!("{name} is not paused because of a disk")))
}

/// Finds a disk of the guest that is on a full file system. Fails if the storage of a disk does not respond.
fn full_disk(
    context: &Context,
    active: &Active,
    name: &str,
    definition: &VmDefinition,
) -> Result<Option<String>, Fault> {
    let process = context.domains.emulator(name, &active.uuid).map(|emulator| emulator.process.pid());
    // File systems reserve some space for root, which QEMU can use only if it runs as root.
    let is_root = process.and_then(|pid| fs::metadata(format!("/proc/{pid}")).ok()).is_some_and(|it| it.uid() == 0);
    let disks = definition.disks.iter().filter(|disk| disk.writable).filter_map(|disk| disk.source.as_ref());
    for file in disks.filter(|source| source.kind == "file").map(|source| &source.name) {
        if !context.paths.answers(Path::new(file)) {
            return Err(failed(format!("the storage of {file} does not answer")));
        }
        let Ok(space) = statvfs(Path::new(file)) else { continue };
        let blocks = if is_root { space.blocks_free() } else { space.blocks_available() };
        if blocks.saturating_mul(space.fragment_size()) < ROOM {
            return Ok(Some(file.clone()));
        }
    }
    Ok(None)
}

/// Wakes a suspended guest, and waits until it is running.
pub(super) fn wake(open_call: &Arc<OpenCall>, active: &Active, name: &str) -> Result<(), Fault> {
    let until = Instant::now() + WAKES_WITHIN;
    let mut asked = false;
    loop {
        open_call.ensure_may_continue()?;
        let need = open_call.in_libvirt("waking the guest", || {
            let need = Need::of(&active.domain)?;
            if need == Need::WakeUp && !asked {
                active.domain.pm_wakeup(0)?;
            }
            Ok::<_, Error>(need)
        })?;
        match need {
            Ok(Need::WakeUp) if Instant::now() < until => asked = true,
            Ok(Need::WakeUp) => return Err(failed(format!("{name} is suspended, and does not wake up"))),
            Ok(_) => return Ok(()),
            Err(error) => return Err(failed(format!("{name} is suspended, and cannot be woken: {}", error.message()))),
        }
        thread::sleep(Duration::from_millis(100));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pause_that_does_not_end_by_itself_is_ended() {
        let paused = |why| Need::after(DomainState::Paused, why);
        assert_eq!([paused(Some("user")), paused(Some("ioerror"))], [Need::Resume; 2]);
        for operation in ["save", "dump", "snapshot", "shutting_down"] {
            assert_eq!(paused(Some(operation)), Need::Wait, "{operation}");
        }
        assert_eq!(Need::after(DomainState::Suspended, None), Need::WakeUp);
        assert_eq!(Need::after(DomainState::Outgoing, Some("migration")), Need::Wait);
        for lost in [DomainState::Crashed, DomainState::Incoming, DomainState::Halted] {
            assert_eq!(Need::after(lost, None), Need::Restart, "{lost:?}");
        }
        assert_eq!(Need::after(DomainState::Running, None), Need::Nothing);
    }
}
