//! Graceful shutdown of the daemon: why it leaves the cluster, what happens to its VMs first, and how long that may
//! take.
//!
//! A stop of the daemon alone, as for an upgrade, leaves the VMs running by default. If the whole host is shutting
//! down, they have to migrate or stop first. The daemon learns of a host shutdown from logind, or by asking systemd
//! when it gets SIGTERM.
//!
//! ```text
//!   SIGTERM ──► is the host shutting down? ──no──► the VMs stay, or leave as --on-stop says ──► exit
//!                        │yes
//!                        ▼
//!   logind announces ─► the VMs leave ──► all other guests ──► leave the ring, ──► SIGTERM ──► exit
//!     a shutdown                          are shut down        release the inhibitor
//! ```
//!
//! After a shutdown that logind announced, the daemon waits for systemd's SIGTERM. If it exited earlier, systemd would
//! restart it, and it would rejoin the cluster on a host that is about to go down.

use super::clock::now;
use super::logind::Announcement;
use super::state::{Leaving, Shell, Stage};
use super::{systemd, terminals};
use crate::settings::OnStop;
use belay_config::model::Policy;
use belay_engine::node::Event;
use belay_proto::control::Status;
use belay_proto::entry::Departure;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How much longer than `shutdown_timeout` the daemon waits, because the remaining VMs are only told to stop when that
/// timeout expires.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(30);
/// If no SIGTERM arrives within this time, the shutdown is considered failed, and the host rejoins the cluster. It is
/// long because other programs may delay the shutdown too.
const SIGTERM_WITHIN: Duration = Duration::from_secs(600);
/// The interval between the first two reports of what the shutdown is waiting for. It doubles each time.
const REPORT_AFTER: Duration = Duration::from_secs(60);
/// If the shutdown has not continued this long after the daemon released it, something else is delaying it.
const CONTINUES_WITHIN: Duration = Duration::from_secs(10);

/// The usual cause is libvirtd, which delays a shutdown while any VM is running, but does nothing to stop the VM.
const OTHERS_DELAY: &str = "Belay does not delay the shutdown of this host any more, but something else does, such as \
                            a VM that is still running; to find it, run: virsh list; systemd-inhibit --list";

impl Shell {
    /// Handles a termination signal. What happens to the VMs depends on whether the whole host is shutting down, so
    /// this asks systemd first, and `begin_leaving` continues with the answer.
    pub(super) fn on_termination_signal(&mut self, signal: &'static str) {
        if let Some(leaving) = &mut self.leaving {
            leaving.was_signalled = true;
            return;
        }
        let answer = self.end.clone();
        tokio::spawn(async move {
            // This fails only if the main loop has exited.
            let _ = answer.send((signal, systemd::host_shuts_down().await));
        });
    }

    /// Powers this host off as part of a cluster shutdown. logind then announces it like any other shutdown of the
    /// host.
    pub(super) fn power_off(&self) {
        if self.leaving.as_ref().is_some_and(|leaving| leaving.how == Departure::ShutDown) {
            return;
        }
        if !self.is_service_of_a_host() {
            return tracing::warn!(
                "the cluster is shutting down, but belayd does not power off this machine, because it is not running \
                 under systemd with corosync"
            );
        }
        tokio::spawn(async {
            if let Err(error) = systemd::power_off().await {
                tracing::error!(
                    "the cluster is shutting down, but this host could not be powered off: {error}; run: systemctl \
                     poweroff"
                );
            }
        });
    }

    /// Begins to leave, once [`Shell::on_termination_signal`] has found out whether the host is shutting down.
    pub(super) fn begin_leaving(&mut self, signal: &str, host_shuts_down: bool) {
        let how = match self.settings.on_stop {
            _ if host_shuts_down => Departure::ShutDown,
            OnStop::Stop => Departure::Stop,
            OnStop::Leave => Departure::Keep,
        };
        let leaving = self.leave(signal, how);
        leaving.was_signalled = true;
        self.systemd.stopping();
    }

