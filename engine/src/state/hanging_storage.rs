//! Storage that hangs on one host. The VMs there hang too, although their processes run.
//!
//! ```text
//!   a disk does not answer ──► alarm, and all members check which VMs they can run
//!                                   │ for `storage_timeout`, another member could run them
//!                                   ▼
//!                              the host gives up: its belayd ends, the others fence it, and its VMs start elsewhere
//! ```
//!
//! The VMs cannot start elsewhere before the host is down: its kernel may still write what it has accepted from them, also
//! after the end of their processes.
//!
//! What must never happen here: hosts end because the storage itself has failed, which no other host can help, or so many
//! hosts give up that the others lose their quorum.

use super::State;
use super::journal::node_event;
use super::membership::record::{NodeRecord, Standing};
use crate::life::Phase;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::entry::DomainName;
use belay_proto::history::{EventKind, Severity};
use belay_proto::{Index, NodeId, ServiceName, Span, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How many VMs an alarm names.
const NAMED: usize = 3;

/// What a host has reported of its storage since its daemon joined.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HangingStorage {
    /// The services whose disks do not answer, with the mount point or the device.
    services: BTreeMap<ServiceName, String>,
    /// The entry that made the host give up.
    gives_up: Option<Index>,
}

impl HangingStorage {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the host ends its daemon, so that the others fence it.
    #[must_use]
    pub fn gives_up(&self) -> Option<Index> {
        self.gives_up
    }

    fn words(&self, host: &str) -> String {
        let vms: Vec<&str> = self.services.keys().take(NAMED).map(ServiceName::as_str).collect();
        let more = self.services.len().saturating_sub(vms.len());
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("{} does not answer on {host}, where these VMs hang: {}{more}", self.places(), vms.join(", "))
    }

    fn places(&self) -> String {
        self.services.values().map(String::as_str).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(", ")
    }
}

impl State {
    /// Storage hangs on a host, or answers again.
    pub(super) fn apply_storage_hangs(&mut self, from: NodeId, kind: &str, domains: &BTreeMap<DomainName, String>) {
        let service =
            |name: &str| ServiceName::of_kind(kind, name).ok().filter(|name| self.services.get(name).is_some());
        let services = domains.iter().filter_map(|(name, place)| Some((service(name)?, place.clone()))).collect();
        let Some(record) = self.membership.get(from).filter(|record| record.in_view()) else { return };
        if record.hanging_storage.services == services {
            return;
        }
        let name = self.context.node_name(from);
        let (before, now) = (record.hanging_storage.places(), HangingStorage { services, gives_up: None });
        let (severity, text) = if now.services.is_empty() {
            (Severity::Notice, format!("{before} answers again on {name}"))
        } else {
            (Severity::Error, now.words(&name))
        };
        self.context.note(node_event(EventKind::Member, severity, from, text), None);
        self.membership.note_hanging_storage(from, now);
        // The others find out whether they can use it.
        self.checks.begin(&self.context);
    }

    /// Makes a host give up if others could run its VMs for some time.
    pub(super) fn give_up_when_due(&mut self) {
        if self.gives_up_at().is_none_or(|at| at > self.context.time) || self.fencing.victims().next().is_some() {
            return;
        }
        let found = self.membership.iter().find_map(|(id, record)| Some((id, self.reason_to_give_up(id, record)?)));
        let Some((id, reason)) = found else { return };
        self.context.note(node_event(EventKind::Member, Severity::Error, id, reason), None);
        if let Some(record) = self.membership.get(id) {
            let hanging = HangingStorage { gives_up: Some(self.context.index), ..record.hanging_storage.clone() };
            self.membership.note_hanging_storage(id, hanging);
        }
    }

    /// When a host may give up next.
    pub(super) fn storage_due(&self) -> Option<Timestamp> {
        // Later, only another entry makes a difference.
        self.gives_up_at().filter(|at| *at > self.context.time)
    }

    /// When the present checks have stood for long enough. While a host gives up, no other one does.
    fn gives_up_at(&self) -> Option<Timestamp> {
        let timeout = self.context.cluster()?.fence_daemon.storage_timeout;
        let present = || self.membership.iter().filter(|(_, record)| record.in_view()).map(|(_, r)| &r.hanging_storage);
        let hangs = present().any(|hanging| !hanging.services.is_empty());
        let waits = timeout != Span::ZERO && hangs && present().all(|hanging| hanging.gives_up.is_none());
        waits.then(|| self.checks.begun() + timeout)
    }

    fn reason_to_give_up(&self, id: NodeId, record: &NodeRecord) -> Option<String> {
        let hanging = &record.hanging_storage;
        if hanging.services.is_empty() || record.standing != Standing::Online || self.context.disarmed.is_some() {
            return None;
        }
        let rest: Vec<NodeId> = self.membership.online().into_iter().filter(|other| *other != id).collect();
        let methods = &self.context.cluster()?.nodes.get(&id)?.methods;
        let has_method = methods.iter().any(|method| !self.is_wrong(id, method));
        let can_be_proven_down =
            record.watchdog.timeout.is_some() || has_method && self.unusable(id, methods).is_none();
        if !self.decide(&rest) || !can_be_proven_down {
            return None;
        }
        let mut owned = hanging.services.iter().filter(|(name, _)| {
            let record = self.services.get(name);
            record.is_some_and(|record| record.phase == Phase::Started { owner: id } && !record.frozen)
        });
        let (service, place, other) = owned
            .find_map(|(name, place)| Some((name, place, rest.iter().find(|other| self.could_run(name, **other))?)))?;
        let (name, other) = (self.context.node_name(id), self.context.node_name(*other));
        Some(format!(
            "{name} gives up its VMs, and has to be fenced: {place} does not answer there, and {other} could run {service}"
        ))
    }

    /// Whether a member has found in the present round of checks that it can run a service.
    fn could_run(&self, name: &ServiceName, node: NodeId) -> bool {
        let allowed = self.context.policy(name).is_some_and(|policy| self.context.allows(policy, node));
        let record = self.membership.get(node).filter(|record| allowed && record.takes_services());
        record.is_some_and(|record| {
            self.checks.has_passed(record, name) && !record.hanging_storage.services.contains_key(name)
        })
    }

    /// Hosts on which storage hangs.
    pub(super) fn storage_alarms(&self) -> impl Iterator<Item = Alarm> {
        let hangs = |record: &&NodeRecord| record.in_view() && !record.hanging_storage.services.is_empty();
        self.membership.iter().filter(move |(_, record)| hangs(record)).map(|(id, record)| {
            let name = self.context.node_name(id);
            let text = format!("{}; repair that, or run: belay fence {name}", record.hanging_storage.words(&name));
            AlarmKind::StorageHangs.alarm(text).on([name]).of(record.hanging_storage.services.keys())
        })
    }
}

belay_proto::since! {
    struct HangingStorage { FIRST: services, gives_up; }
}
