//! The end of the daemon: why it leaves the cluster, what happens to its VMs first, and how long that may take.
//!
//! ```text
//!   SIGTERM ──► does the host shut down? ──no──► the VMs stay, or leave as --on-stop says ──► end
//!                        │yes
//!                        ▼
//!   logind announces ─► the VMs leave ──► leave the ring, let the shutdown go on ──► SIGTERM ──► end
//!     a shutdown
//! ```
//!
//! After a shutdown that logind announced, the daemon waits for systemd's SIGTERM. If it ended earlier, systemd would
//! start it again, and it would join the cluster on a host that is about to go down.

use super::logind::Announcement;
use super::{Shell, systemd, terminals};
use crate::settings::OnStop;
use belay_engine::node::Event;
use belay_proto::control::Status;
use belay_proto::entry::Departure;
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::time::Instant;

/// How much longer than `shutdown_timeout` the daemon waits. The last VMs are stopped when that time is over.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(30);
/// After this time without SIGTERM the shutdown has failed, and the host returns to the cluster. Other programs may delay
/// the shutdown as long as this one.
const SIGTERM_WITHIN: Duration = Duration::from_secs(600);
/// The pause between the first two reports about what a shutdown waits for. It doubles each time.
const REPORT_AFTER: Duration = Duration::from_secs(60);
/// After this time the shutdown should have gone on.
const GOES_ON_WITHIN: Duration = Duration::from_secs(10);

/// libvirtd delays a shutdown as long as any VM runs, but does nothing about it.
const OTHERS_DELAY: &str = "Belay does not delay the shutdown of this host any more, but something else does, such as a VM \
                            that still runs; see: virsh list, systemd-inhibit --list";

/// A daemon that leaves.
pub(super) struct Leaving {
    how: Departure,
    stage: Stage,
    /// When the present stage ends anyway.
    pub(super) deadline: Instant,
    /// logind's shutdown waits while this is open.
    inhibitor: Option<OwnedFd>,
    /// systemd waits for the end of this process.
    told_to_end: bool,
    next_report: (Instant, Duration),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The node waits for its VMs.
    Waits,
    /// The node has nothing left to wait for, and is still in the ring.
    Ready,
    /// The daemon has left the ring.
    Out,
    /// The time is over, and VMs are still there.
    Overdue,
}

impl Shell {
    /// The daemon got a signal to end. What happens to its VMs depends on whether the host shuts down.
    pub(super) fn told_to_end(&mut self, signal: &'static str) {
        if let Some(leaving) = &mut self.leaving {
            leaving.told_to_end = true;
            return;
        }
        let answer = self.end.clone();
        tokio::spawn(async move {
            // Fails only when the main loop has ended.
            let _ = answer.send((signal, systemd::host_shuts_down().await));
        });
    }

    /// The whole cluster shuts down. logind then announces the end of this host, as for any other shutdown.
    pub(super) fn power_off(&self) {
        if self.leaving.as_ref().is_some_and(|leaving| leaving.how == Departure::ShutDown) {
            return;
        }
        if !self.is_service_of_a_host() {
            return tracing::warn!(
                "the cluster shuts down, but this belayd is no service of a host: nothing is switched off"
            );
        }
        tokio::spawn(async {
            if let Err(error) = systemd::power_off().await {
                tracing::error!("the cluster shuts down, but this host stays on: {error}; type: systemctl poweroff");
            }
        });
    }

    /// The answer to the question of [`Shell::told_to_end`].
    pub(super) fn end(&mut self, signal: &str, host_shuts_down: bool) {
        let how = match self.settings.on_stop {
            _ if host_shuts_down => Departure::ShutDown,
            OnStop::Stop => Departure::Stop,
            OnStop::Leave => Departure::Keep,
        };
        let leaving = self.leave(signal, how);
        leaving.told_to_end = true;
        self.systemd.stopping();
    }

    pub(super) fn announced(&mut self, announcement: Announcement) {
        match announcement {
            // The inhibitor of a daemon that leaves already is closed here.
            Announcement::ShutdownBegins(inhibitor) if self.leaving.is_none() => {
                self.leave("the host shuts down", Departure::ShutDown).inhibitor = Some(inhibitor);
            }
            Announcement::ShutdownCancelled if self.leaving.as_ref().is_some_and(|leaving| !leaving.told_to_end) => {
                tracing::info!("the shutdown is cancelled: systemd starts belayd again, which joins the cluster");
                self.ended = true;
            }
            Announcement::ShutdownBegins(_) | Announcement::ShutdownCancelled => {}
        }
    }

    fn leave(&mut self, why: &str, how: Departure) -> &mut Leaving {
        let (limit, vms) = match how {
            Departure::ShutDown => (self.shutdown_limit(), "its VMs leave this host first"),
            Departure::Stop => (self.settings.stop_timeout.into(), "its VMs move to other members"),
            Departure::Keep | Departure::RingStops => (self.settings.stop_timeout.into(), "its VMs keep running"),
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
            inhibitor: None,
            told_to_end: false,
            next_report: (now, REPORT_AFTER),
        })
    }

    fn shutdown_limit(&self) -> Duration {
        let configured = self.node.state().config().map(|config| config.placement.shutdown_timeout);
        configured.map_or(self.settings.stop_timeout.into(), Duration::from) + SHUTDOWN_MARGIN
    }

    /// The node has left: it has no VMs to wait for.
    pub(super) fn may_leave_ring(&mut self) {
        match &mut self.leaving {
            Some(leaving) => leaving.stage = Stage::Ready,
            None => self.ended = true,
        }
    }

    /// The present stage took too long.
    pub(super) fn leaving_overdue(&mut self) {
        let Some(leaving) = &mut self.leaving else { return };
        if leaving.stage != Stage::Waits {
            tracing::warn!("the host did not shut down: systemd starts belayd again, which joins the cluster");
            self.ended = true;
            return;
        }
        let left = self.node.status(super::now());
        tracing::warn!("leaving took too long, and the shutdown or stop goes on; {}", own_detail(&left));
        leaving.stage = Stage::Overdue;
        leaving.deadline = Instant::now() + SIGTERM_WITHIN;
    }

    /// Goes on to the next stage, if the present one is complete.
    pub(super) async fn advance_leaving(&mut self) {
        let Some(leaving) = &mut self.leaving else { return };
        match leaving.stage {
            Stage::Waits => return,
            Stage::Ready | Stage::Out | Stage::Overdue if leaving.told_to_end => self.ended = true,
            Stage::Ready => {
                leaving.stage = Stage::Out;
                leaving.deadline = Instant::now() + SIGTERM_WITHIN;
                leaving.next_report.0 = Instant::now() + GOES_ON_WITHIN;
                match self.node.left_here().as_slice() {
                    [] => tracing::info!("no VM is left here: the shutdown goes on"),
                    left => tracing::warn!("the shutdown goes on, although these may still run: {}", left.join(", ")),
                }
                self.leave_ring().await;
            }
            Stage::Out | Stage::Overdue => {}
        }
        if let Some(leaving) = &mut self.leaving {
            leaving.inhibitor = None;
        }
    }

    /// Tells the log and the terminals what keeps the host from shutting down: soon after the start, and ever more rarely
    /// after that.
    pub(super) fn report_leaving(&mut self, status: &Status) {
        let Some(leaving) = &mut self.leaving else { return };
        if leaving.told_to_end {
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

/// The cluster's sentence about this host.
pub(super) fn own_detail(status: &Status) -> &str {
    let mine = status.members.iter().find(|member| member.id == status.node);
    mine.map_or("", |member| member.detail.as_str())
}
