//! `stop`: asks the guest to shut down, waits for the grace period, and then destroys the domain.
//!
//! Only the exit of the process proves the stop, whatever libvirt says. If the domain has migrated meanwhile, the
//! answer is `NothingToStop` rather than `Stopped`, because it is running on another host.
//!
//! The answer also waits for libvirt to clean up, which changes the owner of the images. libvirt would hang if the
//! cluster stopped their NFS service first, and on storage without ACLs `image_access` can only repair a late change.
//!
//! A paused or suspended guest cannot shut down, so it is resumed or woken first; otherwise it would lose its unsaved
//! data. libvirt passes no shutdown request to a migrating guest, so an outgoing migration is cancelled first. A save,
//! a snapshot or a backup is left to continue.
//!
//! The shutdown request is sent from a separate thread, because libvirt waits forever for a hung QEMU. Destroying the
//! domain needs no answer from QEMU, and must not be delayed by that.

use super::context::{Active, Context, Session};
use super::faults::failed;
use super::guest_pause::Need;
use crate::dispatcher::OpenCall;
use crate::log::log;
use crate::native;
use crate::threads::spawn;
use belay_proto::agent::{Answer, Fault, FaultKind};
use belay_proto::entry::GoneReason;
use belay_proto::text::word;
use belay_system::process::Pidfd;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// How often to repeat the shutdown request, because a guest ignores it while it boots.
const ASK_AGAIN: Duration = Duration::from_secs(10);
/// A guest that writes this much between two requests is at work, for example on its updates. An idle one writes less.
const BUSY_BYTES: u64 = 1 << 20;
/// How long such a guest is waited for after those writes.
const BUSY_FOR: Duration = Duration::from_secs(30);
/// How often to recheck a guest that was paused or suspended.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// How long the process may take to exit after it has been killed.
pub(super) const EXIT_WITHIN: Duration = Duration::from_secs(5);
/// How long libvirt may take to clean up after the process has exited. After that, the VM's downtime weighs more.
const CLEAN_UP_WITHIN: Duration = Duration::from_secs(30);
const CLEAN_UP_POLL: Duration = Duration::from_millis(20);

/// Asks the guest to shut down, and waits for `grace`, and for up to `extra` more while it keeps writing. If it is still
/// running then, or is unable to shut down, the domain is forced off if `destroy` is set, and the call fails otherwise. A
/// `grace` of 0 forces it off at once.
pub(super) fn stop(
    context: &Context,
    open_call: &Arc<OpenCall>,
    name: &str,
    [grace, extra]: [Duration; 2],
    destroy: bool,
) -> Result<Answer, Fault> {
    // Until the domain has been looked up, nothing has been done. Tell the daemon so, instead of reporting an unknown
    // outcome.
    let not_delivered = |fault: Fault| {
        if fault.kind == FaultKind::Unreachable { Fault { kind: FaultKind::NotDelivered, ..fault } } else { fault }
    };
    let session = context.session(open_call).map_err(not_delivered)?;
    let Some(active) = session.active(name).map_err(not_delivered)? else {
        return match context.domains.live_process(name) {
            Some(process) => Err(failed(format!(
                "libvirt does not know {name}, but process {} runs it; kill that process by hand",
                process.pid()
            ))),
            None => Ok(Answer::NothingToStop),
        };
    };
    let process = context.domains.emulator(name, &active.uuid).map(|emulator| emulator.process);
    if process.is_none() && context.domains.sees_processes() {
        // The process has exited, and libvirt has not noticed yet.
        wait_for_clean_up(open_call, Arc::new(active), name);
        return Ok(Answer::NothingToStop);
    }
    context.domains.note_started(name, &active.uuid, active.state);
    let began = Instant::now();
    let stop = Stop { session: &session, active: Arc::new(active), name, process, began };
    if grace.is_zero() {
        return stop.destroy();
    }
    match (stop.ask_and_wait(grace, extra)?, destroy) {
        (End::Gone, _) => {
            wait_for_clean_up(open_call, Arc::clone(&stop.active), name);
            Ok(stop.answer_after_exit(false))
        }
        (_, true) => stop.destroy(),
        (End::Late, false) => Err(failed(format!(
            "{name} did not shut down within {} s, and Belay may not force it off in this stop; check its console",
            grace.as_secs()
        ))),
        (End::Unable, false) => Err(failed(format!(
            "{name} has panicked or was left by a migration, so it cannot shut down, and Belay may not force it off in \
             this stop; run: virsh destroy {}",
            word(name)
        ))),
    }
}

/// Waits until libvirt has cleaned up after a process that has exited by itself. libvirt keeps the domain locked from
/// the moment it is inactive until that is done, so the question blocks meanwhile and needs a thread.
fn wait_for_clean_up(open_call: &Arc<OpenCall>, active: Arc<Active>, name: &str) {
    let at_most = CLEAN_UP_WITHIN.min(open_call.left() / 2);
    let (open_call, (done, is_done)) = (Arc::clone(open_call), mpsc::channel());
    spawn("clean-up", move || {
        // This also ends with an error: once a transient domain is removed, or the call has been answered.
        while let Ok(Ok(true)) = open_call.in_libvirt("cleaning up after the domain", || active.domain.is_active()) {
            thread::sleep(CLEAN_UP_POLL);
        }
        let _ = done.send(());
    });
    if is_done.recv_timeout(at_most).is_err() {
        log!("warning: libvirt has not yet cleaned up after {name}");
    }
}

