//! Tests of stops, migrations and probes.

use super::*;

#[test]
fn a_retried_stop_gives_the_guest_the_rest_of_its_time() {
    let mut host = Host::new();
    host.list(vec![stop("web1", 1)]);
    let (first, _) = host.called();
    host.wait(seconds(7));
    host.answer_to(first, fails(FaultKind::Deadline));
    host.expect("list", seen(&["web1"]));
    host.wait(Duration::from_millis(200));
    host.expect("stop web1 in 2800", ok(Answer::Stopped { destroyed: true }));
    assert_eq!(host.reported(), ["web1 1 Killed"]);
}

#[test]
fn a_stop_fails_after_its_time_limit_and_the_stop_of_a_stray_is_retried_forever() {
    let mut host = Host::new();
    host.list(vec![stop("web1", 1), WorkKind::StopStray(service_work("web2", 1))]);
    for _ in 0..100 {
        while !host.calls.is_empty() {
            let (id, what) = host.called();
            let both = seen(&["web1", "web2"]);
            host.answer_to(id, if what == "list" { both } else { fails(FaultKind::Failed) });
        }
        host.wait(seconds(1));
    }
    let reports = host.reported();
    assert!(reports.iter().any(|report| report.starts_with("web1 1 StopFailed")), "{reports:?}");
    assert!(!reports.iter().any(|report| report.starts_with("web2 1")), "{reports:?}");
    assert!(reports.iter().any(|report| report.starts_with("web2 Unknown")), "status shows it: {reports:?}");
}

#[test]
fn an_undelivered_stop_is_reported_so_that_the_cluster_can_withdraw_it() {
    let mut host = Host::new();
    host.list(vec![stop("web1", 1)]);
    for _ in 0..25 {
        while !host.calls.is_empty() {
            let (id, what) = host.called();
            host.answer_to(id, if what == "list" { seen(&["web1"]) } else { fails(FaultKind::NotDelivered) });
        }
        host.wait(seconds(1));
    }
    let reports = host.reported();
    assert!(matches!(&reports[..], [only] if only.starts_with("web1 1 StopNotDelivered")), "{reports:?}");
}

#[test]
fn a_stray_is_killed_without_libvirt() {
    let mut host = Host::new();
    host.list(vec![WorkKind::StopStray(service_work("web1", 1))]);
    host.expect("kill web1", ok(Answer::Stopped { destroyed: true }));
    assert_eq!(host.reported(), ["web1 1 StrayStopped"]);
}

#[test]
fn without_libvirt_only_a_hand_over_kills_a_guest_and_only_after_its_time() {
    for hands_over in [true, false] {
        let mut host = Host::new();
        host.assignments.hands_over = hands_over;
        host.list(vec![stop("web1", 1)]);
        let mut killed = None;
        for second in 0..25 {
            while !host.calls.is_empty() && killed.is_none() {
                let (id, what) = host.called();
                killed = (what == "kill web1").then_some(second);
                host.answer_to(id, if what == "list" { seen(&["web1"]) } else { fails(FaultKind::NotDelivered) });
            }
            host.wait(seconds(1));
        }
        assert_eq!(killed.map(|second| second >= 10), hands_over.then_some(true), "{killed:?}");
    }
}

#[test]
fn a_failed_migration_is_cancelled_before_it_is_reported() {
    for kind in [FaultKind::Failed, FaultKind::Deadline] {
        let mut host = Host::new();
        host.list(vec![migration("web1", 1)]);
        host.expect("migrate web1 with quorum", fails(kind));
        assert!(host.reported().is_empty(), "an earlier one may still be under way");
        host.expect("cancel web1", ok(Answer::Cancelled));
        assert!(host.reported()[0].starts_with("web1 1 MigrateEnded { ok: false"));
    }
}

#[test]
fn a_migration_whose_agent_died_is_cancelled_by_the_next_agent() {
    // The notice of the agent's end may arrive before or after the answer to the call.
    for down_first in [true, false] {
        let mut host = Host::new();
        host.list(vec![migration("web1", 1)]);
        let (call, _) = host.called();
        if down_first {
            host.down();
        }
        host.answer_to(call, fails(FaultKind::Unreachable));
        if !down_first {
            host.expect("cancel web1", fails(FaultKind::Unreachable));
            host.down();
            host.wait(seconds(1));
        }
        assert!(host.calls.is_empty() && host.reported().is_empty());
        host.up();
        host.expect("cancel web1", ok(Answer::Cancelled));
        assert!(host.reported()[0].starts_with("web1 1 MigrateEnded { ok: false"));
    }
}

