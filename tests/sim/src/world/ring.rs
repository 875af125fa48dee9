//! Models corosync: totally ordered broadcast, membership views and the quorum service, with the faults of each.
//!
//! Hosts that can all reach each other form a `SimRing` with a ring id. The daemons attached to it are its members. A
//! message gets its position in the order for the whole group at once, and then reaches each member after an individual
//! delay.
//!
//! When hosts of a group lose contact, the group stalls until it has formed anew, and its last messages may have
//! reached only one side. Quorum is reported on a separate channel, so a daemon may learn of it before or after the
//! view. The replication protocol has to cope with both.

use crate::chaos::lasting::LastingFault;
use crate::checks::excuses::Excuse;
use crate::checks::stability::LateCause;
use crate::requests::is_about_power;
use crate::sim::{Daemon, DaemonEvent, Host, Sim, SimEvent, WorldEvent};
use belay_engine::mutant::{self, Mutant};
use belay_engine::node::{Event, HUNG_AFTER_MS};
use belay_engine::work::{Work, WorkKind};
use belay_proto::entry::{Entry, EntryPayload};
use belay_proto::ring::{RingId, RingMessage};
use belay_proto::{NodeId, Since};
use std::collections::BTreeSet;

#[derive(Debug)]
pub(crate) struct SimRing {
    pub(crate) ring: RingId,
    pub(crate) hosts: BTreeSet<NodeId>,
    /// Daemons joined or left while the ring was stalled. The view is delivered when the ring is intact again.
    stale: bool,
}

/// How many proposals of each daemon the ring may deliver a second time.
const SENT_KEPT: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Link {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
}

#[derive(Clone, Debug)]
pub(crate) enum Delivery {
    View { ring: RingId, members: Vec<NodeId>, hosts: Vec<NodeId> },
    Message { from: NodeId, message: RingMessage },
    Down,
}

/// Whether this message may be delivered twice.
///
/// A node resends these entries until the ring returns them, and each has an id, an epoch or an attempt number by which
/// a duplicate is recognised. An observation is proposed only once.
fn may_arrive_twice(message: &RingMessage) -> bool {
    let RingMessage::Entry(entry) = message else { return false };
    matches!(
        entry.what,
        EntryPayload::Request { .. } | EntryPayload::Outcome { .. } | EntryPayload::FenceOutcome { .. }
    )
}

impl Sim {
    fn can_reach(&self, one: NodeId, other: NodeId) -> bool {
        let up = |host: &&Host| host.powered && host.corosync && host.held_events.is_none();
        let both = (self.hosts.get(&one).filter(up), self.hosts.get(&other).filter(up));
        // A host that only sends or only receives cannot pass the token on.
        let carries = |from, to| !self.broken_links.contains(&Link { from, to });
        matches!(both, (Some(one), Some(other)) if one.partition == other.partition)
            && carries(one, other)
            && carries(other, one)
    }

    /// Returns the hosts that can form a ring with this one, and the hosts left out. In a ring each host must reach
    /// each other one. Hosts left out try again later.
    fn ring_around(&self, host: NodeId) -> (BTreeSet<NodeId>, Vec<NodeId>) {
        let (mut ring, mut left_out) = (BTreeSet::from([host]), Vec::new());
        for other in self.ids().into_iter().filter(|other| *other != host && self.can_reach(host, *other)) {
            if self.broken_links.is_empty() || ring.iter().all(|member| self.can_reach(*member, other)) {
                ring.insert(other);
            } else {
                left_out.push(other);
            }
        }
        (ring, left_out)
    }

    /// Whether all hosts of the group can reach each other and none has left for another group.
    pub(crate) fn is_intact(&self, key: u64) -> bool {
        let Some(group) = self.groups.get(&key) else { return false };
        let first = group.hosts.first().copied().unwrap_or_default();
        let stands = |id: &NodeId| self.hosts.get(id).is_some_and(|host| host.group == Some(key));
        group.hosts.iter().all(|id| self.can_reach(first, *id) && stands(id))
            && (self.broken_links.is_empty()
                || group.hosts.iter().all(|one| group.hosts.iter().all(|other| self.can_reach(*one, *other))))
    }

