//! Domain events: callbacks that send libvirt's events as [`Notice`]s to a channel.

use super::states::{name_and_uuid, text};
use crate::log::log;
use std::ffi::{c_char, c_int, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Instant;
use virt::connect::Connect;
use virt::error::Error;
use virt_sys::{virConnectPtr, virDomainPtr};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    Domain {
        name: String,
        uuid: String,
        change: Change,
    },
    /// A barrier: libvirt has delivered all events up to `asked`.
    Flushed {
        asked: Instant,
    },
    /// The connection with this number is closed.
    Closed {
        connection: u64,
        reason: &'static str,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The domain has started. With `arriving`, it is the target of a migration, and stays paused until that has
    /// finished.
    Started { arriving: bool },
    /// Its CPUs are stopped.
    Paused { why: &'static str },
    /// Its CPUs run again.
    Resumed,
    /// The guest is powering itself off (`by_guest`), or QEMU has received a signal.
    ShuttingDown { by_guest: bool },
    /// The domain has stopped.
    Stopped { why: Stopped },
    /// The guest's kernel panicked. `paused` says whether libvirt stopped its CPUs for that.
    Panicked { paused: bool },
    /// The guest rebooted itself.
    Rebooted,
    /// A disk failed.
    IoError { detail: String },
    /// It was defined or undefined, or its devices have changed. It is not necessarily running.
    Redefined,
}

/// libvirt's reason why a domain has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stopped {
    /// A shutdown by the guest, or by a signal to the emulator.
    Shutdown,
    /// It runs on another host now.
    Migrated,
    /// An administrator saved it.
    Saved,
    /// An administrator is reverting it to a snapshot. If the guest was running in that snapshot, a new process
    /// follows.
    Reverted,
    /// Destroyed, crashed, failed.
    Otherwise,
}

/// The data that libvirt passes to a callback.
struct CallbackContext {
    notices: Sender<Notice>,
    connection: u64,
}

/// The callbacks of one connection. Dropping this deregisters them.
pub(crate) struct Subscription {
    connect: Arc<Connect>,
    callbacks: Vec<c_int>,
    watches_close: bool,
}

impl Subscription {
    /// Registers all callbacks. `connection` is the number that [`Notice::Closed`] carries, so that a late notice about
    /// an old connection is not applied to its successor.
    pub(crate) fn new(connect: &Arc<Connect>, connection: u64, notices: &Sender<Notice>) -> Result<Self, Error> {
        let mut this = Self { connect: Arc::clone(connect), callbacks: Vec::new(), watches_close: false };
        let context = || Box::new(CallbackContext { notices: notices.clone(), connection });
        // SAFETY (all of these): each function has the signature that libvirt documents for its event id; the generic
        // type is how libvirt's interface takes all of them, and libvirt casts it back before it calls.
        let lifecycle = unsafe { std::mem::transmute::<Lifecycle, Generic>(on_lifecycle) };
        let io_error = unsafe { std::mem::transmute::<IoError, Generic>(on_io_error) };
        this.register(virt_sys::VIR_DOMAIN_EVENT_ID_LIFECYCLE, lifecycle, context())?;
        let device = unsafe { std::mem::transmute::<Device, Generic>(on_device) };
        let block_job = unsafe { std::mem::transmute::<BlockJob, Generic>(on_block_job) };
        for (event, callback) in [
            (virt_sys::VIR_DOMAIN_EVENT_ID_REBOOT, on_reboot as Generic),
            (virt_sys::VIR_DOMAIN_EVENT_ID_IO_ERROR_REASON, io_error),
            (virt_sys::VIR_DOMAIN_EVENT_ID_DEVICE_ADDED, device),
            (virt_sys::VIR_DOMAIN_EVENT_ID_DEVICE_REMOVED, device),
            (virt_sys::VIR_DOMAIN_EVENT_ID_BLOCK_JOB_2, block_job),
        ] {
            // Some drivers lack these events. Only lifecycle events are required.
            if let Err(error) = this.register(event, callback, context()) {
                log!("note: no events of kind {event} from this hypervisor: {}", error.message());
            }
        }
        this.watch_close(context());
        Ok(this)
    }

    fn register(
        &mut self,
        event: virt_sys::virDomainEventID,
        callback: Generic,
        context: Box<CallbackContext>,
    ) -> Result<(), Error> {
        let opaque = Box::into_raw(context).cast::<c_void>();
        let event = c_int::try_from(event).unwrap_or(c_int::MAX);
        // SAFETY: the connection is alive; a null domain means all of them; `opaque` is a leaked box that libvirt hands
        // to the callback until it hands it to `free_context`, once, after the last callback.
        let id = unsafe {
            let (connect, all) = (self.connect.as_ptr(), std::ptr::null_mut());
            virt_sys::virConnectDomainEventRegisterAny(connect, all, event, Some(callback), opaque, Some(free_context))
        };
        if id < 0 {
            let error = Error::last_error();
            // SAFETY: a registration that failed has not taken the box, and will not free it.
            drop(unsafe { Box::from_raw(opaque.cast::<CallbackContext>()) });
            return Err(error);
        }
        self.callbacks.push(id);
        Ok(())
    }

    fn watch_close(&mut self, context: Box<CallbackContext>) {
        let opaque = Box::into_raw(context).cast::<c_void>();
        // SAFETY: as in `register`.
        let result = unsafe {
            let connect = self.connect.as_ptr();
            virt_sys::virConnectRegisterCloseCallback(connect, Some(on_close), opaque, Some(free_context))
        };
        if result < 0 {
            // SAFETY: as in `register`, libvirt has not taken the box.
            drop(unsafe { Box::from_raw(opaque.cast::<CallbackContext>()) });
        }
        self.watches_close = result >= 0;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        for id in &self.callbacks {
            // SAFETY: `self` keeps the connection alive, and the id comes from this connection.
            unsafe { virt_sys::virConnectDomainEventDeregisterAny(self.connect.as_ptr(), *id) };
        }
        if self.watches_close {
            // SAFETY: as above; the callback is the registered one.
            unsafe { virt_sys::virConnectUnregisterCloseCallback(self.connect.as_ptr(), Some(on_close)) };
        }
    }
}

/// The data of the timer that [`flush`] adds.
struct Flush {
    notices: Sender<Notice>,
    asked: Instant,
}

/// Requests a [`Notice::Flushed`], which arrives after the notices of all events that libvirt has queued so far. That
/// works because libvirt delivers events from a timer of its event loop, and a timer that is added later runs after
/// that one.
pub(crate) fn flush(notices: &Sender<Notice>, asked: Instant) {
    let opaque = Box::into_raw(Box::new(Flush { notices: notices.clone(), asked })).cast::<c_void>();
    // SAFETY: the event loop is registered before anything is watched; `opaque` is a leaked box that libvirt hands to
    // the callback and then, once, to `free_flush`.
    let timer = unsafe { virt_sys::virEventAddTimeout(0, Some(on_flush), opaque, Some(free_flush)) };
    if timer < 0 {
        // SAFETY: a timer that was not added has not taken the box.
        drop(unsafe { Box::from_raw(opaque.cast::<Flush>()) });
    }
}

unsafe extern "C" fn on_flush(timer: c_int, opaque: *mut c_void) {
    let _ = catch_unwind(AssertUnwindSafe(|| {
        // SAFETY: the box leaked in `flush`, not freed before the timer is removed below.
        let flush = unsafe { &*opaque.cast::<Flush>() };
        let _ = flush.notices.send(Notice::Flushed { asked: flush.asked });
    }));
    // SAFETY: the timer is this one; libvirt allows its removal from its own callback.
    unsafe { virt_sys::virEventRemoveTimeout(timer) };
}

/// libvirt calls this when it has removed the timer of a [`Flush`].
unsafe extern "C" fn free_flush(opaque: *mut c_void) {
    // SAFETY: `opaque` is the box leaked in `flush`, and libvirt frees it exactly once.
    let flush = unsafe { Box::from_raw(opaque.cast::<Flush>()) };
    let _ = catch_unwind(AssertUnwindSafe(move || drop(flush)));
}

type Generic = unsafe extern "C" fn(virConnectPtr, virDomainPtr, *mut c_void);
type Lifecycle = unsafe extern "C" fn(virConnectPtr, virDomainPtr, c_int, c_int, *mut c_void) -> c_int;
type Device = unsafe extern "C" fn(virConnectPtr, virDomainPtr, *const c_char, *mut c_void);
type BlockJob = unsafe extern "C" fn(virConnectPtr, virDomainPtr, *const c_char, c_int, c_int, *mut c_void);
type IoError =
    unsafe extern "C" fn(virConnectPtr, virDomainPtr, *const c_char, *const c_char, c_int, *const c_char, *mut c_void);

/// libvirt calls this when it no longer needs a [`CallbackContext`].
unsafe extern "C" fn free_context(opaque: *mut c_void) {
    // SAFETY: `opaque` is the box leaked in `register` or `watch_close`, and libvirt frees it exactly once.
    let context = unsafe { Box::from_raw(opaque.cast::<CallbackContext>()) };
    // A panic must not unwind into C.
    let _ = catch_unwind(AssertUnwindSafe(move || drop(context)));
}

/// Sends a notice about `domain`. Does nothing if the domain has no name or the channel is closed.
///
/// # Safety
/// `domain` must be valid or null, and `opaque` a [`CallbackContext`] that libvirt has not freed yet.
unsafe fn send_notice(domain: virDomainPtr, opaque: *mut c_void, change: impl FnOnce() -> Option<Change>) {
    let _ = catch_unwind(AssertUnwindSafe(|| {
        // SAFETY: the caller guarantees that both are valid during the callback.
        let (context, who) = unsafe { (&*opaque.cast::<CallbackContext>(), name_and_uuid(domain)) };
        if let (Some((name, uuid)), Some(change)) = (who, change()) {
            let _ = context.notices.send(Notice::Domain { name, uuid, change });
        }
    }));
}

unsafe extern "C" fn on_lifecycle(
    _: virConnectPtr,
    domain: virDomainPtr,
    event: c_int,
    detail: c_int,
    opaque: *mut c_void,
) -> c_int {
    // SAFETY: libvirt's arguments, valid for the length of the callback.
    unsafe { send_notice(domain, opaque, || lifecycle(u32::try_from(event).ok()?, u32::try_from(detail).ok()?)) };
    0
}

unsafe extern "C" fn on_reboot(_: virConnectPtr, domain: virDomainPtr, opaque: *mut c_void) {
    // SAFETY: as in `on_lifecycle`.
    unsafe { send_notice(domain, opaque, || Some(Change::Rebooted)) };
}

unsafe extern "C" fn on_io_error(
    _: virConnectPtr,
    domain: virDomainPtr,
    path: *const c_char,
    alias: *const c_char,
    action: c_int,
    reason: *const c_char,
    opaque: *mut c_void,
) {
    // SAFETY: as in `on_lifecycle`; the three texts are C strings or null.
    unsafe {
        send_notice(domain, opaque, || {
            let [path, alias, reason] = [path, alias, reason].map(|p| text(p).filter(|t| !t.is_empty()));
            let paused = u32::try_from(action) == Ok(virt_sys::VIR_DOMAIN_EVENT_IO_ERROR_PAUSE);
            let mut detail = alias.unwrap_or_else(|| "a disk".into());
            for part in [path, reason, paused.then(|| "paused".into())].into_iter().flatten() {
                detail.push(' ');
                detail.push_str(&part);
            }
            Some(Change::IoError { detail })
        });
    }
}

unsafe extern "C" fn on_device(_: virConnectPtr, domain: virDomainPtr, _: *const c_char, opaque: *mut c_void) {
    // SAFETY: as in `on_lifecycle`.
    unsafe { send_notice(domain, opaque, || Some(Change::Redefined)) };
}

/// Reports a completed block job as `Redefined`, because it may have switched a disk to another image.
unsafe extern "C" fn on_block_job(
    _: virConnectPtr,
    domain: virDomainPtr,
    _: *const c_char,
    _: c_int,
    status: c_int,
    opaque: *mut c_void,
) {
    let done = u32::try_from(status) == Ok(virt_sys::VIR_DOMAIN_BLOCK_JOB_COMPLETED);
    // SAFETY: as in `on_lifecycle`.
    unsafe { send_notice(domain, opaque, || done.then_some(Change::Redefined)) };
}

unsafe extern "C" fn on_close(_: virConnectPtr, reason: c_int, opaque: *mut c_void) {
    let _ = catch_unwind(AssertUnwindSafe(|| {
        // SAFETY: as in `send_notice`.
        let context = unsafe { &*opaque.cast::<CallbackContext>() };
        let reason = match u32::try_from(reason) {
            Ok(virt_sys::VIR_CONNECT_CLOSE_REASON_EOF) => "libvirt closed the connection",
            Ok(virt_sys::VIR_CONNECT_CLOSE_REASON_KEEPALIVE) => "libvirt does not answer keepalive messages",
            Ok(virt_sys::VIR_CONNECT_CLOSE_REASON_CLIENT) => "the connection was closed here",
            _ => "the connection to libvirt failed",
        };
        let _ = context.notices.send(Notice::Closed { connection: context.connection, reason });
    }));
}

fn lifecycle(event: u32, detail: u32) -> Option<Change> {
    match event {
        virt_sys::VIR_DOMAIN_EVENT_STARTED if detail == virt_sys::VIR_DOMAIN_EVENT_STARTED_WAKEUP => {
            Some(Change::Resumed)
        }
        virt_sys::VIR_DOMAIN_EVENT_STARTED => {
            Some(Change::Started { arriving: detail == virt_sys::VIR_DOMAIN_EVENT_STARTED_MIGRATED })
        }
        virt_sys::VIR_DOMAIN_EVENT_SUSPENDED => Some(Change::Paused { why: suspended(detail) }),
        virt_sys::VIR_DOMAIN_EVENT_PMSUSPENDED => Some(Change::Paused { why: "pmsuspended" }),
        virt_sys::VIR_DOMAIN_EVENT_CRASHED => {
            Some(Change::Panicked { paused: detail != virt_sys::VIR_DOMAIN_EVENT_CRASHED_CRASHLOADED })
        }
        virt_sys::VIR_DOMAIN_EVENT_RESUMED => Some(Change::Resumed),
        virt_sys::VIR_DOMAIN_EVENT_SHUTDOWN => {
            /// `VIR_DOMAIN_EVENT_SHUTDOWN_GUEST_RESET` of libvirt 12.9: the guest wanted to reboot.
            const RESET: u32 = 3;
            Some(Change::ShuttingDown { by_guest: !matches!(detail, virt_sys::VIR_DOMAIN_EVENT_SHUTDOWN_HOST | RESET) })
        }
        virt_sys::VIR_DOMAIN_EVENT_STOPPED => Some(Change::Stopped {
            why: match detail {
                virt_sys::VIR_DOMAIN_EVENT_STOPPED_SHUTDOWN => Stopped::Shutdown,
                virt_sys::VIR_DOMAIN_EVENT_STOPPED_MIGRATED => Stopped::Migrated,
                virt_sys::VIR_DOMAIN_EVENT_STOPPED_SAVED => Stopped::Saved,
                virt_sys::VIR_DOMAIN_EVENT_STOPPED_FROM_SNAPSHOT => Stopped::Reverted,
                _ => Stopped::Otherwise,
            },
        }),
        virt_sys::VIR_DOMAIN_EVENT_DEFINED | virt_sys::VIR_DOMAIN_EVENT_UNDEFINED => Some(Change::Redefined),
        _ => None,
    }
}

fn suspended(detail: u32) -> &'static str {
    match detail {
        virt_sys::VIR_DOMAIN_EVENT_SUSPENDED_PAUSED => "user",
        virt_sys::VIR_DOMAIN_EVENT_SUSPENDED_MIGRATED => "migration",
        virt_sys::VIR_DOMAIN_EVENT_SUSPENDED_IOERROR => "ioerror",
        virt_sys::VIR_DOMAIN_EVENT_SUSPENDED_WATCHDOG => "watchdog",
        virt_sys::VIR_DOMAIN_EVENT_SUSPENDED_RESTORED => "restored",
        virt_sys::VIR_DOMAIN_EVENT_SUSPENDED_FROM_SNAPSHOT => "snapshot",
        virt_sys::VIR_DOMAIN_EVENT_SUSPENDED_API_ERROR => "api_error",
        virt_sys::VIR_DOMAIN_EVENT_SUSPENDED_POSTCOPY => "postcopy",
        virt_sys::VIR_DOMAIN_EVENT_SUSPENDED_POSTCOPY_FAILED => "postcopy_failed",
        virt_sys::VIR_DOMAIN_EVENT_SUSPENDED_GUEST_SHUTDOWN => "guest_shutdown",
        _ => "unknown",
    }
}
