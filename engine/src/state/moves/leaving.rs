//! Hosts that leave on purpose: what happens to their services first.
//!
//! A host that shuts down leaves like a host in maintenance: its services are migrated. One that cannot migrate, or has
//! not done so in time, is stopped and starts elsewhere. `on_shutdown` can say otherwise. Then the host counts as empty,
//! so it is neither fenced nor switched on, and its services return when it is back.

use crate::life::{AfterStop, Event, MigrationStage, Phase, Wanted};
use crate::state::State;
use crate::state::journal::Cause;
use crate::state::membership::record::{NodeRecord, Standing};
use crate::state::overview::Overview;
use crate::state::services::record::{ExtraCopy, MoveWait, ServiceRecord};
use belay_config::model::OnShutdown;
use belay_proto::entry::Departure;
use belay_proto::{NodeId, Protocol, ServiceName, Span, Timestamp};

impl State {
    /// Stops the services of leaving members that must be stopped there.
    pub(in crate::state) fn empty_leaving_hosts(&mut self) {
        let overview = self.overview();
        let leaving = overview.membership.iter().filter_map(|(id, node)| Some((id, node, departure(node)?)));
        let mut to_stop: Vec<(ServiceName, NodeId, Departure, AfterStop)> = Vec::new();
        for (host, node, how) in leaving.filter(|(.., how)| !how.keeps_services()) {
            for (name, record) in self.services.on(host) {
                let then = overview.stop_before_leaving(name, record, (host, node), how);
                to_stop.extend(then.map(|then| (name.clone(), host, how, then)));
            }
        }
        to_stop.sort_by(|one, other| one.0.cmp(&other.0));
        for (name, host, how, then) in to_stop {
            self.change(&name, |service| {
                if how == Departure::ShutDown {
                    service.record.home.get_or_insert(host);
                }
                if let Phase::Migrating { to, .. } = service.record.phase {
                    // It may have a copy.
                    service.record.suspects.insert(to);
                }
                service.begin_stop(then);
            });
        }
    }

    /// Services that wait for their host's reboot start again when it is back, or elsewhere when the time is over.
    pub(in crate::state) fn end_waits_for_reboots(&mut self) {
        let (membership, time) = (&self.membership, self.context.time);
        let over = |record: &ServiceRecord| match record.phase {
            Phase::Stopped { wanted: Wanted::OnReturn { of, until } } => until <= time || membership.takes_services(of),
            _ => false,
        };
        for name in self.services.names_under_review(over) {
            self.change(&name, |service| service.happens(&Event::WaitOver, Cause::Before));
        }
    }

    /// Whether a leaving member has nothing left to wait for.
    #[must_use]
    pub fn may_leave(&self, me: NodeId) -> bool {
        // A failed service needs an administrator, so the member does not wait for it. A missing service has already left
        // this host.
        let is_empty = |host: NodeId| {
            self.services.on(host).all(|(_, record)| {
                record.frozen || matches!(record.phase, Phase::Failed { .. } | Phase::Seeking { .. })
            })
        };
        let Some(how) = self.membership.get(me).and_then(departure) else { return false };
        if how.keeps_services() {
            return true;
        }
        // When all hosts shut down, the first must not take the quorum from those that still have services.
        let others = || self.membership.iter().filter(|(id, node)| *id != me && node.in_view());
        let quorate = self.decide(&others().map(|(id, _)| id).collect::<Vec<_>>());
        let said = self.membership.get(me).is_some_and(|node| node.ready || node.unresponsive.is_some());
        let others_are_empty = || others().all(|(id, node)| departure(node).is_none() || is_empty(id));
        said && is_empty(me) && !self.ends_extra_copy(me) && (quorate || others_are_empty())
    }

    /// Whether a host has a second copy of a service, and Belay is about to end that.
    pub(in crate::state) fn ends_extra_copy(&self, host: NodeId) -> bool {
        let mut copies = self.services.under_review().filter_map(|(_, record)| record.extra_copies.get(&host));
        self.context.follows(Protocol::WIRING) && copies.any(|copy| *copy != ExtraCopy::Tolerated)
    }
}

/// How a host leaves, if it is about to.
fn departure(node: &NodeRecord) -> Option<Departure> {
    match node.standing {
        Standing::Leaving { how } => Some(how),
        _ => None,
    }
}

/// Whether the services of a host leave it before its daemon does.
pub(in crate::state) fn is_emptied(node: &NodeRecord) -> bool {
    departure(node).is_some_and(|how| !how.keeps_services())
}

