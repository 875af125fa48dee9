//! The whole cluster goes down: by `belay shutdown`, or because its hosts shut down in a row. No service starts or moves then,
//! and each one is stopped before those that it depends on.
//!
//! ```text
//!   belay shutdown ──► all services stop ──► the answer ──► each host switches itself off ──► hosts boot: over
//! ```
//!
//! What must never happen here: a shutdown of the night switches hosts off in the morning. It names the boots that it is for,
//! and it expires.

use super::State;
use super::journal::{Cause, event};
use super::membership::record::{NodeRecord, Standing};
use super::moves::shuts_down;
use super::services::record::ServiceRecord;
use super::work::{Work, WorkKind};
use crate::life::{AfterStop, Phase};
use belay_config::model::{DependMode, OnShutdown};
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::history::{EventKind, Severity};
use belay_proto::{BootId, Code, Index, NodeId, NodeMode, OwnershipEpoch, Protocol, RequestId};
use belay_proto::{ServiceName, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Why no service starts or moves.
pub(super) const GOES_DOWN: &str = "the cluster shuts down";

/// Hosts shut down in a row if one begins within this time after another one has left.
const IN_A_ROW_WITHIN: Span = Span::seconds(600);
/// If the hosts still run so long after `shutdown_timeout`, they could not switch themselves off.
const EXPIRES_AFTER: Span = Span::seconds(600);

/// A shutdown that an administrator or a UPS asked for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shutdown {
    by: String,
    since: Timestamp,
    /// The UPS program of each host may ask.
    requests: Vec<RequestId>,
    /// The members at its beginning; after `stopped`, those that switch themselves off.
    boots: BTreeMap<NodeId, BootId>,
    /// The entry in which the last service stopped, or the time was over.
    stopped: Option<Index>,
    /// The services whose guests did not shut down.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) killed: BTreeSet<ServiceName>,
}

/// Whether a shutdown waits for a service. A frozen one stays untouched (design S7), and a failed one needs an administrator.
fn is_to_stop(record: &ServiceRecord) -> bool {
    !record.frozen && record.phase.owner().is_some()
}

impl State {
    pub(super) fn shut_down(&mut self, id: &RequestId, by: &str) {
        if let Some(shutdown) = &mut self.context.shutdown {
            return shutdown.requests.push(id.clone());
        }
        let text = format!("{by} shuts the cluster down: first all VMs, then all hosts");
        self.context.note(event(EventKind::Request, Severity::Warning, text), None);
        let (by, since, requests) = (by.to_owned(), self.context.time, vec![id.clone()]);
        let (boots, killed) = (self.boots(), BTreeSet::new());
        self.context.shutdown = Some(Shutdown { by, since, requests, boots, stopped: None, killed });
    }

    pub(super) fn cancel_shutdown(&mut self, id: &RequestId, by: &str) {
        let reason = match self.context.shutdown.as_ref().map(|shutdown| shutdown.stopped) {
            None => "no shutdown was asked for",
            Some(None) => "the VMs start again",
            Some(Some(_)) => "the VMs start again, but hosts that have begun to switch themselves off go on",
        };
        self.end_shutdown(&format!("{by} cancelled it"));
        self.answer(id, Code::Success, reason);
    }

    fn end_shutdown(&mut self, why: &str) {
        let Some(shutdown) = self.context.shutdown.take() else { return };
        let text = format!("the shutdown of the cluster is over: {why}");
        self.context.note(event(EventKind::Request, Severity::Notice, text), None);
        for id in shutdown.requests {
            self.answer(&id, Code::Aborted, why);
        }
    }

    fn boots(&self) -> BTreeMap<NodeId, BootId> {
        self.online().filter_map(|id| Some((id, self.node(id)?.boot.clone()?))).collect()
    }

