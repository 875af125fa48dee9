//! This host's watchdog: it resets the host when the daemon does not feed it any more.
//!
//! The engine decides when to arm, to feed and to disarm it (`engine/src/node/lease.rs`). systemd keeps a copy of the
//! descriptor for the next daemon. Another copy outlasts the service (`holder.rs`), because closing the last one feeds the
//! device.
//!
//! What must never happen here: a feeding without a fresh proof, or a longer timeout than the other hosts know. Only
//! [`Watchdog::feed`] feeds, and [`Watchdog::arm`] when it first answers a question, while no other host relies on the device.

mod device;
mod driver;
mod holder;
mod late_feeding;
pub(crate) mod note;
pub(crate) mod outlived;
#[cfg(test)]
mod tests;
pub(crate) mod trial;

use crate::shell::now;
use belay_proto::{Index, Span};
use belay_system::UnfitWatchdog;
use device::Device;
use holder::Holder;
use late_feeding::KillTimer;
use sd_notify::NotifyState;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The name under which systemd keeps the descriptor.
const KEPT_AS: &str = "watchdog";

/// The time that members need after a change of membership until they feed again: they compare their states and exchange two
/// signs of life.
const FEEDS_AGAIN_WITHIN: Duration = Duration::from_secs(2);

/// The pause before a device is opened again that could not be set up.
const RETRY_MS: u64 = 30_000;

/// The pause between two attempts to load a driver.
const LOAD_AGAIN_MS: u64 = 600_000;

/// The pause between two requests for a new question.
const ASK_AGAIN_MS: u64 = 1000;

/// How late a reset may be before the device counts as broken. The other hosts wait at least 0.5 s longer than it should take.
const LATE_AFTER: Duration = Duration::from_millis(300);

