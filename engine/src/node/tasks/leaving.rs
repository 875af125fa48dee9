//! Orderly departure from the cluster, when the daemon exits or the host shuts down.
//!
//! 1. The host announces its departure with a `Leave` entry, so that the others do not fence it.
//! 2. It waits until its services have been moved or stopped, unless they are to keep running (`State::may_leave`).
//! 3. It waits until that state is committed and its watchdog is released, at most for `LEAVE_UNHEARD_AFTER_MS`.
//! 4. It leaves the ring.
//!
//! Without quorum none of this can be decided, so the daemon leaves after a short wait. A host that is shutting down
//! first stops its services by itself. The power-off would kill them anyway, and a stop is safe without quorum because
//! it can never create a second copy.

use super::drivers::Drivers;
use super::lease::has_watchdog;
use crate::node::{Action, HEARTBEAT_MS, Now, Replica, Step};
use crate::state::membership::record::NodeState;
use crate::work::{Work, WorkKind};
use belay_proto::entry::{Departure, EntryPayload, WorkOutcome};
use belay_proto::history::Severity;
use belay_proto::{Index, OwnershipEpoch, ServiceName, Span};
use std::collections::BTreeMap;

/// How long a departing daemon waits for quorum, and for the other members to store its announcement.
const LEAVE_UNHEARD_AFTER_MS: u64 = 5000;
/// A ring that delivers nothing for this long is considered stalled. Corosync may legitimately be silent for 30 s while
/// it waits for a quorum device.
const STANDS_STILL_MS: u64 = 40_000;

/// The progress of this host's departure.
#[derive(Debug, Default)]
pub(crate) struct Leaving {
    /// Set when the daemon is asked to exit.
    how: Option<Departure>,
    /// The last time since then at which it had quorum.
    quorate_ms: u64,
    began_ms: Option<u64>,
    /// When to repeat the announcement, if the state still lacks it.
    announce_due_ms: u64,
    /// The time and the index since which nothing has kept this host from leaving.
    may_leave: Option<(u64, Index)>,
    left: bool,
    /// The stops that it has ordered without quorum.
    stops: Vec<Work>,
    /// The stops that have finished, each with whether the service is gone. The driver does not retry them.
    ended: BTreeMap<(ServiceName, OwnershipEpoch), bool>,
}

impl Leaving {
    pub(crate) fn begin(&mut self, now: Now, how: Departure) {
        (self.how, self.quorate_ms) = (Some(how), now.mono_ms);
    }

    /// Begins to leave if this host was removed from the configuration, so that corosync on the others can forget it.
    pub(crate) fn begin_if_removed(&mut self, replica: &Replica, step: &mut Step, file_version: u64) {
        if !replica.term_is_open() || self.has_begun() {
            return;
        }
        let Some(config) = replica.state().config() else { return };
        // Wait until the local file has the active version. A newly added host may be about to propose the
        // configuration that names it. And a removed host must get the new file first, or its daemon would rejoin with
        // the old one.
        if file_version == config.version && !config.nodes.contains_key(&replica.me()) {
            step.log(Severity::Warning, "this host was removed from the cluster, so belayd is exiting");
            self.begin(step.now, Departure::Keep);
        }
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.how.is_some()
    }

    /// Whether only the daemon is leaving, and the services keep running. That announcement also covers a stop of
    /// corosync.
    pub(super) fn keeps_services(&self) -> bool {
        self.how.is_some_and(Departure::keeps_services)
    }

    pub(crate) fn has_left(&self) -> bool {
        self.left
    }

