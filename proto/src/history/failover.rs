//! Groups events into failovers, for notifications, metrics and the console.
//!
//! A failover begins when the cluster loses a host, or when a VM or service fails. It ends when the host is proven off
//! or is back, and each affected VM is running again or is left off. The grouping uses only the names, states and
//! causes of events, never their severity or text.
//!
//! The events are read once, oldest first. Hosts that are lost in the same entry share a failover, and so do services
//! that fail within `SAME` of each other. Later events join the open failover of their host or service, or that of
//! their cause. Finally, the current status closes any failover whose last events are missing.
//!
//! If a host is fenced because its storage hangs, its failover begins when the hang began, and includes what has failed
//! on that host meanwhile.

use super::{EventId, EventKind, EventName, HistoryEvent, SubjectState};
use crate::control::{MemberState, Status};
use crate::{Index, NodeId, ServiceName, ServiceState, Span, Timestamp};
use serde::Serialize;
use std::collections::BTreeMap;

/// VMs that fail within this time of each other share a failover.
const SAME: Span = Span::seconds(1);
/// A consequence of a fencing, such as the return of the host, is not part of the failover if it comes after a longer
/// gap than this.
const CALM: Span = Span::seconds(30);

/// The hosts that were lost at one moment, with their VMs and services; or VMs and services that failed on their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Failover {
    /// Its first event.
    pub id: EventId,
    /// When it began.
    pub began: Timestamp,
    /// When it ended; none while it is in progress.
    pub ended: Option<Timestamp>,
    /// An administrator asked to fence the host.
    pub requested: bool,
    /// The available events do not reach back to the loss of the host.
    pub partial: bool,
    /// The lost hosts.
    pub hosts: Vec<LostHost>,
    /// The VMs and services, ascending by name.
    pub services: Vec<Outage>,
    /// Its events, oldest first.
    pub events: Vec<HistoryEvent>,
}

/// A host in a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LostHost {
    /// The host.
    pub node: NodeId,
    /// Its first event in the failover.
    pub event: EventId,
    /// When it was lost.
    pub since: Timestamp,
    /// When it was proven off, or was back; none while it is lost.
    pub until: Option<Timestamp>,
    /// Only its daemon is lost, or it still writes its heartbeat, so its VMs probably run.
    pub alive: bool,
}

/// A VM or service in a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Outage {
    /// The VM or service.
    pub name: ServiceName,
    /// Its first event in the failover. While it waits for fencing, it has none, and this is that of its host.
    pub event: EventId,
    /// The lost host that had it; none if it failed on its own.
    pub host: Option<NodeId>,
    /// Its host is not proven off yet.
    pub waits_for_fencing: bool,
    /// How often it failed on its own.
    pub failures: u32,
    /// When it failed, its storage began to hang, or its host was lost.
    pub since: Timestamp,
    /// When it ran again, or was left off; none until then.
    pub until: Option<Timestamp>,
    /// The host on which it ran again.
    pub runs_on: Option<NodeId>,
}

/// The failovers in these events, oldest first. The events must ascend by id, and reach up to the present.
///
/// No event names the VMs of a lost host before it is proven off, so until then they are taken from `status`. Fencing
/// an empty host on request, as `belay fence test` does, is not a failover. Neither is a fencing without VMs of which
/// only the end is in the events, because it may have been such a test.
#[must_use]
pub fn failovers<'a>(events: impl IntoIterator<Item = &'a HistoryEvent>, status: &Status) -> Vec<Failover> {
    let mut reader = Reader::default();
    for event in events {
        reader.first.get_or_insert(event.id);
        match (&event.service, event.node) {
            (Some(service), _) => reader.service_event(service, event),
            (None, Some(node)) => reader.host_event(node, event),
            (None, None) => {}
        }
    }
    reader.end_what_status_has_ended(status);
    let all = reader.groups.into_iter().filter_map(|group| group.finish(status));
    let may_be_test = |it: &Failover| it.services.is_empty() && (it.requested || it.partial && it.ended.is_some());
    let mut all: Vec<Failover> = all.filter(|failover| !may_be_test(failover)).collect();
    all.sort_by_key(|failover| failover.id);
    all
}