    /// Finds out whether the cluster goes down, before anything is started or moved.
    pub(super) fn review_shutdown(&mut self) {
        if !self.context.follows(Protocol::POWER) {
            return;
        }
        let stays_off = |id: &NodeId, node: &NodeRecord| {
            matches!(node.standing, Standing::Left { .. }) && self.context.hosts_shut_down.contains(id)
        };
        let hosts = self.membership.iter().filter(|(id, node)| shuts_down(node) || stays_off(id, node));
        self.context.hosts_shut_down = hosts.map(|(id, _)| id).collect();
        self.context.hosts_go_in_a_row = self.hosts_go_in_a_row();

        let Some(shutdown) = &self.context.shutdown else { return };
        let present = self.boots();
        let (old, new): (Vec<NodeId>, Vec<NodeId>) =
            self.online().partition(|id| present.get(id) == shutdown.boots.get(id));
        let was_down = match shutdown.stopped {
            Some(_) if self.membership.iter().any(|(_, node)| shuts_down(node)) => false,
            Some(_) => old.is_empty() || new.iter().any(|id| shutdown.boots.contains_key(id)),
            // One host that crashed and booted does not end it. The power failed before the services had stopped.
            None => !self.decide(&old),
        };
        if was_down && !new.is_empty() {
            self.end_shutdown("hosts have booted again");
        } else if shutdown.since + self.shutdown_timeout() + EXPIRES_AFTER <= self.context.time {
            self.end_shutdown("its time has passed, and the hosts still run");
        } else if let Some(shutdown) = self.context.shutdown.as_mut().filter(|_| !old.is_empty()) {
            // A host that joins late goes with the others.
            for (id, boot) in present {
                shutdown.boots.entry(id).or_insert(boot);
            }
        }
    }

    /// One host that shuts down is planned work, also if another one has failed: its services migrate, and run on. If a second
    /// one takes the quorum with it, the rest will follow.
    fn hosts_go_in_a_row(&self) -> bool {
        let hosts = || self.context.hosts_shut_down.iter().filter_map(|id| self.node(*id));
        let Some(began) = hosts().filter(|node| shuts_down(node)).map(|node| node.since).min() else { return false };
        let going = hosts().filter(|node| node.mode == NodeMode::Active && began <= node.since + IN_A_ROW_WITHIN);
        let staying: Vec<NodeId> = self.online().filter(|id| !self.context.hosts_shut_down.contains(id)).collect();
        staying.is_empty() || going.count() > 1 && !self.decide(&staying)
    }

    /// Stops the services whose turn it is, and lets the hosts go after the last one.
    pub(super) fn advance_shutdown(&mut self) {
        if !self.context.goes_down() {
            return;
        }
        let going: BTreeMap<&ServiceName, Timestamp> = self.last_moments().collect();
        let needed = self.needed_by(going.keys().copied());
        let due = going.iter().filter(|(name, last)| !needed.contains(*name) || **last <= self.context.time);
        let stops: Vec<_> = due.filter_map(|(name, _)| Some(((*name).clone(), self.after_shutdown(name)?))).collect();
        for (name, then) in stops {
            self.change(&name, |service| {
                service.record.home = service.record.home.or(service.record.phase.owner());
                service.note(EventKind::Service, Severity::Notice, format!("is stopped: {GOES_DOWN}"), Cause::Root);
                service.begin_stop(then);
            });
        }
        self.let_hosts_go();
    }

    /// The services on members that go down, each with the moment from which it does not wait for its dependants.
    fn last_moments(&self) -> impl Iterator<Item = (&ServiceName, Timestamp)> {
        let asked = self.context.shutdown.as_ref().map(|shutdown| shutdown.since);
        let host = |name: &ServiceName| self.node(self.service(name).filter(|r| is_to_stop(r))?.phase.owner()?);
        self.services.keys().filter(move |name| host(name).is_some_and(NodeRecord::in_view)).filter_map(move |name| {
            // A service on a host that stays would be stopped after its hard dependency, which is too late for it.
            let hosts = self.chain_from(name, |mode| mode == DependMode::Hard).filter_map(host);
            let began = hosts.filter(|node| shuts_down(node)).map(|node| node.since).chain(asked).min()?;
            Some((name, began + self.overview().time_before_stop(name)))
        })
    }

