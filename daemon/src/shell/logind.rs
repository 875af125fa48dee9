//! Delays a shutdown of the host with a logind inhibitor lock, until the host's VMs have migrated or stopped.
//!
//! systemd-logind announces a shutdown, and then waits until all delay inhibitors are released, for at most
//! `InhibitDelayMaxSec`. Everything on the host keeps running meanwhile, so the VMs leave before any other service
//! stops. Without logind, the unit ordering in `belayd.service` has almost the same effect.
//!
//! libsystemd's calls block, so they run on a separate thread.

use belay_system::bus::{call, receive, subscribe};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::time::Duration;
use systemd::bus::types::UnixFd;
use systemd::bus::{Bus, ContainerType, Message};
use tokio::sync::mpsc;

const LOGIND: &str = "org.freedesktop.login1";
const OBJECT: &str = "/org/freedesktop/login1";
const MANAGER: &str = "org.freedesktop.login1.Manager";
const ANNOUNCEMENT: &str = "PrepareForShutdown";
/// The delay before retrying after an error.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// What logind announces.
pub(super) enum Announcement {
    /// The host is about to shut down, and waits until this inhibitor is closed.
    ShutdownBegins(OwnedFd),
    /// The shutdown began before this daemon started, and waits for other programs, such as libvirt.
    AlreadyShuttingDown,
    /// The host does not shut down after all.
    ShutdownCancelled,
}

/// Starts the thread, which runs until the process exits.
pub(super) fn watch(announcements: mpsc::UnboundedSender<Announcement>) {
    let started = std::thread::Builder::new().name("logind".to_owned()).spawn(move || {
        let mut reported = false;
        while !announcements.is_closed() {
            let Err(error) = follow(&announcements) else { return };
            if !std::mem::replace(&mut reported, true) {
                tracing::info!(
                    "logind cannot delay a shutdown ({error}): VMs are migrated or stopped only when systemd stops \
                     belayd"
                );
            }
            std::thread::sleep(RETRY_AFTER);
        }
    });
    if let Err(error) = started {
        tracing::warn!("cannot ask logind to delay a shutdown: {error}");
    }
}

/// Takes an inhibitor and forwards logind's announcements, until the main loop has exited or the bus fails.
fn follow(announcements: &mpsc::UnboundedSender<Announcement>) -> systemd::Result<()> {
    // Subscribe before taking the inhibitor. Otherwise a shutdown that began in between would wait for a daemon that
    // had missed the announcement.
    let mut bus = subscribe(&format!("sender='{LOGIND}',interface='{MANAGER}',member='{ANNOUNCEMENT}'"))?;
    let mut inhibitor = match inhibit(&mut bus) {
        Ok(inhibitor) => Some(inhibitor),
        // logind gives out no inhibitor while it is delaying a shutdown, and does not repeat its announcement.
        Err(_) if is_preparing_for_shutdown(&mut bus)? => {
            let _ = announcements.send(Announcement::AlreadyShuttingDown);
            None
        }
        Err(error) => return Err(error),
    };
    loop {
        let Some(begins) = parse_announcement(&receive(&mut bus)?) else { continue };
        let announcement = if begins {
            inhibitor.take().map(Announcement::ShutdownBegins)
        } else {
            inhibitor = Some(inhibit(&mut bus)?);
            Some(Announcement::ShutdownCancelled)
        };
        if announcement.is_some_and(|announcement| announcements.send(announcement).is_err()) {
            return Ok(());
        }
    }
}

/// Parses `PrepareForShutdown`: `true` if a shutdown begins, and `false` if it is cancelled. Other messages give
/// `None`.
fn parse_announcement(message: &Message) -> Option<bool> {
    if message.member().is_none_or(|member| member.to_bytes() != ANNOUNCEMENT.as_bytes()) {
        return None;
    }
    message.clone().iter().ok()?.next().ok()?
}

fn is_preparing_for_shutdown(bus: &mut Bus) -> systemd::Result<bool> {
    let mut request = bus.new_method_call(LOGIND, OBJECT, "org.freedesktop.DBus.Properties", "Get")?;
    request.append(MANAGER)?;
    request.append("PreparingForShutdown")?;
    let mut reply = call(&mut request)?;
    let mut values = reply.iter()?;
    values.enter_container(ContainerType::Variant, "b")?;
    Ok(values.next()? == Some(true))
}

fn inhibit(bus: &mut Bus) -> systemd::Result<OwnedFd> {
    let mut request = bus.new_method_call(LOGIND, OBJECT, MANAGER, "Inhibit")?;
    for argument in ["shutdown", "belayd", "VMs leave this host first", "delay"] {
        request.append(argument)?;
    }
    let mut reply = call(&mut request)?;
    let descriptor: Option<UnixFd> = reply.iter()?.next()?;
    let UnixFd(number) = descriptor.ok_or_else(|| std::io::Error::other("logind sent no inhibitor"))?;
    duplicate(number)
}

/// Duplicates a descriptor from a D-Bus message, which closes its own copy when it is dropped.
#[allow(unsafe_code)]
fn duplicate(number: i32) -> systemd::Result<OwnedFd> {
    // SAFETY: the caller's message is still open, and with it the descriptor.
    Ok(unsafe { BorrowedFd::borrow_raw(number) }.try_clone_to_owned()?)
}
