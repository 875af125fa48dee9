//! Groups related failures into an incident, so that the administrator gets one notification instead of one for each
//! event.

use belay_proto::control::{MemberState, MemberStatus, ServiceStatus, Status};
use belay_proto::history::failover::{Failover, Outage};
use belay_proto::history::{EventId, EventKind, EventName, HistoryEvent};
use belay_proto::migration::CANCELLED_ON_REQUEST;
use belay_proto::{NodeId, ServiceName, ServiceState, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The failures of hosts and services that occur until the cluster has settled again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Incident {
    /// Its first event.
    pub(super) first: EventId,
    /// The time of that event, in cluster time.
    pub(super) began: Timestamp,
    /// The lost hosts, and since when, in cluster time.
    pub(super) hosts: BTreeMap<NodeId, Timestamp>,
    /// The hosts that an administrator asked to fence, with the text of that event.
    #[serde(default)]
    pub(super) requested: BTreeMap<NodeId, String>,
    /// What happened to services.
    pub(super) services: BTreeMap<ServiceName, ServiceFailure>,
    /// The hosts that may send its notification: those that have been online since it began.
    pub(super) witnesses: BTreeSet<NodeId>,
    /// When this host noticed it, or when it became active again after a quiet period.
    pub(super) noticed: Timestamp,
    /// When this host last saw an event that belongs to it.
    pub(super) active: Timestamp,
    /// Whether a notification has already reported it as ongoing.
    pub(super) told: bool,
}

/// What happened to a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServiceFailure {
    /// In cluster time.
    pub(super) at: Timestamp,
    /// The text of the event.
    pub(super) text: String,
    /// The lost host, if the service failed because its host did.
    pub(super) with_host: Option<NodeId>,
    /// How often it has crashed or failed.
    pub(super) times: u32,
}

/// The loss of a host, for an event that reports either that loss or a service that went down with the host.
#[derive(Clone, Copy)]
pub(super) struct Loss<'a> {
    failover: &'a Failover,
    host: NodeId,
}

impl Loss<'_> {
    /// The event and the time of the host's loss. The failover itself may begin earlier, with a symptom that has
    /// already had its own notification.
    pub(super) fn beginning(self) -> (EventId, Timestamp) {
        let hosts = self.failover.hosts.iter().map(|host| (host.event, host.since));
        hosts.min().unwrap_or((self.failover.id, self.failover.began))
    }
}

/// The losses in these failovers, by the id of each event that reports one.
pub(super) fn losses(failovers: &[Failover]) -> BTreeMap<EventId, Loss<'_>> {
    let mut losses = BTreeMap::new();
    for failover in failovers {
        let hosts = failover.hosts.iter().map(|host| (host.event, host.node));
        let services = failover.services.iter().filter_map(|service| Some((service.event, service.host?)));
        losses.extend(hosts.chain(services).map(|(event, host)| (event, Loss { failover, host })));
    }
    losses
}

/// Whether an event about a VM or resource group deserves a notification even though its host is fine.
///
/// An address or a device that is in use elsewhere and blocks a start does not: the service has not failed, and an
/// alarm covers that case.
pub(super) fn is_trouble(event: &HistoryEvent) -> bool {
    use EventName::*;
    if event.name == Some(MigrationCancelled) && event.text.ends_with(CANCELLED_ON_REQUEST) {
        return false;
    }
    let failures =
        [Died, Missing, Panicked, PanickedAndRestarted, ResourceFailed, EndedWithHost, LostInMigration, Killed];
    let while_it_runs =
        [Troubled, ResourcesNotChanged, RunsInPart, DefinitionDiffers, StateCannotFollow, SnapshotsRefused];
    let failed_operations = [StartFailed, DiskLocked, UndoFailed, StopFailed, MigrationFailed, MigrationCancelled];
    let others = [PoweredOff, CopyFound, RunsTwice, MovedAway, DependencyGone, MakesRoom];
    let lists: [&[EventName]; 4] = [&failures, &while_it_runs, &failed_operations, &others];
    event.name.is_some_and(|name| lists.iter().any(|list| list.contains(&name)))
}

impl Incident {
    pub(super) fn new(first: EventId, began: Timestamp, witnesses: BTreeSet<NodeId>, now: Timestamp) -> Self {
        let (hosts, services) = (BTreeMap::new(), BTreeMap::new());
        Self {
            first,
            began,
            hosts,
            requested: BTreeMap::new(),
            services,
            witnesses,
            noticed: now,
            active: now,
            told: false,
        }
    }

    /// Whether an event is about a service or a host that is already part of this incident.
    pub(super) fn knows(&self, event: &HistoryEvent) -> bool {
        let service = event.service.as_ref().is_some_and(|service| self.services.contains_key(service));
        service || event.node.is_some_and(|node| self.hosts.contains_key(&node))
    }

    pub(super) fn note(&mut self, event: &HistoryEvent, loss: Option<Loss<'_>>) {
        if let Some(loss) = loss {
            self.hosts.entry(loss.host).or_insert(loss.beginning().1);
            if loss.failover.requested
                && let Some(request) =
                    loss.failover.events.iter().find(|it| it.name == Some(EventName::FencingRequested))
            {
                self.requested.insert(loss.host, request.text.clone());
            }
        }
        let Some(service) = &event.service else { return };
        let with_host = loss.map(|loss| loss.host);
        let new = || ServiceFailure { at: event.time, text: event.text.clone(), with_host, times: 0 };
        let trouble = self.services.entry(service.clone()).or_insert_with(new);
        // Do not count `RunsInPart`. It is the consequence of a resource failure, whose own event has been counted.
        trouble.times += u32::from(event.kind == EventKind::Observation && event.name != Some(EventName::RunsInPart));
    }

    /// The VMs and resource groups that are waiting for the incident's hosts to be fenced. They are not stored in the
    /// incident, because they have not failed if their host comes back.
    pub(super) fn waiting<'a>(&self, failovers: &'a [Failover]) -> Vec<&'a Outage> {
        let waiting = failovers.iter().flat_map(|failover| &failover.services).filter(|it| it.waits_for_fencing);
        waiting.filter(|service| service.host.is_some_and(|host| self.hosts.contains_key(&host))).collect()
    }

    /// The present status of its services.
    pub(super) fn services<'a>(&'a self, status: &'a Status) -> impl Iterator<Item = &'a ServiceStatus> {
        status.services.iter().filter(|service| self.services.contains_key(&service.name))
    }

    /// The hosts that have really failed, as opposed to those that were only briefly unreachable.
    pub(super) fn failed_hosts<'a>(&'a self, status: &'a Status) -> impl Iterator<Item = &'a MemberStatus> {
        status.members.iter().filter(|host| self.hosts.contains_key(&host.id)).filter(|host| {
            matches!(host.state, MemberState::Lost | MemberState::Down)
                || host.fenced.is_some_and(|fenced| fenced >= self.began)
                || self.services.values().any(|trouble| trouble.with_host == Some(host.id))
        })
    }

    /// Whether recovery has finished: no host is waiting for fencing, and no service is in transition or waiting to
    /// start.
    pub(super) fn is_settled(&self, status: &Status) -> bool {
        let settled = |service: &ServiceStatus| match service.state {
            ServiceState::Started | ServiceState::Disabled | ServiceState::Failed => true,
            ServiceState::Stopped => service.frozen || service.waiting.is_none(),
            _ => false,
        };
        self.services(status).all(settled) && !self.failed_hosts(status).any(|host| host.state == MemberState::Lost)
    }
}