/// Whether a host shuts down, so that its services are migrated away.
pub(in crate::state) fn shuts_down(node: &NodeRecord) -> bool {
    departure(node) == Some(Departure::ShutDown)
}

impl Overview<'_> {
    /// What follows after the stop, if a service must be stopped now because its host leaves.
    fn stop_before_leaving(
        self,
        name: &ServiceName,
        record: &ServiceRecord,
        (host, node): (NodeId, &NodeRecord),
        how: Departure,
    ) -> Option<AfterStop> {
        let elsewhere = AfterStop::Start { prefer: None, avoid: Some(host) };
        match record.phase {
            _ if record.frozen => None,
            // This start waits for another host, which may take longer than this member should take to leave.
            Phase::Starting { owner } => record.suspects.iter().any(|other| *other != owner).then_some(elsewhere),
            Phase::Started { .. } if how == Departure::Stop => Some(elsewhere),
            // `shutdown.rs` knows the order.
            Phase::Started { .. } if self.context.goes_down() => None,
            Phase::Started { .. } => {
                let placement = self.context.cluster().map(|config| &config.placement)?;
                let on_shutdown = self.context.policy(name).and_then(|policy| policy.on_shutdown);
                match on_shutdown.unwrap_or(placement.on_shutdown) {
                    OnShutdown::Return => {
                        Some(AfterStop::Return { until: self.context.time + placement.return_timeout })
                    }
                    OnShutdown::Stop => Some(elsewhere),
                    OnShutdown::Migrate => {
                        let blocked = matches!(record.moves.waits, Some(MoveWait::Blocked(_)));
                        let late = self.last_moment_to_migrate(name, node) <= self.context.time;
                        (blocked || late || !self.context.abilities(name).migrates).then_some(elsewhere)
                    }
                }
            }
            // Only members that stay could prove that the target is down, and there may be none. Its libvirt may never answer.
            Phase::Migrating { from, to, stage: MigrationStage::Looking { source: Some(true), target: None } }
                if from == host && self.context.follows(Protocol::ELECTORATE) =>
            {
                let lost = matches!(self.membership.standing(to), Some(Standing::Lost { .. }));
                let silent = self.membership.get(to).is_some_and(|target| target.cannot_report().is_some());
                (lost || silent).then_some(elsewhere)
            }
            _ => None,
        }
    }

    /// When a service that has not migrated must be stopped, so that its host can shut down in time.
    fn last_moment_to_migrate(self, name: &ServiceName, node: &NodeRecord) -> Timestamp {
        node.since + self.time_before_stop(name)
    }

    /// How much of `shutdown_timeout` may pass before the stop of a service begins.
    pub(in crate::state) fn time_before_stop(self, name: &ServiceName) -> Span {
        let limit = self.context.cluster().map_or(Span::ZERO, |config| config.placement.shutdown_timeout);
        let stop = self.context.policy(name).map_or(Span::ZERO, |policy| policy.stop_timeout);
        Span(limit.0.saturating_sub(stop.0).max(limit.0 / 2))
    }

    /// The moments at which a service of a host that shuts down, or one that waits for a reboot, needs a decision.
    pub(in crate::state) fn leaving_due(self) -> impl Iterator<Item = Timestamp> {
        let hosts = self.membership.iter().filter(|(_, node)| shuts_down(node));
        let stops = hosts.flat_map(move |(id, node)| {
            let started = self.services.on(id).filter(|(_, record)| record.phase.counts_as_started() && !record.frozen);
            started.map(move |(name, _)| self.last_moment_to_migrate(name, node))
        });
        let returns = self.services.under_review().filter_map(|(_, record)| match record.phase {
            Phase::Stopped { wanted: Wanted::OnReturn { until, .. } } => Some(until),
            _ => None,
        });
        stops.chain(returns)
    }

    /// What a leaving host waits for, and how long that may take from its beginning. The time that is left would be wrong
    /// until the next entry.
    pub(in crate::state) fn leaving_words(self, host: NodeId) -> String {
        let left = self.left_on(host);
        let limit = self.context.cluster().map_or(Span::ZERO, |config| config.placement.shutdown_timeout);
        let verb = if self.membership.get(host).is_some_and(shuts_down) { "shutting down" } else { "leaving" };
        match left.count() {
            0 => format!("{verb}, no VM is left there"),
            count => {
                let vms = if count == 1 { "1 VM is".to_owned() } else { format!("{count} VMs are") };
                format!("{verb}, which may take {limit}; {vms} left there: {}", left.words())
            }
        }
    }
}
