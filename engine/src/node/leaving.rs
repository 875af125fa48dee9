//! This host leaves the cluster: its daemon ends, or the host shuts down.
//!
//! Without quorum, the cluster cannot decide that a service stops. But the end of the host would kill it, and a stop never
//! makes a second copy. So a host that shuts down without quorum stops its services by itself.

use super::{Action, HEARTBEAT_MS, Node, Now};
use crate::state::membership::record::Standing;
use crate::work::{Work, WorkKind};
use belay_proto::entry::{Departure, What};
use belay_proto::history::Severity;
use belay_proto::{Index, OwnershipEpoch, ServiceName, Span};
use std::collections::BTreeMap;

/// How long a daemon that is told to end waits for quorum, and for other members to store its announcement.
const LEAVE_UNHEARD_AFTER_MS: u64 = 5000;
/// Corosync may be silent for 30 s while it waits for a quorum device.
const STANDS_STILL_MS: u64 = 40_000;

/// How far this host is with leaving, and what it does by itself when it shuts down.
#[derive(Debug, Default)]
pub(super) struct HostShutdown {
    /// The entry for which it has asked the operating system to power off.
    obeyed: Option<Index>,
    began_ms: Option<u64>,
    /// When this host announces again that it leaves, if the state does not say so.
    leave_due_ms: u64,
    /// Since when nothing keeps this host from leaving.
    may_leave_ms: Option<u64>,
    /// The stops that it has ordered without quorum.
    stops: Vec<Work>,
    /// The stops that have ended, and whether each service is gone. A driver does not repeat them.
    ended: BTreeMap<(ServiceName, OwnershipEpoch), bool>,
}

impl HostShutdown {
    /// What the host waits for, if the state does not know it.
    pub(super) fn words(&self) -> Option<String> {
        let names = self.stops.iter().filter_map(|work| match &work.what {
            WorkKind::Stop(service) => Some(service.name.as_str()),
            _ => None,
        });
        let names = names.collect::<Vec<_>>().join(", ");
        (!names.is_empty()).then(|| format!("shutting down without quorum; it has asked these VMs to end: {names}"))
    }
}

impl Node {
    /// The whole cluster shuts down, and its services have stopped. The other hosts may take the quorum away at any moment.
    pub(super) fn power_off_if_told(&mut self) {
        let told = self.state.told_to_power_off(self.identity.node, &self.identity.boot);
        if told.is_some_and(|told| told <= self.commit.committed) && self.shutdown.obeyed != told {
            self.shutdown.obeyed = told;
            self.actions.push(Action::PowerOff);
        }
    }

    /// Announces that this host leaves, waits for its VMs if they are to be stopped, and leaves.
    pub(super) fn leave_if_told(&mut self, now: Now) {
        let Some((how, quorate_ms)) = self.leaving.as_mut().filter(|_| !self.left) else { return };
        // A ring that stands still keeps its quorum, but decides nothing.
        let stands_still =
            *how == Departure::ShutDown && now.mono_ms.saturating_sub(self.last_ring_ms) > STANDS_STILL_MS;
        if self.quorate && !stands_still {
            *quorate_ms = now.mono_ms;
            self.shutdown.stops.clear();
        }
        self.shutdown.began_ms.get_or_insert(now.mono_ms);
        // A change of membership interrupts the quorum for moments. Without quorum, no service can leave.
        let (how, alone) = (*how, now.mono_ms.saturating_sub(*quorate_ms) > LEAVE_UNHEARD_AFTER_MS);
        if alone && how == Departure::ShutDown && self.stop_without_quorum(now) {
            return;
        }
        // The state may still contain an earlier announcement, that corosync stops. And it forgets this one if the host
        // counts as lost for a moment.
        let me = self.identity.node;
        let announced = self.state.node(me).is_some_and(|node| node.standing == Standing::Leaving { how });
        let ready = self.quorate && announced && self.state.may_leave(me);
        self.shutdown.may_leave_ms = ready.then(|| self.shutdown.may_leave_ms.unwrap_or(now.mono_ms));
        // Others may be about to restart, and would fence a host whose announcement they have not stored.
        let known_to_all = self.has_announced() && !self.has_watchdog();
        let known = |since| known_to_all || now.mono_ms.saturating_sub(since) > LEAVE_UNHEARD_AFTER_MS;
        if alone || self.shutdown.may_leave_ms.is_some_and(known) {
            self.left = true;
            self.actions.push(Action::LeaveRing);
        } else if self.quorate && !announced && now.mono_ms >= self.shutdown.leave_due_ms {
            self.shutdown.leave_due_ms = now.mono_ms + HEARTBEAT_MS;
            self.send(now, What::Leave { how });
        }
    }

    /// Whether enough members have stored the last event about this host.
    #[must_use]
    pub fn has_announced(&self) -> bool {
        let last = self.state.node(self.identity.node).and_then(|node| node.last_event);
        last.is_some_and(|event| event.index <= self.commit.committed)
    }

    /// Orders the stops whose turn it is. Returns whether this host has to wait for any.
    fn stop_without_quorum(&mut self, now: Now) -> bool {
        let passed = Span(now.mono_ms.saturating_sub(self.shutdown.began_ms.unwrap_or(now.mono_ms)));
        self.shutdown.ended.extend(self.proposals.stops());
        let ended = self.shutdown.ended.keys().map(|(name, epoch)| (name, *epoch)).collect();
        let stops = self.state.stops_without_quorum(self.identity.node, passed, &ended);
        if stops != self.shutdown.stops {
            if self.shutdown.stops.is_empty() {
                self.log(Severity::Warning, "without quorum no VM can leave this host, so each one is shut down here");
            }
            // When the quorum returns, the difference to the state's list ends this work.
            let mut assigned = self.assigned.clone().unwrap_or_default();
            assigned.work = stops.clone().into();
            self.assigned.iter_mut().for_each(|known| known.replace_work(&assigned.work));
            self.actions.push(Action::StopAlone(assigned));
            self.shutdown.stops = stops;
        }
        !self.shutdown.stops.is_empty() && passed < self.state.overview().context.shutdown_timeout()
    }

    /// The services of the cluster that may still run on this host.
    #[must_use]
    pub fn left_here(&self) -> Vec<&str> {
        let me = self.identity.node;
        let ended = |name: &ServiceName, epoch| self.shutdown.ended.get(&(name.clone(), epoch)) == Some(&true);
        let here = self.state.services().filter(|(name, it)| it.phase.may_run_on(me) && !ended(name, it.epoch));
        here.map(|(name, _)| name.as_str()).collect()
    }
}