#[test]
fn a_migration_that_cannot_be_cancelled_is_reported_after_a_time_limit() {
    let mut host = Host::new();
    host.list(vec![migration("web1", 1)]);
    host.expect("migrate web1 with quorum", fails(FaultKind::Unreachable));
    for _ in 0..200 {
        if host.calls.is_empty() {
            host.wait(seconds(1));
        } else {
            host.expect("cancel web1", fails(FaultKind::Unreachable));
        }
    }
    assert!(host.reported()[0].starts_with("web1 1 MigrateEnded { ok: false"));
}

#[test]
fn a_migration_whose_call_hangs_ends_with_the_reason_for_its_cancellation() {
    let mut host = Host::new();
    host.list(vec![migration("web1", 1)]);
    host.wait(seconds(150));
    host.calls.drain(..3);
    host.expect("cancel web1", ok(Answer::Cancelled));
    assert!(host.reported()[0].contains("ok: false, reason: \"no memory was sent for 2m"));
}

#[test]
fn a_migration_is_cancelled_repeatedly_without_progress_or_when_other_work_waits() {
    for superseded in [true, false] {
        let mut host = Host::new();
        host.list(vec![migration("web1", 1)]);
        let (call, _) = host.called();
        if superseded {
            host.list(vec![stop("web1", 2)]);
        } else {
            host.wait(seconds(120));
            host.expect("steer web1", fails(FaultKind::Deadline));
        }
        host.expect("cancel web1", fails(FaultKind::Failed));
        host.wait(seconds(4));
        assert!(host.calls.is_empty());
        host.wait(seconds(1));
        let (second, _) = host.called();
        host.wait(seconds(20));
        assert!(host.calls.is_empty(), "one at a time");
        host.answer_to(call, ok(Answer::Migrated));
        assert_eq!(host.reported(), ["web1 1 MigrateEnded { ok: true, reason: \"\" }"]);
        host.answer_to(second, ok(Answer::Cancelled));
    }
}

#[test]
fn a_possible_migration_is_cancelled_before_a_probe() {
    let mut host = Host::new();
    host.state("web1", ServiceState::Migrating, true);
    host.list(vec![WorkKind::Probe(service_work("web1", 1))]);
    host.expect("cancel web1", fails(FaultKind::Unreachable));
    host.wait(seconds(1));
    host.expect("cancel web1", ok(Answer::Cancelled));
    host.expect("list", seen(&["web1"]));
    assert_eq!(host.reported(), ["web1 1 Looked { running: true }"]);
    // The target has no migration to cancel.
    host.state("web2", ServiceState::Migrating, false);
    host.list(vec![WorkKind::Probe(service_work("web2", 1))]);
    host.expect("list", seen(&[]));
    assert_eq!(host.reported(), ["web2 1 Looked { running: false }"]);
}

#[test]
fn a_probe_is_repeated_until_the_result_is_known() {
    let mut host = Host::new();
    host.list(vec![WorkKind::Probe(service_work("web1", 1))]);
    for _ in 0..10 {
        host.expect("list", Reply::List(Ok(Listing { domains: Vec::new(), complete: false })));
        host.wait(seconds(5));
    }
    assert!(host.reported().iter().all(|report| report.starts_with("web1 Unknown")));
    host.expect("list", seen(&[]));
    assert_eq!(host.reported(), ["web1 1 Looked { running: false }"]);
}

#[test]
fn answers_with_unknown_call_ids_have_no_effect() {
    let mut host = Host::new();
    host.list(vec![start("web1", 1)]);
    let (definition, _) = host.called();
    host.answer_to(CallId(9_999), runs());
    host.answer_to(definition, defined());
    host.answer_to(definition, defined());
    host.expect("start web1 with quorum", runs());
    assert_eq!(host.reported(), ["web1 1 Started"]);
}

#[test]
fn a_domain_migrates_without_the_list_of_snapshots_that_the_cluster_has() {
    let mut work = migration("web1", 1);
    if let WorkKind::Migrate { service, .. } = &mut work {
        let snapshots = LocalStateItem::new(Ok("monday".to_owned().into()));
        service.local_state.carried.insert(Part::Snapshots, snapshots);
    }
    let mut host = Host::new();
    host.list(vec![work]);
    host.expect("migrate web1 without its snapshots with quorum", ok(Answer::Migrated));
}