/// A failover while the events are read.
#[derive(Default)]
struct Group<'a> {
    requested: bool,
    partial: bool,
    hosts: BTreeMap<NodeId, LostHost>,
    /// Since when the storage had been hanging, for hosts that were fenced because of that.
    hung_since: BTreeMap<NodeId, Timestamp>,
    services: BTreeMap<&'a ServiceName, Outage>,
    events: BTreeMap<EventId, &'a HistoryEvent>,
}

impl<'a> Group<'a> {
    fn add(&mut self, event: &'a HistoryEvent) {
        self.events.insert(event.id, event);
    }

    fn is_followed_within(&self, span: Span, event: &HistoryEvent) -> bool {
        self.events.last_key_value().is_some_and(|(_, last)| event.time.since(last.time) <= span)
    }

    fn finish(self, status: &Status) -> Option<Failover> {
        let (mut hosts, mut services): (Vec<_>, Vec<_>) =
            (self.hosts.into_values().collect(), self.services.into_values().collect());
        for host in hosts.iter_mut().filter(|host| host.until.is_none()) {
            // After hours of failed attempts to fence it, the newest events do not reach back to the loss.
            let member = status.members.iter().find(|member| member.id == host.node);
            if self.partial
                && let Some(since) = member.and_then(|member| member.since)
            {
                host.since = host.since.min(since);
            }
            let there = status.services.iter().filter(|service| service.owner == Some(host.node));
            let running = there.filter(|service| service.state != ServiceState::Failed);
            let waits = |name| Outage { waits_for_fencing: true, ..Outage::with_host(name, host.event, host) };
            services.extend(running.map(|service| waits(&service.name)));
        }
        // A service that has moved from one of the lost hosts to another is listed once.
        services
            .sort_by(|one, other| (&one.name, !one.waits_for_fencing).cmp(&(&other.name, !other.waits_for_fencing)));
        services.dedup_by(|other, kept| {
            if other.name == kept.name {
                (kept.since, kept.failures) = (kept.since.min(other.since), other.failures);
            }
            other.name == kept.name
        });
        for outage in services.iter_mut().filter(|outage| !outage.name.is_resource_group()) {
            if let Some(since) = outage.host.and_then(|host| self.hung_since.get(&host)) {
                outage.since = outage.since.min(*since);
            }
        }
        let first = self.events.values().next()?;
        let began = hosts.iter().map(|host| host.since).fold(first.time, Timestamp::min);
        let mut ends = hosts.iter().map(|host| host.until).chain(services.iter().map(|service| service.until));
        let ended = ends.try_fold(began, |last, end| Some(last.max(end?)));
        let (id, requested, partial) = (first.id, self.requested, self.partial);
        let events = self.events.into_values().cloned().collect();
        Some(Failover { id, began, ended, requested, partial, hosts, services, events })
    }
}

impl Outage {
    fn new(name: &ServiceName, event: EventId, since: Timestamp) -> Self {
        let name = name.clone();
        Self { name, event, host: None, waits_for_fencing: false, failures: 0, since, until: None, runs_on: None }
    }

    fn with_host(name: &ServiceName, event: EventId, host: &LostHost) -> Self {
        Self { host: Some(host.node), ..Self::new(name, event, host.since) }
    }
}

/// The newest loss of a host.
struct Loss {
    group: usize,
    /// The entry of its newest event. An event carries the state after its whole entry, so the remaining events of that
    /// entry still belong to a loss that is over.
    last: Index,
    is_over: bool,
}

#[derive(Default)]
struct Reader<'a> {
    /// The oldest event.
    first: Option<EventId>,
    groups: Vec<Group<'a>>,
    losses: BTreeMap<NodeId, Loss>,
    /// The first report of each host whose storage still hangs.
    hangs: BTreeMap<NodeId, &'a HistoryEvent>,
    /// The hosts that are to be fenced for their storage, until their loss begins.
    gave_up: BTreeMap<NodeId, &'a HistoryEvent>,
    /// The newest change of each host's membership.
    changes: BTreeMap<NodeId, &'a HistoryEvent>,
    /// The host events that belong to a group, so that later events can be traced to it through their cause.
    causes: BTreeMap<EventId, (usize, &'a HistoryEvent)>,
    /// For each service that is down: its groups, and the entry of its newest event. There can be several groups,
    /// because its next host may be lost before it runs there.
    down: BTreeMap<&'a ServiceName, (Vec<usize>, Index)>,
}

