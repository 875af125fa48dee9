//! What follows the death of a service by its policy, and what follows a failed start, a failed stop or a lost host.

use crate::cluster::{Cluster, ONE, THREE, TWO, a};
use belay_proto::Code;
use belay_proto::entry::{EntryPayload, ServiceRequest, WorkOutcome};

/// The host after each of four deaths, 10 s apart, if every start succeeds.
fn after_deaths(attributes: &str) -> Vec<String> {
    let mut cluster = Cluster::with(attributes).started_on(ONE);
    let mut seen = Vec::new();
    for _ in 0..4 {
        let Some(owner) = cluster.record().phase.owner() else { break };
        cluster.pass(10).dies(owner);
        seen.push(cluster.does());
        if let Some(owner) = cluster.record().phase.owner() {
            cluster.ends(owner, WorkOutcome::Started);
        }
    }
    seen
}

#[test]
fn each_policy_does_what_it_says_when_the_vm_dies() {
    let window = "max_restarts=\"2\" restart_expire_time=\"600\"";
    for (attributes, expected) in [
        // After two restarts it moves, and the count starts again.
        (format!("recovery=\"restart\" {window}"), "1 1 2 2"),
        (window.to_owned(), "1 1 2 2"),
        (format!("recovery=\"restart-disable\" {window}"), "1 1 disabled"),
        // Without max_restarts there is no limit.
        ("recovery=\"restart\"".into(), "1 1 1 1"),
        ("recovery=\"restart-disable\"".into(), "1 1 1 1"),
        // Without an expire time, restarts are never forgotten.
        ("recovery=\"restart\" max_restarts=\"1\"".into(), "1 2 2 1"),
        // A window shorter than the time between deaths never fills.
        ("recovery=\"restart\" max_restarts=\"1\" restart_expire_time=\"5\"".into(), "1 1 1 1"),
        ("recovery=\"restart\" max_restarts=\"1\" restart_expire_time=\"15\"".into(), "1 2 2 1"),
        ("recovery=\"relocate\"".into(), "2 1 2 1"),
        ("recovery=\"disable\"".into(), "disabled"),
    ] {
        let found: Vec<String> =
            after_deaths(&attributes).iter().map(|does| does.replace("starting node", "")).collect();
        assert_eq!(found.join(" "), expected, "{attributes}");
    }
}

#[test]
fn a_failed_start_relocates_with_every_policy() {
    for policy in ["restart", "relocate", "restart-disable", "disable"] {
        let mut cluster = Cluster::with(&format!("recovery=\"{policy}\" max_restarts=\"1\""));
        cluster.ask(ServiceRequest::Enable { service: a(), target: None, by_domain: false });
        cluster.start_fails(ONE);
        assert_eq!(cluster.does(), "starting node2", "{policy}");
    }
}

#[test]
fn a_restart_in_place_that_fails_goes_on_elsewhere() {
    for policy in ["restart", "restart-disable"] {
        let mut cluster = Cluster::with(&format!("recovery=\"{policy}\" max_restarts=\"3\"")).started_on(TWO);
        cluster.dies(TWO);
        assert_eq!(cluster.does(), "starting node2");
        cluster.start_fails(TWO);
        assert_eq!(cluster.does(), "starting node1", "{policy}");
    }
}

#[test]
fn a_relocation_after_a_death_tries_the_other_members_and_then_this_one() {
    let mut cluster = Cluster::with("recovery=\"relocate\"").started_on(ONE);
    cluster.dies(ONE);
    assert_eq!(cluster.does(), "starting node2");
    cluster.start_fails(TWO);
    assert_eq!(cluster.does(), "starting node3");
    cluster.start_fails(THREE);
    assert_eq!(cluster.does(), "starting node1");
}

#[test]
fn when_no_member_can_start_a_vm_the_pauses_between_rounds_grow() {
    let mut cluster = Cluster::new();
    let id = cluster.ask(ServiceRequest::Enable { service: a(), target: None, by_domain: false });
    for pause in [10, 20, 40] {
        cluster.start_fails(ONE).start_fails(TWO).start_fails(THREE);
        assert_eq!(cluster.does(), "waits");
        assert_eq!(cluster.answer(&id).unwrap().code, Code::Failure);
        assert!(cluster.state.next_deadline().is_some());
        cluster.pass(pause - 1);
        assert_eq!(cluster.does(), "waits", "not before {pause} s");
        cluster.pass(1);
        assert_eq!(cluster.does(), "starting node1", "after {pause} s");
    }
}

