//! Self-fencing: operates the watchdog device, which resets this host when the daemon stops feeding it.
//!
//! The other hosts restart this host's VMs once its watchdog must have fired, without any confirmation. The engine
//! decides when to arm, feed and disarm the device, and `engine/src/node/tasks/lease.rs` explains why that is safe.
//! This module has to uphold two assumptions of that argument:
//!
//! 1. The device is fed only until the time that the node names, which follows from its lease.
//! 2. Its timeout is never longer than the one that the node was told.
//!
//! # Arming
//!
//! 1. The cluster state asks this host to arm its watchdog. The request is identified by the index of its entry,
//!    `asked`.
//! 2. [`Watchdog::arm`] opens the device and sets the timeout. That also feeds it, which is safe because no host relies
//!    on the device until the request is answered.
//! 3. The host reports the longest time from a feeding to the reset, which depends on the driver (`driver`). From then
//!    on the others rely on that time, and only [`Watchdog::feed`] feeds the device.
//!
//! The timeout is never changed under a request that has been answered. If the device needs another one, the host
//! reports the request as outdated, and the cluster makes a new one.
//!
//! # Unintended feeding
//!
//! * The daemon may stall between checking the lease and writing to the device. A kernel timer kills it in that case
//!   (`late_feeding`).
//! * The kernel feeds an armed device when its last descriptor is closed, and when it is opened. So systemd's file
//!   descriptor store keeps it open while the daemon restarts, and a helper process keeps it open after the service has
//!   stopped (`holder`).
//!
//! If the device fails to reset the host, the daemon kills the protected VMs as a last resort (`failed_reset`).

mod device;
mod driver;
pub(crate) mod failed_reset;
mod holder;
mod late_feeding;
pub(crate) mod reset_reason;
#[cfg(test)]
mod tests;
pub(crate) mod trial;

use crate::shell::clock::now;
use belay_proto::{Index, Span};
pub(crate) use device::RequiredTimeout;
use device::{Device, Times};
use driver::WatchdogError;
use holder::Holder;
use late_feeding::KillTimer;
use sd_notify::NotifyState;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The name of the descriptor in systemd's file descriptor store.
const KEPT_AS: &str = "watchdog";

/// The delay before retrying a device that could not be set up.
const RETRY_MS: u64 = 30_000;

/// The interval between attempts to load a driver.
const LOAD_AGAIN_MS: u64 = 600_000;

/// The interval at which an outdated request is reported, until the cluster makes a new one.
const ASK_AGAIN_MS: u64 = 1000;

/// How late a reset may be before the device is considered broken. This is within the margin of at least 0.5 s that the
/// other hosts add before they restart this host's VMs.
const LATE_AFTER: Duration = Duration::from_millis(300);

/// This host's watchdog device, armed or not.
#[derive(Debug)]
pub(crate) struct Watchdog {
    path: PathBuf,
    armed: Option<Armed>,
    /// `None` if the daemon does not run under systemd.
    holder: Option<Holder>,
    /// The last warning about the device, kept so that it is not logged repeatedly.
    last_warning: String,
    retry_ms: u64,
    load_again_ms: u64,
    /// A request that an earlier daemon answered, but whose device this daemon has not inherited or cannot query, and
    /// the time at which to report it as outdated again.
    not_inherited: Option<(Index, u64)>,
}

#[derive(Debug)]
struct Armed {
    device: Device,
    timer: KillTimer,
    /// `None` while the timeout is unknown: the device was inherited and is not matched to a request yet, or setting it
    /// up has failed.
    answer: Option<Arming>,
    fed_ms: u64,
    /// Whether the warning about the coming reset has been given, or is suppressed.
    warned: bool,
    /// When the device was last set up or fed under a lease. `None` once the host has survived the resulting deadline.
    ///
    /// Unlike `fed_ms`, this uses a clock that stops while the host is suspended, as the device's timer does.
    renewed: Option<Instant>,
}

impl Armed {
    fn new(device: Device, timer: KillTimer) -> Self {
        Self { device, timer, answer: None, fed_ms: now().mono_ms, warned: false, renewed: Some(Instant::now()) }
    }
}

/// How the device was set up for the arming request at index `asked`.
#[derive(Clone, Copy, Debug)]
struct Arming {
    asked: Index,
    wanted: Duration,
    times: Times,
    ask_again_ms: u64,
}