    /// Takes the next step of the departure, as listed at the top of this module.
    pub(crate) fn advance(&mut self, replica: &Replica, step: &mut Step, drivers: &mut Drivers, ring_stops: bool) {
        let (Some(how), false) = (self.how, self.left) else { return };
        let now = step.now;
        // A stalled ring keeps its quorum but delivers nothing, so a host that is shutting down treats it as having no
        // quorum.
        let is_ring_stalled = how == Departure::ShutDown && replica.ring_silent_ms(now) > STANDS_STILL_MS;
        if replica.term_is_open() && !is_ring_stalled {
            self.quorate_ms = now.mono_ms;
            self.stops.clear();
        }
        // The time that went into an extension does not count, or a host that loses quorum late in a long drain would
        // leave its guests no time to shut down.
        let extension = replica.state().shutdown_extension(replica.me());
        let elapsed = Span(now.ms_since(*self.began_ms.get_or_insert(now.mono_ms)).saturating_sub(extension.0));
        // Every membership change interrupts the quorum briefly, so only a longer loss means that this host is alone.
        let has_lost_quorum = now.ms_since(self.quorate_ms) > LEAVE_UNHEARD_AFTER_MS;
        if has_lost_quorum && how == Departure::ShutDown && self.stop_without_quorum(replica, step, drivers, elapsed) {
            return;
        }
        // Check the state each time instead of remembering that the announcement was sent. The state may still have an
        // earlier one (that corosync stops), and it drops this one if the host is briefly considered lost.
        let me = replica.me();
        let announced = replica.state().node(me).is_some_and(|node| node.node_state == NodeState::Leaving { how });
        let ready = replica.term_is_open() && announced && replica.state().may_leave(me);
        self.may_leave = ready.then(|| self.may_leave.unwrap_or((now.mono_ms, replica.state().index())));
        // Wait until the departure and the fact that this host is empty are committed. The other daemons may be about
        // to restart, and would fence this host if their stores lacked those entries.
        let known_to_all = replica.has_announced() && !has_watchdog(replica);
        let known = |(since, entry)| {
            known_to_all && replica.is_committed(entry) || now.ms_since(since) > LEAVE_UNHEARD_AFTER_MS
        };
        // While corosync is stopping, hold this announcement back. It would replace the announcement of that stop,
        // which the others would then mistake for the loss of the host.
        let must_wait = ring_stops && !how.keeps_services();
        if has_lost_quorum || self.may_leave.is_some_and(known) {
            self.left = true;
            step.push(Action::LeaveRing);
        } else if replica.term_is_open() && !announced && !must_wait && now.mono_ms >= self.announce_due_ms {
            self.announce_due_ms = now.mono_ms + HEARTBEAT_MS;
            replica.send(step, EntryPayload::Leave { how });
        }
    }

    /// Orders the stops that are due. Returns whether this host must keep waiting for any of them.
    fn stop_without_quorum(
        &mut self,
        replica: &Replica,
        step: &mut Step,
        drivers: &mut Drivers,
        elapsed: Span,
    ) -> bool {
        // Without quorum the outcomes cannot reach the state, so read them from the queue of undelivered proposals.
        self.ended.extend(replica.proposals().undelivered().filter_map(ended_stop));
        let ended = self.ended.keys().map(|(name, epoch)| (name, *epoch)).collect();
        let stops = replica.state().stops_without_quorum(replica.me(), elapsed, &ended);
        if stops != self.stops {
            if self.stops.is_empty() {
                step.log(
                    Severity::Warning,
                    "without quorum this host cannot migrate its VMs, so it is shutting them down",
                );
            }
            drivers.stop_alone(step, &stops);
            self.stops = stops;
        }
        !self.stops.is_empty() && elapsed < replica.state().overview().context.shutdown_timeout()
    }

    /// The status text while this host stops its services without quorum, which the state knows nothing about.
    pub(crate) fn describe(&self) -> Option<String> {
        let names = self.stops.iter().filter_map(|work| match &work.what {
            WorkKind::Stop(service) => Some(service.name.as_str()),
            _ => None,
        });
        let names = names.collect::<Vec<_>>().join(", ");
        (!names.is_empty()).then(|| format!("shutting down without quorum, and waiting for these to stop: {names}"))
    }

    /// The services of the cluster that may still run on this host.
    pub(crate) fn services_here<'a>(&self, replica: &'a Replica) -> Vec<&'a str> {
        let me = replica.me();
        let ended = |name: &ServiceName, epoch| self.ended.get(&(name.clone(), epoch)) == Some(&true);
        let here = replica.state().services().filter(|(name, it)| it.phase.may_run_on(me) && !ended(name, it.epoch));
        here.map(|(name, _)| name.as_str()).collect()
    }
}

/// If this report is the outcome of a stop: its service and epoch, and whether the service is gone.
fn ended_stop(report: &EntryPayload) -> Option<((ServiceName, OwnershipEpoch), bool)> {
    let EntryPayload::Outcome { service, epoch, outcome } = report else { return None };
    let gone = matches!(outcome, WorkOutcome::Stopped | WorkOutcome::Killed | WorkOutcome::NothingToStop);
    (gone || matches!(outcome, WorkOutcome::StopFailed { .. } | WorkOutcome::StopNotDelivered { .. }))
        .then(|| ((service.clone(), *epoch), gone))
}
