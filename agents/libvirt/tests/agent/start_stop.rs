//! Stopping real guests, by shutdown and by force.

use crate::agent::{LONG_GRACE_MS, gone, stop};
use crate::embedded::{Embedded, emulators_of};
use crate::guest::Guest;
use belay_proto::agent::{AgentEvent, Answer, CallKind, FaultKind};
use belay_proto::entry::GoneReason;
use belay_proto::local_state::LocalState;
use std::time::{Duration, Instant};

#[test]
fn a_guest_that_shuts_down_is_not_destroyed() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    agent.start_domain("web1", &hypervisor.definition("web1", Guest::Obedient));
    // The agent repeats the request until the guest has booted.
    assert_eq!(agent.call(stop("web1", LONG_GRACE_MS, true)), Ok(Answer::Stopped { destroyed: false }));
    let end = agent.expect("end", gone);
    assert!(matches!(end, AgentEvent::Gone { why: GoneReason::GuestShutdown, .. }), "{end:?}");
    assert!(emulators_of(hypervisor.dir()).is_empty());
}

#[test]
fn a_guest_that_ignores_the_shutdown_is_destroyed_if_the_call_allows_it() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let pid = agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
    let fault = agent.call(stop("web1", 300, false)).expect_err("the guest ignores it");
    assert_eq!(fault.kind, FaultKind::Failed);
    assert_eq!(agent.list()[0].pid, Some(pid), "the guest still runs");
    let begun = Instant::now();
    let destroyed = agent.destroy("web1", 1000);
    assert!(begun.elapsed() >= Duration::from_secs(1), "the guest had its grace period");
    assert!(agent.list().is_empty() && emulators_of(hypervisor.dir()).is_empty());
    assert_eq!(agent.call(stop("web1", 1000, true)), Ok(Answer::NothingToStop));
    let again = |_| {
        agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
        agent.destroy("web1", 1000)
    };
    assert!(destroyed || (0..10).any(again), "no answer says that the domain was destroyed");
}

#[test]
fn an_embedded_hypervisor_refuses_to_migrate() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let pid = agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
    let to = "qemu+tcp://elsewhere/system".to_owned();
    let migrate = CallKind::Migrate {
        name: "web1".into(),
        to,
        live: true,
        tunnelled: false,
        tls_name: None,
        snapshots: None,
        route: None,
    };
    assert_eq!(agent.call(migrate).expect_err("not in an embedded one").kind, FaultKind::Unsupported);
    assert_eq!(agent.list()[0].pid, Some(pid), "it stays where it runs");
}

#[test]
fn a_definition_that_qemu_refuses_fails_and_leaves_nothing() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let xml = hypervisor.definition("web1", Guest::Idle).replace("Idle.img", "missing.img");
    let fault = agent
        .call(CallKind::Start { name: "web1".into(), xml: xml.into(), local_state: LocalState::default() })
        .expect_err("there is no such disk");
    assert_eq!(fault.kind, FaultKind::Failed);
    assert!(fault.message.contains("missing.img"), "{fault}");
    assert!(agent.list().is_empty() && emulators_of(hypervisor.dir()).is_empty());
    agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
}

#[test]
fn a_domain_runs_once_whatever_its_name_is() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    for (own, name, in_xml) in [
        ("web1", "it's", "it's"),
        ("web2", "Bob & \"Co\", 100%", "Bob &amp; \"Co\", 100%"),
        ("web3", "a<b>", "a&lt;b&gt;"),
    ] {
        let xml = hypervisor.definition(own, Guest::Idle);
        let pid = agent.start_domain(name, &xml.replace(&format!("<name>{own}<"), &format!("<name>{in_xml}<")));
        let seen: Vec<_> = agent.list().into_iter().map(|domain| (domain.name, domain.pid)).collect();
        assert_eq!(seen, [(name.to_owned(), Some(pid))]);
        agent.destroy(name, 0);
    }
}
