//! The protocol itself, against libvirt's fake hypervisor.

use crate::agent::{Agent, LONG_GRACE_MS, PATIENCE, stop};
use belay_proto::agent::{AGENT_VERSION, AgentEvent, AgentLine, Answer, CallKind, FaultKind, MAX_LINE_BYTES, Witness};
use belay_proto::local_state::LocalState;
use belay_proto::{HostFacts, Size};
use std::time::Duration;

const URI: &str = "test:///default";

fn xml(name: &str) -> String {
    format!("<domain type='test'><name>{name}</name><memory>1024</memory><os><type>hvm</type></os></domain>")
}

#[test]
fn the_first_line_is_hello() {
    let agent = Agent::connected(URI, &[]);
    let (read, first) = agent.wait(0, "line", |line| Some(line.clone()));
    assert_eq!(read, 1);
    assert_eq!(first, AgentLine::Hello { version: AGENT_VERSION, uri: URI.into() });
}

#[test]
fn at_the_end_of_its_input_the_agent_answers_open_calls_and_exits() {
    let answers = |_| {
        let mut agent = Agent::start(URI, &[]);
        agent.send(CallKind::List, PATIENCE);
        assert_eq!(agent.close_input().code(), Some(0));
        agent.wait_end();
        // The fake hypervisor has one domain.
        agent.lines().iter().any(
            |line| matches!(line, AgentLine::Answer { result: Ok(Answer::Domains(domains)), .. } if domains.len() == 1),
        )
    };
    // The agent waits only a few seconds for open calls, which a busy machine may exceed.
    assert!((0..3).any(answers), "the list is not answered");
}

#[test]
fn a_domain_is_started_listed_and_stopped() {
    let mut agent = Agent::connected(URI, &[]);
    let started = agent.call(CallKind::Start {
        name: "web1".into(),
        xml: xml("web1").into(),
        local_state: LocalState::default(),
    });
    assert_eq!(started, Ok(Answer::Started { pid: None, already: false }));
    let again = agent.call(CallKind::Start {
        name: "web1".into(),
        xml: xml("web1").into(),
        local_state: LocalState::default(),
    });
    assert_eq!(again, Ok(Answer::Started { pid: None, already: true }), "a repeated start changes nothing");
    assert!(agent.list().iter().any(|domain| domain.name == "web1"));
    assert_eq!(agent.call(stop("web1", LONG_GRACE_MS, true)), Ok(Answer::Stopped { destroyed: false }));
    assert_eq!(agent.call(stop("web1", LONG_GRACE_MS, true)), Ok(Answer::NothingToStop), "so does a repeated stop");
    assert!(agent.list().iter().all(|domain| domain.name != "web1"));
    agent.expect("start", |event| matches!(event, AgentEvent::Started { name, .. } if name == "web1").then_some(()));
    let witness = agent.expect("end", |event| match event {
        AgentEvent::Gone { name, witness, .. } if name == "web1" => Some(*witness),
        _ => None,
    });
    assert_eq!(witness, Witness::Libvirt, "there is no process that the kernel could report");
    let ends = agent.events().iter().filter(|event| matches!(event, AgentEvent::Gone { .. })).count();
    assert_eq!(ends, 1, "one event for each end");
}

#[test]
fn the_agent_reports_the_sizes_of_the_host_and_its_domains() {
    let agent = &mut Agent::connected(URI, &[]);
    let host = agent.events().into_iter().find_map(|event| match event {
        AgentEvent::Host(facts) => Some(facts),
        _ => None,
    });
    // libvirt's test driver has 3 GiB and 16 CPUs, and a domain of 8 GiB and 2 CPUs.
    assert_eq!(host, Some(HostFacts::new(3072, 16)));
    assert_eq!(agent.list()[0].size, Some(Size::new(8192, 2)));
    let xml = xml("web1").replace("<memory>", "<vcpu current='1'>3</vcpu><memory>");
    agent
        .call(CallKind::Start { name: "web1".into(), xml: xml.into(), local_state: LocalState::default() })
        .expect("it starts");
    let web1 = agent.list().into_iter().find(|domain| domain.name == "web1").expect("it is listed");
    assert_eq!(web1.size.map(|size| size.vcpus), Some(3), "the most it may have");
}

#[test]
fn a_definition_of_no_domain_or_of_another_one_is_refused() {
    let mut agent = Agent::connected(URI, &[]);
    let cases = [
        ("not XML at all".to_owned(), FaultKind::BadDefinition),
        ("<domain><name>web1</name>".to_owned(), FaultKind::BadDefinition),
        ("<network><name>web1</name></network>".to_owned(), FaultKind::BadDefinition),
        (xml("web2"), FaultKind::WrongName),
        ("<domain type='test'><name>web1</name></domain>".to_owned(), FaultKind::BadDefinition),
    ];
    for (xml, kind) in cases {
        let fault = agent
            .call(CallKind::Start { name: "web1".into(), xml: xml.clone().into(), local_state: LocalState::default() })
            .expect_err(&xml);
        assert_eq!(fault.kind, kind, "{xml}: {fault}");
    }
    assert_eq!(agent.list().len(), 1, "nothing was started");
}