    pub(crate) fn group_of(&self, host: NodeId) -> Option<&SimRing> {
        self.groups.get(&self.hosts.get(&host)?.group?)
    }

    /// Makes each host notice a change of the network after some time.
    pub(crate) fn connectivity_changed(&mut self) {
        let keys: Vec<u64> = self.groups.keys().copied().collect();
        let lost = keys.into_iter().any(|key| !self.is_intact(key));
        let mut base = if lost { self.rng.range(1900, 2300) } else { self.rng.range(200, 700) };
        // Corosync delivers the new view when the quorum device has decided.
        if lost && self.shape.quorum_device {
            base += self.rng.range(0, 10_000);
        }
        for host in self.ids() {
            let delay = base + self.rng.range(0, 150);
            self.after(delay, SimEvent::World(WorldEvent::FormRing(host)));
        }
    }

    pub(crate) fn reform(&mut self, host: NodeId) {
        if !self.can_reach(host, host) {
            return;
        }
        let (reachable, left_out) = self.ring_around(host);
        let key = self.hosts.get(&host).and_then(|h| h.group);
        if let Some(key) = key
            && self.is_intact(key)
            && self.groups.get(&key).is_some_and(|group| group.hosts == reachable)
        {
            if self.groups.get_mut(&key).is_some_and(|group| std::mem::take(&mut group.stale)) {
                self.push_view(key);
            }
            self.ask_quorum_device(host, &reachable);
            return self.order_waiting(&reachable);
        }
        self.lose_last_messages(&reachable);
        self.reform_left_out(&reachable, left_out);
        self.next_id += 4;
        let ring = RingId { representative: reachable.first().copied().unwrap_or_default(), sequence: self.next_id };
        let new = self.next_id;
        let all = reachable.len() == self.hosts.len();
        for id in &reachable {
            if let Some(host) = self.hosts.get_mut(id) {
                host.group = Some(new);
                host.waits_for_all &= !all;
            }
        }
        let quorate = self.votes_suffice(&reachable);
        self.groups.insert(new, SimRing { ring, hosts: reachable.clone(), stale: false });
        let used: BTreeSet<u64> = self.hosts.values().filter_map(|h| h.group).collect();
        self.groups.retain(|key, _| used.contains(key));
        self.push_view(new);
        let names: Vec<String> = reachable.iter().map(ToString::to_string).collect();
        let text =
            format!("ring {ring} of hosts {} ({})", names.join(","), if quorate { "quorate" } else { "inquorate" });
        self.trace.fault(self.now, &text);
        for id in &reachable {
            if let Some(host) = self.hosts.get_mut(id) {
                host.quorum_report = Some((ring, quorate));
            }
            let delay = self.rng.range(0, 300);
            self.send_quorum(*id, delay, ring, quorate);
        }
        self.order_waiting(&reachable);
    }

    /// Schedules new rings for the hosts that a one-way link has excluded from this one.
    ///
    /// Such a ring takes in the hosts that it can reach, and so breaks this one. The membership keeps changing until
    /// the link is repaired.
    fn reform_left_out(&mut self, reachable: &BTreeSet<NodeId>, left_out: Vec<NodeId>) {
        if self.broken_links.is_empty() {
            return;
        }
        let old: BTreeSet<u64> = reachable.iter().filter_map(|id| self.hosts.get(id)?.group).collect();
        let stands = |host: &&Host| host.group.is_some_and(|key| old.contains(&key)) && !reachable.contains(&host.id);
        let mut behind: BTreeSet<NodeId> = self.hosts.values().filter(stands).map(|host| host.id).collect();
        behind.extend(left_out);
        for id in behind {
            let delay = self.rng.range(1900, 6000);
            self.after(delay, SimEvent::World(WorldEvent::FormRing(id)));
        }
    }