    /// A service, the one that it depends on in such a mode, and so on.
    fn chain_from<'a>(
        &'a self,
        name: &'a ServiceName,
        counts: fn(DependMode) -> bool,
    ) -> impl Iterator<Item = &'a ServiceName> {
        let policy = move |name: &ServiceName| self.context.policy(name).filter(|policy| counts(policy.depend_mode));
        // A configuration has no circles.
        std::iter::successors(Some(name), move |name| policy(name)?.depend.as_ref())
    }

    fn needed_by<'a>(&'a self, services: impl Iterator<Item = &'a ServiceName>) -> BTreeSet<&'a ServiceName> {
        services.flat_map(|name| self.chain_from(name, |_| true).skip(1)).collect()
    }

    /// What follows after the stop of a service; `None` while it starts, migrates or stops.
    fn after_shutdown(&self, name: &ServiceName) -> Option<AfterStop> {
        let Phase::Started { owner } = self.service(name)?.phase else { return None };
        let placement = &self.context.cluster()?.placement;
        Some(match self.context.policy(name)?.on_shutdown.unwrap_or(placement.on_shutdown) {
            OnShutdown::Return if self.node(owner).is_some_and(shuts_down) => {
                AfterStop::Return { until: self.context.time + placement.return_timeout }
            }
            _ => AfterStop::Start { prefer: Some(owner), avoid: None },
        })
    }

    fn let_hosts_go(&mut self) {
        let Some(mut shutdown) = self.context.shutdown.clone() else { return };
        if shutdown.stopped.is_none() {
            let has_time = self.context.time < shutdown.since + self.shutdown_timeout();
            if has_time && self.services.iter().any(|(_, record)| is_to_stop(record)) {
                return;
            }
            (shutdown.stopped, shutdown.boots) = (Some(self.context.index), self.boots());
            self.context.note(event(EventKind::Request, Severity::Warning, self.shutdown_result().1), None);
        }
        for id in std::mem::take(&mut shutdown.requests) {
            let (code, reason) = self.shutdown_result();
            self.answer(&id, code, reason);
        }
        self.context.shutdown = Some(shutdown);
    }

    fn shutdown_result(&self) -> (Code, String) {
        let mut rest = Vec::new();
        for (id, node) in self.membership.iter() {
            let (name, left) = (self.node_name(id), self.overview().left_on(id));
            let in_ring = self.view().is_some_and(|view| view.hosts.contains(&id));
            if !node.in_view() && (in_ring || matches!(node.standing, Standing::Lost { .. })) {
                rest.push(format!("belayd on {name} does not answer, so switch that host off yourself"));
            } else if left.count() > 0 {
                rest.push(format!("VMs are left on {name}: {}", left.words()));
            }
        }
        let killed = self.context.shutdown.iter().flat_map(|shutdown| &shutdown.killed).map(ServiceName::as_str);
        let killed = match killed.collect::<Vec<_>>().join(", ") {
            none if none.is_empty() => none,
            names => format!("; these did not shut down, and were switched off: {names}"),
        };
        if rest.is_empty() {
            return (Code::Success, format!("all VMs have ended, and the hosts switch themselves off{killed}"));
        }
        (Code::Warning, format!("the hosts switch themselves off, but {}{killed}", rest.join("; ")))
    }

    /// When a shutdown needs a decision.
    pub(super) fn shutdown_due(&self) -> Option<Timestamp> {
        if !self.context.goes_down() {
            return None;
        }
        let end = self.context.shutdown.as_ref().map(|shutdown| shutdown.since + self.shutdown_timeout());
        let moments = self.last_moments().map(|(_, last)| last).chain(end).chain(end.map(|end| end + EXPIRES_AFTER));
        moments.filter(|at| *at > self.context.time).min()
    }

    pub(crate) fn shutdown_alarm(&self) -> Option<Alarm> {
        let by = &self.context.shutdown.as_ref()?.by;
        let text =
            format!("{by} shuts the cluster down, so no VM starts; take that back with: belay shutdown --cancel");
        Some(AlarmKind::ClusterShutsDown.alarm(text))
    }

    /// How long the services of a host or of the cluster may take to end.
    pub(crate) fn shutdown_timeout(&self) -> Span {
        self.context.cluster().map_or(Span::ZERO, |config| config.placement.shutdown_timeout)
    }

    /// The entry that told this boot of a host to switch itself off.
    pub(crate) fn told_to_power_off(&self, node: NodeId, boot: &BootId) -> Option<Index> {
        self.context.shutdown.as_ref().filter(|shutdown| shutdown.boots.get(&node) == Some(boot))?.stopped
    }

    /// The stops whose turn it is on a host that has been shutting down without quorum for so long. None is left when all
    /// services have `ended`.
    pub(crate) fn stops_without_quorum(
        &self,
        me: NodeId,
        passed: Span,
        ended: &BTreeSet<(&ServiceName, OwnershipEpoch)>,
    ) -> Vec<Work> {
        let here = self.services.iter().filter(|(_, record)| is_to_stop(record) && record.phase.may_run_on(me));
        let left: BTreeMap<_, _> = here.filter(|(name, record)| !ended.contains(&(*name, record.epoch))).collect();
        let needed = self.needed_by(left.keys().copied());
        left.into_iter()
            .filter(|(name, _)| !needed.contains(name) || self.overview().time_before_stop(name) <= passed)
            .filter_map(|(name, record)| {
                Some(Work { decided: record.decided, what: WorkKind::Stop(self.subject_of_work(me, name, record)?) })
            })
            .collect()
    }
}

belay_proto::since! {
    struct Shutdown { POWER: by, since, requests, boots, stopped; WIRING: killed; }
}