    pub(super) fn announced(&mut self, announcement: Announcement) {
        self.has_missed_shutdown = matches!(announcement, Announcement::AlreadyShuttingDown);
        match announcement {
            // If the daemon is already leaving, the last arm matches, which drops and so releases the inhibitor.
            Announcement::ShutdownBegins(inhibitor) if self.leaving.is_none() => {
                self.leave("this host is shutting down", Departure::ShutDown).inhibitor = Some(inhibitor);
            }
            Announcement::ShutdownCancelled if self.leaving.as_ref().is_some_and(|leaving| !leaving.was_signalled) => {
                tracing::info!(
                    "the shutdown was cancelled; belayd exits so that systemd restarts it, and then rejoins the cluster"
                );
                self.ended = true;
            }
            Announcement::ShutdownBegins(_) | Announcement::AlreadyShuttingDown | Announcement::ShutdownCancelled => {}
        }
    }

    fn leave(&mut self, why: &str, how: Departure) -> &mut Leaving {
        let (limit, vms) = match how {
            Departure::ShutDown => (self.shutdown_limit(), "this host's VMs are migrated or stopped first"),
            Departure::Stop => (self.settings.stop_timeout.into(), "this host's VMs move to other hosts"),
            Departure::Keep | Departure::RingStops => {
                (self.settings.stop_timeout.into(), "this host's VMs keep running")
            }
        };
        if self.leaving.is_none() {
            tracing::info!("{why}: leaving the cluster; {vms}");
            self.step(Event::Leave { how });
        }
        let now = Instant::now();
        self.leaving.get_or_insert_with(|| Leaving {
            how,
            stage: Stage::Waits,
            deadline: now + limit,
            extension: Duration::ZERO,
            inhibitor: None,
            was_signalled: false,
            next_report: (now, REPORT_AFTER),
            last_guests: None,
        })
    }

    fn shutdown_limit(&self) -> Duration {
        let configured = self.node.state().config().map(|config| config.placement.shutdown_timeout);
        configured.map_or(self.settings.stop_timeout.into(), Duration::from) + SHUTDOWN_MARGIN
    }

    /// Called when the node has nothing left to wait for. If the daemon had not begun to leave, as when the host was
    /// removed, it exits at once.
    pub(super) fn on_ready_to_leave(&mut self) {
        match &mut self.leaving {
            Some(leaving) => leaving.stage = Stage::Ready,
            None => self.ended = true,
        }
    }

    /// Handles the timeout of the current stage.
    pub(super) fn leaving_overdue(&mut self) {
        let Some(leaving) = &mut self.leaving else { return };
        if leaving.stage != Stage::Waits {
            tracing::warn!(
                "this host did not shut down; belayd exits so that systemd restarts it, and then rejoins the cluster"
            );
            self.ended = true;
            return;
        }
        let left = self.node.status(now());
        let extension = Duration::from(self.node.state().shutdown_extension(left.node));
        if extension > leaving.extension {
            leaving.deadline += extension.saturating_sub(std::mem::replace(&mut leaving.extension, extension));
            return;
        }
        tracing::warn!(
            "timed out while leaving the cluster; the shutdown of the host or of belayd continues anyway; {}",
            own_detail(&left)
        );
        leaving.stage = Stage::Overdue;
        leaving.deadline = Instant::now() + SIGTERM_WITHIN;
    }