    /// Delivers a report of the quorum service after `delay`, but never before an earlier one.
    fn send_quorum(&mut self, host: NodeId, delay: u64, ring: RingId, quorate: bool) {
        let now = self.now;
        let Some(daemon) = self.daemon_mut(host) else { return };
        daemon.last_quorum_at = daemon.last_quorum_at.max(now + delay);
        let at = daemon.last_quorum_at;
        self.daemon_after(host, at - now, DaemonEvent::Quorum { ring, quorate });
    }

    /// Updates the quorum of a lone host whose ring has not changed. It gains the quorum device's vote when the other
    /// host is gone, and loses it when it cannot reach the device.
    fn ask_quorum_device(&mut self, host: NodeId, ring: &BTreeSet<NodeId>) {
        if !self.shape.quorum_device {
            return;
        }
        let has_vote = self.votes_suffice(ring);
        let may_lose = self.broken.get(&host) == Some(&LastingFault::Network);
        let Some((ring, quorate)) = self.hosts.get_mut(&host).and_then(|h| h.quorum_report.as_mut()) else { return };
        if (has_vote || may_lose) && std::mem::replace(quorate, has_vote) != has_vote {
            let (ring, does) = (*ring, if has_vote { "gets" } else { "loses" });
            self.trace.fault(self.now, &format!("node{host} {does} the vote of the quorum device"));
            self.send_quorum(host, 0, ring, has_vote);
            // The other host asks again.
            self.connectivity_changed();
        }
    }

    /// Updates a host's quorum after it has cast or lost the witness's vote. Each host counts only its own.
    pub(crate) fn count_witness_vote(&mut self, host: NodeId) {
        let Some(SimRing { ring, hosts, .. }) = self.group_of(host) else { return };
        let (ring, is_quorate) = (*ring, self.has_witness_vote(host, *ring) || self.votes_suffice(hosts));
        let report = self.hosts.get_mut(&host).and_then(|h| h.quorum_report.as_mut()).filter(|(of, _)| *of == ring);
        if report.is_some_and(|(_, quorate)| std::mem::replace(quorate, is_quorate) != is_quorate) {
            let delay = self.rng.range(0, 200);
            self.send_quorum(host, delay, ring, is_quorate);
        }
    }

    /// Whether the quorum device votes for this host. Of two separated hosts, it prefers the one that is already
    /// quorate alone, and otherwise the lower id.
    fn has_vote_of_device(&self, host: NodeId) -> bool {
        let has_it = |id: NodeId| {
            self.group_of(id).is_some_and(|group| group.hosts.len() == 1)
                && self.hosts.get(&id).is_some_and(|h| h.quorum_report.is_some_and(|(_, quorate)| quorate))
        };
        let asks = |id: NodeId| self.can_reach(id, id) && self.broken.get(&id) != Some(&LastingFault::Network);
        let rival = self.ids().into_iter().find(|other| *other != host && asks(*other));
        asks(host) && rival.is_none_or(|rival| !has_it(rival) && host < rival)
    }

    fn votes_suffice(&self, hosts: &BTreeSet<NodeId>) -> bool {
        if self.shape.quorum_device {
            return hosts.len() > 1 || hosts.iter().all(|host| self.has_vote_of_device(*host));
        }
        if self.shape.two_node {
            return hosts.iter().any(|id| self.hosts.get(id).is_some_and(|host| !host.waits_for_all));
        }
        let votes: u32 = hosts.iter().filter_map(|id| self.shape.votes.get(id)).sum();
        if self.shape.quorum > 0 {
            return votes >= self.shape.quorum;
        }
        // Corosync learns new votes later than Belay, and not on all hosts at once. So report quorum if either the new
        // votes or one vote per host would give it.
        hosts.len() * 2 > self.hosts.len() || votes * 2 > self.shape.votes.values().sum()
    }

