//! Models hardware watchdogs. Each resets its host unless it is fed within its timeout, even while the daemon or the
//! whole host hangs.
//!
//! A daemon that dies leaves its watchdog armed, and the next daemon takes it over.

use crate::sim::{DaemonEvent, Sim, SimEvent, WorldEvent};
use belay_proto::entry::EntryPayload;
use belay_proto::{Index, NodeId, Span};

#[derive(Clone, Debug, Default)]
pub(crate) struct SimWatchdog {
    armed: bool,
    /// It never resets its host, as with `soft_noboot`.
    pub(crate) is_broken: bool,
    timeout: Span,
    /// The entry that requested the current timeout.
    asked: Index,
    /// Increases with each feeding and on disarming, which invalidates pending `NotFed` events.
    fed: u64,
}

impl Sim {
    pub(crate) fn arm_watchdog(&mut self, host: NodeId, asked: Index, timeout: Span) {
        // The simulated ring takes up to 6 s to notice a lost host. Some runs get a shorter timeout than that, so that
        // healthy hosts are reset too.
        let settles = if self.shape.conf_text.is_some() { 8000 } else { self.rng.range(5000, 10_000) };
        let Some(watchdog) = self.hosts.get_mut(&host).and_then(|h| h.watchdog.as_mut()) else { return };
        let grows = std::mem::replace(&mut watchdog.asked, asked) != asked && timeout > watchdog.timeout;
        if !std::mem::replace(&mut watchdog.armed, true) || grows {
            watchdog.timeout = timeout.max(Span(settles));
            self.feed_watchdog(host, u64::MAX);
        }
        let timeout = self.hosts.get(&host).and_then(|h| h.watchdog.as_ref()).map_or(timeout, |w| w.timeout);
        self.daemon_after(host, 1, DaemonEvent::WatchdogIsArmed(asked, timeout));
    }

    /// Checks that the watchdog is still armed as a previous daemon reported, because the members rely on that as proof
    /// (S2).
    pub(crate) fn keep_watchdog(&mut self, host: NodeId, asked: Index, resets_within: Span) {
        let watchdog = self.hosts.get(&host).and_then(|h| h.watchdog.as_ref());
        match watchdog.filter(|watchdog| watchdog.armed && watchdog.timeout <= resets_within) {
            Some(it) => self.daemon_after(host, 1, DaemonEvent::WatchdogIsArmed(asked, it.timeout)),
            None => self.report_violation(
                "S2",
                format!("the members rely on the watchdog of node{host}, which is {watchdog:?}"),
            ),
        }
    }

    pub(crate) fn has_armed_watchdog(&self, host: NodeId) -> bool {
        self.hosts.get(&host).and_then(|h| h.watchdog.as_ref()).is_some_and(|watchdog| watchdog.armed)
    }

    pub(crate) fn disarm_watchdog(&mut self, host: NodeId) {
        if let Some(watchdog) = self.hosts.get_mut(&host).and_then(|h| h.watchdog.as_mut()) {
            watchdog.armed = false;
            watchdog.fed += 1;
        }
    }

    pub(crate) fn feed_watchdog(&mut self, host: NodeId, until_ms: u64) {
        let late = self.now_of(host).mono_ms > until_ms;
        let Some(watchdog) = self.hosts.get_mut(&host).and_then(|h| h.watchdog.as_mut()) else { return };
        if watchdog.armed && !late {
            watchdog.fed += 1;
            let SimWatchdog { fed, timeout, asked, .. } = *watchdog;
            self.after(timeout.0, SimEvent::World(WorldEvent::NotFed(host, fed)));
            self.review_watchdog(host, asked, timeout);
        }
    }

    /// Asks the cluster to request a new arming if `cluster.conf` has a longer timeout than the device.
    fn review_watchdog(&mut self, host: NodeId, asked: Index, timeout: Span) {
        let state = self.daemon(host).map(|daemon| daemon.node.state());
        if state.and_then(|state| state.config()).is_some_and(|config| config.fence_daemon.watchdog_timeout > timeout) {
            self.report(host, EntryPayload::WatchdogOutdated { asked });
        }
    }

    /// Resets the host, unless its watchdog has been fed or disarmed since the feeding number `fed`.
    pub(crate) fn not_fed(&mut self, host: NodeId, fed: u64) {
        let Some(h) = self.hosts.get_mut(&host) else { return };
        let Some(watchdog) = h.watchdog.as_mut().filter(|watchdog| watchdog.fed == fed && !watchdog.is_broken) else {
            return;
        };
        if std::mem::take(&mut watchdog.armed) {
            self.check_reset(host);
            self.power_off(host, "is reset by its watchdog");
            // In a scenario a host boots only when the file says so.
            if self.shape.conf_text.is_none() {
                let boots = self.rng.range(5000, 30_000);
                self.after(boots, SimEvent::World(WorldEvent::PowerOn(host)));
            }
        }
        // The expired timeout is also proof if the host had lost power before it.
        if self.facts.off.contains(&host) {
            self.facts.proven_off(host);
        }
    }

    /// A host without power has no armed watchdog any more.
    pub(crate) fn watchdog_ends(&mut self, host: NodeId) {
        if let Some(watchdog) = self.hosts.get_mut(&host).and_then(|h| h.watchdog.as_mut()) {
            watchdog.armed = false;
        }
    }
}