impl<'a> Reader<'a> {
    fn host_event(&mut self, node: NodeId, event: &'a HistoryEvent) {
        use EventName::{DaemonLost, FencingAttempted, FencingFailed, FencingRequested, HostLost, NoFenceMethod};
        self.note_symptom(node, event);
        let goes_on = self.losses.get(&node).is_some_and(|loss| !loss.is_over || loss.last == event.id.index);
        match event.name {
            _ if goes_on => self.loss_goes_on(node, event),
            Some(HostLost | DaemonLost | FencingRequested) => self.lose(node, event, false),
            // For a host that left cleanly, the failover begins only when it has to be fenced after all.
            Some(FencingAttempted | FencingFailed | NoFenceMethod) => {
                let loss = self.changes.get(&node).copied().filter(|change| is_host(change, MemberState::Lost));
                self.lose(node, loss.unwrap_or(event), loss.is_none());
                self.loss_goes_on(node, event);
            }
            _ => {
                if let Some((at, _)) = self.cause_of(event)
                    && let Some(group) = self.groups.get_mut(at).filter(|group| group.is_followed_within(CALM, event))
                {
                    group.add(event);
                    self.causes.insert(event.id, (at, event));
                }
            }
        }
        if event.kind == EventKind::Member {
            self.changes.insert(node, event);
        }
    }

    fn note_symptom(&mut self, node: NodeId, event: &'a HistoryEvent) {
        match event.name {
            Some(EventName::StorageHangs) => _ = self.hangs.entry(node).or_insert(event),
            Some(EventName::StorageAnswers) => _ = self.hangs.remove(&node),
            Some(EventName::HostGivesUp) => _ = self.gave_up.insert(node, event),
            Some(EventName::HostStays) => _ = self.gave_up.remove(&node),
            // A new daemon does not report the end of a hang that it has never seen.
            _ if is_host(event, MemberState::Left) || is_host(event, MemberState::Down) => {
                self.hangs.remove(&node);
                self.gave_up.remove(&node);
            }
            _ => {}
        }
    }

    /// If this host is being fenced for its storage, moves the events that led to that into the newest group, which is
    /// the one of its loss.
    fn include_symptoms(&mut self, node: NodeId) {
        let hang = self.hangs.remove(&node);
        let Some((gave_up, (group, earlier))) = self.gave_up.remove(&node).zip(self.groups.split_last_mut()) else {
            return;
        };
        hang.into_iter().chain([gave_up]).for_each(|event| group.add(event));
        group.hung_since.extend(hang.map(|event| (node, event.time)));
        let at = earlier.len();
        for Group { services, events, .. } in earlier.iter_mut().filter(|other| other.hosts.is_empty()) {
            services.retain(|name, outage| {
                let failed_here = events.get(&outage.event).is_some_and(|event| event.node == Some(node));
                // A service that has recovered on another host, or before the storage hung, keeps its own failover.
                let stayed = outage.runs_on.is_none_or(|host| host == node);
                let overlaps = outage.until.is_none_or(|until| until >= hang.unwrap_or(gave_up).time);
                if !(failed_here && stayed && overlaps) {
                    return true;
                }
                events
                    .values()
                    .filter(|event| event.service.as_ref() == Some(*name))
                    .for_each(|event| group.add(event));
                events.retain(|_, event| event.service.as_ref() != Some(*name));
                let merged = group.services.entry(*name).or_insert_with(|| Outage { failures: 0, ..outage.clone() });
                merged.failures = merged.failures.saturating_add(outage.failures);
                (merged.host, merged.until, merged.runs_on) = (Some(node), outage.until, outage.runs_on);
                self.down.entry(*name).and_modify(|(groups, _)| groups.push(at));
                false
            });
        }
    }

    fn cause_of(&self, event: &HistoryEvent) -> Option<(usize, &'a HistoryEvent)> {
        self.causes.get(&event.cause?).copied()
    }