    /// Drops a random tail of the messages that no host on this side of a partition has received yet. Messages that
    /// this side sent are kept.
    fn lose_last_messages(&mut self, reachable: &BTreeSet<NodeId>) {
        let old: BTreeSet<u64> = reachable.iter().filter_map(|id| self.hosts.get(id)?.group).collect();
        for key in old {
            let Some(group) = self.groups.get(&key) else { continue };
            let stay: BTreeSet<NodeId> = group.hosts.intersection(reachable).copied().collect();
            let lost_some = group.hosts.len() > stay.len();
            if !lost_some || !self.rng.chance(self.failure_rates.last_messages_lost) {
                continue;
            }
            let staying: BTreeSet<NodeId> =
                stay.into_iter().filter(|id| self.hosts.get(id).is_some_and(|h| h.group == Some(key))).collect();
            let delivered =
                staying.iter().filter_map(|id| self.daemon(*id)).map(|daemon| daemon.delivered).max().unwrap_or(0);
            let cut = self.rng.range(delivered, self.position.max(delivered));
            for id in &staying {
                if let Some(daemon) = self.daemon_mut(*id) {
                    daemon.inbox.retain(|(position, item)| match item {
                        Delivery::Message { from, .. } => *position <= cut || staying.contains(from),
                        Delivery::View { .. } | Delivery::Down => true,
                    });
                }
            }
        }
    }

    fn members(&self, key: u64) -> Vec<NodeId> {
        let Some(group) = self.groups.get(&key) else { return Vec::new() };
        let stands = |id: &&NodeId| {
            let host = self.hosts.get(id);
            host.is_some_and(|host| host.group == Some(key) && host.daemon.as_ref().is_some_and(|d| d.attached))
        };
        group.hosts.iter().filter(stands).copied().collect()
    }

    fn push_view(&mut self, key: u64) {
        let members = self.members(key);
        // The members need a moment to agree on the new view.
        self.have_trouble(&members);
        let Some(group) = self.groups.get(&key) else { return };
        let item =
            Delivery::View { ring: group.ring, members: members.clone(), hosts: group.hosts.iter().copied().collect() };
        self.push(&members, &item);
    }

    fn push(&mut self, members: &[NodeId], item: &Delivery) {
        self.position += 1;
        let (position, now) = (self.position, self.now);
        for id in members {
            let slow = self.rng.chance(self.failure_rates.message_slow);
            let lag = if slow { self.rng.range(20, 500) } else { self.rng.range(0, 6) };
            let Some(daemon) = self.daemon_mut(*id) else { continue };
            daemon.inbox.push_back((position, item.clone()));
            let at = (now + lag).max(daemon.last_delivery);
            daemon.last_delivery = at;
            self.daemon_after(*id, at - now, DaemonEvent::Deliver);
        }
    }

    /// Sends a new view at once, or when all hosts of the ring can reach each other again.
    fn members_changed(&mut self, key: u64) {
        if self.is_intact(key) {
            self.push_view(key);
        } else if let Some(group) = self.groups.get_mut(&key) {
            group.stale = true;
        }
    }

    pub(crate) fn attach(&mut self, host: NodeId) {
        let Some(h) = self.hosts.get_mut(&host).filter(|h| h.corosync) else { return };
        let (key, verdict) = (h.group, h.quorum_report);
        let Some(daemon) = h.daemon.as_mut() else { return };
        daemon.attached = true;
        self.facts.joins(host);
        if let Some(key) = key {
            self.members_changed(key);
        }
        if let Some((ring, quorate)) = verdict {
            let delay = self.rng.range(0, 50);
            self.send_quorum(host, delay, ring, quorate);
        }
    }

    /// Tells the other members that a daemon has gone, unless its host is lost too.
    pub(crate) fn detached(&mut self, host: NodeId, mut gone: Daemon) {
        self.let_vote_expire(host);
        // Below, corosync still sends a random prefix of the messages that the daemon had handed to it.
        let Some(key) = self.hosts.get(&host).and_then(|h| h.group) else { return };
        if !gone.attached {
            return;
        }
        if !self.is_intact(key) {
            return self.members_changed(key);
        }
        let sent = self.rng.range(0, gone.outgoing.len() as u64);
        for _ in 0..sent {
            let Some(message) = gone.outgoing.pop_front() else { break };
            let members = self.members(key);
            self.push(&members, &Delivery::Message { from: host, message });
        }
        self.push_view(key);
    }

