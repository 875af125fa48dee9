//! A member of a large ring does not repeat an entry that is still in flight.

use super::*;
use crate::node::{HEARTBEAT_MS, SILENT_AFTER_MS};
use belay_proto::Span;
use belay_proto::entry::{ClusterRequest, Request};

impl TestHost {
    fn in_a_large_ring() -> Self {
        let mut host = Self::quorate();
        host.opens_a_term_with_nine(2);
        host
    }

    fn opens_a_term_with_nine(&mut self, sequence: u64) {
        let members: Vec<NodeId> = (1..=9).map(NodeId).collect();
        self.step(Event::RingView { ring: ring(sequence), members: members.clone(), hosts: members.clone() });
        self.step(Event::RingQuorum { ring: ring(sequence), quorate: true });
        let hello = self.tells();
        for peer in &members[1..] {
            self.hear(*peer, RingMessage::Hello(hello.clone()));
        }
        self.deliver();
        assert!(self.node.quorate());
    }

    /// Lets some heartbeats pass in which the ring delivers nothing.
    fn waits_for_the_ring(&mut self) {
        for _ in 0..3 {
            self.now_ms += HEARTBEAT_MS;
            self.step(Event::Timer);
        }
    }

    /// Lets the other members be silent for too long, while this host's own messages come back.
    fn hears_only_itself(&mut self) {
        self.now_ms += SILENT_AFTER_MS;
        self.step(Event::Timer);
        self.deliver();
        self.waits_for_the_ring();
    }

    fn copies_in_flight(&self, what: &EntryPayload) -> usize {
        self.sent.iter().filter(|message| matches!(message, RingMessage::Entry(entry) if entry.what == *what)).count()
    }

    fn counts_as_lost(&self, node: NodeId) -> bool {
        matches!(self.node.state().node(node).unwrap().node_state, NodeState::Lost { .. })
    }
}

fn silent(node: NodeId) -> EntryPayload {
    EntryPayload::Silent { node, incarnation: Incarnation(1) }
}

#[test]
fn a_deadline_causes_one_tick() {
    let mut host = TestHost::in_a_large_ring();
    for round in 1..=2 {
        let request = ClusterRequest::Disarm { span: Span::seconds(1), reason: "test".to_owned() };
        host.step(Event::Submit {
            id: format!("r{round}").parse().unwrap(),
            by: "root".into(),
            request: Request::Cluster(request),
        });
        host.deliver();
        assert!(host.node.state().disarmed().is_some());
        host.waits_for_the_ring();
        assert_eq!(host.copies_in_flight(&EntryPayload::Tick), 1);
        host.deliver();
        assert!(host.node.state().disarmed().is_none());
    }
}

#[test]
fn each_silent_member_is_reported_once() {
    let mut host = TestHost::in_a_large_ring();
    host.hears_only_itself();
    for node in (2..=9).map(NodeId) {
        assert_eq!(host.copies_in_flight(&silent(node)), 1);
    }
    host.deliver();
    assert!(host.counts_as_lost(PEER));
}

#[test]
fn a_report_that_was_lost_with_its_term_is_sent_again() {
    let mut host = TestHost::in_a_large_ring();
    host.hears_only_itself();
    host.sent.clear();
    host.opens_a_term_with_nine(3);
    host.hears_only_itself();
    assert_eq!(host.copies_in_flight(&silent(PEER)), 1);
}

#[test]
fn a_member_answers_once_each_time_that_it_is_reported_as_silent() {
    let mut host = TestHost::in_a_large_ring();
    for _ in 0..2 {
        host.hear(PEER, RingMessage::Entry(Entry::new(PEER, Timestamp(1000), silent(ME))));
        host.waits_for_the_ring();
        assert!(host.counts_as_lost(ME));
        assert_eq!(host.copies_in_flight(&EntryPayload::Tick), 1);
        host.deliver();
        assert!(!host.counts_as_lost(ME));
    }
}
