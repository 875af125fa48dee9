//! `belay metrics`, and the documents, alerts and dashboard that name metrics.

use crate::support::{PATIENCE, Script, TestCluster, alpha, binary, event, run, run_answering};
use belay_proto::control::MemberState;
use belay_proto::history::{EventName, HistoryEvent, SubjectState};
use belay_proto::{NodeId, ServiceState, Timestamp};
use std::collections::BTreeSet;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::Path;

fn names(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("belay_")).map(str::to_owned).collect()
}

/// node3 was lost, fenced, and this service ran again 2.5 s later.
fn failover(service: &str) -> Vec<HistoryEvent> {
    let (host, its) = (SubjectState::Host, SubjectState::Service);
    let steps = [
        (EventName::HostLost, 10_000, 3, host(MemberState::Lost)),
        (EventName::HostFenced, 11_000, 3, host(MemberState::Down)),
        (EventName::EndedWithHost, 11_000, 3, its(ServiceState::Starting)),
        (EventName::Starting, 11_000, 1, its(ServiceState::Starting)),
        (EventName::Started, 12_500, 1, its(ServiceState::Started)),
        (EventName::Migrated, 99_000, 2, its(ServiceState::Started)),
    ];
    let step = |(index, (name, time, node, state)): (u64, (EventName, u64, u32, SubjectState))| HistoryEvent {
        kind: name.kind(),
        name: Some(name),
        time: Timestamp(time),
        node: Some(NodeId(node)),
        service: matches!(state, SubjectState::Service(_)).then(|| service.parse().unwrap()),
        state: Some(state),
        ..event(index, "", (index > 1).then_some(index - 1), name.severity())
    };
    (1..).zip(steps).map(step).collect()
}

#[test]
fn prometheus_gets_the_state_of_the_cluster() {
    let mut status = alpha();
    status.members[0].fenced = Some(Timestamp(5_000));
    status.members[1].unprotected = Some("it has no fence device".to_owned());
    status.services[4].owner = Some(NodeId(3));
    let world = TestCluster::new(Script { events: failover("vm:guest1"), ..Script::new(status) });
    let printed = run(world.socket(), 80, "belay metrics");
    insta::assert_snapshot!("metrics", printed.out);
    let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let answer = run_answering(world.socket(), 80, "belay metrics --http", request).out;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    assert_eq!(body, printed.out);
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n") && head.contains(&format!("Content-Length: {}\r\n", body.len())));
    let other = run_answering(world.socket(), 80, "belay metrics --http", "GET / HTTP/1.1\r\n\r\n").out;
    assert!(other.starts_with("HTTP/1.1 404 Not Found\r\n"), "{other}");
}

#[test]
fn services_and_vms_are_counted_apart() {
    let mut status = alpha();
    status.services.iter_mut().for_each(|service| service.partial = service.name.as_str() == "service:web");
    let world = TestCluster::new(Script { events: failover("service:web"), ..Script::new(status) });
    let printed = run(world.socket(), 80, "belay metrics").out;
    for sample in [
        "belay_resource_groups_partial 1",
        "belay_resource_groups{state=\"disabled\"} 1",
        "belay_services{state=\"disabled\"} 0",
        "belay_resource_groups_last_failover_duration_seconds 2.500",
        "belay_last_failover_duration_seconds 0.000",
    ] {
        assert!(printed.lines().any(|line| line == sample), "{sample} is not in:\n{printed}");
    }
}

#[test]
fn without_the_daemon_every_metric_is_zero() {
    let printed = run(Path::new("/nowhere/control.sock"), 80, "belay metrics");
    assert_eq!(printed.status, 0);
    let samples: Vec<&str> = printed.out.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(samples.contains(&"belay_up 0") && samples.contains(&"belay_services{state=\"failed\"} 0"), "{printed}");
    let wrong = samples.iter().filter(|line| !line.ends_with(" 0") && !line.ends_with(" 0.000"));
    assert!(wrong.clone().all(|line| line.starts_with("belay_build_info")), "{:?}", wrong.collect::<Vec<_>>());
}

#[test]
fn the_documents_list_every_metric_and_alerts_and_the_dashboard_use_no_other() {
    let world = TestCluster::new(Script::new(alpha()));
    let printed = names(&run(world.socket(), 80, "belay metrics").out);
    let read = |file: &str| fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)).unwrap();
    let documented = read("docs/reference/metrics.md");
    assert_eq!(names(&documented), printed);
    let alerts = read("packaging/monitoring/alerts.yml");
    for text in [&alerts, &read("packaging/monitoring/dashboard.json")] {
        assert!(names(text).is_subset(&printed), "{:?}", names(text).difference(&printed));
    }
    for alert in alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(
            documented.contains(&format!("<a id=\"{}\"></a>{alert} |", alert.to_lowercase())),
            "{alert} has no section"
        );
        assert!(alerts.contains(&format!("metrics.md#{}\n", alert.to_lowercase())), "{alert} has no link");
    }
}

#[test]
#[ignore = "needs promtool"]
fn prometheus_alerts_when_the_daemon_or_the_endpoint_is_gone() {
    let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/commands/alerts-test.yml");
    let output = std::process::Command::new("promtool").args(["test", "rules"]).arg(cases).output();
    let output = output.expect("promtool; install it with: packaging/install-prerequisites test");
    assert!(output.status.success(), "{}", crate::support::said(&output));
}

#[test]
fn a_client_that_sends_nothing_loses_its_connection() {
    let (folder, listener) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    client.set_read_timeout(Some(PATIENCE)).unwrap();
    let socket = OwnedFd::from(listener.accept().unwrap().0);
    let mut server = binary(folder.path(), "belay")
        .args(["metrics", "--http"])
        .stdin(socket.try_clone().unwrap())
        .stdout(socket)
        .spawn()
        .unwrap();
    let answer = std::io::read_to_string(client);
    server.wait().unwrap();
    assert!(answer.unwrap().starts_with("HTTP/1.1 404"));
}