/// Why the device is not armed. Each text follows the name of the device.
#[derive(Debug, thiserror::Error)]
enum WatchdogError {
    #[error(transparent)]
    Unfit(#[from] UnfitWatchdog),
    #[error("stops when it is closed, so it may never reset the host: load another driver")]
    StopsWhenClosed,
    #[error("cannot wait {0}, which healthy hosts need after a loss: load another driver, or shorten corosync's token")]
    TooShort(Span),
    #[error("does not work: {0}")]
    Io(#[from] io::Error),
    #[error("does not work: {0}")]
    Call(#[from] nix::Error),
}

/// The timeout that the device should have, in whole seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Need {
    /// A shorter one resets healthy hosts.
    least: Duration,
    wanted: Duration,
}

impl Need {
    /// `settles` is the time that the ring needs to notice a lost host. Meanwhile healthy hosts get no proof.
    pub(crate) fn new(configured: Span, settles: Duration) -> Self {
        let whole = |time: Span| Duration::from_secs(time.0.div_ceil(1000));
        let least = whole((settles + FEEDS_AGAIN_WITHIN).into());
        Self { least, wanted: whole(configured).max(least) }
    }
}

/// The earliest and the latest reset after a feeding.
#[derive(Clone, Copy, Debug)]
struct Times {
    timeout: Duration,
    resets_within: Duration,
}

/// The device, and what the daemon knows of it.
#[derive(Debug)]
pub(crate) struct Watchdog {
    path: PathBuf,
    armed: Option<Armed>,
    /// `None` without systemd.
    holder: Option<Holder>,
    /// Why it cannot be used. Each reason is logged once.
    trouble: String,
    retry_ms: u64,
    load_again_ms: u64,
    /// The question that a former daemon has answered, if this one cannot go on with its device, and when to say so again.
    unanswered: Option<(Index, u64)>,
}

#[derive(Debug)]
struct Armed {
    device: Device,
    timer: KillTimer,
    /// `None` while the device has the timeout that a former daemon set.
    answer: Option<Answer>,
    fed_ms: u64,
    /// The warning before the reset was given.
    warned: bool,
    /// When the device was last set up, or a proof allowed a feeding; `None` once the host has outlived that feeding. Unlike
    /// `fed_ms`, this clock stops while the host is suspended, as the device does.
    renewed: Option<Instant>,
}

impl Armed {
    fn new(device: Device, timer: KillTimer) -> Self {
        Self { device, timer, answer: None, fed_ms: now().mono_ms, warned: false, renewed: Some(Instant::now()) }
    }
}

/// How the device was set up for one question of the cluster.
#[derive(Clone, Copy, Debug)]
struct Answer {
    asked: Index,
    wanted: Duration,
    times: Times,
    ask_again_ms: u64,
}

impl Watchdog {
    /// Takes over the device if a former daemon has armed it. A program that starts before this call inherits the device.
    pub(crate) fn new(path: PathBuf) -> Self {
        let kept = sd_notify::listen_fds_with_names().into_iter().flatten().find(|(_, name)| name == KEPT_AS);
        let armed = kept.and_then(|(descriptor, _)| {
            Some(Armed { warned: true, ..Armed::new(Device::inherited(descriptor).ok()?, KillTimer::new().ok()?) })
        });
        if armed.is_some() {
            tracing::info!(
                "the watchdog is still armed; this daemon feeds it as soon as a majority counts on this host"
            );
        }
        let folder = std::env::var_os("NOTIFY_SOCKET").and(std::env::var_os("RUNTIME_DIRECTORY"));
        let holder = folder.map(|folder| Holder::new(Path::new(&folder)));
        Self { path, armed, holder, trouble: String::new(), retry_ms: 0, load_again_ms: 0, unanswered: None }
    }

    /// Whether the device is missing, and it is time for an attempt to load a driver.
    pub(crate) fn driver_is_due(&mut self) -> bool {
        let is_due = self.load_again_ms <= now().mono_ms && !self.path.exists();
        if is_due {
            self.load_again_ms = now().mono_ms + LOAD_AGAIN_MS;
        }
        is_due
    }

    /// Arms the device for this question, if that is not done yet. Returns the longest time from a feeding to the reset.
    pub(crate) fn arm(&mut self, asked: Index, need: Need) -> Option<Span> {
        self.unanswered = None;
        // The members may rely on the first answer already.
        if let Some(answer) = self.armed.as_ref().and_then(|armed| armed.answer).filter(|answer| answer.asked == asked)
        {
            return Some(answer.times.resets_within.into());
        }
        if now().mono_ms < self.retry_ms {
            return None;
        }
        match self.try_to_arm(asked, need) {
            Ok(times) => {
                self.trouble.clear();
                Some(times.resets_within.into())
            }
            Err(error) => {
                self.complain(format!("this host cannot use its watchdog: {} {error}", self.path.display()));
                // Opening has armed it. A device that cannot be disarmed stays open, so that it is still fed.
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

    /// The members rely on the answer of a former daemon, so the device keeps its timeout. Without the device, the cluster has to ask
    /// anew.
    pub(crate) fn go_on(&mut self, asked: Index, resets_within: Span) {
        let Some((timeout, armed)) =
            self.armed.as_mut().and_then(|armed| Some((armed.device.timeout(resets_within.into()).ok()?, armed)))
        else {
            return self.unanswered = Some((asked, 0));
        };
        let times = Times { timeout, resets_within: resets_within.into() };
        armed.answer = Some(Answer { asked, wanted: timeout, times, ask_again_ms: 0 });
    }

    /// Logs a warning, unless it was the last one.
    pub(crate) fn complain(&mut self, trouble: String) {
        if trouble != self.trouble {
            tracing::warn!("{trouble}");
            self.trouble = trouble;
        }
    }

    fn try_to_arm(&mut self, asked: Index, need: Need) -> Result<Times, WatchdogError> {
        let armed = self.armed.take().map_or_else(|| self.open(), Ok)?;
        let armed = self.armed.insert(armed);
        if let Some(holder) = &self.holder {
            holder.hold(armed.device.as_fd())?;
        }
        let times = armed.device.start(need)?;
        armed.renewed = Some(Instant::now());
        armed.fed_ms = now().mono_ms;
        armed.answer = Some(Answer { asked, wanted: need.wanted, times, ask_again_ms: 0 });
        Ok(times)
    }

    fn open(&self) -> Result<Armed, WatchdogError> {
        let timer = KillTimer::new()?;
        self.release();
        let device = Device::open(&self.path)?;
        keep(&device);
        Ok(Armed::new(device, timer))
    }

    /// Ends the holder. Returns whether there was one.
    fn release(&self) -> bool {
        self.holder.as_ref().is_some_and(Holder::release)
    }

    /// The question that the cluster has to ask anew, because the device needs another timeout now.
    pub(crate) fn outdated(&mut self, need: Need) -> Option<Index> {
        if let Some((asked, again_ms)) = self.unanswered.as_mut().filter(|(_, again_ms)| *again_ms <= now().mono_ms) {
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

    /// Feeds the device, but not after this time of the monotonic clock. Returns whether the reset was announced before.
    pub(crate) fn feed(&mut self, until_ms: u64) -> bool {
        let Some(armed) = &mut self.armed else { return false };
        if now().mono_ms >= until_ms {
            return false;
        }
        let fed = armed.timer.within(until_ms, || armed.device.feed());
        // Even if the feeding has failed, a majority counts on this host, so no other host starts its VMs.
        armed.renewed = Some(Instant::now());
        match fed {
            Ok(Ok(())) => {
                armed.fed_ms = now().mono_ms;
                std::mem::take(&mut armed.warned)
            }
            Ok(Err(error)) => {
                tracing::error!("cannot feed the watchdog: {error}");
                false
            }
            Err(error) => {
                tracing::error!("cannot feed the watchdog without a timer: {error}");
                false
            }
        }
    }

    /// Disarms the device. No other host relies on it any more.
    pub(crate) fn disarm(&mut self) {
        self.unanswered = None;
        let device = match self.armed.take() {
            Some(armed) => Ok(armed.device),
            // The service was stopped while the device was armed.
            None if self.release() => Device::open(&self.path),
            None => return,
        };
        match device.and_then(|device| Ok(device.disarm()?)) {
            Ok(()) => tracing::info!("the watchdog is disarmed"),
            Err(error) => tracing::error!("cannot disarm the watchdog, which may reset this host: {error}"),
        }
        self.release();
        if let Err(error) = sd_notify::notify(&[NotifyState::FdStoreRemove, NotifyState::FdName(KEPT_AS)]) {
            tracing::debug!("cannot tell systemd to close the watchdog: {error}");
        }
    }

    /// How long until the warning before a reset is due, on the monotonic clock; `None` if none is due.
    pub(crate) fn warns_in(&self) -> Option<Duration> {
        let armed = self.armed.as_ref().filter(|armed| !armed.warned)?;
        let at = Duration::from_millis(armed.fed_ms) + armed.answer?.times.timeout * 2 / 3;
        Some(at.saturating_sub(Duration::from_millis(now().mono_ms)))
    }

    /// When a working device will certainly have reset this host. `None` unless the device is known to be armed, and with
    /// which timeout: a former daemon may have disarmed the one that this daemon has inherited.
    pub(crate) fn overdue_at(&self) -> Option<Instant> {
        let armed = self.armed.as_ref()?;
        armed.renewed?.checked_add(armed.answer?.times.resets_within + LATE_AFTER)
    }

    /// Notes that the host has outlived the device. [`Watchdog::overdue_at`] is then `None` until the next feeding.
    pub(crate) fn note_outlived(&mut self) {
        if let Some(armed) = &mut self.armed {
            (armed.renewed, armed.warned) = (None, true);
        }
    }

    /// Notes that the warning is given. Returns how long ago the device was fed, and when it resets the host.
    pub(crate) fn warn(&mut self) -> Option<(Span, Span)> {
        let armed = self.armed.as_mut().filter(|armed| !armed.warned)?;
        armed.warned = true;
        let since = Duration::from_millis(now().mono_ms.saturating_sub(armed.fed_ms));
        Some((since.into(), armed.answer?.times.timeout.saturating_sub(since).into()))
    }
}

/// Leaves a copy of the descriptor to systemd. Without systemd, the device stays armed when the daemon dies, and the next one
/// opens it again.
fn keep(device: &Device) {
    let state = [NotifyState::FdStore, NotifyState::FdName(KEPT_AS)];
    if let Err(error) = sd_notify::notify_with_fds(&state, &[device.as_fd()]) {
        tracing::debug!("cannot leave the watchdog to systemd: {error}");
    }
}
