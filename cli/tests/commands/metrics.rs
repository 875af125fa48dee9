//! `belay metrics`, and the documents, alerts and dashboard that name metrics.

use crate::support::{Script, TestCluster, alpha, event, run, run_answering};
use belay_proto::history::{EventKind, HistoryEvent, Severity};
use belay_proto::{NodeId, Timestamp};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

fn names(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("belay_")).map(str::to_owned).collect()
}

/// node3 was lost, fenced, and its VM ran again 2.5 s later.
fn failover() -> Vec<HistoryEvent> {
    let of = |kind, time: u64, event: HistoryEvent| HistoryEvent { kind, time: Timestamp(time), ..event };
    vec![
        of(EventKind::Member, 10_000, event(1, "node3 is lost", None, Severity::Error)),
        of(EventKind::Fence, 11_000, event(2, "node3 is fenced", Some(1), Severity::Notice)),
        of(EventKind::Service, 11_000, event(3, "ran on node3, which was fenced", Some(2), Severity::Warning)),
        of(EventKind::Service, 11_000, event(4, "starting on node1", Some(3), Severity::Notice)),
        of(EventKind::Service, 12_500, event(5, "started on node1", Some(4), Severity::Notice)),
        of(EventKind::Service, 99_000, event(6, "migrated to node2", Some(5), Severity::Notice)),
    ]
}

#[test]
fn prometheus_gets_the_state_of_the_cluster() {
    let mut status = alpha();
    status.members[0].fenced = Some(Timestamp(5_000));
    status.members[1].unprotected = Some("it has no fence device".to_owned());
    status.services[4].owner = Some(NodeId(3));
    let world = TestCluster::new(Script { events: failover(), ..Script::new(status) });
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
    let of_web = |event| HistoryEvent { service: "service:web".parse().ok(), ..event };
    let world =
        TestCluster::new(Script { events: failover().into_iter().map(of_web).collect(), ..Script::new(status) });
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
    let documented = read("docs/monitoring.md");
    assert_eq!(names(&documented), printed);
    let alerts = read("packaging/monitoring/alerts.yml");
    for text in [&alerts, &read("packaging/monitoring/dashboard.json")] {
        assert!(names(text).is_subset(&printed), "{:?}", names(text).difference(&printed));
    }
    for alert in alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(documented.contains(&format!("\n### {alert}\n")), "{alert} has no section");
        assert!(alerts.contains(&format!("monitoring.md#{}\n", alert.to_lowercase())), "{alert} has no link");
    }
}

#[test]
fn prometheus_alerts_when_the_daemon_or_the_endpoint_is_gone() {
    let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/commands/alerts-test.yml");
    let output = std::process::Command::new("promtool").args(["test", "rules"]).arg(cases).output();
    let output = output.expect("promtool; install it with: packaging/install-prerequisites test");
    assert!(output.status.success(), "{}", crate::support::said(&output));
}
