//! A cluster whose hosts are upgraded one after the other.

#![allow(clippy::unwrap_used)] // The tests' own functions stop a test that cannot go on.

use belay_engine::node::{Action, Event, Identity, Node, Now};
use belay_engine::state::State;
use belay_proto::alarm::{Alarm, AlarmKind};
use belay_proto::check::{Finding, FindingKind, Found};
use belay_proto::entry::EntryPayload;
use belay_proto::repair::Repair;
use belay_proto::ring::{RingId, RingMessage};
use belay_proto::{Incarnation, NodeId, Protocol, Software, Timestamp};
use belay_sim::shape::ClusterSpec;
use belay_sim::sim::Sim;
use belay_sim::upgrades::Build;
use std::collections::VecDeque;

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);

/// Three hosts with the protocol of the last release, which run two VMs.
fn cluster() -> Sim {
    cluster_of(ClusterSpec::new(3, &["a", "b"]))
}

fn cluster_of(shape: ClusterSpec) -> Sim {
    let mut sim = Sim::new(shape, 1);
    sim.begin_with_older_build();
    sim.power_on_all();
    sim.settle(400_000);
    assert_eq!(sim.violation(), None, "{}", sim.trace.tail());
    sim
}

fn upgrade(sim: &mut Sim, host: NodeId) {
    sim.install_build(host, Build::Newer);
    sim.run_for(60_000);
    assert_eq!(sim.violation(), None, "{}", sim.trace.tail());
}

fn protocol(sim: &Sim, at: NodeId) -> Protocol {
    sim.view_of(at).unwrap().0.protocol()
}

fn alarms(sim: &Sim, at: NodeId) -> Vec<Alarm> {
    sim.view_of(at).unwrap().1
}

#[test]
fn the_newer_protocol_comes_into_force_when_all_hosts_know_it_and_no_vm_moves() {
    let mut sim = cluster();
    let (places, begun) = ((sim.places("a"), sim.places("b")), (sim.start_count("a"), sim.start_count("b")));
    upgrade(&mut sim, ONE);
    upgrade(&mut sim, TWO);
    assert_eq!(protocol(&sim, ONE), Protocol::RELEASED);
    let alarms = alarms(&sim, THREE);
    assert!(alarms.iter().any(|alarm| alarm.is(AlarmKind::HostIsOlder) && alarm.hosts == ["node3"]), "{alarms:?}");
    upgrade(&mut sim, THREE);
    assert_eq!([ONE, TWO, THREE].map(|host| protocol(&sim, host)), [Protocol::NEWEST; 3]);
    assert_eq!(((sim.places("a"), sim.places("b")), (sim.start_count("a"), sim.start_count("b"))), (places, begun));
}

#[test]
fn an_absent_host_that_was_not_upgraded_holds_the_newer_protocol_back_until_it_is_removed_or_upgraded() {
    let mut sim = cluster();
    sim.power_off(THREE, "loses power");
    upgrade(&mut sim, ONE);
    upgrade(&mut sim, TWO);
    assert_eq!(protocol(&sim, ONE), Protocol::RELEASED);
    sim.power_on(THREE);
    sim.settle(400_000);
    upgrade(&mut sim, THREE);
    assert_eq!(protocol(&sim, THREE), Protocol::NEWEST);
}

#[test]
fn a_host_that_gets_the_older_build_again_says_so_stops_acting_and_is_not_fenced() {
    let mut sim = cluster();
    [ONE, TWO, THREE].into_iter().for_each(|host| upgrade(&mut sim, host));
    let places = (sim.places("a"), sim.places("b"));
    let host = NodeId(places.0[0]);
    let other = NodeId(host.0 % 3 + 1);
    sim.install_build(host, Build::Older);
    sim.run_for(3_600_000);
    assert_eq!(sim.violation(), None, "{}", sim.trace.tail());
    assert_eq!((sim.places("a"), sim.places("b")), places, "its VM runs on");
    let alarms = (alarms(&sim, host), alarms(&sim, other));
    assert!(alarms.0.iter().any(|alarm| alarm.text.contains("does not know protocol")), "{alarms:?}");
    assert!(alarms.1.iter().any(|alarm| alarm.is(AlarmKind::HostLeftOut)), "{alarms:?}");
    upgrade(&mut sim, host);
    sim.settle(400_000);
    assert_eq!(sim.violation(), None, "{}", sim.trace.tail());
    assert_eq!((sim.places("a"), sim.places("b")), places);
}

#[test]
fn one_of_two_hosts_that_cannot_follow_is_not_fenced_when_the_other_daemon_restarts() {
    for reboots in [false, true] {
        let mut sim = cluster_of(ClusterSpec { two_node: true, ..ClusterSpec::new(2, &["a", "b"]) });
        [ONE, TWO].into_iter().for_each(|host| upgrade(&mut sim, host));
        sim.install_build(TWO, Build::Older);
        sim.run_for(60_000);
        if reboots {
            sim.power_off(TWO, "loses power");
            sim.power_on(TWO);
            sim.run_for(120_000);
        }
        let before = (sim.places("b"), sim.start_count("b"));
        sim.kill_daemon(ONE);
        for _ in 0..100 {
            assert!(sim.run_for(1000), "{}", sim.trace.tail());
            assert!(sim.view_of(ONE).is_none_or(|(state, _)| state.victims().count() == 0), "{}", sim.trace.tail());
        }
        assert_eq!((sim.places("b"), sim.start_count("b")), before);
        upgrade(&mut sim, TWO);
        assert!(sim.settle(400_000), "{}", sim.trace.tail());
    }
}

/// With two nodes, a newer host may have been quorate alone before it takes over the state of an older one.
#[test]
fn a_host_does_not_send_what_belongs_to_a_protocol_that_is_not_in_force() {
    let (boot, software) = ("boot".parse().unwrap(), Software { newest: Protocol::RELEASED, ..Software::this_build() });
    let identity = Identity { node: ONE, boot, incarnation: Incarnation(1), software };
    let now = Now { mono_ms: 0, wall: Timestamp(1000) };
    let mut node = Node::new(identity, State::new(), now);
    let (ring, alone) = (RingId::default(), vec![ONE]);
    let mut sent: VecDeque<Action> =
        node.step(now, Event::RingView { ring, members: alone.clone(), hosts: alone }).into();
    sent.extend(node.step(now, Event::RingQuorum { ring, quorate: true }));
    while let Some(action) = sent.pop_front() {
        sent.extend(match action {
            Action::Broadcast(message) => node.step(now, Event::RingMessage { from: ONE, message }),
            Action::Promise(term) => node.step(now, Event::Promised(term)),
            _ => Vec::new(),
        });
    }
    assert_eq!((node.quorate(), node.state().protocol()), (true, Protocol::RELEASED));
    let mut report = |what| {
        let entry = |action| if let Action::Broadcast(RingMessage::Entry(it)) = action { Some(it.what) } else { None };
        Vec::from_iter(node.step(now, Event::Report(what)).into_iter().filter_map(entry))
    };
    assert_eq!(report(EntryPayload::FileRead { vm: "vm:a".parse().unwrap(), text: "<domain/>".into() }), []);

    let checked = |finding| EntryPayload::Checked { round: 1, found: Some(vec![Found::new(finding, Vec::new())]) };
    let finding = Finding::new(FindingKind::Clock, "it is wrong").fixed_safely_by(&Repair::Clock);
    assert_eq!(report(checked(finding.clone())), [checked(Finding { repair: None, ..finding })]);
}
