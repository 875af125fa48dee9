//! After the end of an agent its guests keep running, and the next agent finds them.

use crate::agent::{Agent, PATIENCE, wait_until};
use crate::embedded::{Embedded, emulators_of, kill};
use crate::guest::Guest;
use belay_proto::agent::{AgentEvent, Answer, CallKind, DomainState};
use belay_proto::local_state::LocalState;
use std::collections::BTreeSet;
use std::time::Duration;

#[test]
fn guests_survive_killed_agents_and_each_next_agent_finds_them() {
    assert!((0..10).any(|_| take_over_and_kill_a_guest()), "the agent watches guests that it found");
}

/// Returns the result of [`Agent::expect_death`].
fn take_over_and_kill_a_guest() -> bool {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let mut pids = BTreeSet::new();
    for name in ["web1", "web2"] {
        pids.insert(agent.start_domain(name, &hypervisor.definition(name, Guest::Idle)));
    }
    for _ in 0..3 {
        agent.kill();
        agent.wait_end();
        agent = hypervisor.agent();
        let listed = agent.complete_list();
        assert_eq!(listed.iter().filter_map(|d| d.pid).collect::<BTreeSet<_>>(), pids);
        assert!(listed.iter().all(|domain| domain.state == DomainState::Running), "{listed:?}");
        assert!(!agent.events().iter().any(|e| matches!(e, AgentEvent::Started { .. })), "nothing has started");
    }
    let again = agent.call(CallKind::Start {
        name: "web1".into(),
        xml: hypervisor.definition("web1", Guest::Idle).into(),
        local_state: LocalState::default(),
    });
    assert!(matches!(again, Ok(Answer::Started { already: true, .. })), "{again:?}");
    let victim = agent.list()[0].clone();
    let pid = victim.pid.expect("it has a process");
    kill(pid, "KILL");
    agent.expect_death(&victim.name, pid)
}

#[test]
fn guests_survive_the_regular_end_of_an_agent() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let pid = agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
    assert_eq!(agent.close_input().code(), Some(0));
    assert_eq!(emulators_of(hypervisor.dir()), [pid]);
    let mut agent = hypervisor.agent();
    assert_eq!(agent.list()[0].pid, Some(pid));
}

#[test]
fn a_guest_that_died_without_an_agent_is_not_listed_by_the_next() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let pid = agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
    agent.kill();
    kill(pid, "KILL");
    wait_until("end of the emulator", || emulators_of(hypervisor.dir()).is_empty());
    let mut agent = hypervisor.agent();
    assert!(agent.list().is_empty());
    agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
}

#[test]
fn an_agent_killed_during_a_start_leaves_one_guest_or_none() {
    for delay_ms in [20, 150, 300] {
        let hypervisor = Embedded::new();
        let mut agent = hypervisor.agent();
        let xml = hypervisor.definition("web1", Guest::Idle);
        let start =
            CallKind::Start { name: "web1".into(), xml: xml.clone().into(), local_state: LocalState::default() };
        agent.send(start.clone(), PATIENCE);
        std::thread::sleep(Duration::from_millis(delay_ms));
        agent.kill();
        let mut agent = hypervisor.agent();
        let result = agent.call(start);
        assert!(matches!(result, Ok(Answer::Started { pid: Some(_), .. })), "{delay_ms} ms: {result:?}");
        assert_eq!(emulators_of(hypervisor.dir()).len(), 1, "after {delay_ms} ms");
        assert_eq!(agent.list().len(), 1);
        agent.destroy("web1", 0);
        assert!(emulators_of(hypervisor.dir()).is_empty(), "after {delay_ms} ms");
    }
}

#[test]
fn a_second_agent_on_the_same_hypervisor_waits_for_the_end_of_the_first() {
    let hypervisor = Embedded::new();
    let mut first = hypervisor.agent();
    let pid = first.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
    let mut second = Agent::start(&hypervisor.uri(), &[]);
    second.expect("refusal", |event| matches!(event, AgentEvent::Disconnected { .. }).then_some(()));
    let listed = second.list();
    assert_eq!(
        (listed.len(), listed[0].pid, listed[0].state),
        (1, Some(pid), DomainState::Alive),
        "unknown is not stopped"
    );
    assert_eq!(first.close_input().code(), Some(0));
    second.expect("connection", |event| matches!(event, AgentEvent::Connected).then_some(()));
    assert_eq!(second.complete_list()[0].state, DomainState::Running);
}

#[test]
fn an_agent_whose_embedded_hypervisor_cannot_start_reports_the_reason_and_exits() {
    let hypervisor = Embedded::new();
    std::fs::write(hypervisor.dir().join("root/etc/qemu.conf"), "this is no configuration").expect("it can be written");
    let mut agent = Agent::start(&hypervisor.uri(), &[]);
    agent.expect("refusal", |event| matches!(event, AgentEvent::Disconnected { .. }).then_some(()));
    assert_eq!(agent.process.wait().expect("it can be waited for").code(), Some(4));
}
