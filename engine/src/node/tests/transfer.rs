//! Snapshots of many parts: compression, flow control, and the member that waits for them.

use super::large::alone;
use super::*;
use crate::node::replica::PARTS_UNDER_WAY;
use crate::node::{HEARTBEAT_MS, SILENT_AFTER_MS};
use crate::state::snapshot::PART_BYTES;
use base64ct::{Base64, Encoding};
use belay_proto::control::Phase;

/// A host whose state has more than this many parts, and which has just begun to send it to a new peer.
fn winner(parts: usize) -> TestHost {
    let mut host = alone();
    let text = CONF.replace(r#"version="1""#, r#"version="2""#) + &format!("<!--{}-->", "x".repeat(parts * PART_BYTES));
    host.step(Event::ConfigFile { version: 2, text });
    host.deliver();
    let round = host.sees_a_peer(2).round;
    host.hear(PEER, RingMessage::Hello(hello_of_peer(round, &State::new(), Term(0))));
    host
}

fn parts_in<'a>(messages: impl IntoIterator<Item = &'a RingMessage>) -> Vec<SnapshotPart> {
    let part =
        |message: &RingMessage| if let RingMessage::Snapshot(part) = message { Some(part.clone()) } else { None };
    messages.into_iter().filter_map(part).collect()
}

/// All parts that the winner sends.
fn transfer(winner: &mut TestHost) -> Vec<SnapshotPart> {
    let mut delivered = Vec::new();
    while let Some(message) = winner.sent.pop_front() {
        delivered.push(RingMessage::decode(&message.encode()).unwrap());
        winner.hear(ME, message);
        assert!(parts_in(&winner.sent).len() <= PARTS_UNDER_WAY);
    }
    parts_in(&delivered)
}

/// A new host that waits for this state, and its round.
fn behind(ahead: &State) -> (TestHost, RoundId) {
    let mut host = TestHost::with(CONF);
    let round = host.sees_a_peer(3).round;
    host.hear(PEER, RingMessage::Hello(hello_of_peer(round, ahead, ahead.term())));
    (host, round)
}

#[test]
fn a_large_snapshot_is_compressed() {
    let mut winner = winner(1);
    let (state, parts) = (winner.node.state().clone(), transfer(&mut winner));
    assert!(parts.len() > 1 && parts.iter().all(|part| part.compressed));
    assert!(parts.iter().map(|part| part.data.len()).sum::<usize>() < state.snapshot().len() / 10);
    let (mut host, round) = behind(&state);
    for part in parts {
        host.hear(PEER, RingMessage::Snapshot(SnapshotPart { round, ..part }));
    }
    assert!(host.node.state().snapshot() == state.snapshot());
}

#[test]
fn a_small_snapshot_is_not_compressed() {
    let mut host = TestHost::quorate();
    let round = host.sees_a_peer(2).round;
    host.hear(PEER, RingMessage::Hello(hello_of_peer(round, &State::new(), Term(0))));
    let [part] = &parts_in(&host.sent)[..] else { panic!("one part") };
    assert_eq!(part.data, host.node.state().snapshot());
}

#[test]
fn the_rest_of_a_snapshot_is_not_sent_after_its_round() {
    let mut winner = winner(PARTS_UNDER_WAY);
    winner.step(Event::RingView { ring: ring(3), members: vec![ME], hosts: vec![ME] });
    assert_eq!(transfer(&mut winner).len(), PARTS_UNDER_WAY);
}

#[test]
fn the_snapshot_has_the_state_of_the_round_although_the_winner_goes_on() {
    let mut winner = winner(PARTS_UNDER_WAY + 2);
    let snapshot = winner.node.state().snapshot();
    let (mut host, round) = behind(winner.node.state());
    winner.step(Event::RingQuorum { ring: ring(2), quorate: true });
    let parts = transfer(&mut winner);
    assert!(parts.len() > PARTS_UNDER_WAY);
    for part in parts {
        host.hear(PEER, RingMessage::Snapshot(SnapshotPart { round, ..part }));
    }
    assert!(winner.node.quorate() && winner.node.state().snapshot() != snapshot);
    assert!(host.node.state().snapshot() == snapshot);
}

#[test]
fn a_member_is_not_silent_while_parts_arrive_and_acknowledges_no_entry() {
    let (mut host, round) = behind(TestHost::quorate().node.state());
    for part in 0..u32::try_from(SILENT_AFTER_MS / HEARTBEAT_MS).unwrap() {
        host.sent.clear();
        host.now_ms += HEARTBEAT_MS;
        let part = SnapshotPart { round, part, parts: 100, data: " ".into(), compressed: false };
        host.hear(PEER, RingMessage::Snapshot(part));
        assert_eq!(host.sent, [RingMessage::Persisted { round, index: Index(0), on_disk: None }]);
    }
    assert_eq!(host.node.summary().phase, Phase::Synchronising);
}

#[test]
fn a_compressed_part_may_not_be_larger_than_a_plain_one() {
    let ahead = TestHost::quorate().node.state().clone();
    let padded = |bytes: usize| {
        let text = ahead.snapshot() + &" ".repeat(bytes - ahead.snapshot().len());
        Base64::encode_string(&miniz_oxide::deflate::compress_to_vec_zlib(text.as_bytes(), 1))
    };
    for (data, is_read) in [(padded(PART_BYTES), true), (padded(PART_BYTES + 1), false), ("damaged".into(), false)] {
        let (mut host, round) = behind(&ahead);
        host.hear(PEER, RingMessage::Snapshot(SnapshotPart { round, part: 0, parts: 1, data, compressed: true }));
        assert_eq!(host.node.state().index() == ahead.index(), is_read);
        assert_eq!(host.node.replica.could_read_state(), is_read);
    }
}
