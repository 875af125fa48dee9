//! The main loop's side of self-fencing, and its other actions that restart something.
//!
//! It computes the watchdog timeout that the ring needs, warns before the watchdog resets this host, and reports the
//! reason after the reboot. It also asks systemd to restart libvirt, reboot the host or start a rolling update.

use super::clock::now;
use super::state::Shell;
use super::{systemd, terminals};
use crate::settings::RingKind;
use crate::watchdog::{RequiredTimeout, failed_reset, reset_reason};
use belay_config::model::WatchdogUse;
use belay_engine::node::Event;
use belay_proto::entry::EntryPayload;
use belay_proto::{Index, Span};
use std::time::Duration;

impl Shell {
    /// Whether this daemon is the systemd service of a real host. In the demo the hosts are processes on a developer's
    /// machine, which must not be rebooted or powered off.
    pub(super) fn is_service_of_a_host(&self) -> bool {
        systemd::is_present() && self.settings.ring == RingKind::Corosync
    }

    pub(super) fn reboot(&self) {
        if !self.is_service_of_a_host() {
            return tracing::warn!(
                "belayd does not reboot this machine, because it is not running under systemd with corosync"
            );
        }
        tokio::spawn(async {
            if let Err(error) = systemd::reboot().await {
                tracing::error!("cannot reboot this host: {error}; run: systemctl reboot");
            }
        });
    }

    pub(super) fn restart_libvirt(&self) {
        // The hook exists exactly if the hypervisor is the system's libvirt, which is the only one with a unit.
        if !self.is_service_of_a_host() || self.hook.is_none() {
            return tracing::warn!(
                "belayd does not restart libvirt: it does so only for the system's libvirt, and only when it runs \
                 under systemd with corosync"
            );
        }
        tokio::spawn(async {
            if let Err(error) = systemd::restart_libvirt().await {
                tracing::error!(
                    "cannot restart libvirt: {error}; run: systemctl restart libvirtd (on RHEL: virtqemud)"
                );
            }
        });
    }

    pub(super) fn start_patch_unit(&self) {
        if !self.is_service_of_a_host() {
            return tracing::warn!(
                "belayd cannot update this machine, because it is not running under systemd with corosync; run: belay \
                 patch --abort"
            );
        }
        tokio::spawn(async {
            if let Err(error) = systemd::start_patch_unit().await {
                tracing::error!("cannot start this host's step of the rolling update (belay patch): {error}");
            }
        });
    }

    /// Has systemd load a watchdog driver if the device is missing, because the daemon's sandbox forbids loading
    /// modules.
    ///
    /// This happens only with `watchdog="fallback"`. The other values are already in use in clusters whose hosts have
    /// never had a driver, and an upgrade must not make those hosts begin to self-fence.
    fn load_watchdog_driver(&mut self) {
        let is_chosen = self.node.state().config().is_some_and(|it| it.fence_daemon.watchdog == WatchdogUse::Fallback);
        if is_chosen && self.is_service_of_a_host() && self.watchdog.driver_is_due() {
            tokio::spawn(async {
                if let Err(error) = systemd::load_watchdog_driver().await {
                    tracing::warn!("no driver for the watchdog was loaded: {error}");
                }
            });
        }
    }

    pub(super) fn arm_watchdog(&mut self, asked: Index, configured: Span) {
        self.load_watchdog_driver();
        let resets_within = self.required_timeout(configured).and_then(|need| self.watchdog.arm(asked, need));
        self.tell_that_armed(asked, resets_within);
    }

    pub(super) fn keep_watchdog(&mut self, asked: Index, reported: Span) {
        let resets_within = self.watchdog.resume_inherited(asked, reported);
        self.tell_that_armed(asked, resets_within);
    }

    fn tell_that_armed(&self, asked: Index, resets_within: Option<Span>) {
        if let Some(resets_within) = resets_within {
            // This fails only if the main loop has exited.
            drop(self.node_events.send(Event::WatchdogIsArmed { asked, resets_within }));
        }
    }