    /// Advances to the next stage if the current one is complete, and releases the inhibitor once the daemon has
    /// stopped waiting for VMs.
    pub(super) async fn advance_leaving(&mut self) {
        // A daemon that has only just started joins the cluster first. Otherwise it would find no quorum, and would stop
        // the VMs instead of migrating them. If no quorum comes, systemd's SIGTERM ends the wait.
        if self.has_missed_shutdown && self.leaving.is_none() && self.node.summary().quorate {
            self.leave("this host is already shutting down", Departure::ShutDown);
        }
        // Without quorum, the others may not know that this host is leaving, and could give it VMs while it waits.
        let has_just_left = |leaving: &Leaving| leaving.stage == Stage::Ready && leaving.last_guests.is_none();
        if self.leaving.as_ref().is_some_and(has_just_left) && !self.node.summary().quorate {
            self.leave_ring().await;
        }
        if self.waits_for_last_guests() {
            return;
        }
        let Some(leaving) = &mut self.leaving else { return };
        match leaving.stage {
            Stage::Waits => return,
            Stage::Ready | Stage::Out | Stage::Overdue if leaving.was_signalled => self.ended = true,
            Stage::Ready => {
                leaving.stage = Stage::Out;
                leaving.deadline = Instant::now() + SIGTERM_WITHIN;
                leaving.next_report.0 = Instant::now() + CONTINUES_WITHIN;
                match self.node.left_here().as_slice() {
                    [] => tracing::info!("no VM is left on this host, so the shutdown continues"),
                    left => tracing::warn!(
                        "the shutdown continues, although these may still be running on this host: {}",
                        left.join(", ")
                    ),
                }
                self.leave_ring().await;
            }
            Stage::Out | Stage::Overdue => {}
        }
        if let Some(leaving) = &mut self.leaving {
            leaving.inhibitor = None;
        }
    }

    /// Shuts down the guests that are left once the cluster is done with this host, and returns whether that is still going
    /// on. They go last, because a protected VM may need them until it has left.
    fn waits_for_last_guests(&mut self) -> bool {
        let is_due = |leaving: &&mut Leaving| leaving.how == Departure::ShutDown && leaving.stage != Stage::Waits;
        let Some(leaving) = self.leaving.as_mut().filter(is_due) else { return false };
        let have_ended = leaving.last_guests.get_or_insert_with(|| {
            leaving.deadline = Instant::now() + SIGTERM_WITHIN;
            let vms = self.node.state().config().into_iter().flat_map(|config| &config.services);
            let spared = vms.filter(|(_, vm)| vm.policy.no_kill).map(|(name, _)| name.name().to_owned());
            let stopping = self.vms.shut_down_guests(Policy::default().stop_timeout, spared.collect());
            let (main_loop, (end, have_ended)) = (self.node_events.clone(), watch::channel(false));
            tokio::spawn(async move {
                stopping.await;
                end.send_replace(true);
                // This fails only if the main loop has exited.
                let _ = main_loop.send(Event::Timer);
            });
            have_ended
        });
        !*have_ended.borrow()
    }

    /// Tells the log and all terminals what is delaying the shutdown, first right away and then at doubling intervals.
    /// Also extends systemd's stop timeout.
    pub(super) fn report_leaving(&mut self, status: &Status) {
        let Some(leaving) = &mut self.leaving else { return };
        if leaving.was_signalled {
            self.systemd.needs_time();
        }
        let (at, pause) = leaving.next_report;
        if leaving.how != Departure::ShutDown || Instant::now() < at {
            return;
        }
        let has_vms = status.services.iter().any(|service| service.owner == Some(status.node));
        let waits_for = match leaving.stage {
            Stage::Waits if has_vms && !own_detail(status).is_empty() => own_detail(status),
            Stage::Out => OTHERS_DELAY,
            Stage::Waits | Stage::Ready | Stage::Overdue => return,
        };
        leaving.next_report = (Instant::now() + pause, pause * 2);
        tracing::info!("{waits_for}");
        if systemd::is_present() {
            terminals::tell(&format!("Belay: {waits_for}"));
        }
    }
}

/// The detail text that the status shows for this host.
pub(super) fn own_detail(status: &Status) -> &str {
    let mine = status.members.iter().find(|member| member.id == status.node);
    mine.map_or("", |member| member.detail.as_str())
}