#[test]
fn after_a_failed_stop_a_vm_starts_nowhere_until_its_host_is_proven_down() {
    let mut cluster = Cluster::new().started_on(ONE);
    cluster.ask(ServiceRequest::Relocate { service: a(), target: None });
    cluster.stop_fails(ONE);
    assert_eq!(cluster.does(), "failed node1");
    cluster.ask(ServiceRequest::Disable { service: a() });
    cluster.stop_fails(ONE);
    assert_eq!(cluster.does(), "disabled");
    cluster.ask(ServiceRequest::Enable { service: a(), target: Some(TWO), by_domain: false });
    assert!(cluster.does() != "starting node2", "a copy may be left on node1");
}

#[test]
fn a_service_that_a_lost_host_was_starting_or_stopping_waits_until_the_host_is_fenced() {
    for request in [ServiceRequest::Restart { service: a() }, ServiceRequest::Relocate { service: a(), target: None }] {
        let mut cluster = Cluster::new().started_on(TWO);
        cluster.ask(request);
        let before = cluster.does();
        cluster.view(&[ONE, THREE]);
        cluster.pass(60);
        assert_eq!(cluster.does(), before, "the result is unknown");
        cluster.fenced(TWO, 1);
        assert_eq!(cluster.does(), "starting node1");
    }
    let mut cluster = Cluster::new();
    let id = cluster.ask(ServiceRequest::Enable { service: a(), target: Some(TWO), by_domain: false });
    cluster.view(&[ONE, THREE]);
    cluster.pass(60);
    assert_eq!(cluster.does(), "starting node2");
    cluster.fenced(TWO, 1);
    assert_eq!(cluster.does(), "starting node1");
    cluster.ends(ONE, WorkOutcome::Started);
    assert_eq!(cluster.answer(&id).unwrap().owner, Some(ONE));
}

#[test]
fn a_stop_or_disable_of_a_lost_hosts_service_ends_when_the_host_is_fenced() {
    for (request, after) in
        [(ServiceRequest::Stop { service: a() }, "stopped"), (ServiceRequest::Disable { service: a() }, "disabled")]
    {
        let mut cluster = Cluster::new().started_on(TWO);
        cluster.view(&[ONE, THREE]);
        let id = cluster.ask(request);
        assert_eq!(cluster.answer(&id), None);
        cluster.pass(10).fenced(TWO, 1);
        assert_eq!(cluster.answer(&id).unwrap().code, Code::Success);
        assert_eq!(cluster.does(), after);
    }
}

#[test]
fn a_restart_in_place_waits_until_the_second_copy_is_destroyed() {
    use belay_proto::entry::{EntryPayload, Observation};
    let mut cluster = Cluster::new().started_on(ONE);
    let epoch = cluster.record().epoch;
    cluster.apply(TWO, EntryPayload::Observation { service: a(), epoch, seen: Observation::Running });
    cluster.ends(ONE, WorkOutcome::Looked { running: true });
    cluster.dies(ONE);
    assert_eq!(cluster.does(), "waits", "the copy on node2 still runs");
    cluster.ends(TWO, WorkOutcome::StrayStopped);
    assert_eq!(cluster.does(), "starting node1");
}

#[test]
fn a_halted_copy_counts_as_a_second_writer_once_it_is_resumed() {
    use belay_proto::entry::{EntryPayload, Observation};
    let mut cluster = Cluster::new().started_on(ONE);
    let epoch = cluster.record().epoch;
    let sees = |seen| EntryPayload::Observation { service: a(), epoch, seen };
    cluster.apply(TWO, sees(Observation::HaltedCopy));
    cluster.ends(ONE, WorkOutcome::Looked { running: true });
    assert!(cluster.record().ran_twice_on.is_empty());
    cluster.apply(TWO, sees(Observation::Running));
    assert_eq!(cluster.record().ran_twice_on, [ONE, TWO].into());
}

#[test]
fn a_restart_in_place_waits_for_a_copy_that_may_be_left_elsewhere() {
    use belay_proto::entry::{EntryPayload, Observation};
    let mut cluster = Cluster::new().started_on(ONE);
    cluster.ask(ServiceRequest::Disable { service: a() });
    cluster.stop_fails(ONE);
    cluster.ask(ServiceRequest::Disable { service: a() });
    cluster.stop_fails(ONE);
    cluster.view(&[TWO, THREE]);
    cluster.ask_on(TWO, ServiceRequest::Enable { service: a(), target: None, by_domain: false });
    assert_eq!(cluster.does(), "waits");
    let epoch = cluster.record().epoch;
    cluster.apply(TWO, EntryPayload::Observation { service: a(), epoch, seen: Observation::Running });
    assert_eq!(cluster.does(), "started node2", "an administrator started it there by hand");
    cluster.dies(TWO);
    assert_eq!(cluster.does(), "waits", "node1, which is lost, may have the copy that could not be stopped");
    cluster.pass(10).fenced(ONE, 1);
    assert_eq!(cluster.does(), "starting node2");
}

