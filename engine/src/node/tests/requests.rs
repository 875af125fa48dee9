//! Requests that arrive while the host has no quorum.

use super::*;

fn disable_a(id: &str) -> Event {
    let request = ServiceRequest::Disable { service: "vm:a".parse().unwrap() };
    Event::Submit { id: id.parse().unwrap(), by: "root".into(), request: request.into() }
}

fn replies(actions: &[Action]) -> Vec<Code> {
    let reply = |action: &Action| match action {
        Action::Reply { verdict, .. } => Some(verdict.code),
        _ => None,
    };
    actions.iter().filter_map(reply).collect()
}

#[test]
fn a_request_during_a_change_of_membership_waits_for_quorum_and_takes_effect_once() {
    let mut host = TestHost::quorate();
    host.step(Event::RingView { ring: ring(2), members: vec![ME], hosts: vec![ME] });
    assert!(!host.node.quorate());
    // The client repeats its request over a second connection.
    for _ in 0..2 {
        assert_eq!(replies(&host.step(disable_a("r"))), []);
    }
    host.step(Event::RingQuorum { ring: ring(2), quorate: true });
    let actions = host.deliver();
    assert!(host.node.state().knows_request(&"r".parse().unwrap()));
    let proposed = |action: &&Action| matches!(action, Action::Broadcast(RingMessage::Entry(entry)) if matches!(entry.what, EntryPayload::Request { .. }));
    assert_eq!(actions.iter().filter(proposed).count(), 1);
}

#[test]
fn a_request_without_quorum_is_refused_after_a_few_seconds_and_has_no_effect_later() {
    let mut host = TestHost::quorate();
    host.step(Event::RingQuorum { ring: ring(1), quorate: false });
    host.deliver();
    let actions = host.step(disable_a("r"));
    let wake = actions.iter().find_map(|action| match action {
        Action::WakeAt(at) => Some(*at),
        _ => None,
    });
    assert!(wake.is_some_and(|at| at <= 3000), "{wake:?}");
    host.now_ms = 2999;
    assert_eq!(replies(&host.step(Event::Timer)), []);
    host.now_ms = 3000;
    assert_eq!(replies(&host.step(Event::Timer)), [Code::Quorum]);
    host.step(Event::RingQuorum { ring: ring(1), quorate: true });
    host.deliver();
    assert!(host.node.quorate() && !host.node.state().knows_request(&"r".parse().unwrap()));
}

#[test]
fn a_waiting_request_that_another_member_carried_out_is_not_refused() {
    let mut host = TestHost::quorate();
    let before = host.node.state().clone();
    host.step(disable_a("r"));
    host.deliver();
    let carried_out = host.node.state().clone();
    host.node.replica.replace_state(before);
    host.step(Event::RingQuorum { ring: ring(1), quorate: false });
    host.deliver();
    host.step(disable_a("r"));
    host.node.replica.replace_state(carried_out);
    host.now_ms = 3000;
    assert!(!replies(&host.step(Event::Timer)).contains(&Code::Quorum));
}