    pub(crate) fn propose(&mut self, host: NodeId, message: RingMessage) {
        let delay = self.rng.range(0, 3);
        if self.daemon(host).is_none_or(|daemon| !daemon.attached) {
            return;
        }
        if may_arrive_twice(&message) {
            self.duplicate_later(host, &message);
        }
        let Some(daemon) = self.daemon_mut(host) else { return };
        daemon.outgoing.push_back(message);
        self.daemon_after(host, delay, DaemonEvent::Order);
    }

    /// May schedule a duplicate of a proposal, within 3 or 90 seconds.
    ///
    /// The proposal is also kept, to be duplicated when that is most dangerous: after a membership change, or along
    /// with new work on the same service.
    fn duplicate_later(&mut self, host: NodeId, message: &RingMessage) {
        let latest = if self.rng.chance(50) { 3000 } else { 90_000 };
        self.propose_again_later(host, latest, Some(message.clone()));
        let Some(daemon) = self.daemon_mut(host) else { return };
        daemon.sent.push_back(message.clone());
        if daemon.sent.len() > SENT_KEPT {
            daemon.sent.pop_front();
        }
    }

    fn propose_again_later(&mut self, host: NodeId, latest: u64, message: Option<RingMessage>) {
        if let Some(message) = message
            && self.rng.chance(self.failure_rates.duplicates)
        {
            let again = self.duplicates_after_ms.unwrap_or_else(|| self.rng.range(0, latest));
            self.daemon_after(host, again, DaemonEvent::ProposeAgain(Box::new(message)));
        }
    }

    fn duplicate_after_view(&mut self, host: NodeId) {
        for _ in 0..3 {
            let sent = self.hosts.get_mut(&host).and_then(|h| h.daemon.as_mut()).map(|daemon| &mut daemon.sent);
            let message = sent.and_then(|sent| self.rng.pick(sent.make_contiguous()));
            self.propose_again_later(host, 3000, message);
        }
    }

    pub(crate) fn duplicate_with_work(&mut self, host: NodeId, work: &[Work]) {
        if self.failure_rates.duplicates == 0 {
            return;
        }
        for work in work {
            let about = match &work.what {
                WorkKind::RestartStoppedResources(vm)
                | WorkKind::Start(vm)
                | WorkKind::Stop(vm)
                | WorkKind::Probe(vm)
                | WorkKind::StopStray(vm) => &vm.name,
                WorkKind::Migrate { service: vm, .. } => &vm.name,
                WorkKind::Fence(_) | WorkKind::SwitchOn(_) | WorkKind::Unfence(_) => continue,
            };
            let of_service = |message: &&RingMessage| {
                matches!(message, RingMessage::Entry(entry)
                    if matches!(&entry.what, EntryPayload::Outcome { service, .. } if service == about))
            };
            let sent = self.daemon(host).map(|d| d.sent.iter().filter(of_service).cloned().collect::<Vec<_>>());
            let message = self.rng.pick(&sent.unwrap_or_default());
            self.propose_again_later(host, 1000, message);
        }
    }

    /// Proposes a message again, as a node does when it cannot know whether a change of membership lost it.
    pub(crate) fn duplicates(&mut self, host: NodeId, message: RingMessage) {
        // Suppress a duplicate that a real node would not send, since it never repeats a request that it has answered.
        // With `two_node`, the history that has the answer may be lost. In the other history, the duplicate would fence
        // a host a second time, or undo a later request.
        if let RingMessage::Entry(Entry { what: EntryPayload::Request { id, request, .. }, .. }) = &message
            && (is_about_power(request) || self.facts.requests.get(id).is_some_and(|asked| asked.answered_alone))
            && self.facts.requests.get(id).is_none_or(|asked| asked.at.is_empty())
            && self.daemon(host).is_some_and(|daemon| !daemon.node.state().knows_request(id))
        {
            return;
        }
        let Some(daemon) = self.daemon_mut(host).filter(|daemon| daemon.attached) else { return };
        // The duplicate takes effect if the history that had the original was lost, so it is a late cause for L2.
        let cause = match &message {
            RingMessage::Entry(Entry { what: EntryPayload::Request { request, .. }, .. }) => {
                Some(request.service().map_or(LateCause::Cluster, LateCause::of_service))
            }
            _ => None,
        };
        daemon.outgoing.push_back(message);
        self.facts.late_causes.extend(cause);
        self.daemon_after(host, 0, DaemonEvent::Order);
    }