#[test]
fn a_vm_that_a_lost_host_should_stop_names_what_it_waits_for() {
    let mut cluster = Cluster::new().started_on(TWO);
    cluster.ask(ServiceRequest::Disable { service: a() });
    assert_eq!(cluster.state.service_statuses()[0].waiting, None);
    cluster.view(&[ONE, THREE]);
    let waiting = cluster.state.service_statuses()[0].waiting.clone().unwrap();
    let expected = "node2 is lost: it has to come back, or be proven to be down";
    assert_eq!(waiting, expected);
}

#[test]
fn a_late_report_of_an_earlier_decision_changes_nothing() {
    use belay_proto::entry::EntryPayload;
    let mut cluster = Cluster::new().started_on(ONE);
    let old = cluster.record().epoch;
    cluster.dies(ONE);
    let before = cluster.does();
    for outcome in [WorkOutcome::Started, WorkOutcome::StartFailed { reason: String::new() }, WorkOutcome::Stopped] {
        cluster.apply(ONE, EntryPayload::Outcome { service: a(), epoch: old, outcome });
        assert_eq!(cluster.does(), before);
    }
}

#[test]
fn a_late_report_about_a_vm_that_was_removed_and_added_again_changes_nothing() {
    use belay_proto::entry::EntryPayload;
    let mut cluster = Cluster::new();
    cluster.ask(ServiceRequest::Enable { service: a(), target: Some(TWO), by_domain: false });
    let old = cluster.record().epoch;
    let with = cluster.state.config_text().to_owned();
    let version =
        |text: &str, version: u32| text.replace("config_version=\"1\"", &format!("config_version=\"{version}\""));
    let without = with.replace("<vm name=\"a\"", "<vm name=\"b\"");
    cluster.apply(ONE, EntryPayload::Config { text: version(&without, 2) });
    cluster.apply(ONE, EntryPayload::Config { text: version(&with, 3) });
    for node in [ONE, TWO, THREE] {
        cluster.inventory(node, &[]);
    }
    cluster.ask(ServiceRequest::Enable { service: a(), target: Some(TWO), by_domain: false });
    let before = cluster.does();
    assert_eq!(before, "starting node2");
    let outcome = WorkOutcome::StartFailed { reason: "of its former life".into() };
    cluster.apply(TWO, EntryPayload::Outcome { service: a(), epoch: old, outcome });
    assert_eq!(cluster.does(), before);
}

#[test]
fn the_inventory_of_another_kind_of_services_says_nothing_of_a_vm() {
    let mut cluster = Cluster::new().started_on(ONE);
    for (node, running) in [(ONE, vec![]), (TWO, vec!["a".to_owned()])] {
        let boot = format!("boot{node}").parse().unwrap();
        cluster.apply(node, EntryPayload::Inventory { kind: "process".into(), boot, running });
    }
    assert_eq!(cluster.does(), "started node1");
    assert!(cluster.record().extra_copies.is_empty() && cluster.record().unanswered.is_empty());
}

#[test]
fn the_result_of_a_test_warns_of_a_stop_that_failed_and_left_nothing() {
    use belay_proto::entry::{EntryPayload, Observation, WorkOutcome};
    let mut cluster = Cluster::new();
    let text = cluster.state.config_text().replace("config_version=\"1\"", "config_version=\"2\"");
    let text = text.replace("</rm>", "<service name='web' autostart='0'><script name='s' file='/s'/></service></rm>");
    cluster.apply(ONE, EntryPayload::Config { text });
    for member in cluster.state.view().unwrap().members.clone() {
        cluster.apply(
            member.node,
            EntryPayload::Inventory { kind: "service".into(), boot: member.boot, running: Vec::new() },
        );
    }
    let web = || "service:web".parse().unwrap();
    let epoch = |cluster: &Cluster| cluster.state.service(&web()).unwrap().epoch;
    let request = cluster.ask(belay_proto::ServiceRequest::Test { service: web(), target: ONE });
    cluster.apply(ONE, EntryPayload::Outcome { service: web(), epoch: epoch(&cluster), outcome: WorkOutcome::Started });
    let seen = Observation::UncleanStop { reason: "it ended with 1".into() };
    cluster.apply(ONE, EntryPayload::Observation { service: web(), epoch: epoch(&cluster), seen });
    cluster.apply(ONE, EntryPayload::Outcome { service: web(), epoch: epoch(&cluster), outcome: WorkOutcome::Stopped });
    let verdict = cluster.answer(&request).unwrap();
    assert_eq!((verdict.code, verdict.reason.as_str()), (belay_proto::Code::Success, "it ended with 1"));
}
