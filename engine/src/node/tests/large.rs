//! Entries that need several messages, and the limits of a change.

use super::*;
use belay_config::MAX_BYTES;
use belay_proto::ClusterRequest;
use belay_proto::control::Verdict;

/// A configuration of this size. It is padded with quotes, which JSON escapes, and with multi-byte characters, which a
/// part boundary may hit.
fn conf(version: u64, bytes: usize) -> String {
    let text = CONF.replace(r#"config_version="1""#, &format!(r#"config_version="{version}""#));
    let room = bytes - text.len() - "<!---->".len();
    format!("{text}<!--{}{}-->", "\"\"\"\"\"ä".repeat(room / 7), "x".repeat(room % 7))
}

/// A host that is a whole cluster.
pub(super) fn alone() -> TestHost {
    let mut host = TestHost::with(CONF);
    opens_a_ring(&mut host, 1);
    host
}

fn opens_a_ring(host: &mut TestHost, sequence: u64) -> Vec<Action> {
    host.step(Event::RingView { ring: ring(sequence), members: vec![ME], hosts: vec![ME] });
    host.step(Event::RingQuorum { ring: ring(sequence), quorate: true });
    host.deliver()
}

fn configure(text: String) -> Event {
    let request = ClusterRequest::Configure { text, replaces: 1, definitions: Default::default() }.into();
    Event::Submit { id: "r".parse().unwrap(), by: "root".into(), request }
}

fn verdict(actions: Vec<Action>) -> Option<Verdict> {
    actions.into_iter().find_map(|action| if let Action::Reply { verdict, .. } = action { Some(verdict) } else { None })
}

fn version(host: &TestHost) -> u64 {
    host.node.state().config().unwrap().version
}

#[test]
#[ignore = "slow"]
fn the_largest_configuration_travels_in_messages_that_the_ring_takes() {
    let (mut host, text) = (alone(), conf(2, MAX_BYTES));
    host.step(configure(text.clone()));
    assert!(host.sent.iter().all(|message| message.encode().len() < WHOLE_MESSAGE));
    assert_eq!(verdict(host.deliver()).unwrap().code, Code::Success);
    assert!(host.node.state().config_text() == text);
}

/// The largest message that corosync is certain to send in one piece.
const WHOLE_MESSAGE: usize = 1_000_000;

#[test]
fn one_byte_more_is_refused_at_once_even_without_quorum() {
    for mut host in [alone(), TestHost::with(CONF)] {
        let refusal = verdict(host.step(configure(conf(2, MAX_BYTES + 1)))).unwrap();
        assert!(refusal.code == Code::Invalid && refusal.reason.contains("8388608 are allowed"), "{refusal:?}");
        assert!(host.sent.is_empty());
    }
}

#[test]
fn a_change_of_membership_after_any_part_drops_the_entry_and_it_is_applied_once_in_the_next_view() {
    let text = conf(2, 400_000);
    for cut in 0..3 {
        let mut host = alone();
        host.step(configure(text.clone()));
        let mut parts = std::mem::take(&mut host.sent);
        assert_eq!(parts.len(), 3);
        parts.drain(..cut).for_each(|part| drop(host.hear(ME, part)));
        // The ring delivers the rest in the next view, before the messages of the new round.
        host.sent = parts;
        assert_eq!(version(&host), 1);
        let actions = opens_a_ring(&mut host, 2);
        let is_request =
            |record: &&super::super::PersistRecord| matches!(record.entry.what, EntryPayload::Request { .. });
        let requests =
            |action: &Action| if let Action::Persist(all) = action { all.iter().filter(is_request).count() } else { 0 };
        assert_eq!(actions.iter().map(requests).sum::<usize>(), 1, "{cut}");
        assert_eq!((verdict(actions).unwrap().code, version(&host)), (Code::Success, 2));
    }
}

#[test]
fn parts_of_an_earlier_round_and_parts_with_a_gap_have_no_effect() {
    let mut host = alone();
    host.step(Event::ConfigFile { version: 2, text: conf(2, 400_000) });
    let parts = std::mem::take(&mut host.sent);
    for part in [0, 2, 1, 2] {
        host.hear(ME, parts[part].clone());
    }
    host.step(Event::ConfigFile { version: 1, text: CONF.into() });
    opens_a_ring(&mut host, 2);
    host.sent = parts;
    host.deliver();
    assert!(host.node.quorate() && version(&host) == 1);
}

#[test]
fn a_snapshot_may_have_any_number_of_parts() {
    let mut host = TestHost::quorate();
    let mut ahead = host.node.state().clone();
    ahead.apply(&Entry::new(PEER, Timestamp(2000), EntryPayload::Tick));
    let round = host.sees_a_peer(3).round;
    host.hear(PEER, RingMessage::Hello(hello_of_peer(round, &ahead, ahead.term())));
    for part in 0..2000 {
        let data = if part == 0 { ahead.snapshot() } else { " ".to_owned() };
        host.hear(PEER, RingMessage::Snapshot(SnapshotPart { round, part, parts: 2000, data, compressed: false }));
    }
    assert_eq!(host.node.state().index(), ahead.index());
}
