//! This host leaves the cluster: its daemon ends, or the host shuts down.
//!
//! Without quorum, the cluster cannot decide that a service stops. But the end of the host would kill it, and a stop never
//! makes a second copy. So a host that shuts down without quorum stops its services by itself.

use super::drivers::Drivers;
use super::lease::has_watchdog;
use crate::node::{Action, HEARTBEAT_MS, Now, Replica, Step};
use crate::state::membership::record::Standing;
use crate::work::{Work, WorkKind};
use belay_proto::entry::{Departure, What, WorkOutcome};
use belay_proto::history::Severity;
use belay_proto::{Index, OwnershipEpoch, ServiceName, Span};
use std::collections::BTreeMap;

/// How long a daemon that is told to end waits for quorum, and for other members to store its announcement.
const LEAVE_UNHEARD_AFTER_MS: u64 = 5000;
/// Corosync may be silent for 30 s while it waits for a quorum device.
const STANDS_STILL_MS: u64 = 40_000;

/// How far this host is with leaving, and what it does by itself when it shuts down.
#[derive(Debug, Default)]
pub(crate) struct Leaving {
    /// Set when the daemon is told to end.
    how: Option<Departure>,
    /// The last moment at which it had quorum since then.
    quorate_ms: u64,
    began_ms: Option<u64>,
    /// When this host announces again that it leaves, if the state does not say so.
    announce_due_ms: u64,
    /// Since when, and since which entry, nothing keeps this host from leaving.
    may_leave: Option<(u64, Index)>,
    left: bool,
    /// The stops that it has ordered without quorum.
    stops: Vec<Work>,
    /// The stops that have ended, and whether each service is gone. A driver does not repeat them.
    ended: BTreeMap<(ServiceName, OwnershipEpoch), bool>,
}

impl Leaving {
    pub(crate) fn begin(&mut self, now: Now, how: Departure) {
        (self.how, self.quorate_ms) = (Some(how), now.mono_ms);
    }

    /// A host that was removed from the configuration leaves the cluster, so that corosync on the others can forget it.
    pub(crate) fn begin_if_removed(&mut self, replica: &Replica, step: &mut Step, file_version: u64) {
        if !replica.quorate() || self.has_begun() {
            return;
        }
        let Some(config) = replica.state().config() else { return };
        // A host that has just been added may bring the configuration that names it. One that was removed needs the new
        // file: its daemon would join again with the old one.
        if file_version == config.version && !config.nodes.contains_key(&replica.me()) {
            step.log(Severity::Warning, "this host was removed from the cluster: belayd ends here");
            self.begin(step.now, Departure::Keep);
        }
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.how.is_some()
    }

    /// Whether only the daemon is leaving. That announcement also covers a stop of corosync.
    pub(super) fn keeps_services(&self) -> bool {
        self.how.is_some_and(Departure::keeps_services)
    }

    pub(crate) fn has_left(&self) -> bool {
        self.left
    }

    /// Announces that this host leaves, waits for its VMs if they are to be stopped, and leaves.
    pub(crate) fn advance(&mut self, replica: &Replica, step: &mut Step, drivers: &mut Drivers, ring_stops: bool) {
        let (Some(how), false) = (self.how, self.left) else { return };
        let now = step.now;
        // A ring that stands still keeps its quorum, but decides nothing.
        let stands_still = how == Departure::ShutDown && replica.ring_silent_ms(now) > STANDS_STILL_MS;
        if replica.quorate() && !stands_still {
            self.quorate_ms = now.mono_ms;
            self.stops.clear();
        }
        let passed = Span(now.ms_since(*self.began_ms.get_or_insert(now.mono_ms)));
        // A change of membership interrupts the quorum for moments. Without quorum, no service can leave.
        let alone = now.ms_since(self.quorate_ms) > LEAVE_UNHEARD_AFTER_MS;
        if alone && how == Departure::ShutDown && self.stop_without_quorum(replica, step, drivers, passed) {
            return;
        }
        // The state may still contain an earlier announcement, that corosync stops. And it forgets this one if the host
        // counts as lost for a moment.
        let me = replica.me();
        let announced = replica.state().node(me).is_some_and(|node| node.standing == Standing::Leaving { how });
        let ready = replica.quorate() && announced && replica.state().may_leave(me);
        self.may_leave = ready.then(|| self.may_leave.unwrap_or((now.mono_ms, replica.state().index())));
        // Others may be about to restart, and would fence a host of which they have not stored that it leaves, and is empty.
        let known_to_all = replica.has_announced() && !has_watchdog(replica);
        let known = |(since, entry)| {
            known_to_all && replica.is_committed(entry) || now.ms_since(since) > LEAVE_UNHEARD_AFTER_MS
        };
        // This announcement would replace the one that corosync stops, and the others would take that stop for the loss of the host.
        let must_wait = ring_stops && !how.keeps_services();
        if alone || self.may_leave.is_some_and(known) {
            self.left = true;
            step.push(Action::LeaveRing);
        } else if replica.quorate() && !announced && !must_wait && now.mono_ms >= self.announce_due_ms {
            self.announce_due_ms = now.mono_ms + HEARTBEAT_MS;
            replica.send(step, What::Leave { how });
        }
    }

    /// Orders the stops whose turn it is. Returns whether this host has to wait for any.
    fn stop_without_quorum(&mut self, replica: &Replica, step: &mut Step, drivers: &mut Drivers, passed: Span) -> bool {
        // The outcomes of these stops wait for the next quorum.
        self.ended.extend(replica.proposals().unconfirmed().filter_map(ended_stop));
        let ended = self.ended.keys().map(|(name, epoch)| (name, *epoch)).collect();
        let stops = replica.state().stops_without_quorum(replica.me(), passed, &ended);
        if stops != self.stops {
            if self.stops.is_empty() {
                step.log(Severity::Warning, "without quorum no VM can leave this host, so each one is shut down here");
            }
            drivers.stop_alone(step, &stops);
            self.stops = stops;
        }
        !self.stops.is_empty() && passed < replica.state().overview().context.shutdown_timeout()
    }

    /// What the host waits for, if the state does not know it.
    pub(crate) fn words(&self) -> Option<String> {
        let names = self.stops.iter().filter_map(|work| match &work.what {
            WorkKind::Stop(service) => Some(service.name.as_str()),
            _ => None,
        });
        let names = names.collect::<Vec<_>>().join(", ");
        (!names.is_empty()).then(|| format!("shutting down without quorum; it has asked these VMs to end: {names}"))
    }

    /// The services of the cluster that may still run on this host.
    pub(crate) fn services_here<'a>(&self, replica: &'a Replica) -> Vec<&'a str> {
        let me = replica.me();
        let ended = |name: &ServiceName, epoch| self.ended.get(&(name.clone(), epoch)) == Some(&true);
        let here = replica.state().services().filter(|(name, it)| it.phase.may_run_on(me) && !ended(name, it.epoch));
        here.map(|(name, _)| name.as_str()).collect()
    }
}

/// The stop whose end this report is, and whether its service is gone.
fn ended_stop(report: &What) -> Option<((ServiceName, OwnershipEpoch), bool)> {
    let What::Outcome { service, epoch, outcome } = report else { return None };
    let gone = matches!(outcome, WorkOutcome::Stopped | WorkOutcome::Killed | WorkOutcome::NothingToStop);
    (gone || matches!(outcome, WorkOutcome::StopFailed { .. } | WorkOutcome::StopNotDelivered { .. }))
        .then(|| ((service.clone(), *epoch), gone))
}