impl Watchdog {
    /// Takes over the device from systemd if an earlier daemon left it armed.
    ///
    /// Call this before running any other program, which would otherwise inherit the descriptor.
    pub(crate) fn new(path: PathBuf) -> Self {
        let kept = sd_notify::listen_fds_with_names().into_iter().flatten().find(|(_, name)| name == KEPT_AS);
        let armed = kept.and_then(|(descriptor, _)| {
            Some(Armed { warned: true, ..Armed::new(Device::inherited(descriptor).ok()?, KillTimer::new().ok()?) })
        });
        if armed.is_some() {
            tracing::info!(
                "the watchdog is still armed; belayd feeds it as soon as a majority of the cluster acknowledges this \
                 host's heartbeats, and otherwise it resets this host"
            );
        }
        let folder = std::env::var_os("NOTIFY_SOCKET").and(std::env::var_os("RUNTIME_DIRECTORY"));
        let holder = folder.map(|folder| Holder::new(Path::new(&folder)));
        Self { path, armed, holder, last_warning: String::new(), retry_ms: 0, load_again_ms: 0, not_inherited: None }
    }

    /// Whether the device is missing and the next attempt to load a driver is due.
    pub(crate) fn driver_is_due(&mut self) -> bool {
        let is_due = self.load_again_ms <= now().mono_ms && !self.path.exists();
        if is_due {
            self.load_again_ms = now().mono_ms + LOAD_AGAIN_MS;
        }
        is_due
    }

    /// Arms the device for this request, unless that is already done.
    ///
    /// Returns the longest time from a feeding to the reset, or `None` if the device cannot be armed now.
    pub(crate) fn arm(&mut self, asked: Index, need: RequiredTimeout) -> Option<Span> {
        self.not_inherited = None;
        // The node repeats the request until the state has recorded the answer. Other members may already rely on the
        // first answer, so the device must not be set up, and thereby fed, a second time.
        if let Some(answer) = self.armed.as_ref().and_then(|armed| armed.answer).filter(|answer| answer.asked == asked)
        {
            return Some(answer.times.resets_within.into());
        }
        if now().mono_ms < self.retry_ms {
            return None;
        }
        match self.try_to_arm(asked, need) {
            Ok(times) => {
                self.last_warning.clear();
                Some(times.resets_within.into())
            }
            Err(error) => {
                self.complain(format!("this host cannot use its watchdog: {} {error}", self.path.display()));
                // Opening the device has armed it, so disarm it again. If that fails, keep it open, so that it is still
                // fed and does not reset a healthy host.
                if let Some(armed) = &mut self.armed {
                    armed.answer = None;
                    if armed.device.disarm().is_ok() {
                        self.disarm();
                    }
                    self.retry_ms = now().mono_ms + RETRY_MS;
                }
                None
            }
        }
    }

    /// Continues with the device as an earlier daemon armed it, without changing the timeout that the other members
    /// rely on. Returns the longest time from a feeding to the reset. The rest of `reported` is the ride-out time.
    ///
    /// If this daemon has not inherited the device, `outdated` reports the request, so that the cluster makes a new
    /// one.
    pub(crate) fn resume_inherited(&mut self, asked: Index, reported: Span) -> Option<Span> {
        let Some((times, armed)) =
            self.armed.as_mut().and_then(|it| Some((it.device.times(reported.into()).ok()?, it)))
        else {
            self.not_inherited = Some((asked, 0));
            return None;
        };
        armed.answer = Some(Arming { asked, wanted: times.timeout, times, ask_again_ms: 0 });
        Some(times.resets_within.into())
    }

    /// Logs a warning, unless it repeats the previous one.
    fn complain(&mut self, warning: String) {
        if warning != self.last_warning {
            tracing::warn!("{warning}");
            self.last_warning = warning;
        }
    }

    fn try_to_arm(&mut self, asked: Index, need: RequiredTimeout) -> Result<Times, WatchdogError> {
        let armed = self.armed.take().map_or_else(|| self.open(), Ok)?;
        let armed = self.armed.insert(armed);
        if let Some(holder) = &self.holder {
            holder.hold(armed.device.as_fd())?;
        }
        let times = armed.device.start(need)?;
        armed.renewed = Some(Instant::now());
        armed.fed_ms = now().mono_ms;
        armed.answer = Some(Arming { asked, wanted: need.wanted, times, ask_again_ms: 0 });
        Ok(times)
    }

    fn open(&self) -> Result<Armed, WatchdogError> {
        // The kernel allows only one open of the device, and the holder of a stopped service may still have it.
        let timer = KillTimer::new()?;
        self.release_holder();
        let device = Device::open(&self.path)?;
        store_descriptor(&device);
        Ok(Armed::new(device, timer))
    }

    /// Terminates the holder process, and returns whether there was one.
    fn release_holder(&self) -> bool {
        self.holder.as_ref().is_some_and(Holder::release)
    }