    /// Tells the cluster if the armed watchdog needs another timeout, for example after the token timeout has changed.
    pub(super) fn review_watchdog(&mut self) {
        let state = self.node.state();
        let need = state.config().and_then(|config| self.required_timeout(config.fence_daemon.watchdog_timeout));
        let Some(asked) = need.and_then(|need| self.watchdog.outdated(need)) else { return };
        drop(self.node_events.send(Event::Report(EntryPayload::WatchdogOutdated { asked })));
    }

    /// The timeout that the watchdog needs, or `None` while the ring's timeouts are unknown.
    fn required_timeout(&self, configured: Span) -> Option<RequiredTimeout> {
        let state = self.node.state();
        // If Belay generates `corosync.conf`, allow for a longer token timeout in `cluster.conf` before corosync has
        // reloaded it. The factor is 2.2, because corosync adds 1.2 times the token timeout for consensus.
        let is_generated = state.corosync_file(self.node.identity().node).is_some_and(|file| file.by_hand.is_none());
        let token = if is_generated { state.config().map_or(0, |config| config.totem.token_ms) } else { 0 };
        let settles_after_reload = Duration::from_millis(token.into()) * 22 / 10;
        Some(RequiredTimeout::new(configured, self.ring.settles_within()?.max(settles_after_reload)))
    }

    /// Warns that the watchdog is about to reset this host for lack of a lease, and saves the reason for the next boot.
    pub(super) fn reset_is_near(&mut self) {
        let Some((unfed, left)) = self.watchdog.warn() else { return };
        let since = self.node.unacknowledged_for(now()).unwrap_or(unfed);
        let reason = format!("no majority of the cluster has acknowledged its heartbeats for {since}");
        let text =
            format!("the watchdog resets this host in {left}, unless the host rejoins the cluster by then: {reason}");
        tracing::error!("{text}");
        terminals::tell(&format!("Belay: {text}"));
        reset_reason::write(&self.settings.state_dir, &self.node.identity().boot, &reason);
    }

    /// Kills the protected VMs, because the watchdog should have reset this host by now and the other hosts assume that
    /// it has.
    pub(super) fn reset_is_overdue(&mut self) {
        self.watchdog.note_outlived();
        let state = self.node.state();
        let services = state.config().into_iter().flat_map(|config| config.services.values());
        let uris = services.filter_map(|service| service.kind.agent_uri()).chain([&self.settings.hypervisor]);
        let (uris, spared) =
            (uris.cloned().collect(), state.domains_that_may_outlive_watchdog(self.node.identity().node));
        std::thread::spawn(move || failed_reset::kill_vms(&uris, &spared));
        let text = "the watchdog has failed to reset this host, so belayd is killing the protected VMs on this host, \
                    because other hosts may start them now. If resource groups are running here, power off this host \
                    at once. To test the watchdog, run: belayd --test-watchdog";
        tracing::error!("{text}");
        terminals::tell(&format!("Belay: {text}"));
        // Otherwise the history would attribute the next reboot to the watchdog.
        reset_reason::remove(&self.settings.state_dir);
    }

    pub(super) fn feed_watchdog(&mut self, until_ms: u64) {
        if self.watchdog.feed(until_ms) {
            tracing::info!("this host has renewed its lease, so the watchdog will not reset it");
            reset_reason::remove(&self.settings.state_dir);
        }
    }

    /// If the watchdog caused the last reboot, adds the reason to the cluster's history.
    pub(super) fn explain_reset(&mut self) {
        match reset_reason::take(&self.settings.state_dir, &self.node.identity().boot) {
            Ok(Some(reason)) => self.step(Event::Report(EntryPayload::WasReset { reason })),
            Ok(None) => {}
            Err(error) => tracing::warn!("cannot read why this host was reset: {error}"),
        }
    }
}
