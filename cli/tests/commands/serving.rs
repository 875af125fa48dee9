//! All commands take from the daemon whether a VM serves. And `belay switch-on`.

use crate::support::{Script, TestCluster, alpha, run, service, set_alarms};
use belay_proto::alarm::AlarmKind;
use belay_proto::control::{Phase, ServiceStatus, Status};
use belay_proto::serving::Serving;
use belay_proto::{ClusterRequest, NodeId, ServiceState};

#[test]
fn status_and_metrics_count_what_serves_and_clustat_keeps_its_words() {
    let vm = |name, state, owner, serving| ServiceStatus { serving: Some(serving), ..service(name, state, owner, 1) };
    let services = vec![
        vm("vm:db1", ServiceState::Started, 3, Serving::HostLost),
        vm("vm:dns1", ServiceState::Migrating, 1, Serving::Yes),
        vm("vm:new1", ServiceState::Disabled, 0, Serving::NotWanted),
        ServiceStatus { ran_on: Some(NodeId(2)), ..vm("vm:old1", ServiceState::Disabled, 0, Serving::NotWanted) },
        vm("vm:web1", ServiceState::Started, 2, Serving::Unknown),
    ];
    let world = TestCluster::new(Script::new(Status { services, ..alpha() }));
    insta::assert_snapshot!("serving_status", run(world.socket(), 80, "belay status").out);
    let metrics = run(world.socket(), 80, "belay metrics").out;
    for line in [
        "belay_services_waiting 1",
        "belay_services{state=\"started\"} 2",
        "belay_services_by_serving{serving=\"yes\"} 1",
        "belay_services_by_serving{serving=\"host_lost\"} 1",
        "belay_alarms_critical 1",
    ] {
        assert!(metrics.lines().any(|own| own == line), "{line}: {metrics}");
    }
    assert!(run(world.socket(), 80, "clustat -s vm:db1").out.contains("started"));
}

#[test]
fn a_daemon_that_is_still_joining_does_not_deny_the_quorum() {
    let mut status = Status { phase: Phase::Synchronising, quorate: false, ..alpha() };
    set_alarms(&mut status, []);
    let screen = run(TestCluster::new(Script::new(status)).socket(), 80, "belay status").out;
    assert!(screen.starts_with("Cluster alpha: JOINING"), "{screen}");
}

#[test]
fn switch_on_ends_when_the_members_give_up() {
    let mut status = alpha();
    set_alarms(&mut status, [AlarmKind::HostStaysOff.alarm("it could not be switched on").on(["node3.example.com"])]);
    let world = TestCluster::new(Script::new(status));
    let said = run(world.socket(), 80, "belay switch-on node3 --method pdu");
    assert!(said.status == 124 && said.err.contains("it could not be switched on"), "{said}");
    let request = ClusterRequest::SwitchOn { node: NodeId(3), method: Some("pdu".into()) };
    assert_eq!(world.daemon.submitted.lock().unwrap()[0].request, request.into());
}
