//! Builds that cannot read what others send.

use super::*;
use crate::node::SILENT_AFTER_MS;
use belay_proto::check::{Finding, FindingKind, Found};

#[test]
fn a_message_that_this_build_cannot_read_stops_the_host_until_the_states_are_compared_again() {
    let mut host = TestHost::quorate();
    host.step(Event::Unreadable { from: PEER, reason: "it is newer".into() });
    assert!(!host.node.quorate(), "it may have been an entry that all others have applied");
    host.now_ms += 5000;
    host.step(Event::Timer);
    host.deliver();
    assert!(host.node.quorate());
}

#[test]
fn a_host_that_does_not_know_the_protocol_of_the_others_takes_no_part_and_says_what_to_do() {
    let mut host = TestHost::quorate();
    host.step(Event::RingView { ring: ring(3), members: vec![ME, PEER], hosts: vec![ME, PEER] });
    let Some(RingMessage::Sync { round, .. }) = host.sent.front().cloned() else { panic!("{:?}", host.sent) };
    host.deliver();
    let mut hello = hello_of_peer(round, host.node.state(), Term(9));
    hello.progress.term = Term(9);
    (hello.protocol, hello.software.newest) = (Protocol(99), Protocol(99));
    host.hear(PEER, RingMessage::Hello(hello));
    host.step(Event::RingQuorum { ring: ring(3), quorate: true });
    host.deliver();
    assert!(!host.node.quorate() && host.node.is_incompatible());
    let status = host.node.status(Now { mono_ms: 0, wall: Timestamp(1000) });
    assert!(status.alarms[0].contains("does not know protocol 99"), "{:?}", status.alarms);
}

fn alarms(host: &TestHost) -> String {
    host.node.status(Now { mono_ms: host.now_ms, wall: Timestamp(1000) }).alarms.join("\n")
}

fn checked(kinds: &[FindingKind]) -> Entry {
    let found = kinds.iter().map(|kind| Found::new(Finding::new(*kind, "it is wrong"), Vec::new()));
    Entry::new(ME, Timestamp(1000), EntryPayload::Checked { round: 1, found: Some(found.collect()) })
}

/// The text as written by a build that has another name for one kind of finding.
fn with_a_newer_word(text: &str) -> String {
    assert!(text.contains("\"clock\""), "{text}");
    text.replace("\"clock\"", "\"sundial\"")
}

#[test]
fn a_finding_of_an_unknown_kind_is_dropped_from_an_entry_and_from_a_snapshot() {
    let both = checked(&[FindingKind::Clock, FindingKind::Link]);
    let sent = with_a_newer_word(&String::from_utf8(RingMessage::Entry(both.clone()).encode()).unwrap());
    assert_eq!(RingMessage::decode(sent.as_bytes()).unwrap(), RingMessage::Entry(checked(&[FindingKind::Link])));

    let mut state = TestHost::quorate().node.state().clone();
    state.apply(&both);
    let read = State::restore(&with_a_newer_word(&state.snapshot())).unwrap();
    assert!(read.snapshot().contains(r#""found":[{"finding":{"kind":"link","text":"it is wrong"},"vms":[]}]"#));
}

#[test]
fn an_event_of_an_unknown_kind_is_dropped_from_a_snapshot() {
    let state = TestHost::quorate().node.state().clone();
    let read = State::restore(&state.snapshot().replace(r#""kind":"quorum""#, r#""kind":"weather""#)).unwrap();
    assert_eq!(read.recent_events().count(), state.recent_events().count() - 1);
}

#[test]
fn a_host_that_cannot_read_the_state_tells_the_others_and_tries_again_with_the_next_members() {
    let mut host = TestHost::quorate();
    let mut ahead = host.node.state().clone();
    ahead.apply(&Entry::new(PEER, Timestamp(2000), EntryPayload::Tick));
    let round = host.sees_a_peer(3).round;
    host.hear(PEER, RingMessage::Hello(hello_of_peer(round, &ahead, ahead.term())));
    let data = ahead.snapshot().replace("\"Online\"", "\"Dozing\"");
    host.hear(PEER, RingMessage::Snapshot(SnapshotPart { round, part: 0, parts: 1, data, compressed: false }));

    let told = host.tells();
    assert!(!told.software.follows(ahead.protocol()));
    host.hear(PEER, RingMessage::Hello(hello_of_peer(told.round, &ahead, ahead.term())));
    assert!(alarms(&host).contains("cannot read the cluster's state"), "{}", alarms(&host));
    assert!(host.sees_a_peer(4).software.follows(ahead.protocol()));
}

/// A peer with this build and without a state answers a round. This host has enough votes alone.
fn meet(host: &mut TestHost, sequence: u64, software: Software) -> RoundId {
    let round = host.sees_a_peer(sequence).round;
    host.step(Event::RingQuorum { ring: ring(sequence), quorate: true });
    host.hear(PEER, RingMessage::Hello(Hello { software, ..hello_of_peer(round, &State::new(), Term(0)) }));
    host.hear(PEER, RingMessage::Quorate { round, term: Term(1), time: Timestamp(1000), after_outage: false });
    host.deliver();
    assert!(host.node.quorate());
    round
}

fn with_most_votes() -> TestHost {
    TestHost::with(&two_hosts().replace(r#"nodeid="1""#, r#"nodeid="1" votes="2""#))
}

fn wait_in_silence(host: &mut TestHost) -> Vec<Action> {
    let second = |_| {
        host.now_ms += 1000;
        [host.step(Event::Timer), host.deliver()].concat()
    };
    (0..2 * SILENT_AFTER_MS / 1000).flat_map(second).collect()
}

#[test]
fn an_incompatible_host_is_not_fenced_and_may_feed_its_watchdog() {
    let mut host = with_most_votes();
    meet(&mut host, 1, Software::this_build());
    assert!(host.node.state().node(PEER).unwrap().watchdog.wanted);
    meet(&mut host, 2, Software { oldest: Protocol(u16::MAX), ..Software::this_build() });
    let sign = LifeSign { boot: "other".parse().unwrap(), at_ms: 77 };
    host.hear(PEER, RingMessage::Alive { sign: sign.clone(), heard: Default::default() });

    let repeats = |action: &Action| matches!(action, Action::Broadcast(RingMessage::Alive { heard, .. }) if heard.get(&PEER) == Some(&sign));
    assert!(wait_in_silence(&mut host).iter().any(repeats));
    assert!(!host.node.state().node(PEER).unwrap().watchdog.wanted, "no member relies on it");
    assert_eq!(host.node.state().victims().count(), 0);
    assert!(alarms(&host).contains("Belay on two cannot take part"), "{}", alarms(&host));
}
