//! Tells systemd that the daemon is ready, alive or stopping, and what it is doing.
//!
//! Only the main loop resets the watchdog. If the loop hangs, systemd restarts the daemon (sd_notify(3),
//! sd_watchdog_enabled(3)).

use belay_engine::node::Summary;
use belay_proto::control::Phase;
use belay_system::program::{Ended, Program};
use sd_notify::NotifyState;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

/// How often the status line is updated, unless the watchdog needs a shorter interval.
const PULSE: Duration = Duration::from_secs(5);

/// How much time the daemon asks for while it loads its state, and while its VMs leave. It asks again with each pulse, so
/// `TimeoutStartSec` and `TimeoutStopSec` need not fit the configuration.
const MORE_TIME: Duration = Duration::from_secs(60);
/// A daemon that loads its state for longer hangs, and asks for no more time.
const LOADS_WITHIN: Duration = Duration::from_secs(15 * 60);
/// How long systemd may take to say whether the host shuts down.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The same for an order to shut it down.
const ACCEPTS_WITHIN: Duration = Duration::from_secs(120);

/// The connection to systemd. Does nothing when the daemon runs without systemd.
pub(super) struct Systemd {
    watchdog: Option<Duration>,
    shown: String,
}

impl Systemd {
    pub(super) fn new() -> Self {
        Self { watchdog: sd_notify::watchdog_enabled(), shown: String::new() }
    }

    /// How often to call [`Systemd::alive`]: three times within the watchdog's limit.
    pub(super) fn pulse(&self) -> Duration {
        self.watchdog.map_or(PULSE, |limit| (limit / 3).min(PULSE))
    }

    pub(super) fn ready(&self) {
        tell(&[NotifyState::Ready]);
    }

    /// `detail` is the cluster's sentence about a host that leaves.
    pub(super) fn alive(&mut self, summary: Summary, detail: &str) {
        if self.watchdog.is_some() {
            tell(&[NotifyState::Watchdog]);
        }
        let text = line(summary, detail);
        if text != self.shown {
            tell(&[NotifyState::Status(&text)]);
            self.shown = text;
        }
    }

    pub(super) fn stopping(&self) {
        tell(&[NotifyState::Stopping]);
    }

    /// Keeps systemd from killing a daemon whose VMs are still leaving.
    pub(super) fn needs_time(&self) {
        tell(&[more_time()]);
    }
}

fn more_time() -> NotifyState<'static> {
    NotifyState::ExtendTimeoutUsec(u32::try_from(MORE_TIME.as_micros()).unwrap_or(u32::MAX))
}

/// Keeps systemd from killing a daemon that loads a large state. Ends when the sender of `loaded` is dropped.
pub(super) async fn extend_start(mut loaded: watch::Receiver<()>) {
    let began = Instant::now();
    while timeout(PULSE, loaded.changed()).await.is_err() && began.elapsed() < LOADS_WITHIN {
        tell(&[NotifyState::Status("loading its state"), more_time()]);
    }
}

/// Whether systemd runs this daemon as a service.
pub(super) fn is_present() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Whether the host shuts down, and not only this daemon. `systemctl` needs no D-Bus, which may have stopped already.
pub(super) async fn host_shuts_down() -> bool {
    if !is_present() {
        return false;
    }
    match systemctl(&["is-system-running"], ANSWER_WITHIN).await {
        Ok(answer) => answer.stdout.trim() == "stopping",
        Err(error) => {
            tracing::warn!("cannot ask systemd whether this host shuts down, so its VMs stay: {error}");
            false
        }
    }
}

/// Begins an orderly shutdown of the host. A program that blocks shutdowns would only lose its power.
pub(super) async fn power_off() -> std::io::Result<()> {
    let Err(error) = order(&["poweroff", "--ignore-inhibitors"]).await else { return Ok(()) };
    // Newer versions of logind ask polkit before they ignore an inhibitor, also for root.
    tracing::warn!("logind does not shut this host down, so systemd is asked: {error}");
    order(&["start", "--no-block", "--job-mode=replace-irreversibly", "poweroff.target"]).await
}

/// Begins an orderly restart of the host, unless a program blocks that.
pub(super) async fn reboot() -> std::io::Result<()> {
    order(&["reboot", "--check-inhibitors=yes"]).await
}

/// Restarts the daemon of libvirt that runs. A pattern matches only loaded units, and a stopped one stays so.
pub(super) async fn restart_libvirt() -> std::io::Result<()> {
    order(&["try-restart", "--no-block", "libvirt[d].service", "virtqemu[d].service"]).await
}

/// Has no effect while the unit runs.
pub(super) async fn start_patch_unit() -> std::io::Result<()> {
    order(&["start", "--no-block", "belay-patch.service"]).await
}

pub(super) async fn load_watchdog_driver() -> std::io::Result<()> {
    order(&["start", "belay-watchdog-driver.service"]).await
}

async fn order(arguments: &[&str]) -> std::io::Result<()> {
    let ended = systemctl(arguments, ACCEPTS_WITHIN).await?;
    if ended.status.success() { Ok(()) } else { Err(std::io::Error::other(ended.stderr.trim())) }
}

async fn systemctl(arguments: &[&str], limit: Duration) -> std::io::Result<Ended> {
    let program = Program::new("systemctl", limit).args(arguments);
    let (tell, ended) = oneshot::channel();
    // The runtime would wait for one of its own blocking threads when the daemon ends.
    std::thread::Builder::new().name("systemctl".into()).spawn(move || tell.send(program.run()))?;
    ended.await.map_err(std::io::Error::other)?.map_err(std::io::Error::other)
}

fn line(summary: Summary, detail: &str) -> String {
    let Summary { phase, quorate, members, online, services_here } = summary;
    let phase = match phase {
        Phase::Joining => "joining",
        Phase::Synchronising => "synchronising",
        Phase::Working if quorate => "quorate",
        Phase::Working => "inquorate",
        Phase::Leaving if detail.is_empty() => "leaving",
        Phase::Leaving => return detail.to_owned(),
    };
    let vms = if services_here == 1 { "VM" } else { "VMs" };
    format!("{phase}, {online} of {members} members online, {services_here} {vms} here")
}

fn tell(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::debug!("cannot notify systemd: {error}");
    }
}