    /// The loss of a host begins with this event.
    fn lose(&mut self, node: NodeId, event: &'a HistoryEvent, partial: bool) {
        let requested = event.name == Some(EventName::FencingRequested);
        let at_once = |group: &Group<'_>| {
            !requested && !group.requested && group.hosts.values().any(|host| host.event.index == event.id.index)
        };
        if !self.groups.last().is_some_and(at_once) {
            self.groups.push(Group { requested, partial, ..Group::default() });
        }
        let alive = requested || matches!(event.name, Some(EventName::DaemonLost | EventName::CorosyncStopped));
        if let Some(group) = self.groups.last_mut() {
            group.hosts.insert(node, LostHost { node, event: event.id, since: event.time, until: None, alive });
        }
        self.include_symptoms(node);
        self.losses.insert(node, Loss { group: self.groups.len() - 1, last: event.id.index, is_over: false });
        self.loss_goes_on(node, event);
    }

    fn loss_goes_on(&mut self, node: NodeId, event: &'a HistoryEvent) {
        let Some(loss) = self.losses.get_mut(&node) else { return };
        let Some(group) = self.groups.get_mut(loss.group) else { return };
        group.add(event);
        self.causes.insert(event.id, (loss.group, event));
        group.partial |= event.kind == EventKind::Fence && event.cause.is_some_and(|cause| Some(cause) < self.first);
        let is_off = is_host(event, MemberState::Down) || event.name == Some(EventName::LostHostRemoved);
        // An administrator can also fence a host whose daemon has left.
        let has_left = is_host(event, MemberState::Left)
            && (event.kind == EventKind::Member || event.name == Some(EventName::RequestedFencingFailed));
        loss.last = event.id.index;
        loss.is_over |= is_off || has_left || is_host(event, MemberState::Online);
        if let Some(host) = group.hosts.get_mut(&node) {
            host.alive |= event.name == Some(EventName::HostStillWrites);
            host.alive &= !is_off && !matches!(event.name, Some(EventName::HostLost | EventName::HostIsSilent));
            host.until = loss.is_over.then_some(event.time);
        }
    }

    fn service_event(&mut self, name: &'a ServiceName, event: &'a HistoryEvent) {
        use EventName::{Died, EndedForHang, EndedWithHost, Panicked, RemainsEndedWithHost, ResourceFailed};
        self.outage_goes_on(name, event);
        // A service that was being stopped gets no event of its own when its host is proven off, so recognise it by its
        // cause.
        let follows_proof = self.cause_of(event).is_some_and(|(_, cause)| {
            event.kind == EventKind::Service && cause.node == event.node && is_host(cause, MemberState::Down)
        });
        match (event.name, event.node) {
            (Some(EndedWithHost | RemainsEndedWithHost), _) => self.ends_with_host(name, event),
            (_, Some(_)) if follows_proof => {
                self.ends_with_host(name, event);
                self.outage_goes_on(name, event);
            }
            // A service that is still started has no outage: a frozen VM is left as it is, and libvirt itself may have
            // restarted a guest that panicked.
            (Some(Died | EndedForHang | Panicked | ResourceFailed), _) if !is_service(event, ServiceState::Started) => {
                let soon = |group: &Group<'_>| group.hosts.is_empty() && group.is_followed_within(SAME, event);
                if !self.groups.last().is_some_and(soon) {
                    self.groups.push(Group::default());
                }
                self.goes_down(self.groups.len() - 1, Outage::new(name, event.id, event.time), name, event);
            }
            _ => {}
        }
    }

    fn ends_with_host(&mut self, name: &'a ServiceName, event: &'a HistoryEvent) {
        let cause = self.cause_of(event);
        // Prefer the host of the cause: a migration's event names its source, even if it was the target that was lost.
        let Some(node) = cause.and_then(|(_, cause)| cause.node).or(event.node) else { return };
        let is_known = self.losses.get(&node).is_some_and(|loss| loss.last == event.id.index);
        if cause.is_none() && !is_known {
            // The host rebooted before its loss was noticed, or the events begin after the loss.
            let boot = self.changes.get(&node).copied().filter(|change| Some(change.id) == event.cause);
            self.lose(node, boot.unwrap_or(event), boot.is_none());
            self.end_loss(node, event.time);
        }
        let Some(at) = cause.map(|(at, _)| at).or(self.losses.get(&node).map(|loss| loss.group)) else { return };
        if let Some(host) = self.groups.get_mut(at).and_then(|group| group.hosts.get_mut(&node)) {
            host.alive = false;
            let outage = Outage::with_host(name, event.id, host);
            self.goes_down(at, outage, name, event);
        }
    }

    fn end_loss(&mut self, node: NodeId, time: Timestamp) {
        let Some(loss) = self.losses.get_mut(&node) else { return };
        loss.is_over = true;
        if let Some(host) = self.groups.get_mut(loss.group).and_then(|group| group.hosts.get_mut(&node)) {
            host.until = Some(time.max(host.since));
        }
    }

    fn goes_down(&mut self, at: usize, new: Outage, name: &'a ServiceName, event: &'a HistoryEvent) {
        let Some(group) = self.groups.get_mut(at) else { return };
        group.add(event);
        let on_its_own = new.host.is_none();
        let outage = group.services.entry(name).or_insert(new);
        outage.failures = outage.failures.saturating_add(u32::from(on_its_own));
        (outage.until, outage.runs_on) = (None, None);
        self.down.entry(name).or_insert((Vec::new(), event.id.index)).0.push(at);
    }

    fn outage_goes_on(&mut self, name: &ServiceName, event: &'a HistoryEvent) {
        let Some((groups, last)) = self.down.get_mut(name) else { return };
        *last = event.id.index;
        for at in groups {
            if let Some(group) = self.groups.get_mut(*at).filter(|group| group.services.contains_key(name)) {
                group.add(event);
            }
        }
        let decides = event.kind == EventKind::Service;
        let stays_off = is_service(event, ServiceState::Disabled) || is_service(event, ServiceState::Failed);
        if decides && is_service(event, ServiceState::Started) && event.node.is_some() {
            self.end_outage(name, event.time, event.node);
        } else if decides && stays_off || matches!(event.name, Some(EventName::Stopped | EventName::ServiceRemoved)) {
            self.end_outage(name, event.time, None);
        }
    }

    fn end_outage(&mut self, name: &ServiceName, time: Timestamp, runs_on: Option<NodeId>) {
        for at in self.down.remove(name).into_iter().flat_map(|(groups, _)| groups) {
            if let Some(outage) = self.groups.get_mut(at).and_then(|group| group.services.get_mut(name)) {
                (outage.until, outage.runs_on) = (Some(time.max(outage.since)), runs_on);
            }
        }
    }

    /// Closes the failovers that the status shows to be over. A host that was absent for long lacks some events, and
    /// would otherwise show a failover of that time as still in progress.
    fn end_what_status_has_ended(&mut self, status: &Status) {
        let open = self.losses.iter().filter(|(_, loss)| !loss.is_over && loss.last < status.index);
        for node in open.map(|(node, _)| *node).collect::<Vec<_>>() {
            let member = status.members.iter().find(|member| member.id == node);
            if member.is_none_or(|member| matches!(member.state, MemberState::Online | MemberState::Down)) {
                self.end_loss(node, member.and_then(|member| member.since).unwrap_or_default());
            }
        }
        let services: BTreeMap<_, _> = status.services.iter().map(|service| (&service.name, service)).collect();
        let open = self.down.iter().filter(|(_, (_, last))| *last < status.index);
        for name in open.map(|(name, _)| *name).collect::<Vec<_>>() {
            let service = services.get(name);
            let time = service.and_then(|service| service.transition).unwrap_or_default();
            match service.map(|service| (service.state, service.owner)) {
                Some((ServiceState::Started, owner)) => self.end_outage(name, time, owner),
                Some((ServiceState::Disabled | ServiceState::Failed, _)) | None => self.end_outage(name, time, None),
                Some(_) => {}
            }
        }
    }
}

fn is_host(event: &HistoryEvent, state: MemberState) -> bool {
    event.state == Some(SubjectState::Host(state))
}

fn is_service(event: &HistoryEvent, state: ServiceState) -> bool {
    event.state == Some(SubjectState::Service(state))
}