#[test]
fn a_start_beside_a_renamed_domain_says_how_to_undo_the_rename() {
    let mut agent = Agent::connected(URI, &[]);
    let with_uuid = |name, uuid| xml(name).replace("<memory>", &format!("<uuid>{uuid}</uuid><memory>")).into();
    let renamed = with_uuid("my shop", "be1a0000-0000-4000-8000-00000000000a");
    assert_eq!(
        agent.call(CallKind::Define { name: "my shop".into(), xml: renamed, replaces: None }),
        Ok(Answer::Defined)
    );
    let xml = with_uuid("web1", "BE1A000000004000800000000000000A");
    let start = CallKind::Start { name: "web1".into(), xml, local_state: LocalState::default() };
    let fault = agent.call(start).expect_err("libvirt has one domain with each UUID");
    assert_eq!(fault.kind, FaultKind::Failed);
    assert!(fault.message.ends_with("virsh domrename 'my shop' web1"), "{fault}");
}

#[test]
fn a_running_domain_with_the_same_name_and_another_uuid_is_an_error() {
    let mut agent = Agent::connected(URI, &[]);
    let other = xml("test").replace("<memory>", "<uuid>be1a0000-0000-4000-8000-000000000001</uuid><memory>");
    let fault = agent
        .call(CallKind::Start { name: "test".into(), xml: other.into(), local_state: LocalState::default() })
        .expect_err("the fake one runs 'test'");
    assert_eq!(fault.kind, FaultKind::Failed);
    assert!(fault.message.contains("another UUID"), "{fault}");
}

#[test]
fn a_call_that_the_hypervisor_lacks_is_unsupported() {
    let mut agent = Agent::connected(URI, &[]);
    let migrate = CallKind::Migrate {
        name: "test".into(),
        to: "test:///default".into(),
        live: true,
        tunnelled: false,
        tls_name: None,
        snapshots: None,
        route: None,
    };
    assert_eq!(agent.call(migrate).expect_err("a fake migration").kind, FaultKind::Unsupported);
    let cancel = CallKind::CancelMigration { name: "test".into() };
    assert_eq!(agent.call(cancel), Ok(Answer::Cancelled), "there is no migration to cancel");
}

#[test]
fn a_line_that_is_no_call_is_answered_if_it_has_an_id() {
    let mut agent = Agent::connected(URI, &[]);
    agent.write(b"nonsense\n\n\x00\xff\xfe\n{\"id\":900,\"deadline_ms\":5,\"what\":\"dance\"}\n{\"id\":901,");
    agent.write(&vec![b' '; MAX_LINE_BYTES]);
    agent.write(b"\n{\"id\":902}\n");
    for id in [900, 901, 902] {
        let fault = agent.answer(id).expect_err("a bad call");
        assert_eq!(fault.kind, FaultKind::BadCall, "{id}: {fault}");
    }
    assert_eq!(agent.list().len(), 1, "it still works");
}

#[test]
fn a_call_whose_time_is_up_is_answered_once() {
    let mut agent = Agent::connected(URI, &[]);
    let id = agent.send(CallKind::List, Duration::ZERO);
    let result = agent.answer(id);
    assert!(!matches!(&result, Err(fault) if fault.kind != FaultKind::Deadline), "{result:?}");
    assert_eq!(agent.list().len(), 1);
    assert_eq!(agent.close_input().code(), Some(0));
    agent.wait_end();
    let answers =
        agent.lines().iter().filter(|line| matches!(line, AgentLine::Answer { id: of, .. } if *of == id)).count();
    assert_eq!(answers, 1);
}

#[test]
fn a_hypervisor_that_is_not_there_is_unreachable_and_tried_again() {
    let mut agent = Agent::start("qemu+unix:///system?socket=/nonexistent/belay-test", &[]);
    let reason = agent.expect("disconnection", |event| match event {
        AgentEvent::Disconnected { reason } => Some(reason.clone()),
        _ => None,
    });
    assert!(reason.contains("/nonexistent/belay-test"), "{reason}");
    let start = CallKind::Start { name: "web1".into(), xml: xml("web1").into(), local_state: LocalState::default() };
    assert_eq!(agent.call(start).expect_err("no libvirt").kind, FaultKind::Unreachable);
    assert_eq!(agent.call(stop("web1", 0, true)).expect_err("no libvirt").kind, FaultKind::NotDelivered);
}

#[test]
fn wrong_arguments_are_explained() {
    let run = |arguments: &[&str]| {
        let output = std::process::Command::new(env!("CARGO_BIN_EXE_belay-agent-libvirt")).args(arguments).output();
        output.expect("the agent's binary starts")
    };
    assert_eq!(run(&[]).status.code(), Some(2));
    assert_eq!(run(&["--uri"]).status.code(), Some(2));
    let help = String::from_utf8(run(&["--help"]).stdout).expect("text");
    for part in ["--uri", "--reap", "qemu:///embed", "Exit codes", "stdin"] {
        assert!(help.contains(part), "{part}: {help}");
    }
}
