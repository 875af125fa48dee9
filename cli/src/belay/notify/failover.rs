//! One failover: all hosts, VMs and services that fail until the cluster is calm again.

use belay_proto::control::{MemberState, MemberStatus, ServiceStatus, Status};
use belay_proto::history::{EventId, EventKind, HistoryEvent, Severity};
use belay_proto::{NodeId, ServiceName, ServiceState, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Everything that fails until the cluster is calm again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Failover {
    /// Its first event.
    pub(super) first: EventId,
    /// The time of that event, in cluster time.
    pub(super) began: Timestamp,
    /// Hosts with a problem, and since when, in cluster time.
    pub(super) hosts: BTreeMap<NodeId, Timestamp>,
    /// What happened to services.
    pub(super) services: BTreeMap<ServiceName, Trouble>,
    /// The hosts that may tell of it.
    pub(super) witnesses: BTreeSet<NodeId>,
    /// When it began, or began again after a quiet time.
    pub(super) noticed: Timestamp,
    /// When something happened to it last.
    pub(super) active: Timestamp,
    /// There was a message that it goes on.
    pub(super) told: bool,
}

/// What happened to a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Trouble {
    /// In cluster time.
    pub(super) at: Timestamp,
    /// The text of the event.
    pub(super) text: String,
    /// The host with which it failed.
    pub(super) with_host: Option<NodeId>,
    /// How often it died or failed.
    pub(super) times: u32,
}

impl Failover {
    pub(super) fn new(event: &HistoryEvent, witnesses: BTreeSet<NodeId>, now: Timestamp) -> Self {
        let (first, began) = (event.id, event.time);
        let (hosts, services) = (BTreeMap::new(), BTreeMap::new());
        Self { first, began, hosts, services, witnesses, noticed: now, active: now, told: false }
    }

    /// Whether an event belongs to it for certain.
    pub(super) fn knows(&self, event: &HistoryEvent) -> bool {
        let service = event.service.as_ref().is_some_and(|service| self.services.contains_key(service));
        service || event.node.is_some_and(|node| self.hosts.contains_key(&node))
    }

    pub(super) fn note(&mut self, event: &HistoryEvent) {
        let Some(service) = &event.service else {
            if let Some(node) = event.node {
                self.hosts.entry(node).or_insert(event.time);
            }
            return;
        };
        // A service that ended with its host is a warning. One that could not be started there is an error.
        let ended = event.kind == EventKind::Service && event.severity == Severity::Warning;
        let with_host = event.node.filter(|node| ended && self.hosts.contains_key(node));
        let new = || Trouble { at: event.time, text: event.text.clone(), with_host, times: 0 };
        let trouble = self.services.entry(service.clone()).or_insert_with(new);
        // One failure of a resource can have further observations, such as that it stays stopped.
        let follows = service.is_tree() && event.cause.is_some();
        trouble.times += u32::from(event.kind == EventKind::Observation && !follows);
    }

    /// The present status of its services.
    pub(super) fn services<'a>(&'a self, status: &'a Status) -> impl Iterator<Item = &'a ServiceStatus> {
        status.services.iter().filter(|service| self.services.contains_key(&service.name))
    }

    /// The hosts that really failed, and were not only away for a moment.
    pub(super) fn failed_hosts<'a>(&'a self, status: &'a Status) -> impl Iterator<Item = &'a MemberStatus> {
        status.members.iter().filter(|host| self.hosts.contains_key(&host.id)).filter(|host| {
            matches!(host.state, MemberState::Lost | MemberState::Down)
                || host.fenced.is_some_and(|fenced| fenced >= self.began)
                || self.services.values().any(|trouble| trouble.with_host == Some(host.id))
        })
    }

    /// Whether the cluster has done what it can.
    pub(super) fn is_settled(&self, status: &Status) -> bool {
        let settled = |service: &ServiceStatus| match service.state {
            ServiceState::Started | ServiceState::Disabled | ServiceState::Failed => true,
            ServiceState::Stopped => service.frozen || service.waiting.is_none(),
            _ => false,
        };
        self.services(status).all(settled) && !self.failed_hosts(status).any(|host| host.state == MemberState::Lost)
    }
}