    fn order_waiting(&mut self, hosts: &BTreeSet<NodeId>) {
        for id in hosts {
            for _ in 0..self.daemon(*id).map_or(0, |daemon| daemon.outgoing.len()) {
                self.daemon_after(*id, 0, DaemonEvent::Order);
            }
        }
    }

    /// With `sides_hear_themselves`, delivers a message only to the sender's side of a partitioned ring. Returns
    /// whether it did.
    fn order_apart(&mut self, host: NodeId) -> bool {
        let Some(key) = self.hosts.get(&host).and_then(|h| h.group) else { return false };
        let Some(group) = self.groups.get(&key) else { return false };
        let side = |id: &NodeId| self.hosts.get(id).map(|h| h.partition);
        let is_torn = group.hosts.iter().any(|id| side(id) != side(&host));
        if !self.sides_hear_themselves || !is_torn {
            return false;
        }
        let members: Vec<NodeId> = self.members(key).into_iter().filter(|id| side(id) == side(&host)).collect();
        if let Some(message) = self.daemon_mut(host).and_then(|daemon| daemon.outgoing.pop_front()) {
            self.push(&members, &Delivery::Message { from: host, message });
        }
        true
    }

    pub(crate) fn order(&mut self, host: NodeId) {
        if self.order_apart(host) {
            return;
        }
        let Some(key) = self.hosts.get(&host).and_then(|h| h.group).filter(|key| self.is_intact(*key)) else {
            if self.daemon(host).is_some_and(|daemon| !daemon.outgoing.is_empty()) {
                self.daemon_after(host, 100, DaemonEvent::Order);
            }
            return;
        };
        let Some(message) = self.daemon_mut(host).and_then(|daemon| daemon.outgoing.pop_front()) else { return };
        let members = self.members(key);
        self.push(&members, &Delivery::Message { from: host, message });
    }

    pub(crate) fn deliver(&mut self, host: NodeId) {
        let Some((position, item)) = self.daemon_mut(host).and_then(|daemon| daemon.inbox.pop_front()) else { return };
        if self.trace.wire {
            self.trace.note(self.now, host, || format!("<- {item:?}").chars().take(300).collect());
        }
        let has_just_resumed = matches!(&item, Delivery::Message { from, .. } if self.has_just_resumed(*from));
        let Some(daemon) = self.daemon_mut(host) else { return };
        daemon.delivered = position;
        let event = match item {
            Delivery::View { ring, members, hosts } => {
                self.duplicate_after_view(host);
                Event::RingView { ring, members, hosts }
            }
            Delivery::Message { from, mut message } => {
                // A `Hello` is sent before the members know each other's protocols. An older build ignores its newer
                // fields.
                if let RingMessage::Hello(hello) = &mut message {
                    hello.drop_newer_fields(daemon.node.identity().software.newest);
                }
                // Excused: a daemon that hung while the others opened a term without it. It cannot know their protocol
                // before it has read their messages, and the receiver safely begins a new round.
                let view = daemon.node.state().view();
                let is_from_member = view.is_some_and(|view| view.members.iter().any(|member| member.node == from));
                if message.since() <= daemon.node.identity().software.newest {
                    Event::RingMessage { from, message }
                } else if daemon.node.quorate()
                    && !self.excuse(Excuse::UnreadableAfterHang, !is_from_member && has_just_resumed)
                {
                    return self.report_violation("S4", format!("node{host} cannot read {message:?}"));
                } else {
                    Event::Unreadable { from, reason: "it is newer".into() }
                }
            }
            Delivery::Down => {
                if let Some(daemon) = self.daemon_mut(host) {
                    daemon.may_act = false;
                }
                Event::RingDown { reason: "corosync is gone".into() }
            }
        };
        self.node_event(host, event);
    }

