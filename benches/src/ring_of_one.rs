//! A node whose other members are simulated: enough to run entries through the whole node, from the ring's delivery to
//! the new work list.

use crate::cluster::{Cluster, boot};
use belay_engine::node::{Action, Event, Identity, Node, Now};
use belay_proto::entry::EntryPayload;
use belay_proto::ring::{Hello, RingId, RingMessage, RoundId};
use belay_proto::{Incarnation, NodeId, Software};

/// A quorate node with simulated members.
#[derive(Debug)]
pub struct RingOfOne {
    node: Node,
    /// Creates the entries. Its state follows the node's.
    cluster: Cluster,
    hosts: u32,
    round: Option<RoundId>,
    now: Now,
}

impl RingOfOne {
    /// Creates node 1 of a running, quorate cluster.
    #[must_use]
    pub fn new(cluster: Cluster, hosts: u32) -> Self {
        let identity = Identity {
            node: NodeId(1),
            boot: boot(NodeId(1)),
            incarnation: Incarnation(1),
            software: Software::this_build(),
        };
        let now = Now { mono_ms: 1_000, wall: cluster.state.time() };
        let node = Node::new(identity, cluster.state.clone(), now);
        let mut ring = Self { node, cluster, hosts, round: None, now };
        let id = RingId { representative: NodeId(1), sequence: 9 };
        let all: Vec<NodeId> = (1..=hosts).map(NodeId).collect();
        ring.step(Event::RingView { ring: id, members: all.clone(), hosts: all });
        ring.step(Event::RingQuorum { ring: id, quorate: true });
        assert!(ring.node.quorate(), "the node of the benchmark is not quorate");
        ring
    }

    /// Passes an event to the node, and does the work of the ring and the store for its actions. Returns how often the
    /// node handed out work.
    fn step(&mut self, event: Event) -> usize {
        let mut handed_out = 0;
        let mut events = std::collections::VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            for action in self.node.step(self.now, event) {
                match action {
                    Action::Broadcast(message) => {
                        self.note_round(&message);
                        let opened = matches!(message, RingMessage::Sync { .. });
                        if let RingMessage::Quorate { .. } = &message {
                            for peer in 2..=self.hosts {
                                events.push_back(Event::RingMessage { from: NodeId(peer), message: message.clone() });
                            }
                        }
                        events.push_back(Event::RingMessage { from: NodeId(1), message });
                        if opened {
                            events.extend(self.greetings());
                        }
                    }
                    Action::Persist(records) => {
                        let Some((history, last)) = records.last().map(|record| (record.history, record.index)) else {
                            continue;
                        };
                        events.push_back(Event::Persisted { history, index: last });
                        for peer in 2..=self.hosts {
                            let Some(round) = self.round else { continue };
                            let message = RingMessage::Persisted { round, index: last, on_disk: None };
                            events.push_back(Event::RingMessage { from: NodeId(peer), message });
                        }
                    }
                    Action::Promise(term) => events.push_back(Event::Promised(term)),
                    Action::Assign(_) => handed_out += 1,
                    _ => {}
                }
            }
        }
        handed_out
    }

    fn note_round(&mut self, message: &RingMessage) {
        if let RingMessage::Sync { round, .. } = message {
            self.round = Some(*round);
        }
    }

    /// The other members' answers at the start of a round: they have the same entries as this node.
    fn greetings(&self) -> Vec<Event> {
        let Some(round) = self.round else { return Vec::new() };
        let state = self.node.state();
        let (progress, quorate_round) = (state.progress(), state.quorate_round());
        let hello = |peer| {
            let node = NodeId(peer);
            let hello = Hello {
                round,
                boot: boot(node),
                incarnation: Incarnation(1),
                progress,
                quorate_round,
                promised: state.term(),
                stalls: false,
                outlived: None,
                protocol: state.protocol(),
                software: Software::this_build(),
            };
            Event::RingMessage { from: node, message: RingMessage::Hello(hello) }
        };
        (2..=self.hosts).map(hello).collect()
    }

    /// Creates the proposal that one of the VMs died, by the node's own state.
    #[must_use]
    pub fn death(&mut self, number: u32) -> Event {
        self.cluster.state.clone_from(self.node.state());
        let (owner, what) = self.cluster.death_of(number);
        self.delivered(owner, what)
    }

    fn delivered(&mut self, from: u32, what: EntryPayload) -> Event {
        let entry = self.cluster.entry(from, what);
        Event::RingMessage { from: NodeId(from), message: RingMessage::Entry(entry) }
    }

    /// Runs an entry through the node until all members have stored it and the node has handed out the work.
    pub fn run(&mut self, event: Event) -> usize {
        let handed_out = self.step(event);
        assert_eq!(self.node.committed(), self.node.state().index(), "the entry was not committed");
        handed_out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::SMALL;

    #[test]
    fn a_death_becomes_work_once_it_is_on_disk() {
        let mut ring = RingOfOne::new(Cluster::running(SMALL), SMALL.hosts);
        // A VM on this host, since the node hands out only its own work.
        let mine = (0..SMALL.vms).find(|number| ring.cluster.service(*number).2 == 1).unwrap();
        let death = ring.death(mine);
        assert!(ring.run(death) > 0);
    }
}