struct Stop<'a> {
    session: &'a Session<'a>,
    active: Arc<Active>,
    name: &'a str,
    process: Option<Arc<Pidfd>>,
    began: Instant,
}

/// The result of waiting for a guest to shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Gone,
    /// The grace period has expired.
    Late,
    /// The guest is in a state in which it can never shut down.
    Unable,
}

impl Stop<'_> {
    fn ask_and_wait(&self, grace: Duration, extra: Duration) -> Result<End, Fault> {
        let mut until = Instant::now() + grace;
        let latest = until + extra;
        let mut written = self.bytes_written();
        loop {
            let need = self.session.open_call.in_libvirt("looking at the guest", || Need::of(&self.active.domain))?;
            // An error means that the domain has stopped or that libvirt is failing. Continue as for a running guest.
            let need = need.unwrap_or(Need::Nothing);
            if need == Need::Restart {
                return Ok(End::Unable);
            }
            self.request_shutdown(need);
            let left = until.saturating_duration_since(Instant::now());
            let pause = if need == Need::Nothing { ASK_AGAIN } else { LOOK_AGAIN };
            if self.gone_within(left.min(pause).min(self.session.open_call.left())) {
                return Ok(End::Gone);
            }
            self.session.open_call.ensure_may_continue()?;
            if self.bytes_written() >= written.saturating_add(BUSY_BYTES) {
                until = until.max(latest.min(Instant::now() + BUSY_FOR));
            }
            written = self.bytes_written();
            if Instant::now() >= until {
                return Ok(End::Late);
            }
        }
    }

    /// What QEMU has written to files and block devices so far, or 0 if that is not known.
    fn bytes_written(&self) -> u64 {
        let counters =
            self.process.as_ref().and_then(|it| std::fs::read_to_string(format!("/proc/{}/io", it.pid())).ok());
        let count = |text: String| text.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok());
        counters.and_then(count).unwrap_or(0)
    }

    /// Sends the shutdown request in the background, or first gets the guest into a state in which it can react.
    fn request_shutdown(&self, need: Need) {
        let (open_call, active) = (Arc::clone(self.session.open_call), Arc::clone(&self.active));
        let name = self.name.to_owned();
        spawn("shutdown", move || {
            let ask = || {
                // During an outgoing migration, libvirt would block the request until that has finished. The abort
                // fails if it has just finished, which is fine.
                if native::is_outgoing(&active.domain) {
                    let _ = native::abort_job(&active.domain);
                }
                match need {
                    Need::Nothing => active.domain.shutdown(),
                    Need::Resume => active.domain.resume().and_then(|()| active.domain.shutdown()),
                    Need::WakeUp => active.domain.pm_wakeup(0),
                    Need::Wait | Need::Restart => Ok(()),
                }
            };
            // An error is harmless: either the domain has stopped, or the grace period will expire.
            if let Ok(Err(error)) = open_call.in_libvirt("asking the guest to shut down", ask) {
                log!("note: {name} could not be asked to shut down: {}", error.message());
            }
        });
    }

    fn destroy(&self) -> Result<Answer, Fault> {
        self.session.open_call.ensure_may_continue()?;
        let result = self.session.open_call.in_libvirt("destroying the domain", || self.active.domain.destroy())?;
        let at_most = if result.is_ok() { EXIT_WITHIN } else { Duration::from_millis(50) };
        match (self.gone_within(at_most.min(self.session.open_call.left())), result) {
            (true, _) => Ok(self.answer_after_exit(true)),
            (false, Err(error)) => Err(self.session.fault(&error)),
            (false, Ok(())) => Err(failed(format!(
                "libvirt has destroyed {}, but its process {} is still running; it may be blocked on storage",
                self.name,
                self.process.as_ref().map_or(0, |process| process.pid())
            ))),
        }
    }

    fn answer_after_exit(&self, destroyed: bool) -> Answer {
        answer_after_exit(self.session.context, self.session.open_call, &self.active.uuid, self.began, destroyed)
    }

    fn gone_within(&self, at_most: Duration) -> bool {
        self.session.context.domains.wait_gone(&self.active.uuid, self.process.as_deref(), at_most)
    }
}

/// The answer once the process has exited. It is `Stopped` only if the reason rules out that the guest is running on
/// another host.
pub(super) fn answer_after_exit(
    context: &Context,
    open_call: &OpenCall,
    uuid: &str,
    began: Instant,
    destroyed: bool,
) -> Answer {
    match context.domains.stop_reason_since(uuid, began, open_call.left()) {
        Some(GoneReason::Died | GoneReason::GuestShutdown | GoneReason::Saved) => Answer::Stopped { destroyed },
        Some(GoneReason::Migrated | GoneReason::Interrupted | GoneReason::Halted | GoneReason::Missing) | None => {
            Answer::NothingToStop
        }
    }
}