    /// Kills corosync on a host. The daemon and the host keep running.
    pub(crate) fn corosync_dies(&mut self, host: NodeId) {
        let back = self.rng.range(500, 8000);
        let Some(h) = self.hosts.get_mut(&host).filter(|h| h.powered && h.corosync) else { return };
        let boot = h.boots;
        (h.corosync, h.group, h.quorum_report) = (false, None, None);
        if let Some(daemon) = h.daemon.as_mut().filter(|daemon| daemon.attached) {
            daemon.attached = false;
            daemon.outgoing.clear();
            self.push(&[host], &Delivery::Down);
        }
        self.connectivity_changed();
        self.after(back, SimEvent::World(WorldEvent::CorosyncUp(host, boot)));
    }

    /// Restarts corosync cleanly. Before it stops, it waits up to 5 s for the daemon's consent.
    pub(crate) fn restart_corosync(&mut self, host: NodeId) {
        let Some(h) = self.hosts.get_mut(&host).filter(|h| h.powered && h.corosync) else { return };
        h.corosync_stops = true;
        self.trace.fault(self.now, &format!("corosync of node{host} is restarted"));
        self.after(5000, SimEvent::World(WorldEvent::CorosyncStops(host)));
        if self.daemon(host).is_some_and(|daemon| daemon.attached && daemon.held_events.is_none()) {
            self.node_event(host, Event::RingStops);
        }
    }

    /// Stops corosync cleanly, until it is started or the host boots.
    pub(crate) fn stop_corosync(&mut self, host: NodeId) {
        let Some(h) = self.hosts.get_mut(&host) else { return };
        h.corosync_stopped_in = Some(h.boots);
        self.restart_corosync(host);
    }

    pub(crate) fn start_corosync(&mut self, host: NodeId) {
        if let Some(boot) = self.hosts.get_mut(&host).and_then(|h| h.corosync_stopped_in.take()) {
            self.corosync_up(host, boot);
        }
    }

    /// Corosync stops now, if it was told to.
    pub(crate) fn corosync_stops(&mut self, host: NodeId) {
        if self.hosts.get_mut(&host).is_some_and(|h| std::mem::take(&mut h.corosync_stops)) {
            self.corosync_dies(host);
        }
    }

    pub(crate) fn corosync_up(&mut self, host: NodeId, boot: u32) {
        let may_start = |h: &&mut Host| h.powered && h.boots == boot && h.corosync_stopped_in != Some(boot);
        let Some(h) = self.hosts.get_mut(&host).filter(may_start) else { return };
        h.corosync = true;
        self.connectivity_changed();
        self.daemon_after(host, 100, DaemonEvent::Attach);
    }

    /// The quorum service reports a loss of quorum for a moment, without a new ring.
    pub fn quorum_flickers(&mut self, host: NodeId) {
        let Some((ring, true)) = self.hosts.get(&host).and_then(|h| h.quorum_report) else { return };
        let length = self.rng.range(50, 3000);
        for id in self.group_of(host).map(|group| group.hosts.clone()).unwrap_or_default() {
            let delay = self.rng.range(0, 20);
            // Corosync says nothing about a ring that the host has left.
            if self.hosts.get(&id).and_then(|h| h.quorum_report).is_some_and(|(present, _)| present != ring) {
                continue;
            }
            self.send_quorum(id, delay, ring, false);
            self.send_quorum(id, delay + length, ring, true);
        }
    }

    /// Whether an executor may act now: its last check of quorum before a start, migration or fencing.
    ///
    /// A daemon that has just resumed from a hang may not, because its work may be outdated.
    pub(crate) fn may_act(&self, host: NodeId) -> bool {
        let verdict = self.hosts.get(&host).and_then(|h| h.quorum_report);
        let now = self.now_of(host).mono_ms;
        let has_hung = |daemon: &Daemon| now.saturating_sub(daemon.stepped_ms) > HUNG_AFTER_MS;
        let may = |daemon: &Daemon| daemon.may_act && (!has_hung(daemon) || mutant::is(Mutant::HungDaemonsActAtOnce));
        self.daemon(host).is_some_and(may) && verdict.is_some_and(|(_, quorate)| quorate)
    }
}
