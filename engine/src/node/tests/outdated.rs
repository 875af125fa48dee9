//! A host with a raised store, beside one whose build is too old for a rolling upgrade.

use super::*;
use serde_json::json;

/// A two-node cluster. If this host did not wait for the upgrade, each host would be quorate alone and fence the other.
fn converted(release: Protocol) -> TestHost {
    let peer = r#"<clusternode name="two" nodeid="2"/></clusternodes><cman two_node="1" expected_votes="1"/>"#;
    let conf = CONF.replace("</clusternodes>", peer);
    let online = |boot| json!({ "standing": "Online", "since": 1, "boot": boot, "ready": true, "unverified": false });
    let snapshot = json!({ "version": 1, "state": {
        "index": 9, "term": 1, "time": 1, "rounds": {}, "config_text": conf, "locked": false, "recent": [],
        "nodes": { "1": online("boot"), "2": online("other") }, "services": {},
    }});
    let snapshot = belay_upgrade::from_first_format(Some(&snapshot.to_string()), &[], &[], None).unwrap();
    let snapshot = snapshot.replace(r#""newest":1,"#, &format!(r#""newest":{release},"#));
    let mut state = State::restore(&snapshot).unwrap();
    assert_eq!(state.node(PEER).unwrap().software.as_ref().unwrap().newest, release);
    state.raise();
    let mut host = TestHost::blank();
    host.node = Node::new(host.node.identity().clone(), state, Now { mono_ms: 0, wall: Timestamp(1000) });
    host
}

fn ten_minutes_with(release: Protocol, members: &[NodeId], hosts: &[NodeId]) -> TestHost {
    let mut host = converted(release);
    host.step(Event::RingView { ring: ring(1), members: members.to_vec(), hosts: hosts.to_vec() });
    host.step(Event::RingQuorum { ring: ring(1), quorate: true });
    for _ in 0..600 {
        host.deliver();
        host.now_ms += 1000;
        host.step(Event::Timer);
    }
    host
}

#[test]
fn nothing_is_decided_while_a_living_host_has_an_outdated_build() {
    // Its daemon answers nothing, or is stopped. The last release has run older protocols too.
    let stopped = [Protocol(1), Protocol::V0_4, Protocol::RELEASED].map(|release| (release, &[ME][..]));
    for (release, members) in stopped.into_iter().chain([(Protocol(1), &[ME, PEER][..])]) {
        let host = ten_minutes_with(release, members, &[ME, PEER]);
        assert_eq!((host.node.quorate(), host.node.state().index()), (false, Index(9)));
        let alarms = host.node.status(Now { mono_ms: host.now_ms, wall: Timestamp(1000) }).alarms;
        assert!(alarms[0].contains("install this version and start belayd on two"), "{alarms:?}");
    }
}

#[test]
fn a_host_that_is_lost_during_the_upgrade_needs_proof_as_always() {
    let host = ten_minutes_with(Protocol::V0_3, &[ME], &[ME]);
    assert!(host.node.quorate() && host.node.state().victims().any(|(id, _)| id == PEER));
    assert_eq!(host.node.state().protocol(), Protocol::RELEASED);
}

#[test]
fn beside_an_outdated_daemon_that_has_gone_on_this_host_takes_no_part() {
    let mut host = converted(Protocol::V0_3);
    let round = host.sees_a_peer(1).round;
    let mut hello = hello_of_peer(round, host.node.state(), Term(2));
    hello.progress.term = Term(2);
    (hello.protocol, hello.software.oldest, hello.software.newest) = (Protocol::V0_3, Protocol::FIRST, Protocol::V0_3);
    host.hear(PEER, RingMessage::Hello(hello));
    host.step(Event::RingQuorum { ring: ring(1), quorate: true });
    host.deliver();
    assert!(!host.node.quorate() && host.node.is_incompatible());
    let alarms = host.node.status(Now { mono_ms: 0, wall: Timestamp(1000) }).alarms;
    assert!(alarms[0].ends_with("Upgrade the other hosts too"), "{alarms:?}");
}
