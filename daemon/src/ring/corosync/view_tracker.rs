//! A pure state machine that turns corosync's notifications into the ring's events.
//!
//! Corosync delivers members, messages and rings in one order, but reports quorum on another channel, labelled with the
//! ring that it is about. A view needs both the members and their ring id, so the tracker holds arrivals back in two
//! cases:
//!
//! * After connecting, only the quorum service names the first ring. All arrivals are held until it has.
//! * When hosts join or leave, corosync sends the new members before the new ring. The last quorum report is about the
//!   old ring, and must not be applied to the new members, or a host that was just cut off would consider itself
//!   quorate. So the members, and all that follows them, are held until their ring arrives.

use super::arrivals::Arrival;
use crate::ring::event::RingEvent;
use belay_proto::NodeId;
use belay_proto::ring::RingId;

#[derive(Debug, Default)]
pub(super) struct ViewTracker {
    node: NodeId,
    ring: Option<RingId>,
    /// The ring is known, and no membership change is waiting for its new ring.
    settled: bool,
    hosts: Vec<NodeId>,
    members: Vec<NodeId>,
    quorum: Option<(RingId, bool)>,
    held: Vec<Arrival>,
    /// Whether this host has ever been in the group, which tells "has left" from "has not joined yet".
    joined: bool,
}