    /// Returns the request that the cluster must replace with a new one, because the device needs another timeout or
    /// was not inherited. Returns it at most once per `ASK_AGAIN_MS`.
    pub(crate) fn outdated(&mut self, need: RequiredTimeout) -> Option<Index> {
        if let Some((asked, again_ms)) = self.not_inherited.as_mut().filter(|(_, again_ms)| *again_ms <= now().mono_ms)
        {
            *again_ms = now().mono_ms + ASK_AGAIN_MS;
            return Some(*asked);
        }
        let answer = self.armed.as_mut()?.answer.as_mut()?;
        let fits = answer.wanted == need.wanted && answer.times.timeout >= need.least;
        if fits || now().mono_ms < answer.ask_again_ms {
            return None;
        }
        answer.ask_again_ms = now().mono_ms + ASK_AGAIN_MS;
        Some(answer.asked)
    }

    /// Feeds the device, unless the monotonic clock has reached `until_ms`.
    ///
    /// Returns `true` if this feeding averts a reset that had been announced, so that the caller can withdraw the
    /// warning.
    pub(crate) fn feed(&mut self, until_ms: u64) -> bool {
        let Some(armed) = &mut self.armed else { return false };
        if now().mono_ms >= until_ms {
            return false;
        }
        let fed = armed.timer.within(until_ms, || armed.device.feed());
        // Even if the write has failed, this host may still feed, so no other host is about to start its VMs. They must
        // not be killed for an overdue reset.
        armed.renewed = Some(Instant::now());
        match fed {
            Ok(Ok(())) => {
                armed.fed_ms = now().mono_ms;
                std::mem::take(&mut armed.warned)
            }
            Ok(Err(error)) => {
                tracing::error!(
                    "cannot feed the watchdog, which resets this host unless a later attempt succeeds: {error}"
                );
                false
            }
            Err(error) => {
                tracing::error!(
                    "cannot set the timer that belayd needs to feed the watchdog safely, so the watchdog may reset \
                     this host: {error}"
                );
                false
            }
        }
    }

    /// Disarms the device. The node asks for this only when no other host relies on it any more.
    pub(crate) fn disarm(&mut self) {
        self.not_inherited = None;
        let device = match self.armed.take() {
            Some(armed) => Ok(armed.device),
            // This daemon has no descriptor, but a holder exists, so the service was stopped while the device was
            // armed. Reopen the device to disarm it.
            None if self.release_holder() => Device::open(&self.path),
            None => return,
        };
        match device.and_then(|device| Ok(device.disarm()?)) {
            Ok(()) => tracing::info!("the watchdog is disarmed"),
            Err(error) => tracing::error!("cannot disarm the watchdog, which may reset this host: {error}"),
        }
        self.release_holder();
        if let Err(error) = sd_notify::notify(&[NotifyState::FdStoreRemove, NotifyState::FdName(KEPT_AS)]) {
            tracing::debug!("cannot tell systemd to close the watchdog: {error}");
        }
    }

    /// How long until the warning about a coming reset is due, which is after two thirds of the timeout without a
    /// feeding. `None` if no warning is pending.
    pub(crate) fn warns_in(&self) -> Option<Duration> {
        let armed = self.armed.as_ref().filter(|armed| !armed.warned)?;
        let at = Duration::from_millis(armed.fed_ms) + armed.answer?.times.timeout * 2 / 3;
        Some(at.saturating_sub(Duration::from_millis(now().mono_ms)))
    }

    /// The time by which a working device must have reset this host.
    ///
    /// `None` unless the device is known to be armed, and with which timeout. An inherited descriptor alone does not
    /// prove that, because the earlier daemon may have disarmed the device.
    pub(crate) fn overdue_at(&self) -> Option<Instant> {
        let armed = self.armed.as_ref()?;
        armed.renewed?.checked_add(armed.answer?.times.resets_within + LATE_AFTER)
    }

    /// Records that the device has failed to reset the host. [`Watchdog::overdue_at`] is then `None` until the next
    /// feeding.
    pub(crate) fn note_outlived(&mut self) {
        if let Some(armed) = &mut self.armed {
            (armed.renewed, armed.warned) = (None, true);
        }
    }

    /// Marks the warning as given. Returns the time since the last feeding, and the time left until the reset.
    pub(crate) fn warn(&mut self) -> Option<(Span, Span)> {
        let armed = self.armed.as_mut().filter(|armed| !armed.warned)?;
        armed.warned = true;
        let since = Duration::from_millis(now().mono_ms.saturating_sub(armed.fed_ms));
        Some((since.into(), armed.answer?.times.timeout.saturating_sub(since).into()))
    }
}

/// Puts a copy of the descriptor into systemd's file descriptor store, for the next daemon.
///
/// Without systemd, the device is closed but stays armed when the daemon dies, and the next daemon reopens it.
fn store_descriptor(device: &Device) {
    let state = [NotifyState::FdStore, NotifyState::FdName(KEPT_AS)];
    if let Err(error) = sd_notify::notify_with_fds(&state, &[device.as_fd()]) {
        tracing::debug!("cannot leave the watchdog to systemd: {error}");
    }
}