impl ViewTracker {
    pub(super) fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }

    /// Handles an arrival, and returns the events to deliver.
    pub(super) fn take(&mut self, arrival: Arrival) -> Vec<RingEvent> {
        match arrival {
            Arrival::Quorum { ring, hosts, quorate } => self.on_quorum(ring, hosts, quorate),
            Arrival::Ring { ring, hosts } => self.on_ring(ring, hosts),
            Arrival::Stopping => vec![RingEvent::ShutdownRequested],
            Arrival::Members { ring_follows: true, .. } => {
                self.settled = false;
                self.held.push(arrival);
                Vec::new()
            }
            _ if !self.settled => {
                self.held.push(arrival);
                Vec::new()
            }
            settled => self.deliver(settled).into_iter().collect(),
        }
    }

    /// Whether the latest view is complete and contains this host.
    pub(super) fn is_up(&self) -> bool {
        self.settled && self.is_member()
    }

    /// Whether this host has been in the group and has left it.
    pub(super) fn has_left(&self) -> bool {
        self.joined && !self.is_member()
    }

    /// Whether the quorum service has reported quorum for the latest ring.
    pub(super) fn quorate(&self) -> bool {
        self.is_up() && self.quorum == self.ring.map(|ring| (ring, true))
    }

    fn is_member(&self) -> bool {
        self.members.contains(&self.node)
    }

    fn view(&self) -> Option<RingEvent> {
        if !self.is_member() {
            return None;
        }
        Some(RingEvent::View { ring: self.ring?, members: self.members.clone(), hosts: self.hosts.clone() })
    }

    fn on_quorum(&mut self, ring: RingId, hosts: Vec<NodeId>, quorate: bool) -> Vec<RingEvent> {
        self.quorum = Some((ring, quorate));
        let mut events = Vec::new();
        // The tracker is waiting for a ring, and this report names a new one. That is how the first ring becomes known.
        if !self.settled && self.ring != Some(ring) {
            events = self.on_ring(ring, hosts);
        }
        events.push(RingEvent::Quorum { ring, quorate });
        events
    }

    /// Handles a new ring by delivering the held arrivals. If they include no membership change, it first delivers a
    /// view with the same members and the new ring id.
    fn on_ring(&mut self, ring: RingId, hosts: Vec<NodeId>) -> Vec<RingEvent> {
        self.ring = Some(ring);
        self.hosts = hosts;
        self.settled = true;
        let held = std::mem::take(&mut self.held);
        let has_members = held.iter().any(|arrival| matches!(arrival, Arrival::Members { .. }));
        let same_members = if has_members { None } else { self.view() };
        same_members.into_iter().chain(held.into_iter().filter_map(|arrival| self.deliver(arrival))).collect()
    }

    fn deliver(&mut self, arrival: Arrival) -> Option<RingEvent> {
        match arrival {
            Arrival::Members { members, .. } => {
                self.members = members;
                self.joined |= self.is_member();
                self.view()
            }
            Arrival::Message { from, bytes } if self.is_member() => Some(RingEvent::Message { from, bytes }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: RingId = RingId { representative: NodeId(1), sequence: 4 };
    const TWO: RingId = RingId { representative: NodeId(1), sequence: 8 };

    fn nodes(ids: &[u32]) -> Vec<NodeId> {
        ids.iter().map(|id| NodeId(*id)).collect()
    }

    fn members(ids: &[u32]) -> Arrival {
        Arrival::Members { members: nodes(ids), ring_follows: false }
    }

    fn hosts_changed(ids: &[u32]) -> Arrival {
        Arrival::Members { members: nodes(ids), ring_follows: true }
    }

    fn view(ring: RingId, members: &[u32], hosts: &[u32]) -> RingEvent {
        RingEvent::View { ring, members: nodes(members), hosts: nodes(hosts) }
    }

    fn message(from: u32) -> Arrival {
        Arrival::Message { from: NodeId(from), bytes: vec![7] }
    }

    #[test]
    fn arrivals_before_the_first_ring_are_delivered_after_it() {
        let mut tracker = ViewTracker::new(NodeId(2));
        assert_eq!(tracker.take(members(&[1, 2])), []);
        assert_eq!(tracker.take(message(1)), []);
        assert!(!tracker.is_up());
        let events = tracker.take(Arrival::Quorum { ring: ONE, hosts: nodes(&[1, 2, 3]), quorate: true });
        let delivered = RingEvent::Message { from: NodeId(1), bytes: vec![7] };
        let quorum = RingEvent::Quorum { ring: ONE, quorate: true };
        assert_eq!(events, [view(ONE, &[1, 2], &[1, 2, 3]), delivered, quorum]);
        assert!(tracker.is_up() && tracker.quorate());
    }

    #[test]
    fn a_new_ring_is_not_quorate_until_the_quorum_service_names_this_ring() {
        let mut tracker = ViewTracker::new(NodeId(1));
        tracker.take(Arrival::Quorum { ring: ONE, hosts: nodes(&[1, 2, 3]), quorate: true });
        tracker.take(members(&[1, 2, 3]));
        assert!(tracker.quorate());
        assert_eq!(tracker.take(hosts_changed(&[1, 2])), []);
        assert!(!tracker.quorate(), "the result is about the ring before");
        assert_eq!(tracker.take(Arrival::Ring { ring: TWO, hosts: nodes(&[1, 2]) }), [view(TWO, &[1, 2], &[1, 2])]);
        assert!(!tracker.quorate());
        tracker.take(Arrival::Quorum { ring: TWO, hosts: nodes(&[1, 2]), quorate: true });
        assert!(tracker.quorate());
    }

    #[test]
    fn a_member_that_was_cut_off_gets_both_views_on_the_new_ring() {
        let mut tracker = ViewTracker::new(NodeId(2));
        tracker.take(Arrival::Quorum { ring: ONE, hosts: nodes(&[1, 2]), quorate: true });
        tracker.take(members(&[1, 2]));
        assert_eq!(tracker.take(hosts_changed(&[2])), []);
        assert_eq!(tracker.take(hosts_changed(&[1, 2])), []);
        let events = tracker.take(Arrival::Ring { ring: TWO, hosts: nodes(&[1, 2]) });
        assert_eq!(events, [view(TWO, &[2], &[1, 2]), view(TWO, &[1, 2], &[1, 2])]);
        assert!(!tracker.quorate());
    }

    #[test]
    fn a_daemon_that_comes_or_goes_changes_the_view_on_the_same_ring() {
        let mut tracker = ViewTracker::new(NodeId(1));
        tracker.take(Arrival::Quorum { ring: ONE, hosts: nodes(&[1, 2]), quorate: true });
        assert_eq!(tracker.take(members(&[1])), [view(ONE, &[1], &[1, 2])]);
        assert_eq!(tracker.take(members(&[1, 2])), [view(ONE, &[1, 2], &[1, 2])]);
        assert!(tracker.quorate());
    }

    #[test]
    fn a_quorum_result_before_its_ring_counts_when_the_ring_arrives() {
        let mut tracker = ViewTracker::new(NodeId(1));
        tracker.take(Arrival::Quorum { ring: ONE, hosts: nodes(&[1]), quorate: true });
        tracker.take(members(&[1]));
        tracker.take(Arrival::Quorum { ring: TWO, hosts: nodes(&[1, 2]), quorate: true });
        assert!(!tracker.quorate(), "the view still has the ring before");
        tracker.take(Arrival::Ring { ring: TWO, hosts: nodes(&[1, 2]) });
        assert!(tracker.quorate());
    }

    #[test]
    fn a_member_that_left_delivers_nothing_more() {
        let mut tracker = ViewTracker::new(NodeId(1));
        tracker.take(Arrival::Quorum { ring: ONE, hosts: nodes(&[1, 2]), quorate: true });
        tracker.take(members(&[1, 2]));
        assert_eq!(tracker.take(members(&[2])), []);
        assert!(tracker.has_left() && !tracker.quorate());
        assert_eq!(tracker.take(message(2)), []);
    }
}
